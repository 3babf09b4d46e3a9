"""``swarmctl port-forward`` against the API. A thread stands in for the task's server."""

import argparse
import asyncio
import contextlib
import os
import socket
import threading

import pytest

from swarm_agent import cli
from swarm_agent.cli import connection_owner, port_forward
from swarm_agent.core.agent.tasks.task_ports import choose_addresses
from swarm_agent.core.api.native import task_forward
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.labels.options import EXEC
from swarm_agent.core.objects.stored.records import ContainerStatus, Task, TaskStatus
from tests.unit.core.api.backend_double import NODE_ID, play, replace

FORWARD = "/swarm-agent/tasks/t1/forward"


def put_task(home, id_, state=TaskState.RUNNING):
    status = TaskStatus(state=state, container=ContainerStatus(container_id=f"of-{id_}"))
    service = {"service_id": "s1", "service_name": "db", "revision_id": "r1", "slot": 1}
    home.backend.put(replace(home.backend.store.nodes.get(NODE_ID), feature_level=14))
    home.backend.put(Task(id=id_, node_id=NODE_ID, status=status, **service))


def allow(home):
    cluster = home.backend.store.cluster
    home.backend.put(replace(cluster, spec=replace(cluster.spec, labels={EXEC: "true"})))


@pytest.fixture
def servers(monkeypatch):
    """Each task responds with its name, the port and all input. The tasks in the returned set fail."""
    broken = set()

    def respond(sock, target):
        with sock, sock.makefile("rb") as reader:
            sock.sendall(f"{target.container_id}:{target.port} ".encode() + reader.read())

    async def connect(_engine, target):
        if target.container_id in broken:
            raise Unavailable("the task does not listen")
        ours, theirs = socket.socketpair()
        threading.Thread(target=respond, args=(theirs, target), daemon=True).start()
        return ours

    monkeypatch.setattr(task_forward, "connect_port", connect)
    return broken


def exchange(home, monkeypatch, data=b"ping", port=5432):
    """Return what one forwarded connection receives."""
    tasks = [
        {"ID": one.id, "Status": {"State": one.status.state.word}, "DesiredState": "running"}
        for one in sorted(home.backend.store.tasks.all(), key=lambda one: one.id)
    ]
    monkeypatch.setattr(port_forward, "find_tasks", lambda *_: tasks)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        work = (home.path, "db", port, listener.accept()[0], threading.Event())
    serving = threading.Thread(target=port_forward.serve_connection, args=work)
    with client, client.makefile("rb") as reader, contextlib.ExitStack() as stack:
        serving.start()
        stack.callback(serving.join)
        if data:
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
        return reader.read()


def test_each_connection_goes_to_a_task_that_works_then(tmp_path, monkeypatch, servers, capsys):
    async def story(home):
        allow(home)
        put_task(home, "t1")
        large = bytes(range(256)) * 8000
        assert await asyncio.to_thread(exchange, home, monkeypatch, large) == b"of-t1:5432 " + large
        put_task(home, "t1", TaskState.SHUTDOWN)
        put_task(home, "t2")
        put_task(home, "t3")
        assert await asyncio.to_thread(exchange, home, monkeypatch) == b"of-t2:5432 ping"
        servers.add("of-t2")
        assert await asyncio.to_thread(exchange, home, monkeypatch) == b"of-t3:5432 ping"
        servers.add("of-t3")
        with pytest.raises(ConnectionResetError):
            await asyncio.to_thread(exchange, home, monkeypatch, b"")

    play(tmp_path, story)
    assert (
        capsys.readouterr().err
        == "warning: a connection to port 5432 of db failed: the task does not listen\n"
    )


def test_first_connection_to_each_port_is_audited(tmp_path, monkeypatch, servers):
    notes, note = [], task_forward.note

    async def record(backend, request, text):
        await note(backend, request, text)
        notes.append(backend.store.did)

    async def story(home):
        allow(home)
        put_task(home, "t1")
        for port in (5432, 5432, 80):
            await asyncio.to_thread(exchange, home, monkeypatch, port=port)

    monkeypatch.setattr(task_forward, "note", record)
    play(tmp_path, story)
    assert notes == [f"forwarded port {port} of task db.1.t1 (t1)" for port in (5432, 80)]


def test_refusals_name_their_cause(tmp_path):
    async def story(home):
        put_task(home, "t1")
        status, why = await home.refusal("POST", f"{FORWARD}?port=80")
        assert (status, "swarmctl exec --allow" in why) == (403, True)
        allow(home)
        assert (await home.ask("POST", f"{FORWARD}?port=80"))[0] == 204
        for port in ("", "0", "65536", "-1", "%D9%A3", "host:80"):
            assert (await home.refusal("POST", f"{FORWARD}?port={port}"))[0] == 400
        home.backend.put(replace(home.backend.store.nodes.get(NODE_ID), feature_level=13))
        status, why = await home.refusal("POST", f"{FORWARD}?port=80")
        assert (status, "is too old to forward ports" in why) == (501, True)
        home.backend.put(replace(home.backend.store.cluster, feature_level=13))
        assert "needs feature level 14" in (await home.refusal("POST", f"{FORWARD}?port=80"))[1]

    play(tmp_path, story)


