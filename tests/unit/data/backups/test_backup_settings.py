"""Which data a service's labels back up and how, and which labels are refused."""

import json
import re

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import (
    StackBackup,
    StackBackupEntry,
    StackSpec,
    StackStandbys,
    UpdateConfig,
)
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.volume_records import BackupHealth, DumpLoad, InstantCopy, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.data.backups.control import backup_results, backups, coverage, dump_loads, stack_labels
from swarm_agent.data.backups.control import schedule as backup_schedule
from swarm_agent.data.backups.restore import restores
from swarm_agent.data.failover import stack_standbys
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import data_map, managed, sharing
from swarm_agent.data.operations import admission
from tests.lib.data_world import (
    BACKUP,
    DUMP,
    GLOBAL,
    GROUP,
    IGNORE,
    JOB,
    MOVES,
    NOW,
    POLICY,
    SHOP,
    STANDBYS,
    STOP_BACKUP,
    TARGET,
    DataWorld,
    label,
    operate,
    refused,
    repository,
    result,
)

PATH = label("host-paths.backup=/srv/x")
READ = PATH | label("volume.backup.read-only-paths=/srv/x")
REQUIRED = label("host-paths.require=/srv/x")
POSTGRES = {"image": "postgres:16"}
LAST = VolumeBackup(id="b1", at=NOW - 3 * MINUTE - SECOND)


@pytest.fixture(autouse=True)
def target(world):
    world.add_secret()
    world.add_target()


def per_volume(**settings):
    return {"swarm-agent.volume.backup.per-volume": json.dumps(settings)}


@pytest.mark.parametrize(
    ("mounts", "labels", "more", "error"),
    [
        ("a b", TARGET | STANDBYS, {"replicas": 2}, ""),
        ("a:ro", MOVES | label("ephemeral-volumes=all"), {}, "no writable mount"),
        ("a", MOVES, {"mode": GLOBAL}, "must be replicated"),
        ("a", TARGET, {"mode": GLOBAL}, ""),
        ("a", DUMP, {"mode": JOB}, "must be replicated"),
        ("a", DUMP, {"replicas": 2}, "allows one writer"),
        ("a{{.Task.Slot}}", DUMP, {"replicas": 2}, ""),
        ("a b", DUMP, {}, "a dump can back up only one volume"),
        ("a b", DUMP | STANDBYS | label("volume.backup.volumes=b"), {}, ""),
        ("a b", DUMP | per_volume(b={"consistency": "live"}), {}, ""),
        ("a /srv/x", DUMP | PATH, {}, ""),
        ("a", TARGET | label("volume.backup.volumes=b"), {}, "volumes names b"),
        ("a", TARGET | per_volume(b={"consistency": "live"}), {}, "per-volume names b"),
        ("a", TARGET | per_volume(a={"consistency": "dump"}), {}, "per-volume of a"),
        ("a", BACKUP | label("volume.backup.secret=other"), {}, "secret not found"),
        ("a", label("volume.backup.target=other"), {}, "other"),
        ("a", MOVES, POSTGRES, ""),
        ("a", MOVES, POSTGRES | {"replicas": 2}, "two database servers"),
        ("a{{.Task.Slot}}", MOVES, POSTGRES | {"replicas": 2}, ""),
        ("a", TARGET | PATH, {}, "no bind mount"),
        ("a /srv/x", TARGET | PATH | MOVES, {}, "cannot move with"),
        ("/srv/x:ro", TARGET | label("volume.backup.read-only-paths=/srv/x"), {}, "is not in the label"),
    ],
)
def test_labels_that_cannot_work_are_refused(world, mounts, labels, more, error):
    with refused(error):
        admission.check_service(world.store, world.declare("db", mounts, labels, **more))


