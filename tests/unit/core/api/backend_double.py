"""The daemon for tests of the API: one manager, a store written at once, and what a test wants of it."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from typing import Any

import msgspec

from swarm_agent.core.agent.attached.attachment_watcher import AttachmentWatcher
from swarm_agent.core.agent.engine.engine_client import Answer, EngineClient
from swarm_agent.core.api.api_socket import listening_at
from swarm_agent.core.api.backend import RemoteManager
from swarm_agent.core.api.cluster_events import ClusterEvents
from swarm_agent.core.api.drafts.registry import Drafts
from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.api.router import HEADERS, Api
from swarm_agent.core.ca.ca import SYSTEM
from swarm_agent.core.ca.external import ExternalSigner
from swarm_agent.core.ca.root import make_root
from swarm_agent.core.ca.tokens import new_tokens
from swarm_agent.core.ca.unlock import InvalidUnlockKey
from swarm_agent.core.control.controllers import Controllers
from swarm_agent.core.control.orchestrator import verdict
from swarm_agent.core.http.server import HttpServer
from swarm_agent.core.manager.audit import AuditedChange, AuditEntry
from swarm_agent.core.manager.log_reading import LogLine, LogQuery
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.objects import features
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.data_surveys import DataQuery, DataReport
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.findings import FindingSet
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    InitRequest,
    JoinRequest,
    NetworkCreate,
    NodeSpec,
    RecoverOptions,
)
from swarm_agent.core.objects.stored.change_records import ChangeEvidence, ChangeState
from swarm_agent.core.objects.stored.path_records import PathSurvey
from swarm_agent.core.objects.stored.records import (
    Cluster,
    Network,
    Node,
    NodeDescription,
    NodeStatus,
    TaskStatus,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.rpc.messages import CommandReply, ManagerHealth, Order, UsageQuery, UsageResponse
from swarm_agent.core.store import ApplyResult, Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.daemon import build_extensions
from swarm_agent.data.leader.parts import Surveys
from swarm_agent.data.leader.volume_steps import VolumeDispatcher
from swarm_agent.data.placement.volume_images import list_volume_images
from swarm_agent.diagnostics.leader.doctor import Diagnosis, evaluate_state
from swarm_agent.diagnostics.leader.parts import Diagnostics
from swarm_agent.diagnostics.notifications.notifier import NotifierContext
from swarm_agent.diagnostics.notifications.sender import Transmission
from swarm_agent.diagnostics.views.past import Past
from swarm_agent.images.copies import ImageContext
from swarm_agent.images.disk import BlobDisk
from swarm_agent.images.parts import RegistryReader
from swarm_agent.images.service import ImageService
from swarm_agent.stacks.deployments import results
from swarm_agent.wiring.control import CONTROL
from swarm_agent.wiring.environment import FeatureEnvironment
from tests.lib.wireguard import with_wireguard
from tests.unit.core.api.engine_double import EngineDouble, engine_double

ROOT = make_root()
NODE_ID = "a" * 25


def replace(row: Any, **changes: Any) -> Any:
    return msgspec.structs.replace(row, **changes)


class VolumeDispatcherDouble:
    def __init__(self):
        self.progress, self.sizes, self.queries = {}, {}, 0

    async def query(self, node_id, step, timeout_s):
        self.queries += 1
        return VolumeReport(id=step.id, done=True, sizes=self.sizes)


class BackendDouble:
    """``before_write`` runs once before the next write, as somebody faster would."""

    def __init__(self, engine: EngineClient) -> None:
        self.volume_dispatcher = VolumeDispatcherDouble()
        self.extensions = build_extensions(FeatureEnvironment())
        self.admission = self.extensions.api.load_manager().admission
        self.engine = engine
        self.host = self.manager = self.replica = self
        self.state, self.error, self.role = "active", "", "manager"
        self.after_start = "active"
        self.node_id, self.node_addr = NODE_ID, "10.0.0.1"
        self.is_manager = self.is_leader = True
        self.store = Store()
        self.events = ClusterEvents(self.store, self.now)
        self.remembered = Past(self.store)
        self.before_write: Callable[[], None] | None = None
        self.view: NetworkView | None = None
        self.attachments: AttachmentWatcher | None = None
        self.quorum = True
        self.joining: set[str] = set()  # managers that do not vote yet
        self.transmitted: list[Transmission] = []
        self.transmit_error = ""
        self.notifier_context = NotifierContext(self.store, NODE_ID, self.now, self._transmit)
        self.images: ImageService | None = None
        self.leader_parts = {VolumeDispatcher: self.volume_dispatcher, Drafts: Drafts()}
        self.paths = {}
        self.registry: dict[str, ImageFacts | None] = {}  # by tag; None: unreadable; others have no facts
        self.registry_reads: list[tuple[str, tuple[str, ...]]] = []
        self.usage = UsageResponse()
        self.stale_s = 0.0
        self.join_warnings: tuple[str, ...] = ()
        self.diagnosis = Diagnosis((), {})
        self.findings: FindingSet | None = None  # None: what the store shows
        self.own_ports: dict[tuple[str, int], str] = {("tcp", 7946): "Raft between managers"}
        self.lines: list[LogLine] = []
        self.asked_logs: LogQuery | None = None
        self.logs_go_on = False
        self.called: list[Any] = []
        self.unlock_key = b"k" * 32
        self.leader: Callable[[AnyCommand], Awaitable[CommandReply]] | None = None
        self._controllers: Controllers | None = None
        self._ids = itertools.count(1)
        cluster = Cluster(
            feature_level=features.CURRENT,
            id="c" * 25,
            spec=defaults.cluster_defaults(ClusterSpec()),
            root_ca=ROOT,
            join_tokens=new_tokens(ROOT.digest),
            encrypted=True,
        )
        self.put(cluster)
        self.put(a_node(NODE_ID, "host1", role="manager", manager_addr="10.0.0.1:2377"))
        self.put(Network(id="i" * 25, spec=NetworkCreate(name="ingress", driver="overlay", ingress=True)))

    def put(self, *rows: Any) -> None:
        groups = tuple(
            Group("", (Put(row, getattr(self.store.tables[type(row)].get(row.id), "version", 0)),))
            for row in rows
        )
        assert all(
            self.store.apply(self.store.index + 1, 1, encode_entry(StoreEntry(self.now(), groups))).accepted
        )

    @property
    def controllers(self) -> Controllers:
        """As the leader's would be: its books complete. :meth:`settle` lets them decide."""
        if self._controllers is None:
            self._controllers = Controllers(self.store, self.new_id, CONTROL)
            self._controllers.usage.book(1 << 30)
            self.store.watch(lambda index, changes: self.controllers.changed(changes))
        return self._controllers

    def settle(self) -> None:
        """Have the controllers decide until they are done; nodes do what they are told."""
        while True:
            while groups := self.controllers.run(self.now()):
                self.store.apply(self.store.index + 1, 1, encode_entry(StoreEntry(self.now(), groups)))
            told = [
                t
                for t in self.store.tasks.all()
                if t.node_id and t.status.state < t.desired_state and not t.status.state.terminal
            ]
            asked = [t for t in self.store.tasks.all() if t.ready and t.status.ran_for < t.monitor]
            if not (told or asked):
                return
            for task in asked:
                self.put(replace(task, status=replace(task.status, ran_for=task.monitor)))
            for task in told:
                state = min(task.desired_state, TaskState.SHUTDOWN)
                status = TaskStatus(state=state, timestamp=self.now(), started_at=self.now())
                self.put(msgspec.structs.replace(task, status=status))

    def store_results(self) -> None:
        """Do one round of the leader's ``DeploymentWatcher``."""
        for stack in list(self.store.stacks.all()):
            if stack.deployments and (recorded := results.record(self.store, stack, self.now())):
                self.put(recorded)

    # --- Backend -------------------------------------------------------------------------------------------------
    def remote_managers(self) -> list[RemoteManager]:
        return [RemoteManager(NODE_ID, "10.0.0.1:2377")] if self.state == "active" else []

    async def manager_health(self) -> dict[str, ManagerHealth]:
        return {NODE_ID: ManagerHealth(leader=True, reachable=True, latencies=(90, 9, 0, 1, 0))}

    async def survey_paths(self, paths: Sequence[str]) -> dict[str, PathSurvey]:
        return {path: self.paths.get(path, PathSurvey()) for path in paths}

    async def survey_data(self, query: DataQuery) -> dict[str, DataReport]:
        return {}

    async def read_facts(self, engine: EngineClient, image: str, logins: Sequence[str]) -> ImageFacts:
        self.registry_reads.append((image, tuple(logins)))
        if (facts := self.registry.get(image.partition("@")[0], ImageFacts())) is None:
            raise Unavailable("the registry did not respond in time")
        return facts

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        if query.history:
            return UsageResponse(history={id_: self.usage.history.get(id_, ()) for id_ in query.history})
        return UsageResponse(self.usage.nodes)

    async def query_findings(self) -> FindingSet:
        if self.findings is not None:
            return self.findings
        return await evaluate_state(self.store, self.now(), self.usage.nodes)

    @property
    def parts(self):
        real = {NotifierContext: self.notifier_context, Past: self.remembered, ImageService: self.images}
        return real | dict.fromkeys((Diagnostics, Surveys, RegistryReader), self)

    def describe_tls_port(self, host):
        return 2376, ""

    def get_overlay_names(self) -> dict[str, str]:
        return {}

    def network_view(self) -> NetworkView | None:
        return self.view

    async def init(self, request: InitRequest) -> str:
        self.called.append(request)
        return NODE_ID

    async def backup(self, key: bytes) -> Iterator[bytes]:
        self.called.append(("backup", key))
        return iter((b"SWARM", b"BAK"))

    async def recover(self, options: RecoverOptions, data: bytes, key: bytes) -> str:
        self.called.append((options, data, key))
        return NODE_ID

    async def force_new_cluster(self, request: InitRequest) -> str:
        self.called.append(request)
        return NODE_ID

    async def join(self, request: JoinRequest) -> tuple[str, ...]:
        self.called.append(request)
        return self.join_warnings

    async def leave(self, *, force: bool) -> None:
        self.called.append(("leave", force))

    async def stop_tasks(self) -> None:
        self.called.append("stop_tasks")

    async def announce_restart(self, seconds: float) -> None:
        self.called.append(("announce_restart", seconds))

    async def unlock(self, unlock_key: bytes) -> None:
        self.called.append(("unlock", unlock_key))
        if unlock_key != self.unlock_key:
            raise InvalidUnlockKey

    certificates = SYSTEM
    external_signer = ExternalSigner(lambda: None)
    certificate_trouble = ""

    def audited(self) -> list[AuditEntry]:
        return [
            AuditEntry(1, self.now(), "ann", (AuditedChange("secret", "s1", "key", 1, 2, ("Labels.a",)),))
        ]

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        if self.before_write is not None:
            rival, self.before_write = self.before_write, None
            rival()
        return self.store.apply(
            self.store.index + 1, 1, encode_entry(StoreEntry(self.now(), groups, by, did=did))
        )

    def hold_services(self):
        return contextlib.nullcontext()

    async def read_barrier(self) -> None:
        self.called.append("barrier")

    async def staleness(self) -> float:
        self.called.append("barrier")
        return self.stale_s

    async def started(self, within_s: float) -> None:
        self.called.append(("started", within_s))
        self.state = self.after_start

    def leaderless_s(self) -> float:
        return self.stale_s

    async def ask_leader(self, order: Order) -> CommandReply:
        if self.leader is None:
            assert self.is_leader
            return await serve(self, order)
        return await self.leader(order.command)

    def cluster_events(self) -> ClusterEvents:
        return self.events

    async def logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        self.asked_logs = query
        yield [line for line in self.lines if query.task_id in ("", line.task.id)]
        if self.logs_go_on and query.follow:
            await asyncio.Event().wait()

    async def engine_of(self, node_id: str) -> socket.socket:
        self.called.append(("engine_of", node_id))
        found = socket.socket(socket.AF_UNIX)
        found.connect(self.engine.socket_path)
        return found

    async def diagnose(self, port: PortKey | None = None) -> Diagnosis:
        self.called.append(("diagnose", port))
        return self.diagnosis

    async def _transmit(self, request: Transmission) -> str:
        self.transmitted.append(request)
        return self.transmit_error

    def has_voter(self, node_id: str) -> bool:
        return node_id not in self.joining

    def may_lose(self, node_id: str) -> bool:
        return self.quorum

    def new_id(self) -> str:
        return f"{next(self._ids):025d}"

    def now(self) -> int:
        return 1_700_000_000_000_000_000 + self.store.index


