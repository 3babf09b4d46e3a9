"""The password, verification and repair of the backups of the swarm's own state."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import BackupHealth, StateBackup, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.store import Change
from swarm_agent.data.backups.control import state_backups, state_changes, state_health
from tests.lib.data_world import BACKUP, NOW, POLICY, label, refused, repository

LAST = VolumeBackup(id="b1", at=NOW)
STATUS = StateBackup(location="s3:r", last_backup=LAST, attempted_at=NOW)


@pytest.fixture
def policy(world):
    world.add_target("state-secret=state schedule=@daily")
    world.add_secret("key", "old", "new")
    return state_backups.resolve_policy(world.store)


def run(status, action, now, **sent):
    step = state_health.build_step(status, POLICY, action, "id", now)
    assert step.backup.keep == ()
    return state_health.record_result(
        status, step, VolumeReport(id="", check_number=step.check_number, **sent), now
    )


def test_damage_ends_after_a_repair_a_backup_and_a_verification():
    assert state_health.find_next_action(STATUS, POLICY) == ("verify", NOW + 10 * MINUTE)
    status = run(STATUS, "verify", NOW, error="pack", damage="pack")
    assert state_health.find_next_action(status, POLICY) == ("repair", NOW + MINUTE)
    status = run(status, "repair", NOW + 1, error="locked")
    assert state_health.find_next_action(status, POLICY) == ("repair", NOW + 1 + HOUR)
    assert not state_health.needs_backup(status)
    status = run(status, "repair", NOW + 2)
    assert (state_health.find_next_action(status, POLICY), state_health.needs_backup(status)) == (
        ("verify", 0),
        True,
    )
    status = replace(status, attempted_at=NOW + 2, last_backup=replace(LAST, at=NOW + 2))
    assert (state_health.find_next_action(status, POLICY), state_health.needs_backup(status)) == (
        ("verify", NOW + 2),
        False,
    )
    again = run(status, "verify", NOW + 2, error="pack", damage="pack")
    assert state_health.find_next_action(again, POLICY) == ("repair", NOW + 2 + 6 * HOUR)
    assert not run(status, "verify", NOW + 3, backups=(LAST,)).health.damage


def test_verification_includes_the_weekly_check():
    status, counts = STATUS, []
    for hours in (0, 166, 167):
        status = run(status, "verify", NOW + hours * HOUR, backups=(LAST,))
        counts.append(status.checks)
    assert (counts, status.health.verified) == ([1, 1, 2], LAST)
    assert run(status, "verify", NOW).health.error == "no backup was read"


@pytest.mark.parametrize(
    ("verify", "fields", "checks"),
    [(0, {}, 4), (HOUR, {}, 3), (0, {"checked_at": NOW}, 3), (0, {"health": BackupHealth(damage="pack")}, 3)],
)
def test_backup_includes_the_check_only_without_verifications(policy, verify, fields, checks):
    status = replace(STATUS, checks=3, **fields)
    step = state_backups.build_step(replace(policy, verify=verify), status, "id", NOW)
    status = state_backups.record_attempt(
        status, step, VolumeReport(id="", backups=(LAST,), check_number=step.check_number), 7, ""
    )
    assert (status.checks, status.secret, status.stored_index, step.repository_exists) == (
        checks,
        "state",
        7,
        True,
    )


@pytest.mark.parametrize(
    ("fields", "changed_at", "due"),
    [
        ({}, 0, 12 * 24 * HOUR),
        ({}, NOW, NOW + 3 * MINUTE),
        ({}, NOW + HOUR, NOW + 61 * MINUTE),
        ({"failures": 1}, 0, NOW + MINUTE),
        ({"requested_index": 1}, 0, 0),
        ({"attempted_at": NOW - 1}, 0, 0),
        ({"location": "s3:old"}, 0, 0),
    ],
)
def test_state_is_backed_up_after_changes_requests_and_new_passwords(world, policy, fields, changed_at, due):
    world.add_secret("state")
    world.edit(world.store.cluster, state_backup=replace(STATUS, **fields))
    assert state_backups.find_due_time(world.store, policy, NOW, changed_at) == due


@pytest.mark.parametrize(
    ("versions", "problem"),
    [((), "not found"), (("own", "old"), "choose a different password"), (("old", "own"), "")],
)
def test_state_needs_a_password_that_no_worker_has_received(world, policy, versions, problem):
    if versions:
        world.add_secret("state", *versions)
    found = state_backups.find_password_problem(world.store, policy)
    assert found.endswith(problem) if problem else not found


def test_no_volume_or_second_target_may_use_the_password_of_the_state(world, policy):
    labels = world.store.cluster.spec.labels
    state_backups.check_targets(world.store, labels)
    with refused("only one backup target"):
        state_backups.check_targets(
            world.store, labels | {key.replace(".t.", ".u."): value for key, value in labels.items()}
        )
    world.declare("db", "a", BACKUP | label(f"volume.backup.secret={policy.secret}"))
    with refused("no service or volume may use it"):
        state_backups.check_targets(world.store, labels)


def test_secrets_and_keys_stay_while_a_backup_needs_them(world, policy):
    service = world.declare("db", "a", BACKUP)
    world.record("a", "n1", repository=repository(), backup_secret="former")
    assert [
        bool(state_backups.find_secret_user(world.store, one)) for one in (policy.secret, "former", "other")
    ] == [True, True, False]
    for lag, error in ((1, "key: run swarmctl backup first"), (0, "")):
        world.edit(world.store.cluster, state_backup=replace(STATUS, stored_index=service.spec_version - lag))
        with refused(error):
            state_backups.check_key_removal(world.store, POLICY, [service])


@pytest.mark.parametrize(
    ("known", "found", "is_new"),
    [("", "x", True), ("x", "x", False), ("x", "y", True), ("y", "x", True), ("x", "", False)],
)
def test_new_second_writer_causes_a_backup(world, known, found, is_new):
    old, new = (replace(LAST, history=one) if one else None for one in (known, found))
    status = state_backups.record_other_writer(replace(STATUS, other_writer=old), new, 7)
    change = Change(
        *(world.record("a", "n1", repository=replace(repository(), other_writer=one)) for one in (old, new))
    )
    assert state_backups.is_requested(status) == state_changes.shows_new_writer(change) == is_new
    assert state_changes.needs_backup(change) == (known != found)
