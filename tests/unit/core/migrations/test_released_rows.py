"""Every row that a release has recorded opens with all its values, and keeps them through the conversion."""

import asyncio
from fnmatch import fnmatchcase

import pytest

from devtools.released import FORMAT_1, LAST_0_3, LAST_0_12, LAST_0_13, LATEST, RECORDED
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.store import Store, StoreEntry, encode_entry
from swarm_agent.wiring.conversions import MIGRATIONS
from tests.fixtures.releases.every_kind import list_fields
from tests.lib.released_state import FILLED_LABELS, RELEASES, load_fixture, open_store

NEVER_WRITTEN = {FORMAT_1: {"Attachment"}}  # it declares the kind, but no code creates a row
# What the reader of format 1 changes. The test of the subnets is below.
READ_DIFFERENTLY = (
    "Cluster.*.data_path_port",  # it accepted only the default
    "Cluster.*.feature_level",
    "Node.*.feature_level",
    "Network.*.subnet",
    "Network.*.gateway",
)
# The fields that no code reads any more.
DROPPED = (
    *("Node.*.description.unwritten_data", "Node.*.description.unchanged_files", "Task.*.status.digests_*"),
    *(f"VolumeClaim.*.{field}" for field in ("unchanged", "first_digest", "unwritten")),
)
# The values that the conversion may replace. Otherwise it only fills empty fields.
REPLACED = (
    *("*.version", "*.updated_at", "Service.*.spec_version", "Cluster.*.feature_level"),
    # The defaults that were filled in.
    *(f"*.labels.swarm-agent.{name}" for name in FILLED_LABELS),
    *("*.update_config", "*_config.order", "*.defaulted"),
    "Node.*.description.*trouble",  # by conditions
    *(f"ManagedVolume.chosen.{field}" for field in ("owner", "hostname", "epoch")),  # by the chosen copy's
)


def list_changes(old, new, path):
    """Yield the path, the old and the new value of each difference. New keys are none."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from list_changes(value, new.get(key, "(missing)"), f"{path}.{key}" if path else key)
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from list_changes(*pair, f"{path}[]")
    elif old != new:
        yield path, old, new


def compare(records, store, accepted):
    changes = list_changes(records, list_rows(store), "")
    return [one for one in changes if not any(fnmatchcase(one[0], pattern) for pattern in accepted)]


def convert(store):
    async def propose(groups):
        return store.apply(store.index + 1, 1, encode_entry(StoreEntry(store.now, groups)))

    asyncio.run(MIGRATIONS.convert_state(store, propose, store.now))


def list_rows(store):
    return {kind.__name__: list_fields(table.rows) for kind, table in store.tables.items()}


@pytest.mark.parametrize("release", RECORDED)
def test_fixture_has_every_kind_of_record_of_its_release(release):
    """The recorder takes the kinds from the tables of the release's own store."""
    records = load_fixture(release)["records"]
    assert {kind for kind, rows in records.items() if not rows} == NEVER_WRITTEN.get(release, set())
    assert NodeState.DOWN in {node["status"]["state"] for node in records["Node"].values()}
    if "ManagedVolume" in records:
        volumes = records["ManagedVolume"]
        assert volumes["replicated"]["standbys"][0]["snapshot"]
        assert volumes["replicated"]["last_backup"]
        assert [one["kind"] for one in volumes["moved"]["operations"]] == ["move"]
    if RECORDED[release] >= 8:
        assert "rolled back" in {one["state"] for one in records["Stack"]["blog"]["deployments"]}


def test_latest_release_has_every_present_kind():
    """A kind that is newer than the latest release must be named here until the next one is recorded."""
    unreleased = set()
    assert {kind.__name__ for kind in Store().tables} - load_fixture(LATEST)["records"].keys() == unreleased


@pytest.mark.parametrize("source", ["m1", "m2", "backup"], ids=["log", "snapshot", "backup"])
@pytest.mark.parametrize("release", RELEASES)
def test_every_field_of_every_row_has_its_recorded_value(release, source):
    fixture, store = load_fixture(release), open_store(release, source)
    records, is_format_1 = fixture["records"], release.startswith(FORMAT_1)
    if source != "backup" and release != f"{LAST_0_13}-from-{LAST_0_12}":  # a rise takes snapshots
        assert any(name.endswith(".snap") for name in fixture["hosts"][source]["raft"]) == (source == "m2")
    assert compare(records, store, DROPPED + (READ_DIFFERENTLY if is_format_1 else ())) == []
    assert sum(map(len, store.tables.values())) == sum(map(len, records.values()))
    for id_, network in records["Network"].items() if is_format_1 else ():
        (subnet,) = store.networks.get(id_).subnets
        assert (subnet.subnet, subnet.gateway) == (network["subnet"], network["gateway"])


@pytest.mark.parametrize("release", RELEASES)
def test_conversion_keeps_every_row_and_value(release):
    store = open_store(release)
    before = list_rows(store)
    convert(store)
    assert store.feature_level == features.PREVIOUS
    assert [(path, old, new) for path, old, new in compare(before, store, REPLACED) if old] == []
    assert MIGRATIONS.list_writes(store, store.now) == []


def test_conversion_applies_a_choice_and_keeps_the_rejected_copy():
    store = open_store(LAST_0_3)
    rejected = store.volumes.get("chosen").owner
    chosen = store.volume_claims.get("chosen/1/chosen").current.node_id
    convert(store)
    volume = store.volumes.get("chosen")
    assert (volume.owner, [copy.node_id for copy in volume.copies]) == (chosen, [rejected])
