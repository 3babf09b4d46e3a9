"""This host's membership, kept across restarts in ``<state>/membership.json``."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec

from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.objects.errors import UNDECODABLE, InvalidSpec
from swarm_agent.core.system.durable_files import (
    read_written,
    remove_written,
    repair_written,
    write_atomically,
)

Phase = Literal["joining", "member", "leaving"]
ConvertKeys = Callable[[dict[str, Any]], dict[str, Any]]  # gives the keys of the file their present names


class MembershipRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster, this node's identity in it, and its addresses."""

    cluster_id: str
    node_id: str
    role: str  # the role our certificate has
    advertise_host: str
    listen_host: str = "0.0.0.0"
    join_port: int = 2377
    data_addr: str
    address_devices: dict[str, str] = {}
    """The device on which the host last had each of these addresses. One that it never had is missing."""
    outdated_addr: str = ""
    """The ``advertise_addr`` of the configuration, if this host has followed a later change."""
    raft_id: int = 0
    has_log: bool = False
    """Whether the Raft member of that id has taken part. Its log must be there then: without it, it would forget how it has voted."""
    managers: tuple[ManagerAddress, ...] = ()
    obeys_firewall: bool = False
    """The default of ``obey_firewall``. It is false on a host that joined when ports bypassed firewalls."""
    phase: Phase = "member"
    """Written before the first and after the last write of a change. A restarted daemon that finds "joining" undoes the change; one that
    finds "leaving" completes it."""


def save_membership(state_dir: Path, membership: MembershipRecord) -> None:
    write_atomically(state_dir / "membership.json", msgspec.json.encode(membership))


def load_membership(state_dir: Path, convert: ConvertKeys) -> MembershipRecord | None:
    """None if there is no file. Raises InvalidSpec if it cannot be parsed."""
    path = state_dir / "membership.json"
    try:
        return _parse(convert, read_written(path, partial(_parse, convert)))
    except FileNotFoundError:
        return None
    except (*UNDECODABLE, ValueError) as err:
        raise InvalidSpec(
            f"{path}: {err}: restore it from a backup, or remove {state_dir} to leave the swarm"
        ) from err


def _parse(convert: ConvertKeys, data: bytes) -> MembershipRecord:
    return msgspec.convert(convert(msgspec.json.decode(data, type=dict[str, object])), MembershipRecord)


def repair_membership(state_dir: Path, convert: ConvertKeys) -> None:
    repair_written(state_dir / "membership.json", partial(_parse, convert))


def upgrade_membership(state_dir: Path, membership: MembershipRecord, convert: ConvertKeys) -> None:
    """Rewrite a file that has former keys."""
    document = msgspec.json.decode(read_written(state_dir / "membership.json", partial(_parse, convert)))
    if convert(document) != document:
        with contextlib.suppress(OSError):  # on a full disk; the next start retries
            save_membership(state_dir, membership)


def forget_membership(state_dir: Path) -> None:
    remove_written(state_dir / "membership.json")
