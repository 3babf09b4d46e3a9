"""Runs the reverse proxy of this host for as long as the leader's view has a part for it.

Until the first view arrives, HAProxy is left as it is. Stopping the agent does not touch it either. It is
reloaded only if it runs with the configuration of another release.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import msgspec

from swarm_agent.core.network.host.avoidance import UnreachablePeers
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.model.proxy_view import ProxyView
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.limits import USAGE_TASKS
from swarm_agent.core.objects.samples import SAMPLE_INTERVAL_S, NodeSample
from swarm_agent.core.objects.stored.conditions import PROXY_FAILING
from swarm_agent.core.system import service_manager
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.https.access_log.collector import AccessLog
from swarm_agent.https.proxy.configuration import CERTIFICATES, CONFIG, PASSWORD_SOCKET, ProxyListeners
from swarm_agent.https.proxy.double_counts import DoubleCountFilter
from swarm_agent.https.proxy.driver import ProxyDriver
from swarm_agent.https.proxy.failing_routes import FailingRoutes
from swarm_agent.https.proxy.mirror import delete_files
from swarm_agent.https.proxy.password_server import PasswordServer
from swarm_agent.https.proxy.runtime_api import TIMEOUT_S, ProxyUnavailable
from swarm_agent.https.proxy.traffic import SERVER_STATISTICS_COMMAND, STATISTICS_COMMAND, TrafficMeter

log = logging.getLogger(__name__)

UNIT = "swarm-agent-proxy.service"
CHECK_INTERVAL_S = 1.0
WATCH_INTERVAL_S = 0.5
RETRY_S = 0.1  # until a failure has lasted long enough to be reported
RELOAD_S = 30.0  # until a reload counts as failed, and is repeated


class ReverseProxy:
    """``wait_for_network`` returns once tasks are reachable. ``set_condition`` takes a type and a message."""

    def __init__(
        self,
        directory: Path,
        wait_for_network: Callable[[], Awaitable[None]],
        set_condition: Callable[[str, str], None],
        listeners: ProxyListeners | None = None,
    ) -> None:
        self._directory = directory
        self._wait_for_network = wait_for_network
        self._set_condition = set_condition
        self._listeners = listeners
        self.view: ProxyView | None = None
        self._peers = UnreachablePeers()
        self._changed = asyncio.Event()
        self._has_view = False
        self._started = False  # this agent has asked systemd to start the unit
        self._sample_at = self._read_at = 0.0
        self.report_at_once: Callable[[], None] = lambda: None  # sends the usage report
        self._reloaded_at: float | None = None  # while HAProxy is outdated
        self._reload_error = ""
        self._passwords = PasswordServer(directory / PASSWORD_SOCKET)
        self._double_counts = DoubleCountFilter()
        self.meter = TrafficMeter()
        self.failing = FailingRoutes()
        self.access_log = AccessLog(directory, self._changed.set)

    def take(self, view: NetworkView, peers: UnreachablePeers) -> None:
        if not self._has_view or view.proxy != self.view or (view.proxy is not None and peers != self._peers):
            self._changed.set()
        self._has_view, self.view, self._peers = True, view.proxy, peers

    def add_traffic(self, sample: NodeSample) -> NodeSample:
        """Return the usage report with the latest rates, of the busiest tasks if there are too many."""
        targets = sorted(self.meter.target_rates.items(), key=lambda item: -item[1].requests)[:USAGE_TASKS]
        streaks = self.failing.tasks.list_streaks(self._read_at)
        return msgspec.structs.replace(
            sample, routes=self.meter.route_rates, targets=dict(targets), streaks=streaks
        )

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            if self.view is not None:
                await self._wait_for_network()
                try:
                    await self._serve()
                finally:
                    self._passwords.stop()
                    await self.access_log.stop()
            self._changed.clear()
            await self.remove()

    async def remove(self) -> None:
        """Stop HAProxy and delete its files, with the private keys."""
        self.meter, self.failing, self._started = TrafficMeter(), FailingRoutes(), False
        self._reloaded_at, self._reload_error = None, ""
        self._set_condition(PROXY_FAILING, "")
        if not (self._directory / CONFIG).exists():
            return
        try:
            await service_manager.control_unit("stop", UNIT)
            delete_files(self._directory)
        except OSError as err:
            log.error("cannot remove the reverse proxy: %s", err)

    async def _serve(self) -> None:
        driver = ProxyDriver(self._directory, self._listeners or _choose_listeners())
        clock = asyncio.get_running_loop().time
        working_at = clock()
        while self.view is not None:
            self._changed.clear()
            delay = CHECK_INTERVAL_S
            try:
                if await self._apply(driver, self.view):
                    delay = 0
            except Exception as err:  # nothing may end this loop
                self.meter.clear_rates()
                if clock() - working_at < TIMEOUT_S:
                    delay = RETRY_S
                else:
                    self._set_condition(PROXY_FAILING, str(err) or repr(err))
                if not isinstance(err, SwarmError | OSError):
                    log.exception("internal error while updating the reverse proxy")
            else:
                working_at = clock()
                self._set_condition(PROXY_FAILING, min(driver.rejected.values(), default=self._reload_error))
            await wait_for_event(self._changed, delay)

    async def _apply(self, driver: ProxyDriver, view: ProxyView) -> bool:
        """Returns whether more is to be done at once."""
        if not (self._directory / CERTIFICATES).is_dir():
            self._started = False
            raise ProxyUnavailable(
                "the reverse proxy is not installed: add the host to the group swarm_proxies and run the "
                "playbook swarm.cluster.site"
            )
        await driver.create_files()
        if not self._started:
            await service_manager.control_unit("start", UNIT)
            self._started = True
        await self._passwords.apply(view.routes)
        unfinished = await driver.apply(view, self._peers)
        await self.access_log.apply(driver, view)
        now = asyncio.get_running_loop().time()
        await self._read_counters(driver, view, now)
        if not driver.is_outdated:
            self._reloaded_at, self._reload_error = None, ""
        elif not unfinished:  # the files are complete
            await self._reload(now)
        return unfinished

    async def _read_counters(self, driver: ProxyDriver, view: ProxyView, now: float) -> None:
        """Read the tasks' counters between the samples too, because a release is judged within seconds."""
        tasks = self.failing.tasks
        if now >= self._sample_at:
            statistics = await self._read_statistics(driver, STATISTICS_COMMAND)
            self.meter.record(statistics, driver.pid, driver.backends, now)
            self._sample_at = now + SAMPLE_INTERVAL_S
        elif tasks.has_other_tasks(view) or (
            tasks.is_due(now, self._read_at) and now - self._read_at >= WATCH_INTERVAL_S
        ):
            statistics = await self._read_statistics(driver, SERVER_STATISTICS_COMMAND)
        else:
            return
        self.record_outcomes(view, statistics, driver.backends, now)

    async def _read_statistics(self, driver: ProxyDriver, command: str) -> str:
        return self._double_counts.correct(await driver.api.send(command, "# pxname,"), driver.pid)

    def record_outcomes(
        self, view: ProxyView, statistics: str, backends: Mapping[str, str], now: float
    ) -> None:
        self._read_at = now
        self.failing.record(view, statistics, backends, now)
        if self.failing.tasks.is_urgent:
            self.report_at_once()

    async def _reload(self, now: float) -> None:
        """The new process takes over the listening sockets. If it cannot start, the old one keeps serving."""
        if self._reloaded_at is not None:
            if now - self._reloaded_at < RELOAD_S:
                return
            self._reload_error = f"HAProxy has not loaded its new configuration: see journalctl -u {UNIT}"
        self._reloaded_at = now
        log.info("reloading HAProxy, because its configuration is from another release")
        try:
            await service_manager.control_unit("reload", UNIT)
        except OSError as err:
            log.error("cannot reload HAProxy: %s", err)


def _choose_listeners() -> ProxyListeners:
    """HAProxy does not start with an IPv6 address on a kernel without IPv6."""
    both = ProxyListeners()
    return both if Path("/proc/net/if_inet6").exists() else both._replace(addresses=both.addresses[:1])
