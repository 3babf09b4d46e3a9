"""A simulated swarm with one site, and the user's ways to see and change it."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import h11
import msgspec

from swarm_agent import cli
from swarm_agent.core.dispatcher.liveness import SILENCE
from swarm_agent.core.dispatcher.session_timing import compute_timing
from swarm_agent.core.http.server import Request
from swarm_agent.core.objects import features
from swarm_agent.diagnostics.findings import what_if
from swarm_agent.wiring.control import CONTROL
from tests.lib.data_judge.ledger import Ledger
from tests.lib.data_judge.stories import MOUNTS, PATH, DataStory
from tests.lib.deployments.clients import Result, Swarmctl
from tests.lib.deployments.swarm import PREFIX, STACK, Json
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import Simulation, service_spec
from tests.lib.sim_host import SimHost, _serve
from tests.lib.sim_receivers import SimReceivers

# Shorter than the defaults, because a story's CPU time grows with its simulated time.
GRACE_S, INTERVAL_S, MAX_LOSS_S = 30, 15, 90
LABEL = "swarm-agent.volume."
_build_parser = functools.cache(cli.arguments_parser)


def name_data(mount: str) -> str:
    source = MOUNTS[mount][1]
    return source if source == PATH else PREFIX + source


class JudgedSite:
    def __init__(self, sim: Simulation, story: DataStory, folder: Path) -> None:
        self.sim, self.cluster, self.story = sim, sim.cluster, story
        self.mounts = {"data"}
        self.leaving = ""  # a host through which the user no longer connects
        self.impaired = ""  # likewise, although its tasks may run
        self.releases = dict.fromkeys((PREFIX + service for service, _ in MOUNTS.values()), 1)
        self.log: list[str] = []
        self._client = Swarmctl(self, folder)

    @contextlib.contextmanager
    def open(self) -> Iterator[None]:
        with self._client.connect(), mock.patch.object(cli, "arguments_parser", _build_parser):
            self.sim.run(self._start())
            yield

    async def _start(self) -> None:
        cluster = self.cluster
        self.ledger, self.receivers = Ledger(cluster), SimReceivers(cluster)
        equip = cluster.prepare_host

        def prepare(host: SimHost) -> None:
            equip(host)
            host.settings["timing"] = "wan"  # Raft's heartbeats take most of the CPU time
            host.transmit = self.receivers._transmit
            host.engine.registry = {_name_image(one, n): Program() for one in self.releases for n in range(9)}

        cluster.prepare_host = prepare
        await cluster.start(3, 2 if self.story.has_workers else 0)
        await cluster.until("the level", lambda: "lower" * (cluster.store.feature_level < features.latest()))
        await self.receivers.add("ops")
        if self.story.has_backups:
            await cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
            swarm = await cluster.api("GET", "/swarm")
            target = {"repository": "/repository", "secret": "password", "schedule": "@yearly"}
            labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in target.items()}
            version = f"version={swarm['Version']['Index']}"
            await cluster.api("POST", "/swarm/update", swarm["Spec"] | {"Labels": labels}, version)

    @property
    def now(self) -> float:
        return self.sim.loop.time()

    def note(self, text: str) -> None:
        self.log.append(f"{self.now:5.0f} s  " + text.strip().replace("\n", "\n" + 13 * " "))

    def sleep(self, seconds: float) -> None:
        self.sim.run(asyncio.sleep(seconds))

    def wait(self, condition: Callable[[], object], seconds: float) -> bool:
        deadline = self.now + seconds
        while not (is_met := bool(condition())) and self.now < deadline:
            self.sleep(2)
        return is_met

    def list_working(self) -> list[str]:
        unusable = self.ledger.broken | self.ledger.gone
        return [name for name in self.cluster.hosts if name not in unusable and not name.startswith("copy")]

    def list_managers(self) -> list[str]:
        return [name for name in self.list_working() if name.startswith("m")]

    def set_availability(self, hosts: list[str], availability: str) -> None:
        for host in hosts:
            self.sim.run(self.cluster.set_node(host, Availability=availability))

    def exchange(self, method: str, target: str, body: bytes | None) -> tuple[int, bytes]:
        names = (name for name in self.list_managers() if name not in (self.leaving, self.impaired))
        process = self.cluster[next(names)].process
        head = h11.Request(method=method, target=target, headers=[("Host", "swarm")])
        return self.sim.run(process.run(_serve(process.daemon, Request(head, None, body or b""))))

    def call(self, method: str, target: str, body: Json | None = None):
        status, content = self.exchange(method, target, None if body is None else json.dumps(body).encode())
        assert status < 400, f"{method} {target}: {content.decode()}"
        return json.loads(content or "null")

    def run(self, line: str) -> Result:
        """Run the real swarmctl."""
        result, _ = self._client.run_command(*line.split())
        self.note(f"$ swarmctl {line}\n{result.text}")
        return result

    def list_findings(self) -> list[Json]:
        return self.call("GET", "/swarm-agent/doctor")["Findings"]

    def forecast_loss(self, host: str) -> Json:
        """Return the result of ``swarmctl whatif lose``, whose route needs a process of its own."""
        store, question = self.cluster.store, what_if.Supposition((self.cluster[host].node_id,))
        silence, now = SILENCE * compute_timing(store).period_s, self.act(self.cluster[host].now)
        state = tuple(store.snapshot()), store.index, store.feature_level
        model = what_if.model_of(what_if.Paper(*state, now, silence, (question,)), CONTROL)
        return msgspec.to_builtins(what_if.answer(model, what_if.present(model.store), question, silence))

    def act(self, function: Callable, *arguments):
        """Call a function that needs the simulation's event loop."""

        async def call():
            return function(*arguments)

        return self.sim.run(call())

    def toggle(self, mount: str) -> None:
        """Add or remove a mount. Two services share a volume only if the swarm keeps them on one copy."""
        story = self.story
        self.mounts ^= {mount}
        is_shareable = story.failover or story.has_backups or (story.is_stack and story.is_recommended)
        if not is_shareable and self.mounts >= {"uploads", "worker"}:
            self.mounts.remove(mount)

    def name_image(self, service: str) -> str:
        return _name_image(service, self.releases[service])

    def list_data(self) -> list[str]:
        return sorted(set(map(name_data, self.mounts)))

    def list_services(self) -> dict[str, list[str]]:
        """Return the volumes and paths of each service."""
        found: dict[str, list[str]] = {}
        for mount in sorted(self.mounts):
            found.setdefault(PREFIX + MOUNTS[mount][0], []).append(name_data(mount))
        return found

    def locate(self, service: str) -> str:
        """Return the working host on which the service runs with its present mounts, or ""."""
        wanted = set(self.list_services()[service])
        for host in self.list_working():
            own = (one for one in self.cluster[host].engine.running() if one.name.startswith(f"{service}."))
            if any({mount["Source"] for mount in one.mounts} == wanted for one in own):
                return host
        return ""

    def list_down(self) -> list[str]:
        return [service for service in self.list_services() if not self.locate(service)]

    def add_manager(self) -> None:
        host = self.act(self.cluster.add_host, f"m{len(self.cluster.hosts) + 1}")
        self.sim.run(self.cluster.join(host, "Manager"))
        self.sleep(5)

    def deploy(self, replicas: int = 1) -> Result:
        if "path" in self.mounts and not self._find_path():
            self.provide_path()
        return self._deploy_stack(replicas) if self.story.is_stack else self._deploy_services(replicas)

    def provide_path(self) -> None:
        staying = [host for host in self.list_working() if host != self.leaving]
        self.cluster[staying[-1]].paths |= {"/srv", PATH}

    def _find_path(self) -> str:
        hosts = (host for name, host in reversed(self.cluster.hosts.items()) if name not in self.ledger.gone)
        holders = (host.name for host in hosts if PATH in host.paths)
        return min(holders, key=lambda name: name == self.leaving, default="")

    def _build_timing(self, names: list[str]) -> dict[str, str]:
        if not self.story.failover or PATH in names:
            return {}
        labels = {"failover": self.story.failover, "replication-interval": f"{INTERVAL_S}s"}
        if self.story.failover == "auto":
            labels |= {"failover.grace-period": f"{GRACE_S}s", "failover.max-loss": f"{MAX_LOSS_S}s"}
        return {LABEL + key: value for key, value in labels.items()}

    def _deploy_stack(self, replicas: int) -> Result:
        project = {
            "services": {
                service.removeprefix(PREFIX): {
                    "image": self.name_image(service),
                    "restart": "always",
                    "volumes": [f"{name.removeprefix(PREFIX)}:{_name_target(name)}" for name in names],
                    "deploy": {"replicas": replicas, "labels": self._build_timing(names)},
                }
                for service, names in self.list_services().items()
            },
            "volumes": {name.removeprefix(PREFIX): {} for name in self.list_data() if name != PATH},
            "x-swarm-defaults": "recommended" if self.story.is_recommended else "docker",
            "x-swarm-standbys": int(bool(self.story.failover)),
            **({"x-swarm-backup": "offsite"} if self.story.has_backups else {}),
        }
        Path(self._client.file).write_text(json.dumps(project))
        return self.run(f"stack deploy -c compose.yaml --resolve-image never --prune --detach {STACK}")

    def _deploy_services(self, replicas: int) -> Result:
        present = {one["Spec"]["Name"]: one["Version"]["Index"] for one in self.call("GET", "/services")}
        for service in sorted(present.keys() - self.list_services().keys()):
            self.call("DELETE", f"/services/{service}")
        for service, names in self.list_services().items():
            route = f"{service}/update?version={present[service]}" if service in present else "create"
            spec = json.dumps(self._build_spec(service, names, replicas)).encode()
            status, content = self.exchange("POST", f"/services/{route}", spec)
            if status >= 400:
                return Result(False, content.decode())
        return Result(True, "")

    def _build_spec(self, service: str, names: list[str], replicas: int) -> Json:
        labels, template = self._build_timing(names), {}
        if labels:
            labels["swarm-agent.standby-group"] = STACK
        if self.story.is_recommended:
            labels["swarm-agent.defaults"] = "recommended"
        if PATH in names:  # outside a stack, only a constraint leads a task to its path
            template["Placement"] = {"Constraints": [f"node.hostname=={self._find_path()}"]}
        elif self.story.has_backups:
            labels[f"{LABEL}backup.target"] = "offsite"
        kind = "bind" if PATH in names else "volume"
        mounts = [{"Type": kind, "Source": name, "Target": _name_target(name)} for name in names]
        more = {"Labels": labels, "TaskTemplate": template, "Container": {"Mounts": mounts}}
        spec = service_spec(service, replicas, self.name_image(service), **more)
        return self.call("POST", "/swarm-agent/service-defaults", spec) if self.story.is_recommended else spec


def _name_image(service: str, release: int) -> str:
    return f"{service.removeprefix(PREFIX)}-image:{release}"


def _name_target(name: str) -> str:
    return f"/mnt/{name.rpartition('/')[2]}"
