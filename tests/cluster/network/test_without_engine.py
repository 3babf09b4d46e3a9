"""Names and view changes while the oldest or the newest engine is stopped, killed or frozen."""

import signal
import socket
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from devtools.hosts import releases
from swarm_agent.core.netd import engine_resolver
from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.model.contract import VirtualIP
from tests.cluster.network.lab import CLIENT, IMAGE, Listener, lab, probe, run, until
from tests.lib.dns_replies import read_reply

pytestmark = pytest.mark.engine

VIP, OUTSIDE = "10.0.9.200", "192.0.2.7"
CHOSEN = "10.92.0.254"  # a server that only ``--dns`` names
FAULTS = {"stopped": signal.SIGTERM, "killed": signal.SIGKILL, "frozen": signal.SIGSTOP}


def run_attached(cluster, name, number, *options):
    """Start a plain container on the overlay, as the agent's API does."""
    host = cluster.hosts[1]
    task = cluster.task(name, 1, "", number, app=f"10.0.9.{number}")
    cluster.apply()
    host.docker("create", "--name", name, *options, IMAGE, "/task", "idle")
    endpoint = {
        "IPAMConfig": {"IPv4Address": task.addresses["app"]},
        "DriverOpts": {"swarm.attachment": name},
    }
    assert (
        host.api("POST", "/networks/swarm-app/connect", {"Container": name, "EndpointConfig": endpoint})[0]
        == 200
    )
    host.docker("start", name)


def run_without_networks(cluster, name, number, server):
    """Start a task that only has the node network. The engine gets its ``--dns``."""
    host = cluster.hosts[1]
    task = cluster.task(name, 1, "", number)
    cluster.apply()
    net = host.call("attach", {"task_id": name, "node_address": task.node_address})
    body = {
        "Image": IMAGE,
        "Cmd": ["/task", "idle"],
        "HostConfig": {"NetworkMode": net["network_mode"], "Dns": [server] if server else net["dns"]},
        "NetworkingConfig": {"EndpointsConfig": net["first"]},
    }
    assert host.api("POST", f"/containers/create?name={name}", body)[0] == 201
    host.docker("start", name)


@contextmanager
def serve_chosen(cluster):
    """A server that resolves every name to its own address."""
    with namespaces.entered_at(Path(f"/proc/{cluster.router.holder.pid}/ns/net")):
        udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.bind((CHOSEN, 53))

    def serve():
        while (received := udp.recvfrom(512))[0]:
            question = dnswire.read_question(received[0])
            udp.sendto(
                dnswire.answer(question, [(dnswire.A, socket.inet_aton(CHOSEN))], limit=512), received[1]
            )

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    with udp:
        yield
        udp.sendto(b"", (CHOSEN, 53))
        thread.join()


@pytest.fixture(scope="module", params=[releases.SYSTEM_ENGINE, releases.NEWEST_ENGINE])
def cluster(request, engine_needed, tmp_path_factory):
    def prepare(host):
        host.engine_release = request.param
        host.set_resolv_conf("plain")

    with (
        lab(tmp_path_factory.mktemp("engine"), (1,), prepare=prepare) as one,
        closing(Listener(one.client.enter, "upstream", CLIENT)),
        serve_chosen(one),
    ):
        host = one.hosts[1]
        one.overlay("app", 4096, "10.0.9.0/24")
        one.overlay("shut", 4097, "10.0.10.0/24", internal=True)
        one.vips.append(VirtualIP("app", "web", "web", VIP))
        one.ports.append(("web", "tcp", 8080, 7000, "ingress"))
        one.task("a", 1, "web", 11, app="10.0.9.11")
        one.task("b", 1, "web", 12, app="10.0.9.12").ready = False
        one.task("c", 1, "client", 13, app="10.0.9.13")
        one.task("i", 1, "inner", 14, shut="10.0.10.14")
        one.apply()
        for task in one.tasks.values():
            one.start(task)
        host.docker("network", "create", "--subnet", "10.77.0.0/24", "own")
        host.docker("network", "create", "--internal", "closed")
        host.docker("network", "connect", "--ip", "10.77.0.11", "--alias", "local", "own", "web.a")
        run_attached(one, "plain", 21, "--network", "own")
        run_attached(one, "chosen", 22, "--network", "own", "--dns", CHOSEN)
        run_attached(one, "closed", 23, "--network", "closed")
        run_without_networks(one, "bare", 24, "")
        run_without_networks(one, "bare-chosen", 25, CHOSEN)
        one.enter = {
            name: host.in_container(name) for name in host.docker("ps", "--format", "{{.Names}}").split()
        }
        for enter in one.enter.values():
            await_redirect(enter)
        yield one


