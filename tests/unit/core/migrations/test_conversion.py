"""The conversion of the state that released commits have backed up."""

import asyncio
import functools

import msgspec
import pytest
from msgspec.structs import replace

from devtools.released import (
    FORMAT_1,
    FORMAT_2,
    LAST_0_3,
    LAST_0_7,
    LAST_0_9,
    LAST_0_12,
    LAST_0_13,
    LATEST,
    STACK_FIXTURES,
)
from swarm_agent.core.control.scheduler.start_order import choose_order
from swarm_agent.core.control.service_logins import assign_logins
from swarm_agent.core.manager.backup import unseal
from swarm_agent.core.migrations import conversion
from swarm_agent.core.migrations.conversion import RowConversion
from swarm_agent.core.migrations.filled_values import record_defaults, remove_defaults
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import NotLeading, Unavailable
from swarm_agent.core.objects.labels.options import LOGS
from swarm_agent.core.objects.spec.specs import DefaultedValues
from swarm_agent.core.objects.stored.records import Node, Stack
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.stacks.deployments import results, targets
from swarm_agent.stacks.migrations import convert_awaited
from swarm_agent.wiring.conversions import CONVERSIONS, MIGRATIONS
from tests.lib.released_state import RELEASES, load_fixture


@functools.cache
def read_backup(release):
    fixture = load_fixture(release)
    _, meta, pieces = unseal(fixture["backup"], fixture["backup_key"])
    return meta.index, tuple(pieces)


class OldSwarm:
    """A restored state. Its leader is deposed once it has committed ``entries_left`` more entries."""

    def __init__(self, release):
        self.store = Store(reader=MIGRATIONS.reader)
        self.store.restore(*read_backup(release))
        self.entries, self.entries_left = [], float("inf")

    async def propose(self, groups):
        if not self.entries_left:
            raise NotLeading
        self.entries_left -= 1
        self.entries.append(encode_entry(StoreEntry(self.store.now, groups)))
        return self.store.apply(self.store.index + 1, 1, self.entries[-1])

    def convert(self, conversions=CONVERSIONS):
        asyncio.run(conversion.convert_state(conversions, self.store, self.propose, self.store.now))
        return self.store

    def get_service(self, name):
        return next(iter(self.store.services.by("name", name)))

    def list_rows(self):
        tables = self.store.tables.values()
        return {(type(row), row.id): replace(row, version=0) for table in tables for row in table.all()}


def convert(release):
    swarm = OldSwarm(release)
    swarm.convert()
    return swarm


@pytest.mark.parametrize("release", RELEASES)
def test_conversion_keeps_every_row_and_revision_and_is_idempotent(release):
    swarm = OldSwarm(release)
    before, revisions = swarm.list_rows(), {one.id: one.revision_id for one in swarm.store.services.all()}
    assert swarm.store.awaits_conversion == (not release.startswith(LATEST))
    store = swarm.convert()
    assert (store.feature_level, store.awaits_conversion) == (features.PREVIOUS, False)
    assert {id_ for _, id_ in swarm.list_rows().keys() ^ before.keys()} <= {"ingress"}
    assert {one.id: one.revision_id for one in store.services.all()} == revisions
    swarm.entries_left = 0
    swarm.convert()


@pytest.mark.parametrize("release", [FORMAT_1, LAST_0_9])
def test_new_leader_continues_after_any_entry(release, monkeypatch):
    monkeypatch.setattr(conversion, "BATCH_BYTES", 1)
    whole = convert(release)
    assert len(whole.entries) > 3
    for count in range(len(whole.entries)):
        swarm = OldSwarm(release)
        swarm.entries_left = count
        with pytest.raises(NotLeading):
            swarm.convert()
        successor = OldSwarm(release)  # it has received a snapshot
        successor.store.restore(swarm.store.index, swarm.store.snapshot())
        assert successor.store.awaits_conversion
        successor.convert()
        assert successor.list_rows() == whole.list_rows()


def test_conversion_that_raises_changes_nothing():
    swarm = OldSwarm(LAST_0_9)
    with pytest.raises(ZeroDivisionError):
        swarm.convert((*CONVERSIONS, RowConversion(Node, lambda *_: 1 / 0)))
    assert not swarm.entries


def test_concurrent_write_is_not_overwritten():
    swarm = OldSwarm(LAST_0_9)
    propose, service = swarm.propose, swarm.get_service("wiki_db")

    async def write_first(groups):
        swarm.propose = propose
        await propose((Group("other", (Put(replace(service, rebalancing=1), service.version),)),))
        return await propose(groups)

    swarm.propose = write_first
    with pytest.raises(Unavailable):
        swarm.convert()
    assert swarm.store.awaits_conversion
    swarm.convert()
    assert swarm.get_service("wiki_db").rebalancing == 1
    assert LOGS not in swarm.get_service("wiki_db").spec.labels


def test_large_row_is_alone_in_its_entry():
    def write(size):
        return Put(replace(next(iter(OldSwarm(LAST_0_9).store.nodes.all())), data_addr="x" * size), 0)

    batches = conversion.split_batches(map(write, (1, 1, conversion.BATCH_BYTES, 1)))
    assert list(map(len, batches)) == [2, 1, 1]


