"""Stories of changes and faults keep the promises about a site's data."""

import itertools
import os

import pytest

from swarm_agent.core.control.scheduler import start_order
from swarm_agent.core.objects.databases import directories
from swarm_agent.core.objects.stored import conditions
from swarm_agent.data.map import claims
from swarm_agent.data.operations import former_owners
from tests.lib.data_judge import judge, promises, stories
from tests.lib.data_judge.stories import DataStory, Event, write_story
from tests.lib.sim_volumes import SimStorage
from tests.tiers import split_seeds

SEEDS = int(os.environ.get("SWARM_SIM_SEEDS", "12")) * 10
IN_CI = 2
STORIES = {
    "blackout": DataStory((Event("blackout"),), failover="auto"),
    "dead engine": DataStory((Event("dead_engine"),), failover="auto", client="docker service"),
    "full pool": DataStory((Event("full_pool"),), failover="manual"),
    "older pool": DataStory((Event("older_pool"),), mounts=("wal",), failover="auto"),
    "owner and standby lost": DataStory((Event("two_lost"),), failover="auto"),
    "new volume": DataStory((Event("deploy", "uploads", is_hasty=True), Event("power_cut")), failover="auto"),
    "forecast before a first backup": DataStory(
        (Event("deploy", "wal"), Event("power_cut", role="standby", ending="brief")),
        has_backups=True,
        client="docker service",
        failover="auto",
    ),
    "cut-off owner without a lease": DataStory((Event("partition"),), failover="manual"),
    "standby on an older pool": DataStory(
        (
            Event("power_cut", role="standby"),
            Event("older_pool", role="standby", is_hasty=True),
            Event("power_cut", "uploads", is_hasty=True),
        ),
        seed=1125,
        mounts=("worker",),
        failover="auto",
        has_workers=True,
    ),
    "reboot beside a missing image": DataStory(
        (Event("shutdown", ending="brief", image="release"),), failover="auto"
    ),
    "full state disk": DataStory((Event("impair", condition="StateDiskPressure"),), failover="auto"),
    "owner lost after a move by hand": DataStory((Event("move"), Event("power_cut"))),
    "drained data": DataStory(
        (Event("drain", is_hasty=True), Event("remove", role="previous")), is_recommended=False
    ),
}


@pytest.mark.parametrize("name", STORIES)
def test_scripted_story_keeps_all_promises(name):
    verdict = judge.judge(STORIES[name])
    assert not verdict.broken, str(verdict)