def await_redirect(enter):
    until(lambda: "swarm_dns" in run(*enter, "nft", "list", "tables"), "netd to serve the container")


@contextmanager
def engine_fault(host, fault):
    if fault == "frozen":
        host.engine.send_signal(signal.SIGSTOP)
    else:
        containerd = Path("/proc", host.space.run("cat", "/run/docker/containerd/containerd.pid").strip())
        host.stop_engine(FAULTS[fault])
        until(lambda: not containerd.exists(), "containerd to end, or the next engine would wait for it")
    try:
        yield
    finally:
        if fault == "frozen":
            host.engine.send_signal(signal.SIGCONT)
        else:
            host.start_engine()


def open_client(enter, kind=socket.SOCK_DGRAM):
    with namespaces.entered_at(Path(f"/proc/{enter[2]}/ns/net")):
        client = socket.socket(type=kind)
    client.settimeout(5)  # as the C library
    client.connect(("127.0.0.11", 53))
    return client


def ask(client, name):
    query = dnswire.query(7, name, dnswire.A)
    stream = client.type == socket.SOCK_STREAM
    client.send(len(query).to_bytes(2) + query if stream else query)
    return [answer[3] for answer in read_reply(client.recv(4096)[2 * stream :]).answers]


def resolve_all(cluster, questions, kind=socket.SOCK_DGRAM):
    found = {}
    for container, name in questions:
        with open_client(cluster.enter[container], kind) as client:
            found[container, name] = ask(client, name)
    return found


SWARM_NAMES = {
    ("client.c", "web"): [VIP],
    ("client.c", "tasks.web"): ["10.0.9.11"],
    ("inner.i", "inner.i"): ["10.0.10.14"],
    ("inner.i", "example.org"): [],
    ("plain", "web"): [VIP],
}
OUTSIDE_NAMES = {
    ("client.c", "example.org"): [OUTSIDE],
    ("client.c", "missing.example.org"): [],
    ("plain", "example.org"): [OUTSIDE],
    ("chosen", "example.org"): [CHOSEN],
    ("bare", "example.org"): [OUTSIDE],
    ("bare-chosen", "example.org"): [CHOSEN],
}
ENGINE_NAMES = {("web.a", "local"): ["10.77.0.11"], ("plain", "local"): ["10.77.0.11"]}


@pytest.mark.parametrize("fault", FAULTS)
def test_names_resolve_during_and_after_an_engine_fault(cluster, fault):
    host, expected = cluster.hosts[1], SWARM_NAMES | OUTSIDE_NAMES
    pid = cluster.enter["client.c"][2]
    assert resolve_all(cluster, expected | ENGINE_NAMES) == expected | ENGINE_NAMES
    with engine_fault(host, fault):
        assert resolve_all(cluster, expected) == expected
        assert resolve_all(cluster, SWARM_NAMES, socket.SOCK_STREAM) == SWARM_NAMES
        for name, address in (("web", VIP), ("example.org", OUTSIDE)):
            assert run("nsenter", "-t", pid, "-n", "-m", "-r", "/task", "resolve", name).split() == [address]
    assert resolve_all(cluster, expected) == expected
    until(lambda: resolve_all(cluster, ENGINE_NAMES) == ENGINE_NAMES, "the engine's names")


@pytest.mark.parametrize("fault", ["stopped", "frozen"])
def test_outside_names_resolve_over_tcp(cluster, fault):
    with namespaces.entered_at(Path(f"/proc/{cluster.client.holder.pid}/ns/net")):
        server = socket.create_server((CLIENT, 53))

    def serve():
        with server.accept()[0] as connection:
            question = dnswire.read_question(connection.recv(512)[2:])
            reply = dnswire.answer(question, [(dnswire.A, socket.inet_aton(OUTSIDE))], limit=512)
            connection.send(len(reply).to_bytes(2) + reply)

    with server, engine_fault(cluster.hosts[1], fault):
        threading.Thread(target=serve, daemon=True).start()
        with open_client(cluster.enter["client.c"], socket.SOCK_STREAM) as client:
            assert ask(client, "example.org") == [OUTSIDE]


