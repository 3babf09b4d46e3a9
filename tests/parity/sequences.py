"""Seeded sequences of container and network commands on attachable overlays.

The sequences of a batch run side by side. They share the overlay ``front`` with the service ``peer`` on it,
the bridge ``local``, one engine restart and one reboot. Each has two containers and an overlay of its own.
"""

import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from tests.parity.normalise import SUBNETS, Unordered
from tests.parity.session import (
    SECOND,
    Session,
    build_overlay,
    build_service,
    encode_filters,
    probe,
    wait_for,
)
from tests.parity.swarm import IMAGE, OTHER_DNS, wait_for_nodes

BATCH = 20
STEPS = (5, 2, 2)  # before the engine restart, before the reboot, and after it
# Docker fails to rename a running container on an overlay; the scenario "attached" covers that.
COMMANDS = {
    "absent": "run run run create",
    "running": "stop kill restart pause connect connect connect disconnect disconnect remove replace "
    "clone update exec",
    "stopped": "start start start start restart rename connect connect disconnect remove prune replace",
}
OPTIONS = ("alias", "ip", "dns", "hostname", "always")
PORTS = ("", "", "", "port", "loopback-port", "random-port", "all-ports")
PRUNING = threading.Lock()  # an engine runs one prune at a time


@dataclass
class Container:
    """What the generator assumes. It depends on the seed alone, never on a response."""

    key: str
    host: int
    name: str
    state: str = "absent"
    networks: list = field(default_factory=list)
    options: list = field(default_factory=list)


