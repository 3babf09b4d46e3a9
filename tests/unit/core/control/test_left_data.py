"""Which changes leave data behind, and the message about them."""

import re
import shlex
import subprocess

import pytest

from swarm_agent.core.control.left_data import bookkeeping, judge
from swarm_agent.core.objects.databases.undeclared import build_layout
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.kept_volumes import build_name, list_unmounted_paths
from swarm_agent.core.objects.labels.options import LEAVE_DATA, options
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    DriverSpec,
    Mount,
    ServiceSpec,
    TaskTemplate,
    VolumeOptions,
)
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.core.objects.stored.replica_records import ReplicaData
from swarm_agent.core.store import PendingView, Store

PG = "/var/lib/postgresql/data"
CONFIGS = {
    "app": {},
    "wiki": {"Volumes": {"/data": {}}},
    "wiki:moved": {"Volumes": {"/wiki": {}}},
    "wiki:more": {"Volumes": {"/data": {}, "/logs": {}}},
    "postgres:17": {"Cmd": ["postgres"], "Env": [f"PGDATA={PG}"], "Volumes": {PG: {}}},
    "postgres:18": {
        "Cmd": ["postgres"],
        "Env": ["PGDATA=/var/lib/postgresql/18/docker"],
        "Volumes": {"/var/lib/postgresql": {}},
    },
    "postgres:nested": {"Cmd": ["postgres"], "Env": ["PGDATA=/pg/data"], "Volumes": {"/pg": {}}},
    "mongo": {"Cmd": ["mongod"], "Volumes": {"/data/db": {}, "/data/configdb": {}}},
    "redis": {"Cmd": ["redis-server"], "WorkingDir": "/data"},
}
KEPT = build_name("db", "/data", is_global=True) + "_1"
PREFER = {"swarm-agent.volume-affinity": "prefer"}
EPHEMERAL = {"swarm-agent.ephemeral-volumes": "/data"}


def parse_mount(text):
    source, target, *flags = text.split(":")
    kind = "bind" if source.startswith("/") else "volume"
    return Mount(type=kind, source=source or None, target=target, read_only=bool(flags))


def run(image, *mounts, **more):
    mounts = tuple(parse_mount(one) if isinstance(one, str) else one for one in mounts)
    return TaskTemplate(container_spec=ContainerSpec(image=image, mounts=mounts, **more))


def nfs(name, device):
    driver = DriverSpec(options={"type": "nfs", "o": "addr=nas.test,password=secret", "device": device})
    return Mount(
        type="volume", source=name, target="/data", volume_options=VolumeOptions(driver_config=driver)
    )


def folder(name):
    return Mount(type="volume", source="aa", target="/data", volume_options=VolumeOptions(subpath=name))


def describe(before, after, labels=None, earlier_labels=None, spent="", former_paths=()):
    old, new = (build_layout(one, CONFIGS[one.container_spec.image]) for one in (before, after))
    paths = tuple(list_unmounted_paths(before, (*(old.volumes or old.directories), *former_paths)))
    data = ReplicaData(
        revision_id="1", since=0, labels=earlier_labels or {}, image_paths=paths, layout=old, spent=spent
    )
    spec = ServiceSpec(name="db", labels=labels or {}, task_template=after)
    view = PendingView(Store())
    view.put(Revision(id="1", service_id="s", template=before))
    view.put(Revision(id="2", service_id="s", template=after))
    service = Service(id="s", spec=spec, revision_id="2", image_paths=paths, replica_data=data)
    return judge.describe_hold(view, service, layout=new) or ""


def list_left(*arguments, **more):
    """Return the names that the advised label confirms."""
    text = describe(*arguments, **more)
    if not text:
        return []
    (word,) = shlex.split(text.rpartition(" service label ")[2])
    return list(options(dict([word.split("=", 1)])).leave_data)


