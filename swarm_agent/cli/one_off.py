"""``swarmctl run``: runs a job again, or a command in a one-off task of a service."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import shlex
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli import services, tasks
from swarm_agent.cli.client import AgentUnavailable, Failed, add_command, call
from swarm_agent.cli.terminal import escape_controls
from swarm_agent.core.objects.json_types import Json

EXIT_NO_RESULT = 125  # as in docker run
POLL_S = 0.1
RENEW_S = 5.0
NOTICE_S = 3.0  # a longer wait is explained
TIMEOUT_S = 60.0  # for a node, a leader, or the task's result
PREPARE_S = 1800.0  # includes the image's download
_USAGE = "swarmctl run [OPTIONS] SERVICE -- COMMAND"


def run(path: str, arguments: argparse.Namespace) -> None:
    if not arguments.words and not arguments.entrypoint:
        options = (arguments.user, arguments.workdir, arguments.env, arguments.no_tty)
        if any(options) or arguments.entrypoint is not None or arguments.has_separator:
            raise Failed(f"the command is missing: {_USAGE}")
        services.run_job(path, arguments)
        return
    if arguments.force:
        raise Failed("--force replaces the active run of a job, and cannot be used with a command")
    has_terminal = sys.stdin.isatty() and sys.stdout.isatty() and not arguments.no_tty
    service, body = _build_request(path, arguments)
    try:
        with exit_on_signals():
            code = _run_task(path, service, {**body, "Tty": has_terminal})
    except Failed as error:
        error.code = EXIT_NO_RESULT
        raise
    sys.exit(code)


def split_slot(path: str, wanted: str) -> tuple[str, int]:
    """Return the service and the slot, or 0. A service's own name may end in a dot and a number."""
    service, dot, slot = wanted.rpartition(".")
    if not dot:
        return wanted, 0
    listed = call(path, "GET", f"/services?{urlencode({'filters': json.dumps({'name': [wanted]})})}")
    if any(one["Spec"]["Name"] == wanted for one in listed):
        return wanted, 0
    if not (slot.isdecimal() and int(slot)):
        raise Failed(f"{wanted} is neither a service nor one of its replicas, such as {service}.2")
    return service, int(slot)


def _build_request(path: str, arguments: argparse.Namespace) -> tuple[str, Json]:
    service, slot = split_slot(path, arguments.service)
    try:
        entrypoint = None if arguments.entrypoint is None else shlex.split(arguments.entrypoint)
    except ValueError as error:
        raise Failed(f"--entrypoint: {error}") from error
    return service, {
        "Cmd": arguments.words,
        "Entrypoint": entrypoint,
        "Env": [f"{one}={os.environ[one]}" if one in os.environ else one for one in arguments.env or ()],
        "User": arguments.user,
        "WorkingDir": arguments.workdir,
        "Slot": slot,
    }


def _run_task(path: str, service: str, body: Json) -> int:
    with open_task(path, service, body) as (target, sock, response):
        tasks.relay(path, target, sock, response, has_terminal=body["Tty"])
        return wait_for_result(path, target)


@contextlib.contextmanager
def open_task(path: str, service: str, body: Json) -> Iterator[tasks.Streams]:
    """Start a command in a one-off task, which is removed after the block."""
    created = call(path, "POST", f"/swarm-agent/services/{quote(service, safe='')}/runs", body)
    target = f"/swarm-agent/runs/{created['ID']}"
    with contextlib.ExitStack() as streams:
        try:
            for warning in created["Warnings"]:
                _report(f"warning: {warning}")
            _wait_until_ready(path, target)
            sock, response = tasks.open_stream(path, f"{target}/attach", None)
            streams.enter_context(sock)
            streams.enter_context(response)
            _ask_leader(path, f"{target}/start")
            with _keep_alive(path, target, sock):
                yield target, sock, response
        finally:
            _remove(path, created["ID"])


def _ask_leader(path: str, target: str) -> Json:
    """Send a request that is safe to repeat, and wait out an election."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            status: Json = call(path, "POST", target)
        except AgentUnavailable:
            if time.monotonic() > deadline:
                raise
            time.sleep(10 * POLL_S)
        else:
            return status


def _wait_until_ready(path: str, target: str) -> None:
    began, shown = time.monotonic(), ""
    while True:
        status = _ask_leader(path, f"{target}/renew")
        waited, reason = time.monotonic() - began, status["Error"] or f"the task is {status['State']}"
        if status["State"] == "ready" and not status["Ended"]:
            return
        if status["Ended"] or waited > (TIMEOUT_S if status["State"] in ("new", "pending") else PREPARE_S):
            raise Failed(f"the command was not started: {escape_controls(reason)}")
        if waited > NOTICE_S and reason != shown:
            shown = reason
            _report(f"waiting: {reason}")
        time.sleep(POLL_S if waited < NOTICE_S else 5 * POLL_S)


@contextlib.contextmanager
def _keep_alive(path: str, target: str, sock: socket.socket) -> Iterator[None]:
    """Renew the task, and end the block if the task is lost: its stream may then stay silent forever."""
    done, failures = threading.Event(), list[Failed]()

    def renew() -> None:
        while not failures and not done.wait(RENEW_S):
            try:
                _check_result(call(path, "POST", f"{target}/renew"))
            except AgentUnavailable:
                continue  # the command needs no leader
            except Failed as error:
                failures.append(error)
                tasks.disconnect(sock)

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield
    except Failed:
        if not failures:  # else that is the cause
            raise
    finally:
        done.set()
    if failures:
        raise failures[0]


def _check_result(status: Json) -> None:
    if status["Ended"] and status["ExitCode"] is None:
        raise Failed(f"the task ended without the command's result: {escape_controls(status['Error'])}")


def wait_for_result(path: str, target: str) -> int:
    """Only the task's state shows whether the command finished, or exited with 0 because it was stopped."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (status := _ask_leader(path, f"{target}/renew"))["Ended"]:
        if time.monotonic() > deadline:
            raise Failed("the command has ended, but its node has not reported the result")
        time.sleep(POLL_S)
    _check_result(status)
    if status["Error"]:
        _report(f"swarmctl: {status['Error']}")
    return int(status["ExitCode"])


def _remove(path: str, id_: str) -> None:
    try:
        call(path, "DELETE", f"/services/{id_}")
    except Failed as error:
        if error.status != HTTPStatus.NOT_FOUND:
            _report(f"warning: the task was not removed, and expires in about a minute: {error}")


@contextlib.contextmanager
def exit_on_signals() -> Iterator[None]:
    """Unwind the stack, so that the task is removed. A signal that is ignored, as under nohup, stays so."""
    numbers = [one for one in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(one) == signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def _report(text: str) -> None:
    print(escape_controls(text), file=sys.stderr)


def register(commands: Any) -> None:
    command = add_command(commands, "run", "run a job now, or a command in a one-off task of a service", run)
    command.set_defaults(has_separator=False)
    command.add_argument(
        "service", metavar="SERVICE", help='a job or a service; "db.2" uses the data of the second replica'
    )
    command.add_argument(
        "words",
        metavar="COMMAND",
        nargs="*",
        default=[],
        help="the command; all that follows it is passed on",
    )
    command.add_argument(
        "--force",
        action="store_true",
        help="stop and replace a job's active run, instead of waiting for it or failing",
    )
    command.add_argument(
        "--rm",
        action="store_true",
        help="accepted for compatibility with Compose; a one-off task is always removed",
    )
    command.add_argument("--entrypoint", metavar="COMMAND", help='replace the entrypoint; "" removes it')
    tasks.add_process_options(command)
