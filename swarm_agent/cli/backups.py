"""``swarmctl backup``, ``fetch-backup`` and ``restore``."""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import math
import os
import select
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

from swarm_agent.cli.client import (
    EXIT_FAILED,
    EXIT_TIMED_OUT,
    ApiConnection,
    Failed,
    add_command,
    call,
    check_release,
    describe_refusal,
)
from swarm_agent.cli.identities import print_unconfirmed
from swarm_agent.cli.images.restore import add_target_options, open_repository
from swarm_agent.cli.terminal import ProgressRow
from swarm_agent.cli.watching import EXIT_INTERRUPTED, ProgressDisplay, Sight, watch
from swarm_agent.core.objects.backup_key import new_backup_key, shown
from swarm_agent.shared.bounded_read import MAX_BACKUP_BYTES, MAX_CONTENT_BYTES, InputTooLarge, read_file
from swarm_agent.shared.text_files import decode_text

STATE_BACKUP: Final = "/swarm-agent/state-backup"
DEFAULT_MARK: Final = ".by-default"  # ends the name of a file with the SHA-256 of the backup beside it
RECONNECT_S: Final = 60.0  # a requested backup continues while the agent restarts or the leader changes
PIECE: Final = 1 << 20
RECOVER_S: Final = 120.0  # how long the agent may take to start a swarm from a backup


def backup(path: str, arguments: argparse.Namespace) -> None:
    if (arguments.file is None) != (arguments.key_file is None):
        raise Failed(
            "pass both FILE and --key-file, or neither. Without them, the backup goes to the backup target"
        )
    if arguments.file is None:
        store_in_target(path)
    else:
        _write_file(path, arguments)


def store_in_target(path: str) -> None:
    """Request a backup of the state, and wait until one that started later is complete. Raises Failed."""
    index = call(path, "POST", STATE_BACKUP)["Index"]
    doing, answered_s = "storing the swarm's state in its backup target", 0.0

    def look(elapsed: float) -> Sight:
        nonlocal answered_s
        sight = Sight([ProgressRow(f"{doing}, {elapsed:.0f} s")], {"": doing})
        try:
            status, answered_s = call(path, "GET", STATE_BACKUP), elapsed
        except Failed as err:
            if elapsed > answered_s + RECONNECT_S:
                raise Failed(f"{err}\nThe backup may continue: see swarmctl volume ls") from err
            return sight
        if not status["Repository"]:
            raise Failed("no backup was made: the backup target no longer has state_secret")
        if status["AttemptedIndex"] < index:
            return sight
        stored = status["LastBackup"]
        if status["Error"] and status["StoredIndex"] >= index:
            raise Failed(
                f"the swarm's state is stored as {stored['ID']}, but with an error: {status['Error']}"
            )
        if status["Error"]:
            raise Failed(f"the backup of the swarm's state failed: {status['Error']}")
        if status["Damage"]:
            print(f"warning: {status['Damage']}", file=sys.stderr)
        return sight._replace(ended=f"stored the swarm's state as {stored['ID']} in {status['Repository']}")

    # The leader ends each attempt after the target's timeout.
    watch(look, timeout=math.inf, goal="stored", goes_on="the backup continues; see swarmctl volume ls")


def find_status(path: str) -> dict[str, Any] | None:
    """Return the status of the state's backups; None without such a target, or if the agent withholds it."""
    with contextlib.suppress(Failed):  # the role may not see it
        status: dict[str, Any] = call(path, "GET", STATE_BACKUP)
        return status if status["Repository"] else None
    return None


def print_status(path: str) -> None:
    """Print the age of the state's backup in its target, if there is such a target."""
    if status := find_status(path):
        print(f"swarm state: {status['Summary']}")