class Sequence:
    def __init__(self, seed, session):
        self.session, self.index = session, seed % BATCH
        self.random = random.Random(seed)
        self.prefix = f"s{seed}"
        self.back = f"{self.prefix}-back"
        self.containers = [Container(k, self.random.choice((1, 2)), f"{self.prefix}-{k}") for k in "xy"]
        self.peers = {}
        self.count = 0
        labels = {"sequence": self.prefix}
        session.create("networks", build_overlay(self.back, f"10.21.{self.index}.0/24", Labels=labels))

    def step(self):
        if self.session.ended:
            return
        container = self.random.choice(self.containers)
        command = self.random.choice(COMMANDS[container.state].split())
        self.count += 1
        getattr(self, command)(container)
        self.session.watch(f"{self.count} after {command} {container.key}", lambda: self.observe(container))

    def _call(self, container, action, method="POST", path=None, body=None, **more):
        path = path or f"/containers/{container.name}/{action}"
        label = f"{self.count} {container.key}: {action}"
        return self.session.call(label, method, path, body, host=container.host, **more)

    def _build_endpoint(self, container, network):
        endpoint = {}
        if "alias" in container.options and network != "bridge":
            endpoint["Aliases"] = [f"{self.prefix}-alias"]
        if "ip" in container.options and network == "front":
            endpoint["IPAMConfig"] = {"IPv4Address": f"10.20.{100 + self.index}.{ord(container.key)}"}
        return endpoint

    def _create(self, container):
        options, port = container.options, str(9000 + 2 * self.index + "xy".index(container.key))
        bindings = {
            "port": {"HostPort": port},
            "loopback-port": {"HostIp": "127.0.0.1", "HostPort": port},
            "random-port": {},
        }
        published = [bindings[option] for option in options if option in bindings]
        body = {
            "Image": IMAGE,
            "Cmd": ["/task", "serve", container.key, "7000"],
            "Hostname": f"{self.prefix}-host-{container.key}" if "hostname" in options else "",
            "Labels": {self.prefix: container.key},
            "ExposedPorts": {"7000/tcp": {}},
            "HostConfig": {
                "NetworkMode": container.networks[0],
                "Dns": [OTHER_DNS] if "dns" in options else [],
                "RestartPolicy": {"Name": "unless-stopped" if "always" in options else "no"},
                "PortBindings": {"7000/tcp": published} if published else {},
                "PublishAllPorts": "all-ports" in options,
            },
            "NetworkingConfig": {
                "EndpointsConfig": {n: self._build_endpoint(container, n) for n in container.networks}
            },
        }
        action = " ".join([f"create on host {container.host}", *container.networks, *options])
        self._call(container, action, path=f"/containers/create?name={container.name}", body=body)
        container.state = "stopped"

    def create(self, container):
        choices = [["front"]] * 3 + [
            [self.back],
            ["local"],
            ["bridge"],
            ["local", "front"],
            ["front", self.back],
        ]
        container.networks = list(self.random.choice(choices))
        container.options = [option for option in OPTIONS if self.random.random() < 0.4]
        container.options += self.random.choice(PORTS).split()
        self._create(container)

    def run(self, container):
        self.create(container)
        self.start(container)

    def start(self, container):
        self._call(container, "start")
        container.state = "running"

    def restart(self, container):
        self._call(container, "restart")
        container.state = "running"

    def stop(self, container, action="stop"):
        self._call(container, action)
        self._call(container, "wait")
        container.state = "stopped"

    def kill(self, container):
        self.stop(container, "kill")

    def pause(self, container):
        self._call(container, "pause")
        self._call(container, "unpause")

    def update(self, container):
        self._call(container, "update", body={"CpuShares": 512})

    def exec(self, container):
        body = {"Cmd": ["/task", "resolve", "outside.example"], "AttachStdout": True, "Tty": True}
        if created := self._call(container, "exec", body=body):
            self._call(container, "exec start", path=f"/exec/{created['Id']}/start", body={"Tty": True})

    def rename(self, container):
        self._call(container, f"rename?name={container.name}r")
        container.name += "r"

    def remove(self, container):
        self._call(container, "remove", "DELETE", f"/containers/{container.name}?force=1")
        container.state = "absent"

    def prune(self, container):
        path = "/containers/prune?" + encode_filters({"label": [f"{self.prefix}={container.key}"]})
        with PRUNING:
            self._call(container, "prune", path=path, select=lambda body: body["ContainersDeleted"])
        container.state = "absent"

    def replace(self, container):
        self.remove(container)
        self._create(container)
        self.start(container)

    def clone(self, container):
        """Recreate a container from its own ``inspect`` output, as Watchtower and Portainer do."""
        old = self._inspect(container)
        self.remove(container)
        if old:
            endpoints = {"EndpointsConfig": old["NetworkSettings"]["Networks"]}
            body = {**old["Config"], "HostConfig": old["HostConfig"], "NetworkingConfig": endpoints}
            self._call(container, "clone", path=f"/containers/create?name={container.name}", body=body)
        self.start(container)

    def connect(self, container):
        unused = [n for n in ("front", self.back, "local") if n not in container.networks]
        if not unused:
            self.disconnect(container)
            return
        network = self.random.choice(unused)
        body = {"Container": container.name, "EndpointConfig": self._build_endpoint(container, network)}
        self._call(container, f"connect {network}", path=f"/networks/{network}/connect", body=body)
        container.networks.append(network)

    def disconnect(self, container):
        if len(container.networks) == 1:
            self.connect(container)
        network = self.random.choice(container.networks)
        body = {"Container": container.name, "Force": container.state == "stopped"}
        self._call(container, f"disconnect {network}", path=f"/networks/{network}/disconnect", body=body)
        container.networks.remove(network)

    def recover(self, disruption):
        """Start what has no restart policy. With live-restore it still runs, which is not an error."""
        if self.session.ended:
            return
        self.count += 1
        for container in self.containers:
            if container.state == "running" and "always" not in container.options:
                host = self.session.hosts[container.host]
                status, body = host.request("POST", f"/containers/{container.name}/start")
                result = 204 if status < 400 else f"{status} {body['message']}"
                self.session.record(f"{self.count} {container.key}: start", result)
            elif container.state == "running":
                with contextlib.suppress(AssertionError):  # the observation shows it
                    wait_for(lambda container=container: self._was_restarted(container), "a restart", 40)
        for container in self.containers:
            label = f"{self.count} after {disruption} {container.key}"
            self.session.watch(label, lambda container=container: self.observe(container))

    def _was_restarted(self, container):
        shown = self._inspect(container)
        return not shown or shown["State"]["Running"] or shown["State"]["Error"]

    def finish(self):
        """Without its containers, the overlay can be removed."""
        self.count += 1
        for container in self.containers:
            self.remove(container)
        manager, path = self.session.manager, f"/networks/{self.back}"
        prune = "/networks/prune?" + encode_filters({"label": [f"sequence={self.prefix}"]})
        request = self.random.choice([("DELETE", path), ("POST", prune)])

        def remove_network():
            with PRUNING:
                manager.request(*request)
            return manager.request("GET", path)[0]

        self.session.watch(f"{self.count} after network removal", remove_network)

    def _inspect(self, container):
        return self.session.inspect_container(container.host, container.name, container.key)

    def observe(self, container):
        (other,) = (one for one in self.containers if one is not container)
        for one in (other, container):
            shown = self._inspect(one)
            if shown and one.state == "running" and not shown["State"]["Running"]:
                return f"error {shown['State']['Error']}"
        names = {"name": container.name, "alias": f"{self.prefix}-alias"}
        if "hostname" in container.options:
            names["hostname"] = f"{self.prefix}-host-{container.key}"
        if container.name.endswith("r"):
            names["old name"] = container.name[:-1]
        commands = {key: f"resolve {name}" for key, name in names.items()}
        result = {"state": shown["State"]["Status"] if shown else "absent"}
        if shown:
            networks = shown["NetworkSettings"]["Networks"]
            result["networks"] = {name: endpoint["IPAddress"] for name, endpoint in networks.items()}
            if address := result["networks"].get("front"):
                commands |= {"reverse": f"reverse {address}", "connect": f"greet {address}"}
                result["static address"] = address.startswith(f"10.20.{100 + self.index}.")
        if result["state"] == "running":
            result["ports"] = self._observe_ports(container, shown)
            result["inside"] = probe(
                shown,
                {
                    "addresses": "ip -o -4 addr | awk '$4 ~ /^(10.2[0-2]|172.30)[.]/ { print $4 }'",
                    "hosts": "grep -w $(hostname) /etc/hosts | cut -f1",
                    "default routes": "ip route | grep -c default",
                    "outside": "resolve outside.example",
                    "service": "resolve peer",
                    "other": f"greet {other.name} | cut -d' ' -f1",
                },
            )
            shared = {"front", self.back}.intersection(container.networks, other.networks)
            if shared and other.state == "running" and result["inside"].get("other") == []:
                result["inside"]["other"] = "unreachable on a shared overlay"
        for host, peer in self.peers.items():
            result["same host" if host == container.host else "other host"] = probe(peer, commands)
        return result

    def _observe_ports(self, container, shown):
        found = Unordered()
        for binding in shown["NetworkSettings"]["Ports"].get("7000/tcp") or ():
            if ":" not in binding["HostIp"]:
                host, port = self.session.hosts[container.host], binding["HostPort"]
                replies = [
                    space.run("busybox", "nc", "-w", "2", address, port, input="", check=False)[:1]
                    for space, address in ((host.space, "127.0.0.1"), (host.router, host.address))
                ]
                number = port if int(port) < 10000 else "random"
                found.append(f"{binding['HostIp']}:{number} host={replies[0]} lan={replies[1]}")
        return found


