"""The leader's record of what the nodes have found out about themselves. Pure; times are monotonic seconds.

1. A node's latest report holds until it sends another one or goes down. Nodes report only changes.
2. What others report about the path to a node is ignored until it has been back for ``RETURN_S``.
3. Managers' states are compared when all have a digest of the same log entry. The result holds until then.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.spec.defaults import SECOND

RETURN_S = 40.0
SILENT_S = 60.0  # for which a node that missed an examination is reported, unless it responds earlier


class _Entry(NamedTuple):
    report: Examination
    at: float


class NodeReports:
    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._returned: dict[str, tuple[float, str]] = {}  # by node id: when, and its data address
        self._silent: dict[str, float] = {}
        self._states: dict[str, str] = {}
        self.changed = False  # the reader resets it

    def record(self, node_id: str, report: Examination, now: float) -> None:
        faulty = tuple(path for path in report.paths if not path.large)
        self._entries[node_id] = _Entry(replace(report, paths=faulty, port=None), now)
        self._silent.pop(node_id, None)
        self.changed = True

    def record_silence(self, node_id: str, now: float) -> None:
        self._silent[node_id] = now
        self.changed = True

    def record_return(self, node_id: str, address: str, now: float) -> None:
        self._returned[node_id] = now, address

    def forget_return(self, node_id: str) -> None:
        """An examination has just measured the paths to the node."""
        self._returned.pop(node_id, None)

    def forget(self, node_id: str) -> None:
        for table in (self._entries, self._returned, self._silent, self._states):
            table.pop(node_id, None)

    def compare_states(self, digests: Mapping[str, str]) -> None:
        """``digests``: by node id, all of the same log entry. They replace all earlier ones."""
        self._states = dict(digests)
        self.changed = True

    def expire(self, now: float) -> None:
        sizes = len(self._returned), len(self._silent)
        self._returned = {n: one for n, one in self._returned.items() if now - one[0] < RETURN_S}
        self._silent = {n: at for n, at in self._silent.items() if now - at < SILENT_S}
        self.changed |= sizes != (len(self._returned), len(self._silent))

    def has_code(self, code: str) -> bool:
        return any(one.code == code for entry in self._entries.values() for one in entry.report.troubles)

    @property
    def silent(self) -> frozenset[str]:
        return frozenset(self._silent)

    def read(self, managers: Iterable[str], now: float) -> dict[str, Examination]:
        """Return the reports by node id, with their clocks advanced to ``now``."""
        reported = {n: self._entries[n].report for n in managers if n in self._entries}
        indexes = {report.state_index for report in reported.values()}
        if len(indexes) == 1 and 0 not in indexes:
            self._states = {node_id: report.state for node_id, report in reported.items()}
        tunnels = {f"encrypted tunnel to {address}" for _, address in self._returned.values()}
        return {
            node_id: replace(
                report,
                clock=report.clock + int((now - at) * SECOND),
                troubles=tuple(one for one in report.troubles if one.entry not in tunnels),
                paths=tuple(path for path in report.paths if path.node_id not in self._returned),
                state=self._states.get(node_id, ""),
            )
            for node_id, (report, at) in self._entries.items()
        }