@pytest.mark.parametrize("release", [FORMAT_1, FORMAT_2])
def test_sentences_get_codes(release):
    swarm = convert(release)
    cause = swarm.get_service("paused").update_status.cause
    assert cause.code == "task_ended"
    assert cause.task_id in swarm.store.tasks.rows
    assert sum(node.status.is_silent for node in swarm.store.nodes.all()) == 1


def test_trouble_becomes_conditions_even_after_a_followers_snapshot():
    swarm = OldSwarm(FORMAT_2)
    swarm.store.restore(swarm.store.index, swarm.store.snapshot())
    nodes = swarm.convert().nodes.all()
    assert sorted(
        [(one.type, one.message) for one in node.conditions] for node in nodes if node.conditions
    ) == [
        [("StateDiskPressure", "No space left on device")],
        [
            ("StateDiskPressure", "No space left on device"),
            ("ManagerFailed", "cannot write: No space left on device"),
        ],
    ]


def test_credentials_return_with_the_image_of_their_registry():
    service = convert(FORMAT_2).get_service("relocated")
    assert service.former_logins == {"own.test": service.registry_auth}
    back = assign_logins(service, replace(service, spec=service.previous_spec))
    assert back.registry_auth == service.registry_auth != ""


@pytest.mark.parametrize("release", [LAST_0_9, LAST_0_12, f"{LAST_0_13}-from-{LAST_0_12}"])
def test_specs_lose_the_values_that_were_defaults(release):
    def list_specs(swarm):
        stack = swarm.store.stacks.get("wiki")
        (declared,) = (one for one in stack.spec.services if one.name == "wiki_front")
        return [
            swarm.get_service("wiki_front").spec,
            stack.deployments[-1].services["wiki_front"].spec,
            declared,
        ]

    names = ("health.start-timeout", "logs", "ready-path", "update.route-errors")
    swarm = convert(release)
    for old, new in zip(list_specs(OldSwarm(release)), list_specs(swarm), strict=True):
        assert old.labels.keys() - new.labels.keys() == {f"swarm-agent.{name}" for name in names}
        assert (old.update_config.order, new.update_config, new.defaulted) == ("start-first", None, None)
        assert new.task_template == old.task_template
    assert choose_order(swarm.get_service("wiki_front")) == "start-first"


def test_stated_value_that_equals_a_former_default_stays():
    swarm = OldSwarm(LATEST)
    service = swarm.get_service("wiki_front")
    spec = replace(service.spec, labels={**service.spec.labels, LOGS: "rotate"})
    asyncio.run(swarm.propose((Group("other", (Put(replace(service, spec=spec), service.version),)),)))
    swarm.convert()
    assert swarm.get_service("wiki_front").spec == spec

    stated = remove_defaults(replace(spec, defaulted=DefaultedValues(update_order=True)))
    assert remove_defaults(record_defaults(stated)).labels == spec.labels


def test_rollback_skips_the_deployment_that_had_failed():
    stack = convert(LAST_0_9).store.stacks.get("news")
    states = [[one.state for one in results.get_results(each).values()] for each in stack.deployments]
    assert states == [[], ["failed"], ["succeeded"]]
    assert stack.deployments[1].blamed == "news_app"
    assert targets.choose_target(stack, 0).number == 1


def test_deployment_of_0_12_marks_the_migration_that_it_awaited():
    (group,) = msgspec.msgpack.decode(
        load_fixture(LAST_0_12, STACK_FIXTURES)["entry"], type=StoreEntry
    ).groups
    (stack,) = (one.record for one in group.writes if isinstance(one.record, Stack))
    (deployment,) = convert_awaited(Store(), stack, 0).deployments
    assert {name for name, one in deployment.services.items() if one.awaited} == {"shop_migrate"}
    assert (stack.deployments[0].released, deployment.released) == (None, ())


def test_latest_deployment_gets_its_services():
    swarm = convert(FORMAT_2)
    *earlier, last = swarm.store.stacks.get("news").deployments
    assert last.services["news_app"].revision_id == swarm.get_service("news_app").revision_id
    assert not any(one.services for one in earlier)


def test_damage_in_a_backups_error_is_recorded():
    volume = convert(LAST_0_7).store.volumes.get("damaged")
    health, result = volume.repository.health, volume.results["backup"]
    assert (health.damage, health.damaged_at) == (result.error, result.finished_at)


def test_update_that_was_paused_for_a_lost_volume_awaits_it():
    swarm = convert(LAST_0_7)
    assert swarm.get_service("stranded").update_status.awaits_volume
    assert not swarm.get_service("paused").update_status.awaits_volume


def test_running_step_gets_a_deadline():
    store = convert(LAST_0_3).store
    assert store.volumes.get("moved").operation.deadline > store.now


def test_choice_in_a_claim_changes_the_owner_and_keeps_the_rejected_copy():
    swarm = OldSwarm(LAST_0_3)
    rejected = swarm.store.volumes.get("chosen").owner
    (claim,) = swarm.store.volume_claims.by("volume", "chosen")
    volume = swarm.convert().volumes.get("chosen")
    assert volume.owner == claim.current.node_id != rejected
    assert (rejected, "diverged") in [(copy.node_id, copy.reason) for copy in volume.copies]


def test_old_rows_under_a_level_that_0_12_has_raised_are_converted():
    swarm = convert(f"{LAST_0_12}-from-{LAST_0_3}")
    assert swarm.get_service("paused").update_status.cause.code == "task_ended"


def test_rows_of_the_previous_release_need_no_write():
    assert not convert(LATEST).entries