@pytest.mark.parametrize(
    ("first", "second", "error"),
    [
        ({"labels": MOVES}, {}, ""),
        ({}, {"mode": GLOBAL}, ""),
        ({"labels": MOVES}, {"mode": JOB}, ""),
        ({"labels": DUMP}, {}, "two writers, db and other"),
        ({}, {"labels": DUMP}, "two writers, db and other"),
        ({"labels": DUMP}, {"mounts": "a:ro b"}, ""),
        ({"labels": MOVES}, {"mode": GLOBAL}, "other is global"),
        ({"labels": IGNORE}, {"labels": MOVES}, "db does not follow its volumes"),
        ({"labels": MOVES}, {"mounts": "a /srv/x", "labels": TARGET | PATH}, "backs up a host path"),
        ({"labels": MOVES, "where": "==n1"}, {"where": "!=n1"}, "no node meets"),
        ({"labels": MOVES, "where": "==n1"}, {"where": "!=n2"}, ""),
        ({"labels": MOVES} | POSTGRES, POSTGRES, "db and other would run two database servers"),
        ({"labels": MOVES} | POSTGRES, {}, ""),
        ({"labels": TARGET}, {"labels": BACKUP | SHOP}, ""),
        (
            {"labels": TARGET},
            {"labels": BACKUP | SHOP | label("volume.backup.repository=s3:z")},
            "already backed up by db",
        ),
        ({"labels": TARGET}, {"labels": BACKUP | label("volume.backup.repository=s3:z")}, ""),
    ],
)
def test_second_writer_must_suit_the_labels_of_the_first(world, first, second, error):
    world.declare("db", "a", **first)
    with refused(error):
        admission.check_service(world.store, world.declare("other", **{"mounts": "a"} | second))


def test_writers_with_separate_copies_cannot_begin_to_move(world):
    world.place("other", "a", "n1")
    with refused("separate copies on n1, n2: merge"):
        admission.check_service(world.store, world.place("db", "a", "n2", MOVES))


@pytest.mark.parametrize(
    ("mounts", "labels", "more", "stores"),
    [
        ("a b:ro /var/run/docker.sock", STOP_BACKUP, {}, {"a": "method"}),
        ("a", TARGET, POSTGRES, {"a": "method"}),
        ("a", {}, {}, {"a": "no backup is configured"}),
        ("a", label("volume-affinity=prefer"), {}, {"a": "backups need the label volume-affinity"}),
        ("a /srv/x", IGNORE, {}, {"a": "excluded", "/srv/x": "host paths are backed up only on request"}),
        (
            "a b",
            TARGET | label("volume.backup.volumes=b"),
            {},
            {"a": "backup.volumes does not list it", "b": "method"},
        ),
        ("a b", TARGET | label("no-backup=/m0"), {}, {"a": "excluded", "b": "method"}),
        (
            "a",
            TARGET,
            {"mode": GLOBAL},
            {"a": "its writers use separate copies on n1, n2, n3, n4: keep all writers on one node and"},
        ),
        ("{{.Node.ID}}", TARGET, {}, {"{{.Node.ID}}": "it is named after a node"}),
        ("{{.Node.ID}} /srv/x", label("no-backup=*"), {}, {"{{.Node.ID}}": "excluded", "/srv/x": "excluded"}),
        (
            "/srv/x/y /home",
            TARGET | PATH,
            {},
            {"/srv/x": "method", "/home": "a restore must not replace all"},
        ),
        ("/srv/x:ro /srv/y:ro", REQUIRED, {}, {"/srv/x": "it is only read"}),
        ("/srv/x:ro", REQUIRED | label("no-backup=*"), {}, {"/srv/x": "excluded"}),
        ("/srv/x:ro", TARGET | READ, {}, {"/srv/x": "method"}),
        ("/srv/x:ro", TARGET | READ, {"mode": GLOBAL}, {"/srv/x": "it is read on several nodes"}),
        ("/etc/pki:ro", label("host-paths.require=/etc/pki"), {}, {}),
    ],
)
def test_all_data_has_a_method_an_opt_out_or_a_problem(world, mounts, labels, more, stores):
    found = coverage.list_stores(world.store, world.declare("db", mounts, labels, **more))
    assert [one.name for one in found] == list(stores)
    for one in found:
        assert ("excluded" if one.is_excluded else "method" if one.method else one.problem).startswith(
            stores[one.name]
        )
        assert one.kind == ("host path" if one.name.startswith("/") else "volume")
        assert one.is_read_only == (f"{one.name}:ro" in mounts)


@pytest.mark.parametrize(
    ("more", "excluded"), [({}, [False]), ({"labels": label("no-backup=/data")}, [True]), ({"mode": JOB}, [])]
)
def test_anonymous_volume_of_an_image_has_no_backup(world, more, excluded):
    found = coverage.list_stores(
        world.store, world.declare("db", **more), {"db": ImageFacts(volumes=("/data",))}
    )
    assert [one.is_excluded for one in found] == excluded


def test_read_path_is_listed_only_with_its_writer(world):
    world.declare("db", "/srv/x", REQUIRED)
    assert coverage.list_stores(world.store, world.declare("web", "/srv/x:ro", REQUIRED)) == []


