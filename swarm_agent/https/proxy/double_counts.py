"""Makes HAProxy's statistics count each failed attempt of a request once, as ``eresp`` of its task. Pure.

An attempt that is repeated is only in ``wretr``, so a release that crashes on GET would look healthy.
HAProxy can also add two to either counter for one failure. Between two readings, a server therefore keeps
their sum, but at most one error for each request that has no response.
A request that is still running, or whose client has left, can hide a double count.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.https.proxy.configuration import ServerKey
from swarm_agent.https.proxy.traffic import parse_rows

_COLUMNS = ("stot", "scur", "eresp", "wretr", "hrsp_2xx", "hrsp_3xx", "hrsp_4xx", "hrsp_5xx")


class _Reading(NamedTuple):
    requests: int = 0
    running: int = 0
    errors: int = 0
    responses: int = 0
    surplus: int = 0  # of the errors


class DoubleCountFilter:
    def __init__(self) -> None:
        self._pid = ""
        self._last: dict[ServerKey, _Reading] = {}

    def correct(self, statistics: str, pid: str) -> str:
        """Return the response of the process ``pid`` with corrected rows of servers."""
        last = self._last if pid == self._pid else {}
        self._pid, self._last = pid, {}
        counts: dict[str, int] = {}
        for key, (requests, running, failed, repeated, *responses) in parse_rows(statistics, _COLUMNS):
            errors = failed + repeated
            before = last[key] if key in last and last[key].requests <= requests else _Reading()
            now = _Reading(requests, running, errors, sum(responses))
            possible = before.running + now.requests - before.requests - (now.responses - before.responses)
            surplus = before.surplus + max(0, errors - before.errors - max(0, possible))
            self._last[key] = now._replace(surplus=surplus)
            if errors - surplus != failed:
                counts[f"{key.backend},{key.task_id}"] = errors - surplus
        return _replace_errors(statistics, counts) if counts else statistics


def _replace_errors(statistics: str, counts: dict[str, int]) -> str:
    """``counts``: by the first two fields of a row."""
    header, *lines = statistics.splitlines()
    column = header.split(",").index("eresp")
    for number, line in enumerate(lines):
        fields = line.split(",", column + 1)
        if (count := counts.get(",".join(fields[:2]))) is not None:
            fields[column] = str(count)
            lines[number] = ",".join(fields)
    return "\n".join((header, *lines))
