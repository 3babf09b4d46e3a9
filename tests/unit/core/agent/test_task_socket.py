"""Which socket a task gets that mounts Docker's."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.tasks.task_socket import TaskSocket, mounts_deleted_file
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import validate
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Revision, Task
from tests.lib.stored_forms import parse_config

AGENT, ENGINE, USUAL = "/run/swarm-agent/docker.sock", "/run/docker-engine.sock", "/var/run/docker.sock"
DISCOVERY = f"{AGENT}.discovery/api"
SOCKET = TaskSocket(AGENT, ENGINE, enabled=True)


def bind(source, target=USUAL, **more):
    return {"Type": "bind", "Source": source, "Target": target, "ReadOnly": True, **more}


@pytest.mark.parametrize(
    "source", [USUAL, "/run/docker.sock", "//var/run/docker.sock", "/run/./docker.sock/"]
)
def test_only_the_source_is_redirected(source):
    assert SOCKET.redirect([bind(source, "/tmp/d.sock")], {}) == [bind(AGENT, "/tmp/d.sock")]


@pytest.mark.parametrize("source", ["/var/run", "/", ENGINE, "/run/user/1000/docker.sock"])
def test_other_mounts_are_unchanged(source):
    assert SOCKET.redirect([bind(source)], {}) == [bind(source)]


def test_label_selects_the_engine_at_its_own_path():
    assert SOCKET.redirect([bind(USUAL)], {"swarm-agent-socket": "engine"}) == [bind(ENGINE)]


def test_host_opt_out_overrides_the_label():
    disabled = SOCKET._replace(enabled=False)
    assert disabled.redirect([bind(USUAL)], {"swarm-agent-socket": "swarm"}) == [bind(USUAL)]


@pytest.mark.parametrize(("propagation", "source"), [("rshared", USUAL), ("rslave", AGENT), ("", AGENT)])
def test_redirected_mount_never_propagates_to_the_host(propagation, source):
    folder = bind("/run", "/run", BindOptions={"Propagation": propagation})
    assert SOCKET.redirect([folder, bind(USUAL)], {}) == [folder, bind(source)]


@pytest.mark.parametrize(
    ("root", "stale"),
    [
        ("/swarm-agent/docker.sock//deleted", True),
        ("/@/run/swarm-agent/docker.sock//deleted", True),
        ("/swarm-agent/docker.sock", False),
        ("/a//deleted", False),
    ],
)
def test_replaced_socket_is_found_in_the_mount_table(root, stale):
    assert mounts_deleted_file(f"71 60 0:52 {root} /d.sock ro - tmpfs tmpfs rw\n", AGENT) is stale


@pytest.mark.parametrize(
    ("labels", "message"),
    [
        ({"swarm-agent-socket": "no"}, "'no' is not one of swarm, engine"),
        ({"swarm-agent.socket": "engine"}, "did you mean swarm-agent-socket"),
    ],
)
def test_invalid_label_is_rejected(labels, message):
    with pytest.raises(InvalidSpec, match=message):
        validate.asked(ServiceSpec(name="web", labels=labels))


def select(mounts, socket=SOCKET, label="discovery", volumes=None, *, discovery=True):
    async def inspect_volume(method, path):
        if (name := path.removeprefix("/volumes/")) not in (volumes or {}):
            raise EngineError(404, "no such volume")
        return {"Options": volumes[name]}

    labels = {"swarm-agent-socket": label}
    task = Task(id="t", service_id="s", service_name="web", revision_id="r", service_labels=labels)
    revision = Revision(id="r", service_id="s", template=TaskTemplate(), discovery=discovery)
    socket = socket._replace(state_dir="/var/lib/swarm-agent", discovery=mock.AsyncMock(path=DISCOVERY))
    return asyncio.run(socket.select(mounts, task, revision, mock.Mock(call=inspect_volume)))


def volume(name, **options):
    driver = {"VolumeOptions": {"DriverConfig": {"Name": "local", "Options": options}}} if options else {}
    return {"Type": "volume", "Source": name, "Target": "/data", **driver}


@pytest.mark.parametrize("enabled", [True, False])
@pytest.mark.parametrize("source", [USUAL, "/run/docker.sock", "/etc/../run//docker.sock", AGENT, ENGINE])
def test_discovery_replaces_every_full_socket(source, enabled):
    mounts = [bind(source, ReadOnly=False), bind("/etc/hosts", "/hosts"), volume("data")]
    assert select(mounts, SOCKET._replace(enabled=enabled)) == [bind(DISCOVERY), *mounts[1:]]


@pytest.mark.parametrize(("label", "discovery"), [("discovery", False), ("swarm", True), ("engine", True)])
def test_discovery_applies_if_label_and_revision_differ(label, discovery):
    assert select([bind(USUAL)], label=label, discovery=discovery) == [bind(DISCOVERY)]


def test_discovery_follows_links_of_the_host(tmp_path):
    (tmp_path / "private").mkdir()
    (tmp_path / "file").symlink_to("private/engine.sock")
    (tmp_path / "folder").symlink_to("private")
    socket = SOCKET._replace(engine=str(tmp_path / "private/engine.sock"))
    assert select([bind(str(tmp_path / "file"))], socket) == [bind(DISCOVERY)]
    with pytest.raises(InvalidSpec, match="folder would expose the full Docker socket"):
        select([bind(USUAL), bind(str(tmp_path / "folder"), "/host")], socket)


EXPOSING = [
    *(bind(source, "/host") for source in ("/", "/run", "/var/run/", "/run/swarm-agent", "/etc/..")),
    volume("new", type="none", o="bind", device="/var/run"),
]
SHARED = bind("/srv", "/var/run", BindOptions={"Propagation": "rshared"})


@pytest.mark.parametrize("mount", [*EXPOSING, bind("/var/lib", "/host"), volume("old"), SHARED])
def test_node_rejects_discovery_beside_a_way_to_the_full_socket(mount):
    with pytest.raises(InvalidSpec, match=r"would expose the full Docker socket|inside a shared mount"):
        select([bind(USUAL), mount], volumes={"old": {"o": "bind", "device": "/run"}})


@pytest.mark.parametrize(
    ("mounts", "message"),
    [
        *(([bind(USUAL), mount], "would expose the full Docker socket") for mount in EXPOSING),
        ([bind(USUAL), SHARED], "inside a shared mount"),
        ([bind("/run/user/1000/docker.sock")], "must mount /var/run/docker.sock"),
    ],
)
def test_api_rejects_discovery_with_unsuitable_mounts(mounts, message):
    spec = {
        "Labels": {"swarm-agent-socket": "discovery"},
        "TaskTemplate": {"ContainerSpec": {"Mounts": mounts}},
    }
    with pytest.raises(InvalidSpec, match=message):
        validate.asked(normalise(spec, ServiceSpec))


def test_stored_unknown_value_gets_no_socket():
    with pytest.raises(InvalidSpec, match="'logs' is not one of"):
        select([bind(USUAL)], label="logs", discovery=False)
    assert select([bind("/etc/hosts")], label="logs", discovery=False) == [bind("/etc/hosts")]


def test_environment_sets_the_default_of_the_key(monkeypatch):
    path = Path("agent.toml")
    assert parse_config(path, "").task_socket == "swarm"
    monkeypatch.setenv("SWARM_AGENT_TASK_SOCKET", "engine")
    assert parse_config(path, "").task_socket == "engine"
    assert parse_config(path, 'task_socket = "swarm"').task_socket == "swarm"
    monkeypatch.setenv("SWARM_AGENT_TASK_SOCKET", "no")
    with pytest.raises(InvalidSpec, match="SWARM_AGENT_TASK_SOCKET"):
        parse_config(path, "")