@pytest.mark.parametrize(
    ("more", "winner"),
    [
        ({"labels": STOP_BACKUP}, "web"),
        (POSTGRES, "web"),
        ({}, "app"),
        ({"labels": TARGET | label("volume.backup.exclude=tmp")}, "web"),
        ({"labels": TARGET | label("volume.backup.consistency=live")}, "web"),
    ],
)
def test_most_careful_writer_decides_the_method(world, more, winner):
    world.declare("app", "a", TARGET)
    world.declare("web", "a", **{"labels": TARGET} | more)
    user, policy = managed.find_backup_writer(world.store, "a")
    assert (user.service.spec.name, managed.find_backup_settings(world.store, "a")) == (winner, policy)
    assert (
        backups.is_database(user.service, user.mounts["a"], policy)
        == managed.is_dumped(world.store, "a")
        == (more is POSTGRES)
    )


@pytest.mark.parametrize(
    ("labels", "writers", "is_exclusive"),
    [
        ({}, 1, True),
        ({}, 2, False),
        (MOVES, 1, True),
        (MOVES, 2, False),
        (GROUP, 1, False),
        (TARGET, 1, False),
        (STOP_BACKUP, 1, True),
        (DUMP, 2, True),
    ],
)
def test_single_writer_is_exclusive_unless_its_labels_need_no_stop(world, labels, writers, is_exclusive):
    for number in range(writers):
        world.declare(f"db{number}", "a", labels)
    assert managed.is_exclusive(world.store, "a") == is_exclusive


@pytest.mark.parametrize(
    ("settings", "warning"),
    [
        ({"command": "dump | gzip", "restore-command": "load"}, "of volume a runs without a shell"),
        ({"command": "sh -c 'dump | gzip'", "restore-command": "load"}, "without pipefail"),
        ({"command": "dump"}, "cannot load these dumps"),
    ],
)
def test_command_that_cannot_work_gets_a_warning(world, settings, warning):
    (found,) = backups.list_warnings(world.store, world.declare("db", "a", TARGET | per_volume(a=settings)))
    assert warning in found


def test_target_in_use_keeps_its_name_and_a_password(world):
    service, labels = world.declare("db", "a", TARGET), world.store.cluster.spec.labels
    world.add_secret("other")
    assert backups.list_secrets(world.store, service) == ["key"]
    assert [backups.is_password(world.store, one) for one in ("key", "other", "none")] == [True, False, False]
    for changed, error in (
        ({}, "cannot be removed"),
        (labels | label("backup-target.t.secret=none"), "secret not found"),
        (labels | label("backup-target.t.verify=1h"), ""),
    ):
        with refused(error):
            backups.check_targets(world.store, changed)


@pytest.mark.parametrize(
    ("fields", "due"),
    [
        ({}, NOW),
        ({"last_backup": None}, 0),
        ({"repository": repository("s3:old")}, 0),
        ({"results": result("rekey", started_at=NOW - 1)}, NOW),
        ({"results": result("rekey", started_at=NOW)}, 0),
        ({"results": result("rekey", "down", started_at=NOW, finished_at=NOW)}, NOW + 10 * MINUTE),
        ({"results": result("rekey", started_at=NOW), "backup_secret": "old"}, NOW),
    ],
)
def test_new_password_is_added_to_the_repository_once(world, fields, due):
    world.add_secret("new", "one", "two")
    volume = world.record("a", "n1", **{"last_backup": LAST, "repository": repository()} | fields)
    assert backups.find_rekey_time(world.store, volume, replace(POLICY, secret="new")) == due


@pytest.mark.parametrize(
    ("kind", "secret", "former"),
    [("backup", "old", (b"one",)), ("restore", "old", ()), ("backup", "state", ())],
)
def test_former_secret_opens_the_repository_unless_it_protects_the_state(world, kind, secret, former):
    world.add_target("state-secret=state schedule=@daily")
    world.add_secret(secret, "one", "key")
    assert backups.list_former_passwords(world.store, replace(POLICY, secret=secret)) == (b"one",)
    volume = world.record("a", "n1", repository=repository(), backup_secret=secret)
    step = VolumeStep(id="", action=kind, backup=POLICY, password=b"key")
    running = operate(kind, "n1", forced=True)
    step = get_kind(*running).build_step(world.store, volume, *running, step)
    assert (step.former_passwords, step.remove_keys) == (former, False)


