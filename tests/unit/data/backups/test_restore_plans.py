"""Each rule of the leader's plan for a restore."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.volume_records import (
    BackupLookup,
    KeptCopy,
    ManagedVolume,
    OutsideData,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.store import PendingView
from swarm_agent.data.backups.control import outside_data
from swarm_agent.data.backups.control.coverage import DataStore
from swarm_agent.data.backups.restore import lookups, plans, restores
from tests.unit.data.test_volume_claims import Swarm, mount

BACKUP = VolumeBackup(id="0000000a", at=100)


class Shop:
    """``data`` is on n1 and ``files`` on n2. No controller reacts to the changes of a test."""

    def __init__(self, store):
        self.view = PendingView(store)
        self.stores = {name: DataStore("volume", name, name, method="files") for name in ("files", "data")}

    def record(self, name="data", **fields):
        owner = "n1" if name == "data" else "n2"
        self.view.put(
            ManagedVolume(**{"id": name, "owner": owner, "hostname": owner, "last_backup": BACKUP, **fields})
        )

    def lose(self, name="n1"):
        node = self.view.nodes.get(name)
        self.view.put(replace(node, status=replace(node.status, state=NodeState.DOWN)))

    def report(self, name, *volumes):
        node = self.view.nodes.get(name)
        self.view.put(
            replace(node, description=replace(node.description, volumes=volumes, volume_details={}))
        )

    def declare(self, name, **fields):
        self.stores[name] = DataStore("volume", name, name, **fields)

    def select(self, scope):
        return plans.select_volumes(self.view, "shop", scope)

    def find_refusal(self, *names, despite_kept=False):
        found = plans.find_refusal(self.view, names, despite_kept=despite_kept)
        return found and (found.code, found.name)

    def list_warnings(self, *names, force=False, is_copy=False):
        return [(w.code, w.name) for w in plans.list_warnings(self.view, names, force=force, is_copy=is_copy)]


@pytest.fixture(scope="module")
def store():
    swarm = Swarm()
    for service, volume, node in (("db", "data", "n1"), ("web", "files", "n2")):
        placement = {"Constraints": [f"node.id=={node}"]}
        swarm.deploy(service, mounts=[mount(volume)], labels={STACK_LABEL: "shop"}, Placement=placement)
    return swarm.store


@pytest.fixture
def shop(store, monkeypatch):
    shop = Shop(store)
    monkeypatch.setattr(plans.coverage, "list_stores", lambda *_: list(shop.stores.values()))
    return shop


def list_names(remarks):
    return [one.name for one in remarks]


@pytest.mark.parametrize("has_record", [True, False])
def test_data_is_lost_if_it_is_deleted_or_its_node_is_down(shop, has_record):
    for name in ("data", "files") if has_record else ():
        shop.record(name)
    assert plans.describe_present(shop.view, "data") == ("healthy", "n1", False)
    shop.lose()
    shop.report("n2")
    assert plans.describe_present(shop.view, "data") == ("lost", "n1", True)
    assert plans.describe_present(shop.view, "files") == ("lost", "n2", False)
    assert plans.describe_present(shop.view, "other") == ("none", "", False)
    shop.report("n3", "data")  # without a record, this may be the data
    assert plans.describe_present(shop.view, "data").state == ("lost" if has_record else "healthy")


def test_volume_is_not_called_healthy_while_its_node_is_unreachable(shop):
    def warn():
        return [one.message for one in plans.list_warnings(shop.view, ["data"], force=True, is_copy=False)]

    node = shop.view.nodes.get("n1")
    shop.view.put(replace(node, status=replace(node.status, state=NodeState.DISCONNECTED)))
    assert warn()[0].startswith("data is on n1, which is not connected")
    shop.lose()
    shop.report("n3", "data")
    assert warn()[0].startswith("data was on n1, which is down, but the volume on n3 may be its data")
    (claim,) = shop.view.volume_claims.by("volume", "data")
    shop.view.put(replace(claim, previous=(replace(claim.current, node_id="n3", hostname="n3"),)))
    assert (warn(), plans.describe_present(shop.view, "data")) == ([], ("lost", "n1", True))


@pytest.mark.parametrize(("lookup", "state"), [("found", "lost"), ("unmounted", "lost"), ("late", "healthy")])
def test_empty_volume_that_waits_for_its_backups_is_lost(shop, lookup, state):
    shop.record(lookup=BackupLookup(location="/r", state=lookup))
    assert plans.describe_present(shop.view, "data").state == state


def test_healthy_stack_is_restored_whole_unless_only_lost_data_is_wanted(shop):
    assert [shop.select(scope).volumes for scope in plans.SCOPES] == [
        ["data", "files"],
        [],
        ["data", "files"],
    ]
    assert not shop.select("all").warnings


def test_lost_node_spares_the_healthy_data_by_default(shop):
    shop.lose()
    for chosen in map(shop.select, ("auto", "lost")):
        assert (chosen.volumes, chosen.only_lost, chosen.warnings, chosen.skipped) == (["data"], True, [], [])
        assert (chosen.lost, chosen.healthy) == (["data"], ["files"])
    chosen = shop.select("all")
    assert (chosen.volumes, chosen.only_lost, list_names(chosen.warnings)) == (
        ["data", "files"],
        False,
        ["files"],
    )
    shop.lose("n2")
    assert not shop.select("auto").only_lost


def test_deleted_volume_does_not_narrow_the_default(shop):
    shop.report("n1")
    assert (shop.select("auto").volumes, shop.select("lost").volumes) == (["data", "files"], ["data"])


@pytest.mark.parametrize(
    ("lookup", "is_lost", "is_new"), [("", True, True), ("found", True, False), ("none", False, True)]
)
def test_volume_without_data_is_lost_unless_its_repository_is_empty(shop, lookup, is_lost, is_new):
    shop.declare("logs", method="files")
    if lookup:
        shop.record("logs", epoch=0, lookup=BackupLookup(location="/r", state=lookup))
    chosen = shop.select("all")
    assert ("logs" in chosen.lost, "logs" in chosen.new, "logs" in chosen.healthy) == (is_lost, is_new, False)


def test_read_only_path_is_restored_only_if_it_is_lost(shop):
    shop.declare("data", method="files", is_read_only=True)
    shop.declare("unused", method="files", is_read_only=True)
    chosen = shop.select("all")
    assert (chosen.volumes, chosen.healthy, list_names(chosen.skipped)) == (
        ["files"],
        ["files"],
        ["data", "unused"],
    )
    shop.report("n1")
    assert (shop.select("all").volumes, shop.select("lost").volumes) == (["data", "files"], ["data"])


@pytest.mark.parametrize("is_read_only", [False, True])
def test_data_without_a_backup_is_named_if_the_scope_has_it(shop, is_read_only):
    shop.declare("data", problem="it has no label", is_read_only=is_read_only)
    assert not shop.select("lost").uncovered
    shop.lose()
    shop.report("n3", "data")
    assert [one.message for one in shop.select("lost").uncovered] == [
        "volume data has no backup, because it has no label"
    ]
    chosen = shop.select("auto")
    assert (chosen.volumes, chosen.skipped, not chosen.uncovered) == (["files"], [], is_read_only)


def test_unused_copy_on_a_lost_node_is_no_loss(shop):
    shop.declare("logs", problem="it has no label")
    shop.report("n3", "logs")
    shop.lose("n3")
    assert not shop.select("lost").uncovered


def test_lost_data_that_has_opted_out_is_a_warning(shop):
    shop.declare("data", is_excluded=True)
    shop.lose()
    (warning,) = shop.select("lost").warnings
    assert (warning.code, warning.advice.endswith("swarmctl why db")) == ("excluded", True)


def test_stack_needs_services_and_backups(shop):
    with pytest.raises(NotFound):
        plans.select_volumes(shop.view, "other", "all")
    shop.record()
    assert not plans.select_volumes(shop.view, "", "all").volumes
    shop.stores = {"data": DataStore("volume", "data", "data")}
    with pytest.raises(FailedPrecondition, match="no data with backups"):
        shop.select("all")


def test_healthy_data_is_refused_also_as_a_companion(shop):
    shop.record()
    assert shop.find_refusal("data", "files") == ("healthy", "data")
    shop.lose()
    assert shop.find_refusal("data", "files") == ("healthy-companion", "data")
    assert shop.find_refusal("data", "other") is None


def keep(node_id="n3", name="", **fields):
    return KeptCopy(node_id=node_id, name=name, reason="diverged", **fields)


KEPT = keep(name="data.kept", at=101)


@pytest.mark.parametrize(
    ("fields", "reported", "is_newer", "is_only_kept"),
    [
        ({"copies": (replace(KEPT, at=100),)}, (), False, True),
        ({"copies": (KEPT,)}, (), True, True),
        ({"copies": (KEPT, keep(snapshot=100), keep("n1", snapshot=101))}, (), True, True),
        ({"copies": (KEPT,), "last_backup": None}, (), True, True),
        ({"copies": (keep(snapshot=101),)}, (), True, False),
        ({"copies": (keep(snapshot=1),), "last_backup": None}, (), True, False),
        (
            {"standbys": (VolumeStandby(node_id="n3", snapshot=99, epoch=1),), "replicated": True},
            (),
            True,
            False,
        ),
        ({}, ("data",), True, False),
    ],
    ids=[
        "older",
        "kept",
        "useless snapshots",
        "kept, no backup",
        "snapshot",
        "no backup",
        "standby",
        "unrecorded",
    ],
)
def test_copy_that_may_be_newer_is_refused_and_warned_of(shop, fields, reported, is_newer, is_only_kept):
    shop.record(lost_at=200, **fields)
    shop.report("n3", *reported)
    shop.lose()
    remark = ("newer-copy", "data") if is_newer else None
    assert shop.find_refusal("data") == shop.find_refusal("other", "data") == remark
    assert shop.find_refusal("data", despite_kept=True) == (None if is_only_kept else remark)
    assert shop.list_warnings("data") == ([remark] if remark else [])
    assert not shop.list_warnings("data", is_copy=True)


def test_refusal_for_a_companion_names_it(shop):
    shop.record(copies=(KEPT,))
    shop.lose()
    own, other = (plans.find_refusal(shop.view, n, despite_kept=False) for n in (["data"], ["other", "data"]))
    assert other.message == f"it is backed up together with data, of which {own.message}"


def test_healthy_data_is_a_warning_if_a_loss_may_be_the_reason(shop):
    assert not shop.list_warnings("data", "files")
    assert shop.list_warnings("files", force=True) == [("healthy", "files")]
    shop.lose()
    assert shop.list_warnings("data", "files") == [("healthy", "files")]


@pytest.mark.parametrize("force", [False, True])
def test_restore_discards_no_anonymous_volume_whatever_its_name(shop, monkeypatch, force):
    monkeypatch.setattr(plans.managed, "find_container", lambda *_: "container")
    operation = VolumeOperation(id="r", kind="restore", target="n1", steps=("fetch",), forced=force)
    places = (OutsideData(path="/4/cache", kind="anonymous", source="f" * 64),)
    shop.record(outside=places, operations=(operation,))
    (begun,) = restores.align_steps(shop.view, [shop.view.volumes.get("data")])
    report = VolumeReport(id="1", done=True, outside=places)
    error = outside_data.apply_restore_check(shop.view, begun, begun.operation, report)[1].error
    assert "because /4/cache is" in error


@pytest.mark.parametrize(
    ("wanted", "fields", "expected"),
    [
        ("latest", {}, "0000000b"),
        ("0000000a1234", {}, "0000000a"),
        ("0000000c", {}, "no backup '0000000c'"),
        ("latest", {"shrunk_from": "0000000a"}, "much smaller"),
        ("latest", {"is_empty": True}, "a dump of only 0 bytes"),
        ("latest", {"swarm": "other", "since": 1}, "several swarms"),
    ],
)
def test_doubtful_backup_is_no_default(wanted, fields, expected):
    listed = [replace(BACKUP, id="00000009", at=50), BACKUP, VolumeBackup(id="0000000b", at=200, **fields)]
    found = plans.choose_backup("data", wanted, listed, BackupOwner(swarm="new"))
    assert expected in (found.id if isinstance(found, VolumeBackup) else found.message)


@pytest.mark.parametrize(
    ("steps", "error", "outcome"),
    [
        (("activate",), "", "restored"),
        (("activate",), "full", "failed"),
        (("seal", "activate"), "busy", "abandoned"),
    ],
)
def test_restore_is_abandoned_only_before_its_activation(steps, error, outcome):
    result = VolumeOperation(id="r", kind="restore", target="n1", steps=steps, error=error)
    assert restores.judge_outcome(result) == outcome


def test_backup_that_was_made_by_a_fallback_is_a_warning():
    missing = plans.RestoreRemark("no-backup", "logs", "")
    chosen = {"data": replace(BACKUP, fallback="files"), "files": BACKUP, "logs": missing}
    assert list_names(plans.list_fallbacks(chosen)) == ["data"]


FOLDER = "shop_dir.uploads"


@pytest.mark.parametrize(("other", "source"), [(".Files", ".Files"), (".File", ""), ("-unrelated", "")])
def test_folder_takes_the_backups_of_its_other_name_until_it_has_its_own(shop, other, source):
    assert lookups.choose_source(shop.view, FOLDER) == FOLDER
    shop.record(FOLDER, lookup=BackupLookup(location="/r", backup_of=FOLDER + other))
    assert lookups.choose_source(shop.view, FOLDER) == FOLDER + source
    results = {"restore": VolumeOperation(id="r", kind="restore", target="n2", backup_of=FOLDER + other)}
    for last, expected in ((None, FOLDER + source), (BACKUP, FOLDER)):
        shop.record(FOLDER, results=results, last_backup=last)
        assert lookups.choose_source(shop.view, FOLDER) == expected


@pytest.mark.parametrize(
    ("name", "state", "suffixes"),
    [
        (FOLDER, "due", [".Files", ".File"]),
        (FOLDER, "failed", [".Files"]),
        (f"{FOLDER}.Files", "due", [""]),
        (f"{FOLDER}.File", "due", []),
        ("shop_uploads", "due", []),
    ],
)
def test_lookup_reads_each_name_of_a_folder(name, state, suffixes):
    volume = ManagedVolume(id=name, owner="n1", lookup=BackupLookup(location="/r", state=state))
    assert list(lookups.list_searched(volume)) == [FOLDER + suffix for suffix in suffixes]