@pytest.mark.parametrize(
    ("before", "after", "left"),
    [
        (run("app", "aa:/data"), run("app", "bb:/data"), ["aa"]),
        (run("app", "aa:/data"), run("app", "bb:/data:ro"), ["aa"]),
        (run("app", "/srv/a,b c:/data"), run("app", "bb:/data/"), ["/srv/a,b c"]),
        (run("app", "aa:/data"), run("app", "aa:/data", "bb:/data/inner"), ["aa"]),
        (run("app", "aa:/data", "bb:/data/inner"), run("app", "aa:/data"), ["bb"]),
        (run("app", "aa:/x", "bb:/y"), run("app", "bb:/x", "aa:/y"), ["aa", "bb"]),
        (run("app", folder("one")), run("app", folder("two")), ["aa"]),
        (run("app", nfs("aa", ":/one")), run("app", nfs("bb", ":/two")), ["aa"]),
        (run("app", "aa{{.Node.ID}}:/data"), run("app", "bb:/data"), ["aa{{.Node.ID}}"]),
        (run("app", ":/data"), run("app"), [KEPT]),
        (run("wiki"), run("wiki", "aa:/data"), [KEPT]),
        (run("wiki"), run("wiki", Mount(type="tmpfs", target="/data")), [KEPT]),
        (run("wiki", "aa:/data"), run("wiki"), ["aa"]),
        (run("wiki"), run("wiki:moved"), [KEPT]),
        (run("wiki"), run("wiki:moved", "aa:/wiki"), [KEPT]),
        (run("redis", "aa:/data"), run("redis"), ["aa"]),
        (run("redis", "aa:/data"), run("redis", "aa:/data", args=("--dir", "/other")), ["aa"]),
        (run("postgres:17", f"aa:{PG}"), run("postgres:18", f"aa:{PG}"), ["aa"]),
        (run("postgres:17", f"aa:{PG}"), run("postgres:17", f"aa:{PG}", env=("PGDATA=/pg",)), ["aa"]),
        (run("postgres:17", f"aa:{PG}"), run("postgres:17", Mount(type="tmpfs", target=PG)), ["aa"]),
        # These take nothing away, or only what the spec has named and no longer mounts.
        (run("app", "aa:/data"), run("app"), []),
        (run("app", "aa:/data"), run("app", "aa:/other"), []),
        (run("app", "aa:/data"), run("app", "aa:/data:ro"), []),
        (run("app", "aa:/data:ro"), run("app", "bb:/data"), []),
        (run("app", "aa:/data"), run("app", "aa:/data", "/srv/app.conf:/data/app.conf:ro"), []),
        (run("app", "/srv/a:/data"), run("app", "/srv/a/:/data", "/srv/a/inner:/data/inner"), []),
        (run("app", "aa:/tmp"), run("app", "bb:/tmp"), []),
        (run("app", "aa_1:/data"), run("app", "aa_{{.Task.Slot}}:/data"), []),
        (run("app", nfs("aa", ":/one")), run("app", nfs("bb", ":/one")), []),
        (run("wiki"), run("wiki", f"{KEPT}:/data"), []),
        (run("wiki"), run("wiki:moved", f"{KEPT}:/wiki"), []),
        (run("wiki"), run("wiki:more"), []),
        (run("wiki"), run("app"), []),
        (run("redis"), run("redis", args=("--save", "")), []),
        (run("mongo", "aa:/data/db"), run("mongo", "aa:/data/db", "bb:/dumps"), []),
        (run("postgres:17", f"aa:{PG}"), run("postgres:18", "aa:/var/lib/postgresql"), []),
        (run("postgres:17", f"aa:{PG}"), run("postgres:17", f"aa:{PG}", command=("sleep", "60")), []),
    ],
)
def test_change_is_held_until_the_label_names_what_it_leaves(before, after, left):
    assert list_left(before, after) == left
    if left:
        value = shlex.split(describe(before, after).rpartition(" service label ")[2])[0].partition("=")[2]
        assert describe(before, after, {LEAVE_DATA: value}) == ""
        assert list_left(before, after, {LEAVE_DATA: "other"}) == left
        assert list_left(before, after, {LEAVE_DATA: value}, spent=value) == left


