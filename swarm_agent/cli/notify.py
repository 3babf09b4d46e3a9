"""``swarmctl notify``: receivers of notifications, test messages and silences."""

from __future__ import annotations

import argparse
import getpass
import json
import sys
from typing import Any

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.doctor import parse_length
from swarm_agent.cli.input_files import STANDARD_INPUT, read_text
from swarm_agent.cli.terminal import plain, print_table

_TARGET = "/swarm-agent/notifications"
_HEARTBEAT = "heartbeat"
_TIMEOUT_S = 90.0  # the leader waits for its sending process


def add(path: str, arguments: argparse.Namespace) -> None:
    _store_and_test(path, arguments.name, {"Receivers": {arguments.name: _read_url()}}, arguments.no_test)


def set_heartbeat(path: str, arguments: argparse.Namespace) -> None:
    _store_and_test(path, _HEARTBEAT, {"HeartbeatURL": _read_url()}, arguments.no_test)


def remove(path: str, arguments: argparse.Namespace) -> None:
    body = {"HeartbeatURL": ""} if arguments.name == _HEARTBEAT else {"Receivers": {arguments.name: None}}
    if not call(path, "POST", _TARGET, body)["Changes"]:
        raise Failed("there is no heartbeat URL")


def list_(path: str, arguments: argparse.Namespace) -> None:
    found = call(path, "GET", _TARGET)
    if arguments.json:
        print(json.dumps(found, indent=2))
        return
    if not found["Receivers"]:
        print("notifications are off: add a receiver with swarmctl notify add")
        return
    rows = [(r["Name"], r["Scheme"], r["Pending"], r["Error"] or "-") for r in found["Receivers"]]
    print_table(("NAME", "SCHEME", "PENDING", "ERROR"), rows)
    _print_silences(found["Silences"])
    for problem in found["Problems"]:
        print(plain(f"open: {problem['Code']} {problem['What']}"))


def send_test(path: str, arguments: argparse.Namespace) -> None:
    if not _test(path, arguments.name):
        raise Failed("the test failed")


def silence(path: str, arguments: argparse.Namespace) -> None:
    if arguments.length <= 0:
        raise Failed("--for must be positive; swarmctl notify unsilence ends a silence")
    body = {"For": arguments.length, "Nodes": arguments.node, "Reason": arguments.reason}
    silences = call(path, "POST", f"{_TARGET}/silences", body)
    if not silences:
        print("notifications are off, so there is nothing to silence")
    _print_silences(silences)


def unsilence(path: str, arguments: argparse.Namespace) -> None:
    _print_silences(call(path, "POST", f"{_TARGET}/silences", {"For": 0, "Nodes": arguments.node}))


def _read_url() -> str:
    """Never an argument, which would show in the process list and the shell's history."""
    url = (getpass.getpass("URL: ") if sys.stdin.isatty() else read_text(STANDARD_INPUT)).strip()
    if not url:
        raise Failed("the URL is missing: enter it at the prompt, or write it to standard input")
    if "\n" in url:
        raise Failed("the input has several lines: give one URL, and nothing else")
    return url


def _store_and_test(path: str, name: str, body: dict[str, Any], no_test: bool) -> None:
    changes = call(path, "POST", _TARGET, body, _TIMEOUT_S)["Changes"]
    print(changes[0] if changes else f"{name} is unchanged")
    if not no_test and not _test(path, name):
        raise Failed(
            f"the URL is stored, but the test failed: set it again, or run swarmctl notify rm {name}"
        )


def _test(path: str, name: str) -> bool:
    results = call(path, "POST", f"{_TARGET}/test", {"Receiver": name}, _TIMEOUT_S)
    for result in results:
        success = "requested" if result["Name"] == _HEARTBEAT else "test message sent"
        print(f"{result['Name']}: {result['Error'] or success}")
    return not any(result["Error"] for result in results)


def _print_silences(silences: list[dict[str, str]]) -> None:
    for one in silences:
        reason = f" ({one['Reason']})" if one["Reason"] else ""
        print(plain(f"silenced: {one['Node'] or 'the whole swarm'} until {one['Until']}{reason}"))


def register(commands: Any) -> None:
    command = add_command(commands, "notify", "send problems by mail, chat or webhook")
    verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    adding = add_command(verbs, "add", "store and test an Apprise URL from a prompt or standard input", add)
    adding.add_argument("name", metavar="NAME", help="a name for the receiver; an existing one is replaced")
    text = "store and test a URL that the leader requests every minute, from a prompt or standard input"
    for verb in (adding, add_command(verbs, "heartbeat", text, set_heartbeat)):
        verb.add_argument("--no-test", action="store_true", help="only store the URL")
    verb = add_command(verbs, "ls", "list receivers, silences and reported problems", list_)
    verb.add_argument("--json", action="store_true", help="print JSON")
    verb = add_command(verbs, "rm", "remove a receiver or the heartbeat URL", remove)
    verb.add_argument("name", metavar="NAME", help="the receiver's name, or heartbeat")
    verb = add_command(verbs, "test", "send a test message", send_test)
    verb.add_argument("name", metavar="NAME", nargs="?", default="", help="only to this receiver")
    silencing = add_command(verbs, "silence", "postpone messages during maintenance", silence)
    silencing.add_argument(
        "--for",
        dest="length",
        type=parse_length,
        required=True,
        metavar="DURATION",
        help="for how long, such as 30m or 2d",
    )
    silencing.add_argument("--reason", default="", metavar="TEXT", help="shown by swarmctl notify ls")
    for verb in (silencing, add_command(verbs, "unsilence", "end silences", unsilence)):
        verb.add_argument(
            "--node", action="append", default=[], metavar="NODE", help="only for this node; can be repeated"
        )
