"""``swarmctl port-forward`` against the API. A thread stands in for the task's server."""

import argparse
import asyncio
import contextlib
import errno
import os
import queue
import select
import shutil
import socket
import threading

import pytest

from swarm_agent.cli import connection_owner, port_forward
from swarm_agent.cli.tasks import open_stream
from swarm_agent.core.agent.tasks.task_ports import choose_addresses
from swarm_agent.core.api.native import task_forward
from swarm_agent.core.http import multiplexing
from swarm_agent.core.http.multiplexing import PROTOCOL, StreamFrame
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.labels.options import EXEC
from swarm_agent.core.objects.stored.records import ContainerStatus, Task, TaskStatus
from swarm_agent.core.system.sockets import TunnelSocket, reset_on_close
from tests.unit.core.api.backend_double import NODE_ID, play, replace

FORWARD = "/swarm-agent/tasks/t1/forward"


def put_task(home, id_, state=TaskState.RUNNING):
    status = TaskStatus(state=state, container=ContainerStatus(container_id=f"of-{id_}"))
    service = {"service_id": "s1", "service_name": "db", "revision_id": "r1", "slot": 1}
    home.backend.put(Task(id=id_, node_id=NODE_ID, status=status, **service))


def allow(home):
    cluster = home.backend.store.cluster
    home.backend.put(replace(cluster, spec=replace(cluster.spec, labels={EXEC: "true"})))


@pytest.fixture
def servers(monkeypatch):
    """Each task responds with its name, the port and all input. The tasks in the returned set fail."""
    broken = set()

    def respond(sock, target):
        with sock, sock.makefile("rb") as reader, contextlib.suppress(BrokenPipeError):
            sock.sendall(f"{target.container_id}:{target.port} ".encode() + reader.read())

    async def connect(_engine, target):
        if target.container_id in broken:
            raise Unavailable("the task does not listen")
        ours, theirs = socket.socketpair()
        threading.Thread(target=respond, args=(theirs, target), daemon=True).start()
        return ours

    monkeypatch.setattr(task_forward, "connect_port", connect)
    return broken


def open_forwarder(home, monkeypatch):
    def list_tasks(*_):
        return [
            {"ID": one.id, "Status": {"State": one.status.state.word}, "DesiredState": "running"}
            for one in sorted(home.backend.store.tasks.all(), key=lambda one: one.id)
        ]

    monkeypatch.setattr(port_forward, "find_tasks", list_tasks)
    return port_forward.ServiceForwarder(home.path, "db")


@contextlib.contextmanager
def connect(forwarder, port=5432):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname(), 30)
        serving = threading.Thread(target=forwarder.serve, args=(port, listener.accept()[0]), daemon=True)
    serving.start()
    with client:
        yield client
    serving.join(30)


def read_all(client):
    with client.makefile("rb") as reader:
        return reader.read()


def exchange(home, monkeypatch, data=b"ping", port=5432):
    """Return what one forwarded connection receives."""
    with open_forwarder(home, monkeypatch) as forwarder, connect(forwarder, port) as client:
        if data:
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
        return read_all(client)


@pytest.fixture
def accepted(monkeypatch):
    """A queue of pairs: the task's end of a connection, and the agent's."""
    pairs = queue.SimpleQueue()

    async def connect_port(_engine, _target):
        ours, theirs = socket.socketpair()
        theirs.settimeout(30)
        pairs.put((theirs, tunnel := TunnelSocket(fileno=ours.detach())))
        return tunnel

    monkeypatch.setattr(task_forward, "connect_port", connect_port)
    return pairs


def play_client(tmp_path, monkeypatch, client):
    """Run ``client`` in a thread. It gets a forwarder and the agent's upgraded connections."""
    upgraded, switch = [], task_forward._switch

    async def record(connection, protocol):
        upgraded.append((asyncio.get_running_loop(), connection))
        await switch(connection, protocol)

    async def story(home):
        allow(home)
        put_task(home, "t1")
        with open_forwarder(home, monkeypatch) as forwarder:
            await asyncio.to_thread(client, forwarder, upgraded)

    monkeypatch.setattr(task_forward, "_switch", record)
    play(tmp_path, story)


def test_many_connections_share_one_to_the_manager(tmp_path, monkeypatch, servers):
    def client(forwarder, upgraded):
        with contextlib.ExitStack() as stack:
            socks = [stack.enter_context(connect(forwarder, port)) for port in range(1, 41)]
            for port, sock in enumerate(socks, 1):
                sock.sendall(b"%d" % port)
                sock.shutdown(socket.SHUT_WR)
            assert list(map(read_all, socks)) == [b"of-t1:%d %d" % (port, port) for port in range(1, 41)]
        assert len(upgraded) == 1

    play_client(tmp_path, monkeypatch, client)