def _write_file(path: str, arguments: argparse.Namespace) -> None:
    """Write an encrypted backup of the whole swarm to a file. If that fails, no incomplete file is left."""
    target = Path(arguments.file)
    if target.is_dir():
        raise Failed(f"{target} is a directory: name the file to write")
    if target.parent == Path("/dev") or (target.exists() and not target.is_file()):
        raise Failed(f"{target} is not a regular file, and the backup would replace it: name another file")
    partial = target.with_name(target.name + ".partial")
    if Path(arguments.key_file).resolve() in (target.resolve(), partial.resolve()):
        raise Failed("the backup would overwrite its own key: give --key-file another file")
    key = _backup_key(arguments.key_file, make=True)
    connection = ApiConnection(path)
    display, began, size = ProgressDisplay(), time.monotonic(), 0
    try:
        display.show([ProgressRow("taking a snapshot of the swarm's state")], {})
        connection.request("POST", "/swarm-agent/backup", json.dumps({"Key": key}))
        answer = connection.getresponse()
        if answer.status >= 400:
            raise Failed(describe_refusal(answer.status, answer.read()))
        partial.unlink(missing_ok=True)  # it may be a link, or readable by others
        with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            while piece := answer.read(PIECE):
                file.write(piece)
                size += len(piece)
                display.show([ProgressRow(f"{_mib(size)} written, {time.monotonic() - began:.0f} s")], {})
            if answer.length:  # read() does not raise for a response that ends before its Content-Length
                raise http.client.IncompleteRead(b"", answer.length)
            file.flush()
            os.fsync(file.fileno())
        partial.replace(target)
    except KeyboardInterrupt:
        raise Failed("no backup was made: it was interrupted", EXIT_INTERRUPTED) from None
    except (OSError, http.client.HTTPException) as err:
        code = EXIT_TIMED_OUT if isinstance(err, TimeoutError) else EXIT_FAILED
        raise Failed(f"no backup was made: {err}", code) from err
    finally:
        connection.close()
        partial.unlink(missing_ok=True)
    print(
        f"{target}: {target.stat().st_size} bytes. It can only be recovered with the key in "
        f"{arguments.key_file}. Keep both files, in separate places"
    )


def fetch(path: str, arguments: argparse.Namespace) -> None:
    """Download a backup of the swarm's state from a backup target. Needs restic, but no swarm."""
    import asyncio  # noqa: PLC0415 - like the others, it would slow down every command

    from swarm_agent.core.objects import backup_choice  # noqa: PLC0415
    from swarm_agent.data.backups.repository import state_archive  # noqa: PLC0415
    from swarm_agent.data.node import processes  # noqa: PLC0415

    directory = Path(arguments.directory)
    is_local = arguments.backup == "latest" and os.access(path, os.W_OK)  # not an SSH or TLS endpoint
    last = (find_status(path) or {}).get("LastBackup") if is_local else None
    own = last["ID"] if last else ""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        earlier = state_archive.list_set_aside(directory)
        with open_repository(arguments, directory) as repository:
            snapshot, listing = asyncio.run(state_archive.fetch(repository, arguments.backup, directory, own))
        is_restored = backup_choice.is_restored(snapshot.describe().lineage)
        archive = directory / state_archive.FILES[0]
        mark = Path(f"{archive}{DEFAULT_MARK}")
        mark.unlink(missing_ok=True)
        if is_restored and arguments.backup == "latest":
            mark.write_bytes(_compute_digest(archive.read_bytes()))
    except (OSError, processes.VolumeError) as err:
        raise Failed(f"no backup was fetched: {err}") from err
    for name in sorted(state_archive.list_set_aside(directory) - earlier):
        print(f"warning: an existing file was renamed to {directory / name}", file=sys.stderr)
    created = state_archive.format_time(snapshot)
    print(
        f"fetched backup {snapshot.id[:8]} of {created} as {' and '.join(state_archive.FILES)} in {directory}"
    )
    print(f"it was made on host {snapshot.host}")
    if is_restored:
        sources = backup_choice.describe_sources(listing, snapshot.describe()) or "none"
        print(
            "note: The fetched state comes from a swarm that was itself restored, in a recovery or a "
            f"rehearsal. These are the last backups of the swarms before it: {sources}"
        )


def _compute_digest(data: bytes) -> bytes:
    import hashlib  # noqa: PLC0415 - it would slow down every command

    return hashlib.sha256(data).hexdigest().encode()


def recover(path: str, arguments: argparse.Namespace) -> None:
    """Restore a swarm from a backup, on this host."""
    if arguments.allow_calls and not arguments.rehearsal:
        raise Failed("--allow-calls needs --rehearsal")
    key = _backup_key(arguments.key_file, make=False)
    query = urlencode(
        {
            "AdvertiseAddr": arguments.advertise_addr,
            "ListenAddr": arguments.listen_addr,
            "DataPathAddr": arguments.data_path_addr,
        }
    )
    connection = ApiConnection(path)
    connection.timeout = RECOVER_S
    try:
        data = read_file(arguments.file, MAX_BACKUP_BYTES)
        check_release(path)
        mark = Path(f"{arguments.file}{DEFAULT_MARK}")
        if mark.exists() and mark.read_bytes() == _compute_digest(data):
            query += "&ByDefault=true"
        headers = {"X-Backup-Key": key, "Content-Length": str(len(data))}
        query += "&AllowCalls=true" if arguments.allow_calls else ""
        route = "rehearse" if arguments.rehearsal else "recover"
        connection.request("POST", f"/swarm-agent/{route}?{query}", _sent(data), headers)
        watch(
            lambda elapsed: _restoring(connection, elapsed),
            timeout=RECOVER_S,
            goal="recovered",
            goes_on="the agent continues the restore, and swarmctl status shows the result",
            pause=lambda seconds: select.select([connection.sock], [], [], seconds),
        )
    except (OSError, http.client.HTTPException) as err:
        raise Failed(f"cannot recover {arguments.file}: {err}") from err
    finally:
        connection.close()
    with contextlib.suppress(Failed):  # the restore has succeeded, and its report names the listing's command
        print_unconfirmed(path)


