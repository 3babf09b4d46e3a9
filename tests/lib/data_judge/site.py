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
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.diagnostics.findings import what_if
from swarm_agent.wiring.control import CONTROL
from tests.lib.data_judge.clients import SiteClient
from tests.lib.data_judge.database import DIRECTORY, PRIVATE, is_path
from tests.lib.data_judge.layout import RELEASES, Layout
from tests.lib.data_judge.ledger import Ledger
from tests.lib.data_judge.stories import MOUNTS, PATH, DataStory
from tests.lib.deployments.clients import Result, Swarmctl
from tests.lib.deployments.swarm import PREFIX, Json
from tests.lib.fake_engine import Container
from tests.lib.sim_cluster import Simulation
from tests.lib.sim_host import SimHost, _serve
from tests.lib.sim_receivers import SimReceivers

_build_parser = functools.cache(cli.arguments_parser)


async def _read_public(read: Callable, image: str, *arguments):
    if image.startswith(PRIVATE):
        raise Unavailable("HTTP Error 401: Unauthorized")
    return await read(image, *arguments)


class JudgedSite:
    def __init__(self, sim: Simulation, story: DataStory, folder: Path) -> None:
        self.sim, self.cluster, self.story = sim, sim.cluster, story
        self.layout, self.mounts = Layout(story), {"data"}
        self.leaving = ""  # a host through which the user no longer connects
        self.impaired = ""  # likewise, although its tasks may run
        self.drained = ""  # a host whose drain lasts
        self.extended_until = 0.0  # before then, an announced restart may still extend a lease
        self.releases = dict.fromkeys((PREFIX + service for service, _ in MOUNTS.values()), 1)
        self.log: list[str] = []
        self.edits = 0  # of the database
        self._client = Swarmctl(self, folder)
        self.file = self._client.file

    @contextlib.contextmanager
    def open(self) -> Iterator[None]:
        with self._client.connect(), mock.patch.object(cli, "arguments_parser", _build_parser):
            self.sim.run(self._start())
            yield

    async def _start(self) -> None:
        cluster, layout = self.cluster, self.layout
        self.ledger, self.receivers = Ledger(cluster, self.layout), SimReceivers(cluster)
        equip, self.ledger.list_lacks = cluster.prepare_host, self.list_lacks

        def prepare(host: SimHost) -> None:
            equip(host)
            host.settings["timing"] = "wan"  # Raft's heartbeats take most of the CPU time
            host.transmit = self.receivers._transmit
            host.engine.registry = dict(layout.registry)
            host.engine.read_registry_facts = functools.partial(_read_public, host.engine.read_registry_facts)
            host.paths |= {"/srv", DIRECTORY, *(f"{DIRECTORY}{number}" for number in RELEASES)}

        cluster.prepare_host = prepare
        await cluster.start(3, 2 if self.story.has_workers else 0)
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
            self.drained = host if availability == "drain" else ""

    def exchange(self, method: str, target: str, body: bytes | None, syntax: str = "") -> tuple[int, bytes]:
        names = (name for name in self.list_managers() if name not in (self.leaving, self.impaired))
        process = self.cluster[next(names)].process
        head = h11.Request(
            method=method, target=target, headers=[("Host", "swarm"), ("Swarm-Client", syntax)]
        )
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

    def run_module(self, module: str, **options: object) -> Result:
        """Run a real module."""
        options |= {} if "state" in options else {"resolve_image": "never"}
        result = self._client.run_module(module, **options)
        self.note(f"{module}: {options}\n{result.text}")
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
        is_shareable = story.has_labels or story.is_stack
        if not is_shareable and self.mounts >= {"uploads", "worker"}:
            self.mounts.remove(mount)

    def name_image(self, service: str) -> str:
        return self.layout.name_image(service, self.releases[service])

    def list_data(self) -> list[str]:
        return sorted(set(map(self.layout.name_data, self.mounts)))

    def list_services(self) -> dict[str, list[str]]:
        """Return the volumes and paths of each service."""
        found: dict[str, list[str]] = {}
        for mount in sorted(self.mounts):
            found.setdefault(self.layout.name_service(mount), []).append(self.layout.name_data(mount))
        return found

    def list_containers(self, service: str, host: str) -> list[Container]:
        return [one for one in self.cluster[host].engine.running() if one.name.startswith(f"{service}.")]

    def list_mounted(self) -> set[tuple[str, str, str]]:
        """Return the service, the source and the host of each writable mount of the site's containers."""
        return {
            (container.name.partition(".")[0], mount["Source"], host)
            for host in self.list_working()
            for container in self.cluster[host].engine.running()
            for mount in container.mounts
            if container.name.startswith(PREFIX) and not mount.get("ReadOnly")
        }

    def list_lacks(self, name: str, host: str) -> list[str]:
        """Return what a host lacks for the tasks of a volume: images, and directories of other hosts."""
        engine, lacks = self.cluster[host].engine, []
        for service, names in self.list_services().items():
            if name in names:
                lacks += {self.name_image(service)} - engine.registry.keys() - engine.images.keys()
                lacks += [one for one in names if is_path(one) and self.ledger.places.get(one, host) != host]
        return lacks

    def locate(self, service: str) -> str:
        """Return the working host on which the service runs with its present mounts, or ""."""
        wanted, ledger = set(self.list_services()[service]), self.ledger
        for host in self.list_working():
            own = (one for one in self.list_containers(service, host) if not ledger.is_additional(one))
            if any(ledger.list_sources(self.cluster[host], one).keys() == wanted for one in own):
                return host
        return ""

    def list_down(self) -> list[str]:
        return [service for service in self.list_services() if not self.locate(service)]

    def add_manager(self) -> None:
        host = self.act(self.cluster.add_host, f"m{len(self.cluster.hosts) + 1}")
        self.sim.run(self.cluster.join(host, "Manager"))
        self.sleep(5)

    def deploy(self, replicas: int = 1, client: str = "") -> Result:
        if "path" in self.mounts and not self.find_path():
            self.provide_path()
        return SiteClient(self, client or self.story.client).deploy(dict.fromkeys(self.releases, replicas))

    def provide_path(self) -> None:
        staying = [host for host in self.list_working() if host != self.leaving]
        self.cluster[staying[-1]].paths |= {"/srv", PATH}

    def find_path(self) -> str:
        hosts = (host for name, host in reversed(self.cluster.hosts.items()) if name not in self.ledger.gone)
        holders = (host.name for host in hosts if PATH in host.paths)
        return min(holders, key=lambda name: name == self.leaving, default="")