def test_early_connection_to_a_replaced_task_is_dropped(tmp_path, monkeypatch, servers):
    def ask(forwarder):
        with connect(forwarder) as sock:
            sock.shutdown(socket.SHUT_WR)
            return read_all(sock)

    async def story(home):
        allow(home)
        put_task(home, "t2")
        with open_forwarder(home, monkeypatch) as forwarder:
            await asyncio.to_thread(forwarder.prepare, 5432)
            assert await asyncio.to_thread(ask, forwarder) == b"of-t2:5432 "
            put_task(home, "t1")
            for _ in range(2):
                assert await asyncio.to_thread(ask, forwarder) == b"of-t1:5432 "
            (carrier,) = forwarder._carriers.values()
            assert not carrier._multiplexer.streams

    play(tmp_path, story)


def test_stalled_reader_slows_only_its_own_sender(tmp_path, monkeypatch, accepted):
    def client(forwarder, _upgraded):
        with connect(forwarder) as stalled, accepted.get(timeout=30)[0] as sender:
            sent = 0
            while select.select([], [sender], [], 0.2)[1]:
                sent += sender.send(bytes(1 << 16))
                assert sent < 64 << 20
            with connect(forwarder) as other:
                with accepted.get(timeout=30)[0] as server:
                    server.sendall(b"served")
                assert read_all(other) == b"served"
            sender.close()
            assert len(read_all(stalled)) == sent

    play_client(tmp_path, monkeypatch, client)


@pytest.mark.parametrize("fault", ["revoked", "node lost", "task reset"])
def test_interrupted_download_ends_with_a_reset(tmp_path, monkeypatch, accepted, fault):
    def client(forwarder, upgraded):
        with connect(forwarder) as sock:
            server, tunnel = accepted.get(timeout=30)
            with server:
                server.sendall(b"half")
                assert sock.recv(4) == b"half"
                if fault == "revoked":  # as ConnectionWatch does
                    loop, connection = upgraded[0]
                    loop.call_soon_threadsafe(connection.writer.transport.abort)
                    assert server.recv(1) == b""
                elif fault == "task reset":  # closing with unread input
                    sock.sendall(b"unread")
                    server.recv(1)
                tunnel.broken = fault == "node lost"
            with pytest.raises(ConnectionResetError):
                sock.recv(1)
        with connect(forwarder) as sock:
            accepted.get(timeout=30)[0].close()
            assert sock.recv(1) == b""
        assert len(upgraded) == 1 + (fault == "revoked")

    play_client(tmp_path, monkeypatch, client)


def test_client_that_resets_is_no_complete_upload(tmp_path, monkeypatch, accepted, capsys):
    def client(forwarder, _upgraded):
        with connect(forwarder) as sock:
            server, tunnel = accepted.get(timeout=30)
            reset_on_close(sock, enabled=True)
        with server:
            assert (server.recv(1), tunnel.is_reset()) == (b"", True)

    play_client(tmp_path, monkeypatch, client)
    assert not capsys.readouterr().err


def test_route_of_a_task_carries_one_connection(tmp_path, monkeypatch, servers):
    def client(forwarder, _upgraded):
        sock, response = open_stream(forwarder._path, f"{FORWARD}?port=5432", None)
        with sock, response:
            sock.shutdown(socket.SHUT_WR)
            assert response.fp.read() == b"of-t1:5432 "

    play_client(tmp_path, monkeypatch, client)


def test_connections_beyond_the_limit_are_refused(tmp_path, monkeypatch, accepted, capsys):
    def client(forwarder, _upgraded):
        with connect(forwarder), accepted.get(timeout=30)[0], connect(forwarder) as second:
            assert select.select([second], [], [], 30)[0]
            assert second.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNRESET

    monkeypatch.setattr(multiplexing, "MAX_STREAMS", 1)
    play_client(tmp_path, monkeypatch, client)
    assert "may forward 1 connections" in capsys.readouterr().err


@pytest.mark.parametrize(
    "frames",
    [
        multiplexing.HEAD.pack(StreamFrame.DATA, 1, multiplexing.MAX_PAYLOAD + 1),
        multiplexing.HEAD.pack(StreamFrame.DATA, 1, 11) + bytes(11),
        multiplexing.HEAD.pack(99, 1, 0),
    ],
    ids=["oversized", "beyond the window", "unknown"],
)
def test_invalid_frame_ends_the_connection(tmp_path, monkeypatch, accepted, frames):
    def client(forwarder, _upgraded):
        sock, response = open_stream(forwarder._path, "/swarm-agent/forward", None, protocol=PROTOCOL)
        with sock, response:
            sock.settimeout(30)
            sock.sendall(multiplexing.HEAD.pack(StreamFrame.OPEN, 1, 5) + b"80 t1")
            assert response.fp.read(9) == multiplexing.HEAD.pack(StreamFrame.OPENED, 1, 0)
            sock.sendall(frames)
            with accepted.get(timeout=30)[0] as server:
                assert server.recv(1) == b""
            assert response.fp.read(1) in (b"", bytes([StreamFrame.RESET]))

    monkeypatch.setattr(multiplexing, "WINDOW", 10)
    play_client(tmp_path, monkeypatch, client)