def _sent(data: bytes) -> Iterator[bytes]:
    """``data`` in pieces, with the progress of sending them."""
    display = ProgressDisplay()
    for start in range(0, len(data), PIECE):
        yield data[start : start + PIECE]
        sent = min(len(data), start + PIECE)
        display.show(
            [ProgressRow(f"{_mib(sent)} of {_mib(len(data))} sent", bar=(sent, len(data)))],
            {"": f"sending {_mib(len(data))}"},
        )


def _restoring(connection: ApiConnection, elapsed: float) -> Sight:
    doing = "the agent is restoring the swarm"
    rows, steps = [ProgressRow(f"{doing}, {elapsed:.0f} s")], {"": doing}
    if not select.select([connection.sock], [], [], 0)[0]:
        return Sight(
            rows, steps, "the restore may still be running: see swarmctl status and journalctl -u swarm-agent"
        )
    answer = connection.getresponse()
    said = json.loads(answer.read())
    if answer.status >= 400:
        raise Failed(said["message"])
    return Sight(
        rows,
        steps,
        ended=f"recovered: this is node {said}, the only manager.\n"
        'Former nodes are shown as down. "docker swarm join-token" shows how to join hosts, and "swarmctl stack restore --lost" restores lost volumes.\n'
        'Only then remove the former nodes with "docker node rm": tasks with the volume affinity prefer then start without their data.\n'
        'The join tokens are new, and the keys of identities are refused until you confirm them: see "swarmctl identity ls --keys".',
    )


def _mib(size: int) -> str:
    return f"{size / (1 << 20):.1f} MiB"


def _backup_key(path: str, *, make: bool) -> str:
    """The key in the file ``path``. With ``make``, a file that does not exist is created with a new key."""
    try:
        return decode_text(read_file(path, MAX_CONTENT_BYTES)).strip()
    except FileNotFoundError as err:
        if not make:
            raise Failed(f"{path}: no such file. The key file was created together with the backup") from err
    except (UnicodeError, InputTooLarge) as err:
        raise Failed(f"{path} is not a key file: {err}") from err
    except OSError as err:
        raise Failed(str(err)) from err
    key = shown(new_backup_key(os.urandom))
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(key + "\n")
            file.flush()
            os.fsync(file.fileno())  # before the archive is written, which is useless without it
        directory = os.open(Path(path).absolute().parent, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    except OSError as err:
        raise Failed(str(err)) from err
    print(f"created a new key in {path}")
    return key


def register(commands: Any) -> None:
    command = add_command(
        commands, "backup", "save an encrypted backup of the swarm's state, without volumes", backup
    )
    command.add_argument(
        "file",
        nargs="?",
        metavar="FILE",
        help="the backup to write; without it, store one in the backup target",
    )
    command.add_argument(
        "--key-file",
        metavar="FILE",
        help="the key of FILE; created if the file does not exist",
    )
    command = add_command(commands, "fetch-backup", "download the swarm's state from a backup target", fetch)
    command.add_argument("directory", metavar="DIRECTORY", help="where to write swarm.backup and swarm.key")
    add_target_options(command)
    command.add_argument(
        "--backup", default="latest", metavar="ID", help="a restic snapshot; by default the latest"
    )
    command = add_command(
        commands, "restore", "restore a swarm from a backup on this host", recover, alias="recover"
    )
    command.add_argument("file", metavar="FILE", help="the backup to read")
    command.add_argument("--key-file", required=True, metavar="FILE", help="the backup's key")
    command.add_argument(
        "--rehearsal", action="store_true", help="run no backups, schedules, notifications or outside calls"
    )
    command.add_argument("--allow-calls", action="store_true", help="let a rehearsal's tasks call outside")
    for option, text in (
        ("advertise", "the address at which other nodes reach this one"),
        ("listen", "the address to listen on"),
        ("data-path", "the address for container traffic"),
    ):
        command.add_argument(
            f"--{option}-addr", default="", metavar="ADDRESS", help=f"{text}, as in docker swarm init"
        )
