"""Chooses one of a project's managers before a command starts.

1. The manager that worked last comes first, so that only one command waits for a host that is down.
2. The first manager that has a leader is chosen.
3. Otherwise it is the first that responded at all, so that ``doctor`` can name the cause.
4. If none responded, it is the first that rejected the connection, which a firewall may do for a while.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import sys
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path

from swarm_agent.cli.client import Failed, make_failure, send_request
from swarm_agent.cli.links.ssh import ConnectionRejected, skip_firewall_wait
from swarm_agent.cli.terminal import plain

_TIMEOUT_S = 30.0
_PROBE = ("GET", "/swarm?noTokens=1")  # which every identity may read


def choose_manager(urls: Sequence[str]) -> str:
    """Raises Failed if none responds or rejects the connection."""
    if len(urls) == 1:
        return urls[0]
    last = _read_last(urls)
    responding, rejecting = [], []
    for url in sorted(urls, key=lambda one: one != last):
        try:
            with skip_firewall_wait():
                problem = _find_problem(url)
        except Failed as err:
            problem = str(err)
            rejecting += [url] if isinstance(err.__cause__, ConnectionRejected) else []
        else:
            responding.append(url)
        if not problem:
            if url != last:
                _record(urls, url)
            return url
        print(f"warning: {plain(' '.join(problem.splitlines()))}", file=sys.stderr, flush=True)
    if not responding and not rejecting:
        raise Failed(f"none of the project's {len(urls)} managers can be reached")
    return [*responding, *rejecting][0]


def _find_problem(url: str) -> str:
    response, body = send_request(url, _PROBE, None, {}, _TIMEOUT_S, is_repeatable=True)
    if response.status >= HTTPStatus.BAD_REQUEST:
        return f"{url}: {make_failure(response.status, body)}"
    return f"{url} has no leader" if response.getheader("Swarm-Stale") else ""


def _find_record(urls: Sequence[str]) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "swarmctl" / f"manager-{hashlib.sha256(' '.join(urls).encode()).hexdigest()[:16]}"


def _read_last(urls: Sequence[str]) -> str:
    with contextlib.suppress(OSError, ValueError, RuntimeError):
        return _find_record(urls).read_text()
    return urls[0]


def _record(urls: Sequence[str], url: str) -> None:
    with contextlib.suppress(OSError, RuntimeError):  # without a home directory, commands only take longer
        path = _find_record(urls)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(url)