def test_each_connection_goes_to_a_task_that_works_then(tmp_path, monkeypatch, servers, capsys):
    async def story(home):
        allow(home)
        put_task(home, "t1")
        large = bytes(range(256)) * 20_000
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
        is_stored = await note(backend, request, text)
        notes.append(backend.store.did)
        return is_stored

    async def story(home):
        allow(home)
        put_task(home, "t1")
        for port in (5432, 5432, 80):
            await asyncio.to_thread(exchange, home, monkeypatch, port=port)

    monkeypatch.setattr(task_forward, "note", record)
    play(tmp_path, story)
    assert notes == [f"forwarded port {port} of task db.1.t1 (t1)" for port in (5432, 80)]


def test_audit_entry_that_was_not_stored_is_tried_again(tmp_path, monkeypatch, servers):
    stored = []

    async def story(home):
        allow(home)
        put_task(home, "t1")
        propose, failures = home.backend.propose, [Unavailable("the write has timed out")]

        async def fail_once(*arguments):
            if failures:
                raise failures.pop()
            stored.append(arguments[-1])
            return await propose(*arguments)

        monkeypatch.setattr(home.backend, "propose", fail_once)
        for _ in range(3):
            await asyncio.to_thread(exchange, home, monkeypatch)

    play(tmp_path, story)
    assert stored == ["forwarded port 5432 of task db.1.t1 (t1)"]


def test_refusals_name_their_cause(tmp_path):
    async def story(home):
        put_task(home, "t1")
        status, why = await home.refusal("POST", f"{FORWARD}?port=80")
        assert (status, "swarmctl exec --allow" in why) == (403, True)
        allow(home)
        assert (await home.ask("POST", f"{FORWARD}?port=80"))[0] == 204
        for port in ("", "0", "65536", "-1", "%D9%A3", "host:80"):
            assert (await home.refusal("POST", f"{FORWARD}?port={port}"))[0] == 400

    play(tmp_path, story)


@pytest.mark.parametrize(("desired", "is_down"), [("shutdown", True), ("running", False)])
def test_service_whose_last_task_is_on_a_lost_node_is_called_down(monkeypatch, desired, is_down):
    task = {"ID": "t1", "Status": {"State": "running"}, "DesiredState": desired}
    monkeypatch.setattr(port_forward, "find_tasks", lambda *_: [task])

    def refuse(target):
        raise port_forward.Failed("node host2 is unreachable")

    with pytest.raises(port_forward.Failed, match="node host2 is unreachable") as raised:
        port_forward.ServiceForwarder("", "db")._try_tasks(refuse)
    assert str(raised.value).startswith("db is down: see swarmctl why db") == is_down


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_owner_of_a_connection_is_known_until_it_closes(monkeypatch, platform):
    if platform == "darwin" and not shutil.which("lsof", path=connection_owner._LSOF_PATH):
        pytest.skip("not applicable: this machine has no lsof")
    monkeypatch.setattr(connection_owner, "sys", argparse.Namespace(platform=platform))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        with client, listener.accept()[0] as local:
            client.shutdown(socket.SHUT_WR)
            assert connection_owner.find_owner(local) == os.geteuid()
            client.close()
            assert connection_owner.find_owner(local) is None


@pytest.mark.parametrize(
    ("script", "owner"),
    [
        ("printf 'p1\\nu501\\nf4\\nn{ours}\\np2\\nu502\\nf5\\nn{theirs}\\n'", 502),
        ("printf 'p1\\nu501\\nf4\\nn{ours}\\n'", None),
        ("printf 'p1\\nu501\\np2\\nf5\\nn{theirs}\\n'", None),
        ("exit 1", None),
        ("exec sleep 60", None),
    ],
    ids=["other user", "hidden process", "no user", "failure", "hang"],
)
def test_lsof_identifies_only_the_clients_end(tmp_path, monkeypatch, script, owner):
    ours, theirs = "127.0.0.1:5432->127.0.0.1:50000", "127.0.0.1:50000->127.0.0.1:5432"
    (tmp_path / "lsof").write_text(f"#!/bin/sh\n{script.format(ours=ours, theirs=theirs)}\n")
    (tmp_path / "lsof").chmod(0o700)
    monkeypatch.setattr(connection_owner, "_LSOF_PATH", str(tmp_path))
    monkeypatch.setattr(connection_owner, "_TIMEOUT_S", 0.1 if "sleep" in script else 30)
    local = argparse.Namespace(
        getpeername=lambda: ("127.0.0.1", 50000), getsockname=lambda: ("127.0.0.1", 5432)
    )
    assert connection_owner._ask_lsof(local) == owner


def test_system_that_reveals_no_users_needs_a_stated_address(monkeypatch):
    monkeypatch.setattr(connection_owner, "find_owner", lambda _: None)
    with pytest.raises(port_forward.Failed, match=r"--address 127\.0\.0\.1"):
        port_forward.forward_ports("", argparse.Namespace(service="db", ports=[(0, 80)], address=None))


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

    def greet(_forwarder, _port, local):
        with local:
            local.sendall(b"hello")

    monkeypatch.setattr(port_forward.ServiceForwarder, "prepare", lambda *_: None)
    monkeypatch.setattr(port_forward, "find_owner", lambda _: owner)
    monkeypatch.setattr(port_forward.ServiceForwarder, "serve", greet)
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
