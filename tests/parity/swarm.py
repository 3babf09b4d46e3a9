"""A manager and a worker on Engine 28, joined by Docker's swarm mode or by swarm-agent."""

import contextlib
import json
import os
import shutil
import signal
import sys
import tarfile
from pathlib import Path

from swarm_agent.core.objects import features
from tests.cluster.network.daemon_side import _UnixConnection
from tests.cluster.network.lab import Space, _wire, build_image, running, side_by_side, until
from tests.cluster.swarm_lab import SwarmHost

API = "/v1.51"
IMAGE = "localhost/parity:1"  # a pull fails at once, on the host itself
ROUTER = "10.92.0.254"
OTHER_DNS = "10.92.0.253"


class ParityHost(SwarmHost):
    log_level = "info"

    def __init__(self, number, folder, router, ours):
        super().__init__(number, folder)
        self.router, self.ours = router, ours
        self.engine_release = "28"
        self.containerd_store = False  # as in the recordings
        self.engine_options = {"labels": [f"rack=r{number}"], "default-ulimits": {}}
        self.engine_environment = {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"}
        self.endpoint = self.socket if ours else self.engine_socket
        self.state = folder / "state" / "net"
        self.state.mkdir(parents=True)

    def spawn(self, *command, **more):
        named = ("unshare", "-u", "sh", "-c", f'busybox hostname host{self.number} && exec "$@"', "sh")
        return super().spawn(*named, *command, **more)

    def boot(self):
        self.space.run(
            "sh",
            "-ec",
            f"echo nameserver {ROUTER} >/run/swnet-resolv.conf; mkdir /run/shared",
        )
        _wire(self.router, f"h{self.number}", self.space, "eth0", f"{self.address}/24", ROUTER)
        self.space.run("ip", "link", "set", "eth0", "address", f"02:00:00:00:00:0{self.number}")
        self.router.run("ip", "link", "set", f"h{self.number}", "master", "lan")
        if self.ours:
            self.start_netd()
            self.provide_wireguard()
        self.start_engine(live_restore=self.ours)  # as installed: swarm mode excludes live-restore
        if self.ours:
            self.start_agent()

    def restart_engine(self):
        self.stop_engine()
        self.start_engine(live_restore=self.ours)

    def reboot(self):
        self.kill_agent(signal.SIGTERM)
        self.stop_engine()
        self.kill_netd(signal.SIGTERM)
        self.router.run("ip", "link", "del", f"h{self.number}")
        self._kill_remaining()
        self.space.close()
        self.space = Space(f"host{self.number}", mounts=True)
        self.boot()

    def _kill_remaining(self):
        """End what outlives this host's engine: the shims in its namespace, and their containers."""
        namespace = Path(f"/proc/{self.space.holder.pid}/ns/net").readlink()
        assert namespace != Path("/proc/self/ns/net").readlink()
        pids = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "ns/net").readlink() == namespace:
                    pids.append(int(process.name))
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if int((process / "stat").read_text().rpartition(")")[2].split()[1]) in pids:
                    pids.append(int(process.name))
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def close(self):
        if not self.ours:  # or it replaces the containers that are being removed
            with contextlib.suppress(OSError):
                self.request("POST", "/swarm/leave?force=1")
        super().close()

    def request(self, method, path, body=None):
        """Return the status and the body, which is text unless it is one JSON document."""
        with contextlib.closing(_UnixConnection(self.endpoint)) as connection:
            target = path if path.startswith("/v1.") else API + path
            data = None if body is None else json.dumps(body)
            connection.request(method, target, data, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        try:
            return response.status, json.loads(text or "null")
        except ValueError:
            return response.status, text

    def require(self, method, path, body=None):
        status, response = self.request(method, path, body)
        assert status < 400, f"{method} {path} on host {self.number}: {status} {response}"
        return response

    def get(self, path):
        return self.require("GET", path)


def wait_for_nodes(hosts):
    def are_ready():
        status, nodes = hosts[1].request("GET", "/nodes")
        states = [node["Status"]["State"] for node in nodes] if status == 200 else []
        return states == ["ready"] * len(set(hosts.values()))

    until(are_ready, "ready nodes", 90)


@contextlib.contextmanager
def start_swarm(folder, *, ours, numbers=(1, 2)):
    """Yield the hosts by number. Host 1 is the manager."""
    with contextlib.ExitStack() as stack:
        router = stack.enter_context(contextlib.closing(Space("router")))
        router.run("ip", "link", "add", "lan", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
        for address in (ROUTER, OTHER_DNS):
            router.run("ip", "addr", "add", f"{address}/24", "dev", "lan")
        server = str(Path(__file__).with_name("upstream_dns.py"))
        stack.enter_context(running([*router.enter, sys.executable, server, ROUTER, OTHER_DNS]))
        image = build_image(folder)
        with tarfile.open(image, "a", dereference=True) as tar:
            tar.add(shutil.which("busybox"), "bin/sh")  # its shell runs all applets without links
        hosts = {n: ParityHost(n, folder / f"host{n}", router, ours) for n in numbers}
        stack.callback(side_by_side, ParityHost.close, list(hosts.values()))

        def start(host):
            host.boot()
            host.docker("import", str(image), IMAGE)

        side_by_side(start, hosts.values())
        manager, *workers = hosts.values()
        listen = {"ListenAddr": "0.0.0.0:2377"}
        manager.require("POST", "/swarm/init", {**listen, "AdvertiseAddr": manager.address})
        token = manager.get("/swarm")["JoinTokens"]["Worker"]
        join = {**listen, "RemoteAddrs": [f"{manager.address}:2377"], "JoinToken": token}
        for worker in workers:
            worker.require("POST", "/swarm/join", {**join, "AdvertiseAddr": worker.address})
        wait_for_nodes(hosts)
        if ours:
            until(lambda: manager.get("/info")["Swarm"]["FeatureLevel"] == features.CURRENT, "the level", 60)
        yield hosts
