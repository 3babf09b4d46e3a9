"""Keeps the rules of the host's ufw or firewalld in the node's description.

Their programs are slow to start. So they run when the firewall's files have changed, and otherwise one of
them runs every ``RELIST_S``, because firewalld's runtime rules are in no file.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.network.kernel import active_firewall
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.stored.records import FirewallRule, HostFirewall, NodeDescription
from swarm_agent.core.system import ticks
from swarm_agent.core.system.programs import build_minimal_environment
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.shared.firewall_rules import Firewall, Run, read_firewall

POLL_S = 5.0
RELIST_S = 60.0
FORGET_S = 900.0  # for what no listing shows, such as a runtime change of a policy
TIMEOUT_S = 30.0
_LISTINGS = {"ufw": "ufw status verbose", "firewalld": "firewall-cmd --list-all-zones"}
_FILES = (
    *("/etc/default/ufw", "/etc/ufw/user.rules", "/etc/ufw/user6.rules"),
    *("/etc/firewalld", "/etc/firewalld/zones", "/etc/firewalld/policies", "/etc/firewalld/services"),
)

ReadFirewall = Callable[[], Awaitable[Firewall | None]]
"""Returns None if no firewall is active."""


def run_command(line: str) -> str:
    environment = build_minimal_environment(None)
    environment["PATH"] += ":/usr/sbin:/sbin"
    try:
        done = subprocess.run(
            line.split(), capture_output=True, timeout=TIMEOUT_S, env=environment, check=False
        )
    except subprocess.TimeoutExpired:
        raise OSError(f"{line} did not end within {TIMEOUT_S:g} s") from None
    if done.returncode:
        raise OSError(
            f"{line} failed: {(done.stderr or done.stdout).decode(errors='replace').strip()[-200:]}"
        )
    return done.stdout.decode(errors="replace")


def read_times() -> dict[str, int]:
    times = {}
    for path in _FILES:
        with contextlib.suppress(OSError):
            times[path] = Path(path).stat().st_mtime_ns
    return times


class FirewallReader:
    """Reads the active firewall, and reuses the outputs of its programs while nothing indicates a change."""

    def __init__(
        self,
        detect: Callable[[], str] = active_firewall.detect,
        run: Run = run_command,
        read_stamp: Callable[[], object] = read_times,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._detect, self._run, self._read_stamp, self._clock = detect, run, read_stamp, clock
        self._outputs: dict[str, str] = {}
        self._firewall: Firewall | None = None
        self._stamp: object = None
        self._relist_at = self._forget_at = 0.0

    async def __call__(self) -> Firewall | None:
        return await asyncio.to_thread(self.read)

    def read(self) -> Firewall | None:
        """Blocks. Raises OSError if the kernel's tables cannot be listed."""
        name = self._detect()
        if not name:
            self._stamp = None
            return None
        stamp, now = (name, self._read_stamp()), self._clock()
        if stamp == self._stamp and now < self._relist_at:
            return self._firewall
        before = self._outputs.pop(_LISTINGS[name], None)
        with contextlib.suppress(OSError):  # read_firewall reports it
            listing = self._run(_LISTINGS[name])
            if stamp != self._stamp or listing != before or now >= self._forget_at:
                self._outputs, self._forget_at = {}, now + FORGET_S
            self._outputs[_LISTINGS[name]] = listing
        # A change of the files often precedes a reload.
        self._relist_at = now + (RELIST_S if stamp == self._stamp else 2 * POLL_S)
        self._stamp, self._firewall = stamp, read_firewall(name, self._recall)
        return self._firewall

    def _recall(self, line: str) -> str:
        if line not in self._outputs:
            self._outputs[line] = self._run(line)
        return self._outputs[line]


class FirewallWatch(NodePart):
    def __init__(self, member: LocalMember, read: ReadFirewall) -> None:
        self._member, self._read = member, read
        self._firewall: Firewall | None = None
        self._record: HostFirewall | None = None

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"firewall checks": self.run}

    def add_status(self, description: NodeDescription) -> NodeDescription:
        return description if self._record is None else replace(description, firewall=self._record)

    async def run(self) -> None:
        while True:
            firewall = await self._read()
            if firewall != self._firewall:
                self._firewall = firewall
                self._record = None if firewall is None else self._convert(firewall)
                self._member.describer.report_change()
            await asyncio.sleep(ticks.compute_delay(POLL_S))

    def _convert(self, firewall: Firewall) -> HostFirewall:
        config = self._member.context.config
        return HostFirewall(
            name=firewall.name,
            rules=tuple(FirewallRule(**rule._asdict()) for rule in firewall.rules),
            zones=firewall.zones,
            has_ipv6=firewall.has_ipv6 and config.forward_ipv6,
            error=firewall.error,
            is_obeyed=config.obey_firewall,
        )