@pytest.mark.parametrize(("desired", "is_down"), [("shutdown", True), ("running", False)])
def test_service_whose_last_task_is_on_a_lost_node_is_called_down(monkeypatch, desired, is_down):
    task = {"ID": "t1", "Status": {"State": "running"}, "DesiredState": desired}
    monkeypatch.setattr(port_forward, "find_tasks", lambda *_: [task])

    def refuse(target):
        raise port_forward.Failed("node host2 is unreachable")

    with pytest.raises(port_forward.Failed, match="node host2 is unreachable") as raised:
        port_forward._try_tasks("", "db", 5432, refuse)
    assert str(raised.value).startswith("db is down: see swarmctl why db") == is_down


def test_older_manager_is_named(tmp_path, monkeypatch, capsys):
    """It passes the unknown route to its engine."""
    task = {"ID": "t1/unknown", "Status": {"State": "running"}, "DesiredState": "running"}
    monkeypatch.setattr(port_forward, "find_tasks", lambda *_: [task])

    async def story(home):
        def run():
            with pytest.raises(SystemExit, match="2"):
                cli.main(["--socket", home.path, "port-forward", "db", "5432"])

        await asyncio.to_thread(run)

    play(tmp_path, story)
    assert "this manager cannot forward ports: upgrade" in capsys.readouterr().err


def test_owner_of_a_connection_is_known_until_it_closes():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        with client, listener.accept()[0] as local:
            client.shutdown(socket.SHUT_WR)
            assert connection_owner.find_owner(local) == os.geteuid()
            client.close()
            assert connection_owner.find_owner(local) is None


@pytest.mark.parametrize(
    ("owner", "options", "is_served"),
    [
        (os.geteuid(), [], True),
        (0, [], True),
        (54321, [], False),
        (None, [], False),
        (54321, ["--address", "127.0.0.1"], True),
    ],
)
def test_other_users_need_a_stated_address(monkeypatch, capsys, owner, options, is_served):
    clients = []

    def connect_once(listeners, *_):
        if clients:
            raise InterruptedError("enough")
        clients.append(socket.create_connection(listeners[0].getsockname(), 30))
        return listeners, [], []

    def greet(_path, _service, _port, local, _ended):
        with local:
            local.sendall(b"hello")

    monkeypatch.setattr(port_forward, "_check", lambda *_: None)
    monkeypatch.setattr(port_forward, "find_owner", lambda _: owner)
    monkeypatch.setattr(port_forward, "serve_connection", greet)
    monkeypatch.setattr(port_forward, "select", argparse.Namespace(select=connect_once))
    parser = argparse.ArgumentParser()
    port_forward.register(parser.add_subparsers())
    with pytest.raises(InterruptedError):
        port_forward.forward_ports("", parser.parse_args(["port-forward", "db", ":5432", *options]))
    with clients[0] as client, contextlib.nullcontext() if is_served else pytest.raises(ConnectionResetError):
        assert client.recv(5) == b"hello"
    assert ("refused a connection" in capsys.readouterr().err) != is_served


@pytest.mark.parametrize(("text", "ports"), [("80", (80, 80)), ("8080:80", (8080, 80)), (":80", (0, 80))])
def test_local_port_is_optional(text, ports):
    assert port_forward.parse_ports(text) == ports


@pytest.mark.parametrize("text", ["", "0", "80:", "65536", "65536:80", "53/udp", "80:host:80"])
def test_other_ports_are_refused(text):
    with pytest.raises(argparse.ArgumentTypeError):
        port_forward.parse_ports(text)


def test_only_addresses_on_which_the_task_listens_are_tried():
    listening = {80: "0.0.0.0", 81: "::", 82: "10.0.1.5", 83: "::ffff:127.0.0.1", 53: "127.0.0.11"}
    bound = [*(BoundSocket("tcp", *one) for one in listening.items()), BoundSocket("udp", 53, "0.0.0.0")]
    expected = [["127.0.0.1"], ["::1", "127.0.0.1"], ["10.0.1.5"], ["127.0.0.1"]]
    assert [choose_addresses(bound, port) for port in (80, 81, 82, 83)] == expected
    with pytest.raises(Unavailable, match="does not listen on TCP port 53, only on 80, 81, 82"):
        choose_addresses(bound, 53)