PLAIN_STORIES = {
    "scaling down while the first replica waits": DataStory(
        (Event("scale", replicas=2, meanwhile="power_cut"),), client="docker service", storage="directory"
    ),
    "advice during a drain": DataStory(
        (Event("drain", ending="advised"),), mounts=("wal",), client="docker stack", storage="anonymous"
    ),
    "removal of a lost node after a move by hand": DataStory(
        (Event("move", role="standby"), Event("dead_engine", ending="lost")), client="swarm_service"
    ),
    "drain beside the copy that a move has left": DataStory(
        (Event("drain", ending="advised"), Event("drain", ending="advised")), client="docker service"
    ),
    "drain beside a copy that was given up": DataStory(
        (Event("power_cut", ending="advised"), Event("drain", ending="advised")), mounts=("wal",)
    ),
    "older copy of only one of a task's volumes": DataStory(
        (Event("move", role="standby"), Event("prune"), Event("power_cut", ending="advised")), mounts=("wal",)
    ),
    "older volume beside a directory": DataStory(
        (Event("power_cut", ending="advised"), Event("drain", ending="advised")),
        mounts=("wal",),
        storage="directory",
    ),
    "Docker's client after ours": DataStory(
        (Event("redeploy"), Event("stopped_agent")),
        client="swarm_stack",
        storage="undeclared",
        server="redis",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PLAIN_STORIES)
def test_site_without_labels_keeps_all_promises(name):
    verdict = judge.judge(PLAIN_STORIES[name]._replace(is_recommended=False))
    assert not verdict.broken, str(verdict)


@pytest.mark.slow
def test_empty_start_is_detected(monkeypatch):
    monkeypatch.setattr(claims, "is_awaited", lambda *_: False)
    assert promises.CONSENT in judge.judge(DataStory((Event("power_cut"),), client="docker service")).broken


@pytest.mark.slow
def test_second_server_is_detected(monkeypatch):
    monkeypatch.setattr(directories, "list_opened", lambda _: {})
    monkeypatch.setattr(start_order, "is_server", lambda _: False)
    story = DataStory((Event("update"),), client="docker service", server="redis", order="start-first")
    assert promises.ONE_SERVER in judge.judge(story).broken


UNUSED_FAILOVER = DataStory((Event("power_cut", ending="unattended", image="pruned"),), failover="auto")


@pytest.mark.slow
def test_advice_after_an_unused_failover_loses_nothing():
    verdict = judge.judge(UNUSED_FAILOVER)
    assert not verdict.broken, str(verdict)


@pytest.mark.slow
def test_avoidable_loss_is_detected(monkeypatch):
    monkeypatch.setattr(former_owners, "find_unsent", lambda *_: None)
    assert judge.judge(UNUSED_FAILOVER).broken.keys() == {promises.AVOIDABLE}


def test_stories_draw_every_condition():
    of_other_verbs = (conditions.SHUTTING_DOWN, conditions.ENGINE_UNAVAILABLE)
    drawn = {event.condition for seed in range(300) for event in write_story(seed).events} - {""}
    assert drawn.union(of_other_verbs) == conditions.TYPES.keys()


def test_stories_draw_every_client_and_storage_without_labels():
    drawn = [write_story(stories.FIRST_WITH_CLIENTS + number) for number in range(300)]
    plain = [one for one in drawn if not (one.has_labels or one.is_recommended)]
    clients = stories.STACK_CLIENTS + stories.SERVICE_CLIENTS
    assert {(one.client, one.storage) for one in plain} == set(itertools.product(clients, stories.STORAGES))


@pytest.mark.parametrize(
    "seed",
    [
        *split_seeds(range(3, 3 + SEEDS // 2), "sim-long", 0),
        *(
            split_seeds(
                range(stories.FIRST_WITH_CLIENTS, stories.FIRST_WITH_CLIENTS + SEEDS // 2), "sim-long", IN_CI
            )
        ),
    ],
)
def test_random_story_keeps_all_promises(seed):
    if report := judge.check_seed(seed):
        pytest.fail(report, pytrace=False)


@pytest.mark.slow
def test_move_ends_a_back_off_that_began_during_its_hold():
    event = Event("dead_engine", is_hasty=True, image="pruned")
    story = DataStory((event,), 90087, ("wal",), "auto", is_recommended=False, has_backups=True)
    verdict = judge.judge(story)
    assert not verdict.broken, str(verdict)


@pytest.mark.slow
def test_advice_recovers_a_task_whose_new_volume_has_no_backup_yet():
    events = (Event("deploy", "wal", is_hasty=True), Event("power_cut", ending="lost"))
    verdict = judge.judge(DataStory(events, has_backups=True))
    assert not verdict.broken, str(verdict)


@pytest.mark.slow
def test_late_notification_belongs_to_the_previous_failover():
    verdict = judge.judge(write_story(170074))
    assert not verdict.broken, str(verdict)


@pytest.mark.slow
def test_failover_to_truncated_snapshots_is_detected(monkeypatch):
    store = SimStorage._store_snapshot
    monkeypatch.setattr(SimStorage, "_store_snapshot", lambda self, step, rows: store(self, step, rows[:1]))
    verdict = judge.judge(DataStory((Event("prune"), Event("shutdown")), failover="auto"))
    assert verdict.broken.keys() >= {promises.CLEAN, promises.LOSS}


@pytest.mark.slow
@pytest.mark.parametrize("is_torn", [False, True])
def test_instant_of_a_failover_is_judged_after_the_restore_of_one_volume(monkeypatch, is_torn):
    store = SimStorage._store_snapshot

    def drop_last_row(self, step, rows):
        return store(self, step, rows[:-1] if step.volume == "shop_wal" else rows)

    if is_torn:
        monkeypatch.setattr(SimStorage, "_store_snapshot", drop_last_row)
    events = (Event("restore", is_hasty=True), Event("blackout", ending="lost", is_hasty=True))
    verdict = judge.judge(DataStory(events, 140006, ("wal",), "auto", has_backups=True))
    assert promises.INSTANT in verdict.broken if is_torn else not verdict.broken, str(verdict)


@pytest.mark.slow
def test_deletion_of_replaced_data_is_detected(monkeypatch):
    write = SimStorage.write

    def keep_nothing(self, name, rows, **options):
        write(self, name, [] if ".kept-" in name else rows, **options)

    monkeypatch.setattr(SimStorage, "write", keep_nothing)
    assert promises.KEPT in judge.judge(DataStory((Event("restore"),), has_backups=True)).broken
