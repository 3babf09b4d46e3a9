"""Running containers keep their connections and large packets while their swarm begins to encrypt."""

import socket
import threading
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.model.contract import VirtualIP
from tests.cluster.network.lab import Host, Listener, Refused, lab, renewed, run, until

pytestmark = [pytest.mark.engine, pytest.mark.slow]

PORT, PUBLISHED = 7100, 8080
BLOCK = b"planted " * 4096


def open_socket(stack, enter, address="0.0.0.0"):
    with namespaces.entered_at(Path(f"/proc/{enter[2]}/ns/net")):
        return stack.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))


def serve(server):
    def echo(connection):
        with connection, suppress(OSError):
            while data := connection.recv(len(BLOCK), socket.MSG_WAITALL):
                connection.sendall(data)

    with suppress(OSError):
        while True:
            threading.Thread(target=echo, args=(server.accept()[0],), daemon=True).start()


class Stream(threading.Thread):
    """Exchanges large blocks over one connection until it is closed or fails."""

    def __init__(self, stack, enter, address, port):
        super().__init__(daemon=True)
        self.target, self.blocks, self.error = address, 0, None
        self._ended = threading.Event()
        self._socket = open_socket(stack, enter, address)
        self._socket.settimeout(20)
        self._socket.connect((address, port))
        stack.callback(self.join)
        stack.callback(self._ended.set)
        self.start()

    def run(self):
        try:
            with self._socket.makefile("rb") as reader:
                while not self._ended.wait(0.005):
                    self._socket.sendall(BLOCK)
                    if reader.read(len(BLOCK)) != BLOCK:
                        raise ConnectionError("the block came back changed")
                    self.blocks += 1
        except OSError as error:
            self.error = error

    def expect_progress(self):
        goal = self.blocks + 3
        until(lambda: self.error or self.blocks >= goal, f"blocks from {self.target}", 30)
        assert self.error is None, self.target


@pytest.fixture(scope="module")
def hosts(engine_needed, tmp_path_factory):
    with lab(tmp_path_factory.mktemp("switch"), (1, 2), prepare=Host.start_wireguard) as two:
        yield two


@pytest.mark.parametrize("link_mtu", [1500, 1340, 1280])
def test_connections_survive_the_switch(hosts, link_mtu):
    with renewed(hosts) as two, ExitStack() as stack:

        def apply(**fields):
            for number, host in two.hosts.items():
                host.call("apply", replace(two.view(number), mtu=link_mtu - 50, **fields))

        has_ipv6 = link_mtu >= 1330
        for host in two.hosts.values():
            host.space.run("ip", "link", "set", "eth0", "mtu", str(link_mtu))
        two.overlay("app", 4096, "10.0.9.0/24", subnet6="fd00:9::/64" if has_ipv6 else "")
        two.overlay("stated", 4097, "10.0.10.0/24")
        two.overlays["stated"] = replace(two.overlays["stated"], mtu=link_mtu - 50)
        two.vips += [
            VirtualIP(net, "web", "web", vip) for net, vip in (("app", "10.0.9.2"), ("stated", "10.0.10.2"))
        ]
        two.ports.append(("web", "tcp", PUBLISHED, PORT, "ingress"))
        for number, service in ((1, "client"), (2, "web")):
            two.task(service, number, service, 10, app=f"10.0.9.1{number}", stated=f"10.0.10.1{number}")
        apply()
        for task in two.tasks.values():
            two.start(task)
        server = open_socket(stack, two.inside("web"), "::")
        server.bind(("::", PORT))
        server.listen()
        stack.callback(server.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=serve, args=(server,), daemon=True).start()
        targets = [
            (two.inside("client"), a, PORT) for a in ("10.0.9.12", "10.0.9.2", "10.0.10.12", "10.0.10.2")
        ]
        targets += [(space.enter, "10.92.0.1", PUBLISHED) for space in (two.client, two.hosts[1].space)]
        if has_ipv6:
            shown = run(*two.inside("web"), "ip", "-o", "address", "show", "to", "fd00:9::/64")
            targets.append((two.inside("client"), shown.split()[3].partition("/")[0], PORT))
        streams = [Stream(stack, *target) for target in targets]

        apply(is_encryption_pending=True)
        for number, host in two.hosts.items():
            until(lambda h=host, n=number: h.call("host_net").get("tunnel_peers") == [3 - n], "a handshake")
        for stream in streams:
            stream.expect_progress()
        two.encrypted = True
        two.overlays = {name: replace(one, encrypted=True) for name, one in two.overlays.items()}
        apply()
        wire = stack.enter_context(closing(Listener(two.router.enter, "wire", "h2", "planted", "the end")))
        for stream in streams + [Stream(stack, *target) for target in targets]:
            stream.expect_progress()
        two.client.run("bash", "-c", "echo the end >/dev/udp/10.92.0.2/9")
        assert wire.next() == "the end"


def test_host_without_wireguard_closes_its_plain_tunnels_and_recovers(tmp_path):
    with lab(tmp_path, (1,), engines=False) as one:
        host = one.hosts[1]
        host.start_daemon()
        assert not host.call("host_net")["has_wireguard"]
        host.call("apply_only", one.view(1))
        assert ":4789" in host.space.run("ss", "-nul")
        one.encrypted = True
        with pytest.raises(Refused, match="wireguard-go does not run"):
            host.call("apply_only", replace(one.view(1), tunnel_key=b""))
        assert ":4789" not in host.space.run("ss", "-nul")
        host.start_wireguard()
        host.call("apply_only", one.view(1))
        assert "swarm-wg" in host.space.run("ip", "-n", "ov-wg", "route")