def a_node(id_: str, hostname: str, **more: Any) -> Node:
    fields: dict[str, Any] = {
        "spec": NodeSpec(role=more.get("role", "worker")),
        "description": with_wireguard(NodeDescription(
            hostname=hostname, architecture="x86_64", os="linux", nano_cpus=2 * 10**9, memory_bytes=1 << 30, engine_version="20.10.24"
        )),
        "status": NodeStatus(state=NodeState.READY, addr="10.0.0.1"),
        **more,
    }  # fmt: skip
    return Node(id=id_, **fields)


class House:
    """The API on its socket, the engine behind it, and a client."""

    def __init__(self, backend: BackendDouble, engine: EngineDouble, client: EngineClient, path: str) -> None:
        self.backend = backend
        self.engine = engine
        self.client = client
        self.path = path

    async def ask(self, method: str, path: str, body: Any = None, **more: Any) -> tuple[int, Any]:
        """Status and decoded answer."""
        answer: Answer = await self.client._exchange(method, path, body, more.get("headers", {}))
        headers = {k.lower(): v for k, v in answer.headers}
        if headers.get(b"content-type") == b"application/json" and answer.body:
            return answer.status, answer.json()
        return answer.status, answer.body

    async def get(self, path: str) -> Any:
        status, answer = await self.ask("GET", path)
        assert status == 200, answer
        return answer

    async def refusal(self, method: str, path: str, body: Any = None) -> tuple[int, str]:
        status, answer = await self.ask(method, path, body)
        assert status >= 400, answer
        return status, answer["message"]


