"""The order and the retention of backups in real repositories, with restic 0.14 and 0.18."""

import json
import logging
import time
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy, parse_retention
from swarm_agent.core.objects.spec.defaults import DAY, SECOND
from swarm_agent.data.backups.repository import retention
from swarm_agent.data.backups.repository.restic import ResticSnapshot
from tests.lib.cheap_repositories import create_repository
from tests.lib.local_backups import PASSWORD, LocalNode, release  # noqa: F401

pytestmark = [pytest.mark.part("restic"), pytest.mark.usefixtures("release")]
NOW = time.time_ns()


@pytest.fixture
def node(tmp_path):
    return LocalNode(tmp_path)


def store_released(node, by_node, *tags):
    """Store a backup as earlier releases did, on a node whose clock shows ``by_node``."""
    stamp = f"--time={datetime.fromtimestamp(by_node // SECOND, UTC):%F %T}"
    tags = ",".join(("swarm-agent", "swarm=this", "history=h", *tags))
    output = node.restic("backup", "--json", stamp, f"--tag={tags}", "_data")
    return json.loads(output.splitlines()[-1])["snapshot_id"][:8]


def test_backup_on_request_keeps_the_good_one_and_deletions_are_named(node, caplog):
    caplog.set_level(logging.INFO)
    node.policy = replace(node.policy, keep=(("last", 1),), schedule="@daily")
    other = node.back_up(cluster_id="other", started_at=NOW - 9 * DAY)
    old, good = node.back_up(started_at=NOW - DAY), node.back_up(started_at=NOW)
    requested = node.back_up(started_at=NOW + 1, unscheduled=True)
    assert node.run("forget", protected_backups=(old,)).deleted == ()
    assert [(one.id, one.at) for one in node.run("forget").deleted] == [(old, NOW - DAY)]
    assert node.list_ids() == [other, good, requested]
    assert f"deleting backup {old} of " in caplog.text


def test_released_backups_are_ordered_and_deleted_by_the_time_that_is_shown(node):
    ahead = store_released(node, NOW + 150 * DAY, f"started={NOW - 3 * DAY}")
    untagged = store_released(node, NOW - 2 * DAY)
    behind = store_released(node, NOW - 150 * DAY, f"started={NOW - DAY}")
    assert node.list_ids() == [ahead, untagged, behind]
    assert node.find_latest() == behind
    node.policy = replace(node.policy, keep=(("last", 2),), schedule="@daily")
    assert [one.id for one in node.run("forget").deleted] == [ahead]


@pytest.mark.parametrize("tags", [(), (f"started={NOW + 150 * DAY}",)], ids=["untagged", "tagged"])
def test_backup_dated_in_the_future_does_not_stay_the_latest(node, tags):
    ahead = store_released(node, NOW + 150 * DAY, *tags)
    first, second = node.back_up(started_at=NOW), node.back_up()
    listed = node.run("list-backups").backups
    assert [one.id for one in listed] == [ahead, first, second]
    assert listed[1].at == NOW
    assert node.find_latest() == second


def test_backup_without_its_companion_displaces_no_complete_one(node):
    node.policy = replace(node.policy, keep=(("last", 2),), schedule="@daily")
    create_repository(node.root / "backups/wal", PASSWORD)
    data = [node.back_up(operation_id=group) for group in "1234"]
    for group in "14":
        node.back_up(volume="wal", operation_id=group)
    assert [one.id for one in node.run("forget", companions=("wal",)).deleted] == [data[1]]


def test_counts_select_what_restic_does(node, release):  # noqa: F811
    hours = [0, 1.2, 1.7, 3, 25, 26, 160, 170, 200, 700, 745, 2000, 9000]
    end = int(datetime.fromisoformat("2026-01-03T20:00Z").timestamp()) * SECOND
    times = [end - round(ago * 3600) * SECOND for ago in reversed(hours)]
    backups = [ResticSnapshot(store_released(node, at), at, {}) for at in times]
    for keep in ("last=3,hourly=5", "daily=3,weekly=3", "weekly=2,monthly=3", "yearly=2", "monthly=12"):
        policy = BackupPolicy(repository="", secret="", keep=parse_retention(keep), schedule="@daily")
        rules = (f"--keep-{period}={count}" for period, count in policy.keep)
        (plan,) = json.loads(node.restic("forget", "--dry-run", "--json", "--no-lock", *rules))
        theirs = {row["short_id"] for row in plan["keep"]}
        assert retention._apply_counts(backups, policy, end) == theirs | (
            {backups[0].id} if release == "bookworm" and keep == "monthly=12" else set()
        ), keep