@pytest.mark.parametrize(
    ("kind", "location", "forced", "secret", "health"),
    [
        ("backup", "s3:r", False, "old", {"damage": "pack", "failures": 1}),
        ("backup", "s3:r", True, "key", {"damage": "pack"}),
        ("backup", "s3:old", False, "key", {}),
        ("rekey", "s3:r", False, "key", {"damage": "pack", "failures": 1}),
        ("rekey", "s3:old", False, "old", {"damage": "pack", "failures": 1}),
    ],
)
def test_backup_records_its_repository_and_the_secret_that_opens_it(
    world, kind, location, forced, secret, health
):
    volume = world.record(
        "a", "n1", repository=repository(location, damage="pack", failures=1), backup_secret="old"
    )
    running = operate(kind, "n1", kind, "end", backup=POLICY, forced=forced, started_at=LAST.at)
    sent = VolumeReport(id="", backups=(LAST,), other_writer=LAST)
    volume, _ = get_kind(*running).record_report(world.store, volume, *running, sent, 0)
    assert (volume.backup_secret, volume.repository.health, volume.awaits_first_backup) == (
        secret,
        BackupHealth(**health),
        False,
    )
    assert volume.last_backup == volume.repository.other_writer == (LAST if kind == "backup" else None)


def test_last_backup_keeps_the_name_of_its_ended_history(world):
    world.write(backups.end_history(world.record("a", "n1", history="h", last_backup=LAST)))
    owner = backups.build_owner(world.store, "a")
    assert (owner.history, owner.last.history, owner.swarm, bool(owner.lineage)) == (
        "",
        "h",
        world.store.cluster.id,
        True,
    )


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"last_backup": None}, "no backup is recorded yet"),
        ({"results": result("backup")}, "succeeded 3m ago (b1, "),
        ({"last_backup": replace(LAST, at=NOW - 48 * HOUR)}, "succeeded 2 days ago"),
        ({"last_backup": replace(LAST, at=NOW - 47 * HOUR)}, "succeeded 47h ago"),
        ({"last_backup": replace(LAST, instant=InstantCopy(reason="x"))}, "point-in-time copy, because x"),
        ({"last_backup": replace(LAST, instant=InstantCopy(is_skipped=True))}, "while in use"),
        ({"repository": repository(damage="pack")}, "DAMAGED"),
        ({"repository": repository(failed_load=DumpLoad(state="failed"))}, "does NOT load"),
        (
            {"results": result("backup", "down", finished_at=NOW - SECOND)},
            "FAILED 1s ago, and the newest backup was made 3m ago",
        ),
        ({"results": result("backup", "down", started_at=LAST.at)}, "its data was stored"),
    ],
)
def test_result_of_a_backup_hides_no_fault(world, fields, text):
    assert (
        text
        in backup_results.describe_result(
            world.record("a", "n1", **{"last_backup": LAST} | fields), POLICY, NOW
        ).text
    )


@pytest.mark.parametrize(("error", "due"), [("", 12 * 24 * HOUR), ("down", 24 * HOUR)])
def test_backup_is_overdue_after_its_timeout(world, error, due):
    volume = world.record(
        "a", "n1", last_backup=replace(LAST, at=1), backup_due=NOW, results=result("backup", error)
    )
    assert [backup_schedule.is_overdue(volume, POLICY, due + HOUR + late) for late in (0, 1)] == [False, True]
    assert not backup_schedule.is_overdue(volume, replace(POLICY, schedule=""), 2 * NOW)


@pytest.mark.parametrize(
    ("fields", "now", "is_suspended"),
    [
        ({"stopped_at": 1}, 0, True),
        ({"started_at": NOW}, 0, False),
        ({"started_at": NOW}, NOW + HOUR - 1, True),
        ({"started_at": NOW}, NOW + HOUR, False),
    ],
)
def test_dump_is_suspended_while_its_service_is_stopped(world, fields, now, is_suspended):
    world.edit(world.declare("db", "a", DUMP), **fields)
    assert (
        backup_schedule.is_suspended(world.store, "a", managed.find_backup(world.store, "a"), now)
        == is_suspended
    )
    assert not backup_schedule.is_suspended(world.store, "a", POLICY, now)