async def _run(folder: Any, story: Callable[[House], Awaitable[None]]) -> None:
    async with engine_double(str(folder / "engine.sock")) as engine:
        backend = BackendDouble(EngineClient(str(folder / "engine.sock")))
        backend.state_dir = str(folder / "agent")
        context = ImageContext(
            NODE_ID, backend.store, backend.now, backend.read_barrier, bool, None, None, list_volume_images
        )
        backend.images = ImageService(context, BlobDisk(folder / "images"))
        api = Api(backend)

        async def handle(request):
            if "change" in request.query:  # only a waiting client needs them
                backend.store_results()
            return await api.handle(request)

        server = HttpServer(handle, headers=HEADERS)
        path = str(folder / "agent.sock")
        server.listen(listening_at(path))
        client = EngineClient(path)
        try:
            await story(House(backend, engine, client, path))
        finally:
            await client.close()
            await backend.engine.close()
            await server.stop()


def play(folder: Any, story: Callable[[House], Awaitable[None]]) -> None:
    asyncio.run(_run(folder, story))


def skip_monitoring(monkeypatch) -> None:
    """Let every running task count as steady at once."""
    steady = verdict.Verdict(ChangeState.SUCCEEDED, evidence=ChangeEvidence.STEADY)
    monkeypatch.setattr(verdict._SlotJudge, "_judge_running", lambda *_: steady)
    monkeypatch.setattr("swarm_agent.core.control.orchestrator.service.VERDICT_DELAY", 0)
    monkeypatch.setattr("swarm_agent.core.control.orchestrator.monitor_period.has_outlived", lambda *_: True)