def _find_peers(session):
    """Wait for a running task of ``peer`` on each host, and return their containers."""

    def find():
        peers = {}
        for task in session.list_tasks("peer"):
            if task["Status"]["State"] == task["DesiredState"] == "running":
                host = int(session.names[task["NodeID"]][-1])
                id_ = task["Status"]["ContainerStatus"]["ContainerID"]
                container = session.inspect_container(host, id_, f"peer{host}")
                if container and container["State"]["Running"]:
                    peers[host] = container
        return len(peers) == len(session.nodes) and peers

    peers = wait_for(find, "the peers")
    for peer in peers.values():
        wait_for(
            lambda peer=peer: len(probe(peer, {"a": "resolve tasks.peer"})["a"]) >= len(peers),
            "the peers' names",
        )
    return peers


def run_batch(hosts, sessions):
    """``sessions``: by seed, all of one batch. Batches alternate between rebooting worker and manager."""
    shared = Session("batch", hosts)
    shared.create("networks", build_overlay("front"))
    for host in {host.number for host in hosts.values()}:
        shared.create("networks", {"Name": "local", "IPAM": {"Config": [{"Subnet": SUBNETS["local"]}]}}, host)
    task = {"Networks": [{"Target": "front"}], "RestartPolicy": {"Delay": SECOND}}
    shared.create("services", build_service("peer", task=task, Mode={"Global": {}}))
    sequences = [Sequence(seed, session) for seed, session in sessions.items()]
    first, second = (2, 1) if min(sessions) // BATCH % 2 else (1, 2)
    disruptions = (None, hosts[first].restart_engine, hosts[second].reboot)

    def advance(sequence, disrupt, steps):
        if disrupt:
            sequence.recover(disrupt.__name__)
        for _ in range(steps):
            sequence.step()

    with ThreadPoolExecutor(BATCH) as pool:
        for disrupt, steps in zip(disruptions, STEPS, strict=True):
            if disrupt:
                disrupt()
                wait_for_nodes(hosts)
            peers = _find_peers(shared)
            (vip,) = shared.manager.get("/services/peer")["Endpoint"]["VirtualIPs"]
            for sequence in sequences:
                sequence.peers = peers
                sequence.session.names |= shared.names | {vip["Addr"].partition("/")[0]: "vip"}
            for done in [pool.submit(advance, sequence, disrupt, steps) for sequence in sequences]:
                done.result()
        list(pool.map(Sequence.finish, sequences))