@pytest.mark.parametrize(
    ("mounts", "more", "added"),
    [
        ("a", {}, TARGET),
        ("a:ro", {}, {}),
        ("a", {"labels": IGNORE}, {}),
        ("a", {"labels": BACKUP}, {}),
        ("a", {"labels": label("volume-affinity=prefer")}, {}),
        ("db", {"mode": JOB}, {}),
        ("db a", {"mode": JOB}, TARGET | label("volume.backup.volumes=a")),
        ("db", {}, TARGET | per_volume(db={"consistency": "stop"})),
        ("cache", {}, label("no-backup=cache")),
        ("/srv/y", {}, {}),
        ("/srv/x/y", {}, TARGET | PATH),
        ("/srv/x:ro", {}, TARGET | READ | per_volume(**{"/srv/x": {"consistency": "live"}})),
        ("/srv/x:ro", {"mode": JOB}, TARGET | READ | per_volume(**{"/srv/x": {"consistency": "live"}})),
        ("/srv/x:ro", {"labels": IGNORE}, PATH),
    ],
)
def test_stack_gives_its_backup_settings_to_the_writers(world, mounts, more, added):
    specs = world.declare("web", mounts, **more).spec, world.declare("db", "db cache").spec
    entry = StackBackupEntry(name="db:/m0", settings={"consistency": "stop"})
    backup = StackBackup(target="t", host_paths=("/srv/x",), volumes=(entry,), excluded=("db:/m1",))
    stack = StackSpec(services=specs, backup=backup)
    assert stack_labels.fill_labels(stack).services[0].labels == specs[0].labels | added
    assert len(stack_labels.list_unused(stack)) == ("/srv/x" not in mounts)


def test_method_names_the_exclusions(world):
    service = world.declare("db", "a", TARGET | label("volume.backup.exclude=tmp"))
    (store,) = coverage.list_stores(world.store, service)
    assert store.method.endswith(", without tmp")


def test_unsafe_method_is_a_problem_until_a_backup_has_succeeded(world):
    targets = {"a": "/var/lib/postgresql/data", "b": "/var/lib/postgresql/data/pg_wal"}
    mounts = [{"Type": "volume", "Source": name, "Target": target} for name, target in targets.items()]
    service = world.declare("db", labels=TARGET, image="postgres", container={"Mounts": mounts})

    def describe(error, late):
        world.record("a", "n1", results=result("backup", error, started_at=NOW + late))
        store, _ = coverage.list_stores(world.store, service)
        return store.method or store.problem

    assert (
        "it cannot be backed up safely while it runs"
        in describe("", 0)
        == describe("down", 1)
        == describe("", -1)
    )
    assert describe("", 1) == "as the node has chosen"


def test_swarm_uses_backups_with_a_target_or_a_schedule(world):
    plain = DataWorld()
    assert (coverage.uses_backups(world.store), coverage.uses_backups(plain.store)) == (True, False)
    plain.record("a", "n1", backup_due=1)
    assert coverage.uses_backups(plain.store)


@pytest.mark.parametrize(("labels", "secret"), [(BACKUP, "shop_key"), (TARGET, "key")])
def test_only_a_label_prefers_the_secret_of_its_stack(world, labels, secret):
    world.add_secret("shop_key")
    assert backups.resolve_policy(world.store, world.declare("shop_db", "a", labels | SHOP)).secret == secret


def test_second_server_is_refused_when_its_image_is_known(world):
    admission.check_server(world.store, world.declare("db", "a", MOVES, **POSTGRES), {})
    with refused("two database servers"):
        admission.check_server(world.store, world.declare("other", "a", MOVES, **POSTGRES), {})
    with refused("use one replica"):
        admission.check_server(world.store, world.declare("two", "b", replicas=2, **POSTGRES), {})


def test_load_of_a_restricted_stack_has_a_time_limit(world):
    world.declare("db", "a", TARGET | SHOP)
    step = VolumeStep(id="", action="verify", volume="a", backup=replace(POLICY, timeout=9 * HOUR))
    assert dump_loads.limit_time(world.store, step) == step
    world.write(StackPolicy(id="shop", spec=PolicySpec()))
    assert dump_loads.limit_time(world.store, step).backup.timeout == 6 * HOUR


@pytest.mark.parametrize(
    ("wanted", "error"),
    [
        ("latest", "no backup that was made together"),
        ("a", "more than one"),
        ("x", "no backup 'x'$"),
        ("a1", "no backup 'a1' that"),
    ],
)
def test_restore_of_a_group_needs_exactly_one_common_backup(wanted, error):
    listings = {"a": [VolumeBackup(id="a1", at=1), VolumeBackup(id="a2", at=2)], "b": []}
    with refused(error):
        restores.match_backups("a", wanted, listings, BackupOwner())


