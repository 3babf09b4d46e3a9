"""Lists the files of a volume's backup, and sends one.

The manager that serves the request runs restic, so the data passes neither the leader nor a node's session.
A response can fail after its status was sent, so both formats can end with an error.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import parse_qsl, quote, urlsplit

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.leader.execute import at_leader, note
from swarm_agent.core.api.views import time_text
from swarm_agent.core.http.server import CHUNK, HttpError, Request, Streamed
from swarm_agent.core.objects.commands import ReportBackupDamage
from swarm_agent.core.objects.errors import FailedPrecondition, SwarmError
from swarm_agent.core.objects.volume_steps import DamagedBackup, VolumeStep
from swarm_agent.data.api.operation_writes import complete_backup
from swarm_agent.data.api.volume_operations import parse_backup_id, parse_list_backups
from swarm_agent.data.backups.control import verification
from swarm_agent.data.backups.control.credentials import check_secrets
from swarm_agent.data.leader.volume_steps import add_credentials
from swarm_agent.data.map import managed
from swarm_agent.data.node.volume_support import FOLDER
from swarm_agent.shared.api_errors import strip_rpc_prefix

if TYPE_CHECKING:
    from swarm_agent.data.backups.node.backup_files import BackupEntry, BackupReader

log = logging.getLogger(__name__)

MAX_PATH = 4096  # bytes, as in Linux
SHOWN = 200  # characters of a path in messages and in the audit log
DATA, ERROR = 1, 3  # the types of frames, as in Docker's multiplexed streams
_TYPES = {"dir": "a directory", "symlink": "a symbolic link"}


class BackupFileView(ApiAnswer, frozen=True, kw_only=True):
    """A line of a list. ``EncodedPath``: percent-encoded, and exact even if the name is not UTF-8."""

    path: str
    encoded_path: str
    type: str
    size: int
    mode: int
    uid: int = msgspec.field(name="UID")
    gid: int = msgspec.field(name="GID")
    modified_at: str


class _Source(NamedTuple):
    """An opened backup, and its entry at the requested path."""

    reader: BackupReader
    entry: BackupEntry
    damage: ReportBackupDamage  # without its error

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        snapshot = self.reader.snapshot
        return ("Swarm-Backup", snapshot.id[:8]), ("Swarm-Backup-At", time_text(snapshot.at))


async def list_files(backend: Backend, request: Request, wanted: str) -> Streamed:
    source = await _open(backend, request, wanted, "listed")

    async def send() -> AsyncGenerator[bytes, None]:
        lines = bytearray()
        try:
            async with contextlib.aclosing(source.reader.list_entries(source.entry.path)) as entries:
                async for entry in entries:
                    lines += msgspec.json.encode(_show_entry(entry)) + b"\n"
                    if len(lines) >= CHUNK:
                        yield bytes(lines)
                        lines.clear()
        except (SwarmError, OSError) as error:
            text = await _report(backend, request, source.damage, error)
            lines += msgspec.json.encode({"Error": text}) + b"\n"
        yield bytes(lines)

    return Streamed(send(), headers=(("Content-Type", "application/x-ndjson"), *source.headers))


async def get_file(backend: Backend, request: Request, wanted: str) -> Streamed:
    source = await _open(backend, request, wanted, "fetched", only_file=True)

    async def send() -> AsyncGenerator[bytes, None]:
        try:
            async with contextlib.aclosing(source.reader.read_file(source.entry)) as pieces:
                async for piece in pieces:
                    yield _frame(DATA, piece)
        except (SwarmError, OSError) as error:
            yield _frame(ERROR, (await _report(backend, request, source.damage, error)).encode())

    headers = (
        ("Content-Type", "application/vnd.docker.multiplexed-stream"),
        ("Swarm-File-Size", str(source.entry.size)),
    )
    return Streamed(send(), headers=(*headers, *source.headers))


async def _open(
    backend: Backend, request: Request, name: str, verb: str, *, only_file: bool = False
) -> _Source:
    """Check the request, find its backup and its path, and write the audit entry."""
    from swarm_agent.data.backups.node import backup_files, backup_steps  # noqa: PLC0415 - few managers need it
    from swarm_agent.data.backups.repository import restic  # noqa: PLC0415 - few managers need it

    store = backend.store
    path, wanted = _parse_path(request), parse_backup_id(request.query.get("backup")) or "latest"
    policy = complete_backup(store, (await parse_list_backups(backend, request, name)).backup, name)
    check_secrets(store, policy)
    step = add_credentials(store, VolumeStep(id="", action="", volume=name), policy)
    damage = ReportBackupDamage(name, policy.repository, since=backend.manager.replica.now())
    try:
        repository = backup_steps.open_repository(step, policy, Path(backend.state_dir, FOLDER))
        if volume := store.volumes.get(name):
            repository.known_damaged = verification.get_health(volume, policy).damaged_backups
        snapshot = await repository.find_snapshot(wanted, step.get_owner())
        damage = msgspec.structs.replace(damage, backup_id=snapshot.id[:8])
        reader = backup_files.BackupReader(repository, snapshot)
        entry = await reader.find_entry(path)
    except (SwarmError, OSError) as error:
        text = await _report(backend, request, damage, error)
        if isinstance(error, restic.RepositoryMissing) and policy.repository.startswith("/"):
            text += ": if the volume has backups, mount their directory there, or use another manager"
        raise FailedPrecondition(text) from None
    shown, backup = _quote_path(path), f"backup {damage.backup_id} of volume {name}"
    if entry is None:
        raise HttpError(404, f"{backup} has no {shown}: see swarmctl volume files {name}")
    if only_file and entry.type != "file":
        kind = _TYPES.get(entry.type, "a special file")
        raise HttpError(
            400,
            f"{shown} is {kind}, and only regular files can be fetched. To restore the whole backup as "
            f"another volume, run swarmctl volume restore NEW --backup-of {name} --backup {damage.backup_id}",
        )
    await note(backend, request, f"{verb} {shown} in {backup}")
    return _Source(reader, entry, damage)


async def _report(backend: Reader, request: Request, damage: ReportBackupDamage, error: Exception) -> str:
    """Return the message for an error, and have the leader record it if it is damage."""
    text = f"cannot read the backup on {managed.get_hostname(backend.store, backend.node_id)}: {error}"
    log.warning("volume %s: %s", damage.volume, text)
    if isinstance(error, DamagedBackup):
        try:
            reply = await at_leader(backend, request, msgspec.structs.replace(damage, error=str(error)))
            refusal = msgspec.json.decode(reply.body)["message"] if reply.status >= 400 else ""
        except SwarmError as failure:
            refusal = str(failure)
        if refusal:
            text += f"; the swarm did not mark the repository as damaged, because {strip_rpc_prefix(refusal)}"
    return text


def _parse_path(request: Request) -> bytes:
    """Return the parameter ``path`` without empty parts and dots. ``Request.query`` has only UTF-8."""
    query = dict(parse_qsl(urlsplit(request.target).query, encoding="latin-1"))
    path = query.get("path", "").encode("latin-1")
    parts = [part for part in path.split(b"/") if part not in (b"", b".")]
    if len(path) > MAX_PATH or b"\0" in path:
        raise HttpError(400, f"a path has at most {MAX_PATH} bytes, and no null byte")
    if b".." in parts:
        raise HttpError(
            400, f'{_quote_path(path)} must not contain "..": write the path from the volume\'s root'
        )
    return b"/".join(parts)


def _quote_path(path: bytes) -> str:
    return repr(path.decode(errors="backslashreplace")[:SHOWN] or "/")


def _show_entry(entry: BackupEntry) -> BackupFileView:
    return BackupFileView(
        path=entry.path.decode(errors="replace"),
        encoded_path=quote(entry.path),
        type=entry.type,
        size=entry.size,
        mode=entry.mode,
        uid=entry.uid,
        gid=entry.gid,
        modified_at=time_text(entry.modified_at),
    )


def _frame(kind: int, payload: bytes) -> bytes:
    return bytes((kind, 0, 0, 0)) + len(payload).to_bytes(4) + payload
