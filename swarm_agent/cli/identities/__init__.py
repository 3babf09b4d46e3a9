"""``swarmctl identity``: who may use the API, and with which keys."""

from __future__ import annotations

import argparse
import json
import re
import sys
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.doctor import parse_length
from swarm_agent.cli.input_files import read_text
from swarm_agent.cli.terminal import plain, print_table
from swarm_agent.core.objects.stored.identity_records import ROLES

_TARGET = "/swarm-agent/identities"


def list_(path: str, arguments: argparse.Namespace) -> None:
    found = call(path, "GET", _TARGET)
    if arguments.json:
        print(json.dumps(found, indent=2))
    elif arguments.keys:
        keys = [
            (
                one["Name"],
                key["Type"],
                key["Fingerprint"],
                _format_time(key["AddedAt"]),
                key.get("State", "active"),
            )
            for one in found
            for key in one["Keys"]
        ]
        print_table(("NAME", "TYPE", "FINGERPRINT", "ADDED (UTC)", "STATE"), keys)
    else:
        rows = [
            (
                one["Name"],
                one["Role"],
                ",".join(one["Stacks"] or [f"service:{name}" for name in one.get("Services", ())]) or "-",
                len(one["Keys"]),
                _format_time(one["Expires"]) + (" (expired)" if one["Expired"] else ""),
                _format_state(one),
            )
            for one in found
        ]
        print_table(("NAME", "ROLE", "STACKS", "KEYS", "EXPIRES (UTC)", "STATE"), rows)


def set_(path: str, arguments: argparse.Namespace) -> None:
    body = {"Role": arguments.role, "Stacks": arguments.stack, "Expires": arguments.expires}
    body |= {
        "Services": arguments.service or None,
        "PrivilegedServices": arguments.privileged_service or None,
    }
    if arguments.ssh_key is not None:
        body["SSHKeys"] = [line for file in arguments.ssh_key for line in _read_keys(file)]
    _print_result(call(path, "POST", _locate(arguments), body), f"{arguments.name} is unchanged")


def issue(path: str, arguments: argparse.Namespace) -> None:
    from swarm_agent.cli.identities.context_file import issue_context  # noqa: PLC0415 - it loads cryptography

    issue_context(path, f"{_locate(arguments)}/certificates", arguments)


def revoke(path: str, arguments: argparse.Namespace) -> None:
    if arguments.key == "":  # an unset variable in a script must not revoke all keys
        raise Failed("--key is empty: give a fingerprint, or leave the option out to revoke all keys")
    answer = call(path, "POST", f"{_locate(arguments)}/revoke", {"Key": arguments.key or ""})
    _print_result(answer, "that key is already revoked" if arguments.key else f"{arguments.name} has no keys")


def confirm(path: str, arguments: argparse.Namespace) -> None:
    answer = call(path, "POST", f"{_locate(arguments)}/confirm", {"Key": arguments.key})
    _print_result(answer, "that key needs no confirmation")


def print_unconfirmed(path: str) -> None:
    """Print the command that confirms each unconfirmed key."""
    for one in call(path, "GET", _TARGET):
        for key in one["Keys"]:
            if key.get("State") == "unconfirmed" and not one["Expired"]:
                kind = "SSH key" if key["Type"] == "ssh" else "certificate"
                print(
                    f"If the {kind} of {key['AddedAt'][:10]} is still trusted, run: "
                    f"swarmctl identity confirm {one['Name']} --key {key['Fingerprint']}"
                )


def remove(path: str, arguments: argparse.Namespace) -> None:
    _print_result(call(path, "DELETE", _locate(arguments)), "")


def _locate(arguments: argparse.Namespace) -> str:
    if not arguments.name:
        raise Failed("the identity's name is empty")
    return f"{_TARGET}/{quote(arguments.name, safe='')}"


def _format_state(identity: dict[str, Any]) -> str:
    if identity.get("Suspended"):
        return "suspended"
    if count := sum(key.get("State") == "unconfirmed" for key in identity["Keys"]):
        return f"{count} unconfirmed"
    return "expired" if identity["Expired"] else "active"


def _format_time(text: str) -> str:
    return text[:16].replace("T", " ")


def _print_result(answer: dict[str, list[str]], unchanged: str) -> None:
    for line in (*(answer["Changes"] or [unchanged]), *(f"warning: {one}" for one in answer["Warnings"])):
        print(plain(line))


def _read_keys(file: str) -> list[str]:
    text = read_text(file)
    if "PRIVATE KEY" in text:
        raise Failed(f"{file} is a private key: give the file that ends in .pub")
    keys = [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]
    if not keys:
        print(f"warning: {file} has no key", file=sys.stderr)
    return keys


def _parse_expiry(text: str) -> str:
    if re.match(r"\d{4}-", text):
        return text
    try:
        return (datetime.now(UTC) + timedelta(seconds=parse_length(text) / 1e9)).isoformat()
    except OverflowError:
        raise argparse.ArgumentTypeError(f"{text!r} is too far in the future") from None


def register(commands: Any) -> None:
    command = add_command(commands, "identity", "give people and CI jobs limited, revocable access")
    verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    listing = add_command(verbs, "ls", "list identities; a viewer or deployer sees only itself", list_)
    form = listing.add_mutually_exclusive_group()
    form.add_argument("--keys", action="store_true", help="list their keys instead")
    form.add_argument("--json", action="store_true", help="print JSON")
    setting = add_command(verbs, "set", "create an identity, or change the given settings", set_)
    setting.add_argument("--role", choices=ROLES, help="what it may do")
    setting.add_argument(
        "--stack",
        action="append",
        metavar="STACK",
        help="a stack that it may use; can be repeated. For a viewer, '*' means all stacks",
    )
    setting.add_argument(
        "--service",
        action="append",
        metavar="SERVICE",
        help="a service that it may release or read, in place of stacks; can be repeated. They replace all "
        "of its services, including the privileged ones",
    )
    setting.add_argument(
        "--privileged-service",
        action="append",
        metavar="SERVICE",
        help="one of its services that may get a new image although that gives root access to the host; can "
        "be repeated",
    )
    setting.add_argument(
        "--expires",
        type=_parse_expiry,
        metavar="WHEN",
        help="a date such as 2030-06-30, or a duration such as 90d",
    )
    setting.add_argument(
        "--ssh-key",
        action="append",
        metavar="FILE",
        help="a file of public keys; can be repeated. They replace all of its SSH keys",
    )
    issuing = add_command(verbs, "issue", "write a new key and certificate for docker context import", issue)
    issuing.add_argument(
        "-o", "--output", required=True, metavar="FILE", help="the new zip file, or - for standard output"
    )
    issuing.add_argument(
        "--address",
        default="",
        metavar="HOST[:PORT]",
        help="where the client reaches a manager (default: this manager's address and the port of api_addr)",
    )
    revoking = add_command(
        verbs, "revoke", "revoke an identity's keys for good, and close its connections", revoke
    )
    revoking.add_argument("--key", metavar="FINGERPRINT", help="only this key")
    confirming = add_command(verbs, "confirm", "accept a key again after a recovery of the swarm", confirm)
    confirming.add_argument(
        "--key", required=True, metavar="FINGERPRINT", help="the key that is still trusted"
    )
    for verb in (
        confirming,
        setting,
        issuing,
        revoking,
        add_command(verbs, "rm", "remove an identity and revoke its keys", remove),
    ):
        verb.add_argument("name", metavar="NAME", help="the identity's name")