def test_internal_bridge_resolves_no_outside_names(cluster):
    with open_client(cluster.enter["closed"]) as client, engine_fault(cluster.hosts[1], "frozen"):
        client.settimeout(20)  # Engine 20.10 drops such packets, so the query times out
        assert [ask(client, "web"), ask(client, "example.org")] == [[VIP], []]


def test_loopback_server_of_the_host_is_used(cluster, request):
    host = cluster.hosts[1]
    request.addfinalizer(lambda: host.set_resolv_conf("plain"))
    host.set_resolv_conf("stub")
    expected = {(name, "example.org"): [OUTSIDE] for name in ("client.c", "plain")}
    with closing(Listener(host.space.enter, "upstream", "127.0.0.53")), engine_fault(host, "frozen"):
        assert resolve_all(cluster, expected) == expected


def test_released_namespace_is_not_kept_alive(cluster):
    """As when the engine removes a container's namespace without calling the plugin."""
    host = cluster.hosts[1]
    task = cluster.task("x", 1, "brief", 30, app="10.0.9.30")
    cluster.apply()
    cluster.start(task)
    enter = cluster.inside("x")
    await_redirect(enter)
    sandbox = host.docker("inspect", "-f", "{{.NetworkSettings.SandboxKey}}", task.name).strip()
    host.space.run("umount", "-l", sandbox)
    until(lambda: ":61053" not in run(*enter, "ss", "-lntu"), "netd to close its sockets")


def test_no_query_fails_while_the_engine_restarts(cluster):
    host, results = cluster.hosts[1], set()
    restart = threading.Thread(target=lambda: (host.stop_engine(), host.start_engine()))
    with open_client(cluster.enter["client.c"]) as client:
        restart.start()
        try:
            while restart.is_alive():
                results.add((*ask(client, "web"), *ask(client, "example.org")))
                restart.join(0.01)
        finally:
            restart.join()
    assert results == {(VIP, OUTSIDE)}


def test_running_task_and_its_open_socket_are_taken_over(cluster):
    """Without netd, a task is as an earlier release left it."""
    host, enter = cluster.hosts[1], cluster.enter["web.a"]
    host.kill_netd(signal.SIGTERM)
    with open_client(enter) as client:
        try:
            assert ask(client, "local") == ["10.77.0.11"]
        finally:
            host.start_netd()
        listing = f"conntrack -L -p udp --sport {client.getsockname()[1]}"
        until(lambda: not run(*enter, *listing.split()), "netd to delete the flow to the engine")
        with engine_fault(host, "stopped"):
            assert ask(client, "web") == [VIP]


def test_engine_responds_to_the_probe(cluster):
    with namespaces.entered_at(Path(f"/proc/{cluster.enter['client.c'][2]}/ns/net")):
        udp = socket.socket(type=socket.SOCK_DGRAM)
    with udp:
        udp.settimeout(5)
        udp.bind((engine_resolver.SOURCE, 0))
        udp.sendto(engine_resolver.PROBE, (engine_resolver.ENGINE, 53))
        assert udp.recv(512)[3] & 0xF == dnswire.FORMERR


@pytest.mark.parametrize("fault", ["stopped", "frozen"])
def test_backend_changes_are_applied_without_the_engine(cluster, fault, request):
    host, tasks = cluster.hosts[1], cluster.tasks

    def choose(ready):
        tasks["a"].ready, tasks["b"].ready = ready == "a", ready == "b"
        host.call("apply_only", cluster.view(1))

    request.addfinalizer(lambda: choose("a"))
    with engine_fault(host, fault):
        host.call("recheck")
        choose("b")
        assert probe(cluster.enter["client.c"], "tcp", VIP, 7000, 1)[0]["name"] == "web.b"
        assert probe(cluster.client.enter, "tcp", host.address, 8080, 1)[0]["name"] == "web.b"
        assert resolve_all(cluster, [("client.c", "tasks.web")]) == {("client.c", "tasks.web"): ["10.0.9.12"]}
