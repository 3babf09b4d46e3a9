"""Failovers, the return of their services, and kills by the lease each get one message."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import HOUR, SECOND
from swarm_agent.core.objects.stored.notification_records import NOTIFICATIONS_ID, Notifications
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.diagnostics.notifications import events
from swarm_agent.status.findings import finding
from tests.unit.data.test_managed_volumes import MOVES, ManagedSwarm
from tests.unit.diagnostics.notifications.test_rules import DOWN, Timeline

KILLED = finding("LEASE_EXPIRED", "w1", "container db.1.a", "db.1.a was killed")


def start():
    swarm = ManagedSwarm()
    swarm.write(Notifications(id=NOTIFICATIONS_ID, receivers={"ops": "sim://"}))
    swarm.start(MOVES)
    return swarm


def record_failover(swarm, volume=None, **fields):
    result = VolumeOperation(
        id="f", kind="failover", target="n1", snapshot=60 * SECOND, finished_at=swarm.now
    )
    swarm.write(replace(volume or swarm.volume, results={"failover": replace(result, **fields)}))


def list_events(swarm, *findings, after=0):
    return list(events.list_events(swarm.store, findings, swarm.now + after))


@pytest.mark.parametrize(("loss", "kind", "text"), [(8, "warning", "up to 8s of"), (0, "info", "no")])
def test_failover_states_its_loss(loss, kind, text):
    swarm = start()
    record_failover(swarm, loss=loss * SECOND, automatic=bool(loss))
    failover, back = list_events(swarm)
    assert (failover.kind, failover.headline) == (kind, f"n1 has taken over, and lacks {text} writes of data")
    assert failover.details[0].startswith("The automatic" if loss else "The requested")
    assert failover.details[0].endswith("snapshot of 1970-01-01T00:01:00Z.")
    assert len(failover.details) == 1 + bool(loss)
    assert (back.kind, back.headline) == ("success", "db, after the failover of data")


def test_failover_names_a_volume_that_starts_empty():
    swarm = start()
    record_failover(swarm)
    record_failover(swarm, ManagedVolume(id="cache", owner="n1"), snapshot=0)
    failover, _ = list_events(swarm)
    assert failover.kind == "warning"
    assert failover.headline.endswith("no writes of data, and all data of cache (no standby)")
    assert "00:01:00Z" in failover.details[0]


def test_failed_or_old_failover_is_no_event():
    swarm = start()
    record_failover(swarm)
    assert list_events(swarm, after=24 * HOUR - 1)
    assert not list_events(swarm, after=24 * HOUR)
    for fields in ({"error": "no space"}, {"finished_at": swarm.store.notifications.created_at}):
        record_failover(swarm, **fields)
        assert not list_events(swarm)


@pytest.mark.parametrize("state", ["failed", "scaled to 0"])
def test_return_needs_running_tasks(state):
    swarm = start()
    if state == "failed":
        swarm.fail(swarm.tasks(swarm.find().id)[0])
    else:
        swarm.deploy(labels=MOVES, replicas=0)
    record_failover(swarm)
    assert [one.word for one in list_events(swarm)] == ["Failover"]


def test_each_event_is_sent_once_and_those_of_one_kind_together():
    swarm, line = start(), Timeline()
    record_failover(swarm)
    other = finding("LEASE_EXPIRED", "w1", "container web.1.b", "web.1.b was killed")
    line.events = found = list_events(swarm, KILLED, other, DOWN)
    killed, failover, back = line.run(5)
    assert killed.title == "Killed: w1: db.1.a was killed (and 1 more)"
    assert "web.1.b was killed" in killed.body
    assert (failover.kind, back.title) == ("info", "Running again: db, after the failover of data")
    for line.events in ([], found):  # a new leader has no findings at first
        assert not line.run(60)
    line.events, line.now = [], line.now + events.MEMORY
    assert (line.run(5), line.journal.events) == ([], {})


def test_silences_and_mutes_hold_back_only_kills():
    swarm, line = start(), Timeline()
    record_failover(swarm)
    line.events = list_events(swarm, KILLED)
    line.silence(60)
    assert line.list_words(55) == ["Failover", "Running again"]
    line.muted.add(KILLED.key)
    assert not line.run(60)
    line.muted.clear()
    assert line.list_words(5) == ["Killed"]
