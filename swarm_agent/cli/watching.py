"""What a person sees while a command waits: on a terminal a few rows that are redrawn in place, elsewhere a line for each step.

Exit codes of all commands that wait: 0 done, 2 refused or failed, 3 rolled back, 4 timed out, 130 no longer watched.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from swarm_agent.cli.client import (
    EXIT_TIMED_OUT,
    NEEDS_LEADER,
    AgentUnavailable,
    CommandClient,
    ConnectionLost,
    Failed,
)
from swarm_agent.cli.terminal import LiveRows, ProgressRow, draw, is_terminal, plain, wrap


class DefaultTimeout(float):
    """Seconds that the user has not chosen, so an upgrade of data may extend them."""


MOST_ROWS: Final = 20
EVERY_S: Final = 0.5
TIMEOUT_S: Final = DefaultTimeout(600)
UNAVAILABLE_S: Final = 20.0
EXIT_ROLLED_BACK: Final = 3
EXIT_INTERRUPTED: Final = 128 + signal.SIGINT

_T = TypeVar("_T")


class Sight(NamedTuple):
    """What there is to see of work under way.

    ``steps``: how far it is, by subject, for where there is no terminal. ``hint``: what to do if it takes too long. ``ended``: how it has ended, in one sentence, with swarmctl's exit
    ``code``; "" while it goes on. ``alerts``: warnings that cannot wait until the end.
    """

    rows: Sequence[ProgressRow]
    steps: Mapping[str, str]
    hint: str = ""
    ended: str = ""
    code: int = 0
    alerts: Sequence[str] = ()
    extension_s: float = 0.0  # that the timeout does not count


class ProgressDisplay:
    """Rows that are drawn again over the last ones, or lines where the output is no terminal."""

    def __init__(self) -> None:
        self._live = LiveRows() if is_terminal() else None
        self._told: Mapping[str, str] = {}
        self._warned: set[str] = set()

    def warn(self, texts: Sequence[str]) -> None:
        """Print each text once, above the rows."""
        for text in (one for one in texts if one not in self._warned):
            self._warned.add(text)
            if self._live is not None:
                self._live.draw([])
            print(plain(f"warning: {text}"), file=sys.stderr, flush=True)

    def show(self, rows: Sequence[ProgressRow], steps: Mapping[str, str]) -> None:
        """Draw ``rows``, or print those of ``steps`` that have changed."""
        if self._live is None:
            for subject, text in steps.items():
                if self._told.get(subject) != text:
                    print(plain(text), flush=True)
            self._told = dict(steps)
            return
        height = shutil.get_terminal_size().lines
        most = max(1, min(MOST_ROWS, height - 1))
        if len(rows) > most:
            rows = [*rows[: most - 1], ProgressRow(f"  and {len(rows) - most + 1} more")]
        self._live.draw(rows)

    def show_loss(self, err: Failed) -> None:
        if self._live is None:
            report_loss(err)
        else:
            self._live.draw([ProgressRow(f"{err}; reconnecting")])

    def interrupted(self) -> None:
        """Wipe out the ^C that a terminal has written."""
        if self._live is not None:
            draw(sys.stdout, "\r\x1b[K")


def report_loss(err: Failed) -> None:
    print(plain(f"{err}; reconnecting"), file=sys.stderr, flush=True)


def reconnect(read: Callable[[], _T]) -> _T:
    """Repeat ``read`` for as long as the connection is lost. This is for commands without a timeout."""
    was_lost = False
    while True:
        try:
            return read()
        except ConnectionLost as err:
            if not was_lost:
                report_loss(err)
            was_lost = True
        time.sleep(EVERY_S)


def wait_for_agent(read: Callable[[], _T]) -> _T:
    """Repeat ``read`` after a reported loss until the agent serves it. Each other cause is reported once."""
    reported: set[str] = set()
    while True:
        try:
            return read()
        except AgentUnavailable as err:
            if not isinstance(err, ConnectionLost) and str(err) not in reported:
                reported.add(str(err))
                report_loss(err)
        time.sleep(EVERY_S)


def poll(read: Callable[[], _T], timeout: float, on_loss: Callable[[Failed], None] = report_loss) -> _T:
    """Repeat ``read`` while the agent is unavailable, because the work that it reads goes on.

    A manager without a leader counts as unavailable: its tasks may have failed since its last update.
    ``on_loss``: called once if the connection is lost, which is tried again for the whole ``timeout``.

    Raises:
        Failed: the agent refused, or was unavailable for ``UNAVAILABLE_S`` or ``timeout`` seconds.
    """
    deadline, end, was_lost = None, time.monotonic() + timeout, False
    while True:
        token = NEEDS_LEADER.set(True)
        try:
            return read()
        except ConnectionLost as err:
            if time.monotonic() >= end:
                raise Failed(f"{err}\nThe operation may continue: see swarmctl top", EXIT_TIMED_OUT) from err
            if not was_lost:
                on_loss(err)
            deadline, was_lost = None, True
        except AgentUnavailable as err:
            deadline = deadline or time.monotonic() + min(UNAVAILABLE_S, timeout)
            if time.monotonic() >= deadline:
                raise Failed(f"{err}\nThe operation may continue: see swarmctl top") from err
        finally:
            NEEDS_LEADER.reset(token)
        time.sleep(EVERY_S)


class WaitingClient(CommandClient):
    """For the sequences of the client library that outlast an outage of the agent."""

    def poll(self, read: Callable[[], _T], timeout_s: float) -> _T:
        return poll(read, timeout_s)


def watch(
    look: Callable[[float], Sight],
    *,
    timeout: float,
    goal: str,
    goes_on: str = "the operation continues; see swarmctl top",
    pause: Callable[[float], object] = time.sleep,
) -> None:
    """Show what ``look`` sees until it has ended, and say how.

    ``look`` gets the seconds since the beginning. ``goal``: what is waited for, as in "not GOAL after 600 s". ``goes_on``: what becomes of the work when nobody watches.

    Raises:
        Failed: it has ended badly, took longer than ``timeout`` seconds, or Control-C was pressed.
    """
    display = ProgressDisplay()
    began, limit = time.monotonic(), timeout

    def see() -> tuple[Sight, float]:
        elapsed = time.monotonic() - began
        return look(elapsed), elapsed

    try:
        while True:
            remaining = began + limit - time.monotonic()
            sight, elapsed = poll(see, remaining, display.show_loss)
            display.warn(sight.alerts)
            display.show(sight.rows, sight.steps)
            if sight.ended:
                break
            limit = timeout + sight.extension_s
            if elapsed > limit:
                raise Failed(f"not {goal} after {limit:g} s: {sight.hint}", EXIT_TIMED_OUT)
            pause(EVERY_S)
    except KeyboardInterrupt:
        display.interrupted()
        raise Failed(f"no longer watching: {goes_on}", EXIT_INTERRUPTED) from None
    if sight.code:
        raise Failed(sight.ended, sight.code)
    print(wrap(sight.ended, "  "))


def add_wait(command: argparse.ArgumentParser, instead_of: Any = None) -> None:
    """Add --wait and --timeout, which :func:`patience` reads. ``instead_of``: a group of options that --wait excludes."""
    (instead_of or command).add_argument(
        "--wait", action="store_true", help="show progress and wait for the result"
    )
    command.add_argument(
        "--timeout",
        type=float,
        metavar="SECONDS",
        help=f"how long to wait with --wait (default {TIMEOUT_S:g})",
    )


def patience(arguments: argparse.Namespace) -> float | None:
    """How many seconds to wait; None for not at all. Raises Failed."""
    if arguments.timeout is not None and not arguments.wait:
        raise Failed("--timeout needs --wait")
    if not arguments.wait:
        return None
    return TIMEOUT_S if arguments.timeout is None else float(arguments.timeout)