@pytest.mark.parametrize(
    ("labels", "more", "order", "error"),
    [
        (MOVES, POSTGRES, "start-first", "use the order stop-first"),
        (MOVES, POSTGRES, "stop-first", ""),
        (MOVES, {}, "start-first", ""),
        (DUMP, {}, "start-first", "would have two writers"),
        (GROUP, POSTGRES, "start-first", "stop-first"),
    ],
)
def test_database_must_stop_before_its_successor_starts(world, labels, more, order, error):
    service = world.declare("db", "a", labels, **more)
    service = world.edit(service, spec=replace(service.spec, update_config=UpdateConfig(order=order)))
    with refused(error):
        admission.check_service(world.store, service)
    assert sharing.has_several(data_map.list_writers(world.store, "a")) == (order == "start-first")


def test_load_without_a_service_has_no_limits_or_constraints(world):
    step, volume = VolumeStep(id="", action="verify", volume="a", backup=POLICY), world.record("a", "n1")
    assert dump_loads.limit_time(world.store, step) == step
    assert dump_loads.may_run(world.store, volume, world.node("n2"))
    assert dump_loads.plan_automatic(world.store, volume, BackupHealth()) is None
    assert not managed.is_dumped(world.store, "a")


@pytest.mark.parametrize(
    ("labels", "error"), [(TARGET, ""), (MOVES, "b has driver options"), (DUMP, "b has driver options")]
)
def test_volume_with_driver_options_is_neither_moved_nor_backed_up(world, labels, error):
    driver = {"DriverConfig": {"Name": "local", "Options": {"type": "none", "o": "bind", "device": "/srv"}}}
    mounts = [{"Type": "volume", "Source": name, "Target": f"/{name}"} for name in "ab"]
    service = world.declare(
        "db", labels=labels, container={"Mounts": [mounts[0], mounts[1] | {"VolumeOptions": driver}]}
    )
    with refused(error):
        admission.check_service(world.store, service)
    assert "driver options" in coverage.list_stores(world.store, service)[1].problem
    assert "volume b has driver options" in stack_standbys.find_obstacle(service.spec)


@pytest.mark.parametrize(
    ("labels", "methods"), [({}, ["dump", "auto"]), (label("volume.backup.volumes=image"), [None, "dump"])]
)
def test_dump_belongs_to_the_named_volume_and_not_to_that_of_the_image(world, monkeypatch, labels, methods):
    monkeypatch.setattr(backups, "is_kept", lambda service, mount: (service, mount.source) == ("db", "image"))
    world.declare("db", "a image", DUMP | labels)
    found = (managed.find_backup(world.store, name) for name in ("a", "image"))
    assert [one and one.consistency for one in found] == methods


@pytest.mark.parametrize(
    ("modes", "chosen"),
    [((JOB, None, None), [False, True, True]), ((GLOBAL, JOB, JOB), [False, True, False])],
)
def test_read_path_is_backed_up_by_ordinary_services_or_else_by_one_job(world, modes, chosen):
    specs = tuple(
        world.declare(f"s{number}", "/srv/x:ro", mode=mode).spec for number, mode in enumerate(modes)
    )
    stack = stack_labels.fill_labels(
        StackSpec(services=specs, backup=StackBackup(target="t", host_paths=("/srv/x",)))
    )
    assert [TARGET.items() <= spec.labels.items() for spec in stack.services] == chosen


def test_opt_out_uses_the_path_of_a_mount_without_a_fixed_name(world):
    spec = world.declare("db", "a{{.Task.Slot}}").spec
    stack = StackSpec(services=(spec,), standbys=StackStandbys(count=1, excluded=("db:/m0", "db:/cache")))
    (value,) = stack_standbys.fill_labels("shop", stack).services[0].labels.values()
    assert set(re.findall(r"/\w+", value)) == {"/m0", "/cache"}
    assert stack_standbys.list_unused(stack) == [
        "x-swarm-standbys names db:/cache, but no service writes to it"
    ]


@pytest.mark.parametrize(("size", "error"), [(16_000, ""), (16_400, "at most 16 KiB")])
def test_settings_of_a_stack_are_limited_in_size(size, error):
    with refused(error):
        stack_labels.fill_labels(StackSpec(backup=StackBackup(excluded=("x" * size,))))
    with refused(error):
        stack_standbys.fill_labels("shop", StackSpec(standbys=StackStandbys(count=1, excluded=("x" * size,))))


def test_writer_that_ignores_its_volumes_cannot_join_a_moving_group(world):
    world.declare("db", "a", MOVES)
    world.declare("web", "a b")
    with refused("other does not follow its volumes"):
        admission.check_service(world.store, replace(DataWorld().declare("other", "b", IGNORE), id="other"))
