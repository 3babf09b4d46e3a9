"""``/metrics``, ``/healthz``, ``/readyz`` on a local TCP port. Reads only."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from typing import Protocol

import h11
from prometheus_client import Metric as Family

from swarm_agent.connection_limiter import Gate, Visitor, open_streams, tcp_listener
from swarm_agent.http_connection import ServerConnection
from swarm_agent.manager.manager import Manager
from swarm_agent.node.member import LocalMember
from swarm_agent.objects.enums import NodeState
from swarm_agent.objects.errors import Unavailable
from swarm_agent.objects.limits import METRICS_PORT
from swarm_agent.observe import metrics, usage_metrics
from swarm_agent.observe.losses import Losses
from swarm_agent.raft.latency import BOUNDS_S, LatencyHistogram
from swarm_agent.rpc.messages import UsageQuery
from swarm_agent.store import Store
from swarm_agent.version import compute_version

log = logging.getLogger(__name__)

LAG_EVERY_S = 0.25
MAX_HEAD = 64 * 1024


class Observed(Protocol):
    """The daemon, as far as it is observed here."""

    @property
    def state(self) -> str: ...
    @property
    def error(self) -> str: ...
    @property
    def is_manager(self) -> bool: ...
    @property
    def is_leader(self) -> bool: ...
    @property
    def member(self) -> LocalMember | None: ...


class ObserveServer:
    """A minimal HTTP server. All values are read at the time of the request."""

    def __init__(self, observed: Observed) -> None:
        self._observed = observed
        self._gate = Gate("metrics port", self._serve, METRICS_PORT)
        self._lag: asyncio.Task[None] | None = None
        self.losses = Losses()
        self.worst_lag_s = 0.0
        self.stalls = 0

    async def start(self, addr: str) -> None:
        self._lag = asyncio.create_task(self._watch_lag(), name="loop lag")
        if addr:
            host, _, port = addr.rpartition(":")
            try:
                self._gate.listen(tcp_listener(host, int(port)))
            except OSError as err:
                raise Unavailable(
                    f"cannot serve metrics on {addr}: {err.strerror}. Free the port (the engine's own metrics often use it "
                    "too) or set metrics_addr in the agent's configuration"
                ) from err

    async def stop(self) -> None:
        if self._lag is not None:
            self._lag.cancel()
            await asyncio.gather(self._lag, return_exceptions=True)
        await self._gate.close()
        await self.losses.close()

    async def _watch_lag(self) -> None:
        """Measure how late the event loop runs its timers."""
        loop = asyncio.get_running_loop()
        while True:
            before = loop.time()
            await asyncio.sleep(LAG_EVERY_S)
            lag = loop.time() - before - LAG_EVERY_S
            self.worst_lag_s = max(self.worst_lag_s, lag)
            if lag > LAG_EVERY_S:
                self.stalls += 1
                log.warning("the event loop was blocked for %.0f ms", lag * 1000)

    async def _serve(self, sock: socket.socket, visitor: Visitor) -> None:
        reader, writer = await open_streams(sock)
        try:
            connection = ServerConnection(reader, writer, MAX_HEAD)
            request = await connection.read_head(require_host=False)  # hand-written probes omit it
            visitor.proved()
            status, kind, text = self._answer(request.target.partition(b"?")[0].decode())
            await connection.respond(status, kind, text.encode())
        except (OSError, TimeoutError, EOFError, h11.ProtocolError):
            log.debug("bad request on the metrics port")
        finally:
            writer.close()

    def _answer(self, path: str) -> tuple[int, str, str]:
        if path == "/healthz":
            return 200, "text/plain", "ok\n"
        if path == "/readyz":
            why = self._not_ready()
            return (503, "text/plain", why + "\n") if why else (200, "text/plain", "ok\n")
        if path == "/metrics":
            return 200, "text/plain; version=0.0.4; charset=utf-8", metrics.render(self.metrics())
        return 404, "text/plain", "page not found\n"

    def _not_ready(self) -> str:
        """Why this node is not ready; "" if it is. A node outside a swarm is ready to join one."""
        observed = self._observed
        if observed.state == "inactive":
            return ""
        if observed.state == "locked":
            return 'locked: this manager needs its unlock key: use "docker swarm unlock"'
        if observed.state != "active":
            return f"not active: {observed.error or observed.state}"
        if observed.error:
            return observed.error
        member = observed.member
        assert member is not None  # because the state is active
        if member.managing.certificate.expired:
            return member.managing.certificate.trouble
        if not member.session.connected.is_set():
            return "no session with a leader"
        if member.manager is not None and member.manager.status.leader is None:
            return "raft has no leader"
        return member.network_trouble

    def metrics(self) -> list[Family]:
        """The current samples of the metrics that this node serves."""
        observed = self._observed
        out = [
            metrics.AGENT_INFO.sample(1, version=compute_version()),
            metrics.LOOP_LAG_WORST.sample(round(self.worst_lag_s, 6)),
            metrics.LOOP_STALLS.sample(self.stalls),
            metrics.NODE_MANAGER.sample(int(observed.is_manager)),
            metrics.MANAGER_LEADER.sample(int(observed.is_leader)),
        ]
        member = observed.member
        if member is None:
            return out
        ids = member.membership
        states = Counter(r.status.state.word for r in member.worker.runners.values())
        out += [
            metrics.NODE_INFO.sample(1, node_id=ids.node_id, swarm_id=ids.cluster_id),
            metrics.SESSION_CONNECTED.sample(int(member.session.connected.is_set())),
            metrics.AGENT_TASKS.sample_by("state", states),
            *usage_metrics.collect_node(member.usage.latest, member.worker.runners),
        ]
        manager = member.manager
        if manager is not None and manager.raft is not None:
            out += self._manager_metrics(manager, manager.raft.latency)
        return out

    def _manager_metrics(self, manager: Manager, latency: LatencyHistogram) -> list[Family]:
        store, status = manager.store, manager.status
        nodes = {state.word: n for state, n in store.nodes.tallies["state"].items()}
        tasks = {state.word: n for state, n in store.tasks.tallies["state"].items()}
        updates = {state: n for state, n in store.services.tallies["update"].items() if state}
        out = [
            metrics.RAFT_TERM.sample(status.term),
            metrics.RAFT_COMMIT_INDEX.sample(status.commit),
            metrics.RAFT_APPLIED_INDEX.sample(status.applied),
            metrics.RAFT_MEMBERS.sample(len(status.members)),
            metrics.RAFT_MISSED_TICKS.sample(status.missed_ticks),
            metrics.RAFT_LATENCY.sample_histogram(BOUNDS_S, latency.counts, round(latency.total_s, 6)),
            metrics.CLUSTER_FEATURE_LEVEL.sample(store.feature_level),
            metrics.MANAGER_FEATURE_LEVEL.sample(store.level),
            metrics.MANAGER_SERVICES.sample(len(store.services)),
            metrics.MANAGER_NETWORKS.sample(len(store.networks)),
            metrics.MANAGER_SECRETS.sample(len(store.secrets)),
            metrics.MANAGER_CONFIGS.sample(len(store.configs)),
            metrics.MANAGER_NODES.sample_by("state", nodes),
            metrics.MANAGER_TASKS.sample_by("state", tasks),
            metrics.MANAGER_UPDATES.sample_by("state", updates),
            metrics.LAST_BACKUP.sample(manager.backed_up_at // 10**9),
        ]
        if expiry := first_expiry(store):
            out.append(metrics.CERTIFICATE_EXPIRY.sample(expiry // 10**9))
        if losses := self.losses.count(manager):
            out += [
                metrics.HOSTS_THAT_MAY_BE_LOST.sample(losses.harmless),
                metrics.HOSTS_UP.sample(losses.up),
            ]
        if manager.leadership is not None:
            control = manager.leadership.control
            samples = manager.leadership.dispatcher.query_usage(UsageQuery()).nodes
            out += [
                *usage_metrics.collect_services(store, samples),
                metrics.CONTROL_PASSES.sample(control.passes),
                metrics.CONTROL_REJECTED.sample(control.rejected),
                metrics.CONTROL_FAULTS.sample(control.faults),
                metrics.CONTROL_LAST_PASS.sample(round(control.last_pass_s, 6)),
                metrics.MANAGER_SESSIONS.sample(len(manager.leadership.dispatcher.sessions)),
                metrics.DOCTOR_FINDINGS.sample_by("code", manager.leadership.doctor.counts()),
                metrics.DOCTOR_EXAMINED.sample(round(manager.leadership.doctor.examined_at, 3)),
            ]
        return out


def first_expiry(store: Store) -> int:
    """When the first certificate expires, nanoseconds since the epoch; 0 if none is known. Nodes that are down renew theirs when they come back."""
    up = (node for node in store.nodes.all() if node.status.state != NodeState.DOWN)
    return min((node.cert_not_after for node in up if node.cert_not_after), default=0)