def test_return_to_an_image_whose_volume_is_still_mounted_is_held():
    assert list_left(run("wiki"), run("wiki:moved"), former_paths=("/wiki",)) == [KEPT]


def test_label_has_to_name_every_volume():
    before, after = run("app", "aa:/x", "bb:/y"), run("app", "cc:/x", "dd:/y")
    assert list_left(before, after, {LEAVE_DATA: "aa"}) == ["aa", "bb"]


@pytest.mark.parametrize("labels", [PREFER, {"swarm-agent.volume-affinity": "ignore"}, EPHEMERAL])
def test_caches_and_ephemeral_paths_are_never_held(labels):
    before, after = run("wiki"), run("wiki", "aa:/data")
    assert list_left(before, after, labels) == list_left(before, after, earlier_labels=labels) == []


def test_named_volume_is_not_ephemeral():
    assert list_left(run("wiki", "aa:/data"), run("wiki", "bb:/data"), EPHEMERAL) == ["aa"]


@pytest.mark.parametrize("value", ["", "aa,", "/srv/\n"])
def test_label_without_a_name_is_refused(value):
    with pytest.raises(InvalidSpec, match=LEAVE_DATA):
        options({LEAVE_DATA: value.replace("\n", "%0A")})


def test_message_omits_the_options_of_a_volume():
    assert "secret" not in describe(run("app", "aa:/data"), run("app", nfs("bb", ":/one")))


def find_copy(before, after):
    return shlex.split(re.findall("`(.*?)`", describe(before, after))[1])


def test_data_directory_inside_a_replaced_volume_is_copied_once():
    assert describe(run("postgres:nested", "aa:/pg"), run("postgres:nested", "bb:/pg")).count("cp -aT") == 1


def test_each_path_is_one_word_of_the_command():
    words = find_copy(run("app", "/srv/a b:/data"), run("app", "bb:/data"))
    assert words[:7] == ["docker", "run", "--rm", "-v", "/srv/a b:/from:ro", "-v", "bb:/to"]
    words = find_copy(run("app", Mount(source="/srv/a:b,c", target="/data")), run("app", "bb:/data"))
    assert words[3:5] == ["--mount", 'type=bind,"src=/srv/a:b,c",dst=/from,ro']


@pytest.mark.parametrize("kind", ["folder", "file"])
def test_command_copies_the_data_but_overwrites_none(tmp_path, monkeypatch, kind):
    monkeypatch.setattr("swarm_agent.core.objects.volumes.is_data_path", lambda _: True)
    old, new = tmp_path / "it's old", tmp_path / "new $one" / "db"
    old_file, new_file = (old, new) if kind == "file" else (old / ".rows", new / ".rows")
    old_file.parent.mkdir(exist_ok=True)
    old_file.write_text("rows")
    old.chmod(0o700)
    sudo, *command = find_copy(run("app", f"{old}:/data"), run("app", f"{new}:/data"))
    assert (sudo, subprocess.run(command, check=False).returncode) == ("sudo", 0)
    assert (new_file.read_text(), new.stat().st_mode & 0o777) == ("rows", 0o700)
    new_file.write_text("newer rows")
    assert subprocess.run(command, check=False).returncode == 1
    assert new_file.read_text() == "newer rows"


@pytest.mark.parametrize(("began", "revision_id"), [(5, "1"), (6, "2")])
def test_automatic_rollback_leaves_only_the_data_of_the_failed_deployment(began, revision_id):
    data = ReplicaData(revision_id="2", since=5, earlier=ReplicaData(revision_id="1", since=1))
    spec = ServiceSpec(name="db", labels={LEAVE_DATA: "aa"})
    failed, target = (Service(id="s", spec=spec, revision_id=one, replica_data=data) for one in "21")
    restored = bookkeeping.record_undo(failed, target, 9, began)
    assert (restored.replica_data.revision_id, restored.spec.labels) == (revision_id, {})
