"""Parses the requests that move, fail over, back up, restore, prune and remove volumes."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Any, TypeVar

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import ListVolumeBackups, StartVolumeOperation
from swarm_agent.core.objects.labels.volume_options import BackupPolicy, parse_repository
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.shared.durations import parse_duration

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}")  # Docker's rule
_BACKUP_ID = re.compile(r"latest|[0-9a-f]{4,64}")
_COPY_PREFIX = "copy:"


class DryRunVolumeRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    dry_run: bool | None = None


class MoveVolumeRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    node: str | None = None
    source: str | None = msgspec.field(default=None, name="From")


class MoveStackRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    """Without ``Node``, the data goes to the node that has most of it."""

    node: str | None = None


class ForceVolumeRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    force: bool | None = None


class RemoveVolumeRequest(ForceVolumeRequest, frozen=True, kw_only=True):
    """``From``: the node whose copy is deleted, if several have one of their own."""

    source: str | None = msgspec.field(default=None, name="From")


class PruneVolumeRequest(ForceVolumeRequest, frozen=True, kw_only=True):
    node: str | None = None


class FailoverVolumeRequest(ForceVolumeRequest, frozen=True, kw_only=True):
    node: str | None = None
    accept_loss: str | None = None


class VolumeOperationRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    """The body of a backup request. The name is part of the OpenAPI document."""

    new_repository: bool | None = None
    accept_size: bool | None = None


class RekeyVolumeRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    remove_old: bool | None = None


class VerifyVolumeRequest(DryRunVolumeRequest, frozen=True, kw_only=True):
    """``Backup``: latest, or the id of a backup. ``Load``: also load its dump into a scratch container."""

    backup: str | None = None
    load: bool | None = None


class _RestoreRequest(ForceVolumeRequest, frozen=True, kw_only=True):
    only_lost: bool | None = None
    despite_kept: bool | None = None


class RestoreVolumeRequest(_RestoreRequest, frozen=True, kw_only=True):
    """``Backup``: latest, the id of a backup, ``before:`` and a time, or ``copy:`` and a kept copy's ``ID``.

    ``OnlyLost``: refuse to replace healthy data, or to pass over a newer copy.
    ``DespiteKept``: a volume that the swarm has set aside does not count as such a copy.
    ``Group``: restore the kept copies of all volumes of its group.
    """

    node: str | None = None
    backup: str | None = None
    backup_of: str | None = None
    alone: bool | None = None
    group: bool | None = None
    repository: str | None = None
    secret: str | None = None
    env_secret: str | None = None


class RestoreStackRequest(_RestoreRequest, frozen=True, kw_only=True):
    """``Volumes``: for each one, latest, an id, or ``before:`` and a time. The other fields apply to all."""

    volumes: dict[str, str] | None = None
    node: str | None = None
    alone: bool | None = None
    repository: str | None = None
    secret: str | None = None
    env_secret: str | None = None


R = TypeVar("R", bound=DryRunVolumeRequest)


async def parse_move(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, MoveVolumeRequest)
    if not body.node:
        raise HttpError(400, "the field Node is required: name the node to move the volume to")
    return _build(wanted, "move", body, source=body.source or "")


async def parse_stack_move(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, MoveStackRequest)
    return StartVolumeOperation("", "move", body.node or "", dry_run=bool(body.dry_run), stack=wanted)


async def parse_failover(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, FailoverVolumeRequest)
    try:
        return _build(wanted, "failover", body, max_loss=parse_duration(body.accept_loss or "0"))
    except ValueError as err:
        raise HttpError(400, f"accepted loss: {err}") from err


async def parse_backup(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, VolumeOperationRequest)
    command = _build(wanted, "backup", body, accept_size=bool(body.accept_size))
    return msgspec.structs.replace(command, force=bool(body.new_repository))


async def parse_rekey(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, RekeyVolumeRequest)
    return msgspec.structs.replace(_build(wanted, "rekey", body), force=bool(body.remove_old))


async def parse_verify(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, VerifyVolumeRequest)
    if body.backup and not _BACKUP_ID.fullmatch(body.backup):
        raise HttpError(
            400, f"backup {body.backup!r} is neither latest nor an id from swarmctl volume backups"
        )
    return _build(wanted, "verify", body, backup_id=body.backup or "latest", load=bool(body.load))


async def parse_restore(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, RestoreVolumeRequest)
    if body.backup and body.backup.startswith(_COPY_PREFIX):
        return _build_copy_restore(wanted, body, body.backup.removeprefix(_COPY_PREFIX))
    if body.group:
        raise HttpError(
            400, "only kept copies are restored as a group: for backups, use swarmctl stack restore"
        )
    backup_id = _parse_choice(body.backup)
    backup = _parse_location(body.repository, body.secret, body.env_secret)
    return _build(
        wanted,
        "restore",
        body,
        backup=backup,
        backup_id=backup_id,
        alone=bool(body.alone),
        backup_of=_check_name(body.backup_of or wanted),
        **_parse_condition(body),
    )


async def parse_stack_restore(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, RestoreStackRequest)
    if not body.volumes:
        raise HttpError(
            400, "the field Volumes is required: map each volume to latest or to the id of a backup"
        )
    return StartVolumeOperation(
        "",
        "restore",
        body.node or "",
        force=bool(body.force),
        dry_run=bool(body.dry_run),
        backup=_parse_location(body.repository, body.secret, body.env_secret),
        alone=bool(body.alone),
        stack=wanted,
        backup_ids={_check_name(name): _parse_choice(id_) for name, id_ in body.volumes.items()},
        **_parse_condition(body),
    )


def _parse_condition(body: _RestoreRequest) -> dict[str, Any]:
    return {"only_lost": bool(body.only_lost), "despite_kept": bool(body.despite_kept)}


def parse_backup_id(given: str | None) -> str:
    if given and not _BACKUP_ID.fullmatch(given):
        raise HttpError(400, f"backup {given!r} is neither latest nor an id from swarmctl volume backups")
    return given or ""


def _parse_choice(given: str | None) -> str:
    """Return the backup that a restore asks for. A time becomes nanoseconds, which the leader resolves."""
    if not given or not given.startswith(backup_choice.BEFORE):
        return parse_backup_id(given)
    text = given.removeprefix(backup_choice.BEFORE)
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or not 2000 <= moment.year <= 2200:
        raise HttpError(
            400, f"{text[:40]!r} is not a time: write it like 2027-01-04 or 2027-01-04T15:30+01:00"
        )
    seconds = moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return f"{backup_choice.BEFORE}{round(seconds * 1e6) * 1000}"


def _build_copy_restore(name: str, body: RestoreVolumeRequest, copy: str) -> StartVolumeOperation:
    if body.backup_of or body.repository or body.secret or body.env_secret:
        raise HttpError(
            400, "the restore of a kept copy takes no repository, secrets or name of another volume"
        )
    if body.only_lost:
        raise HttpError(400, "the field OnlyLost applies to backups, not to a kept copy")
    if not _NAME.fullmatch(copy):
        raise HttpError(400, f"{copy!r} is not the name or number of a kept copy: see swarmctl volume ls")
    if body.group and body.alone:
        raise HttpError(400, "Group and Alone exclude each other")
    return _build(name, "restore", body, copy=copy, alone=bool(body.alone), whole_group=bool(body.group))


async def parse_prune(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    return _build(wanted, "prune", await _read(request, PruneVolumeRequest))


async def parse_remove(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    body = await _read(request, RemoveVolumeRequest)
    return _build(wanted, "remove", body, source=body.source or "")


async def parse_cancel(_backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    return _build(wanted, "cancel", await _read(request, ForceVolumeRequest))


async def parse_list_backups(_backend: Reader, request: Request, wanted: str) -> ListVolumeBackups:
    location = (request.query.get(key) for key in ("repository", "secret", "env-secret"))
    return ListVolumeBackups(_check_name(wanted), _parse_location(*location))


def _parse_location(repository: str | None, secret: str | None, env_secret: str | None) -> BackupPolicy:
    try:
        location = parse_repository(repository) if repository else ""
    except ValueError as err:
        raise HttpError(400, f"the repository {err}") from err
    return BackupPolicy(repository=location, secret=secret or "", env_secret=env_secret or "")


async def _read(request: Request, kind: type[R]) -> R:
    return normalise(parse_json(await request.body() or b"{}"), kind)


def _build(name: str, operation: str, body: DryRunVolumeRequest, **more: Any) -> StartVolumeOperation:
    node, force = getattr(body, "node", None) or "", bool(getattr(body, "force", None))
    return StartVolumeOperation(
        _check_name(name), operation, node, force=force, dry_run=bool(body.dry_run), **more
    )


def _check_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise HttpError(400, f"{name!r} is not a valid volume name")
    return name
