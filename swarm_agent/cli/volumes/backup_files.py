"""``swarmctl volume files`` and ``fetch``: the files of a backup. Both stream what they receive."""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import os
import stat
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote, unquote_to_bytes, urlencode

from swarm_agent.cli.client import (
    ApiConnection,
    Failed,
    add_command,
    check_release,
    explain_failure,
    make_failure,
)
from swarm_agent.cli.terminal import escape_controls
from swarm_agent.cli.volumes.backups import add_repository_arguments, build_repository_query
from swarm_agent.core.objects.units import format_bytes

PATIENCE_S = 420.0  # longer than the agent's timeouts, whose errors have the cause
_DATA = 1  # the type of a frame; any other has an error
_TYPES = {
    "file": stat.S_IFREG,
    "dir": stat.S_IFDIR,
    "symlink": stat.S_IFLNK,
    "fifo": stat.S_IFIFO,
    "dev": stat.S_IFBLK,
    "chardev": stat.S_IFCHR,
    "socket": stat.S_IFSOCK,
}
_ROW = "{:10}  {:>11}  {:>12}  {:20}  {}"


def list_files(path: str, arguments: argparse.Namespace) -> None:
    with _request(path, arguments, "files") as response:
        print(_describe_backup(response), file=sys.stderr)
        if not arguments.json:
            print(_ROW.format("MODE", "OWNER", "SIZE", "MODIFIED", "PATH"))
        for line in _read_lines(response):
            entry = json.loads(line)
            if "Error" in entry:
                raise Failed(f"the list is incomplete: {escape_controls(entry['Error'])}")
            print(json.dumps(entry) if arguments.json else _format_entry(entry))


def fetch_file(path: str, arguments: argparse.Namespace) -> None:
    if arguments.output == "-":
        if sys.stdout.isatty():
            raise Failed("the standard output is a terminal: redirect it, or name a file with --output")
        with _request(path, arguments, "content") as response:
            _copy(response, sys.stdout.buffer)
        return
    target = Path(arguments.output or ".")
    try:
        if target.is_dir() or (arguments.output or "").endswith("/"):
            target /= Path(arguments.path).name
        if not target.is_dir():  # else the path names no file, which the agent explains
            _check_replaceable(target, force=arguments.force)
        with _create(target, force=arguments.force) as file, _request(path, arguments, "content") as response:
            size = _copy(response, file)
    except OSError as err:
        raise Failed(f"cannot write {_quote(target)}: {err.strerror or err}") from err
    print(f"wrote {_quote(target)} ({format_bytes(size)}) from {_describe_backup(response)}")


def _check_replaceable(target: Path, *, force: bool) -> None:
    if not os.path.lexists(target):
        return
    if not stat.S_ISREG(target.lstat().st_mode):
        raise Failed(f"{_quote(target)} is not a regular file: choose another, or pass --output -")
    if not force:
        raise Failed(f"{_quote(target)} exists: pass --force to replace it, or --output with another name")


@contextlib.contextmanager
def _create(target: Path, *, force: bool) -> Iterator[IO[bytes]]:
    """Yield a file that only its owner can read. It gets its name if the block succeeds."""
    descriptor, temporary = tempfile.mkstemp(prefix=".swarmctl-", suffix=".partial", dir=target.parent)
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        _check_replaceable(target, force=force)  # it may have appeared during the download
        Path(temporary).replace(target)
    finally:
        Path(temporary).unlink(missing_ok=True)


@contextlib.contextmanager
def _request(path: str, arguments: argparse.Namespace, what: str) -> Iterator[http.client.HTTPResponse]:
    query = build_repository_query(arguments) | {"path": os.fsencode(arguments.path)}
    query |= {"backup": arguments.backup} if arguments.backup else {}
    target = f"/swarm-agent/volumes/{quote(arguments.volume, safe='')}/backups/{what}?{urlencode(query)}"
    with contextlib.closing(ApiConnection(path, PATIENCE_S)) as connection:
        try:
            connection.request("GET", target)
            response = connection.getresponse()
        except (OSError, http.client.HTTPException) as err:
            raise explain_failure(path, err) from err
        with response:
            check_release(path, response)
            if response.status >= 400:
                failure = make_failure(response.status, _read(response, 1 << 20))
                raise Failed(escape_controls(str(failure)))
            yield response


def _read(response: http.client.HTTPResponse, size: int) -> bytes:
    """Return less than ``size`` bytes only at the proper end of the response."""
    try:
        return response.read(size)
    except (OSError, http.client.HTTPException) as err:
        cause = f": {err}" if isinstance(err, OSError) else ""
        raise Failed(f"the connection to the agent ended during the download{cause}") from err


def _read_lines(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """``HTTPResponse.readline`` would take a broken connection for the end."""
    rest = b""
    while piece := _read(response, 16 << 10):
        *lines, rest = (rest + piece).split(b"\n")
        yield from lines


def _copy(response: http.client.HTTPResponse, output: IO[bytes]) -> int:
    """Write the file, and return its size. Raises Failed unless it is complete."""
    size, expected = 0, int(response.headers["Swarm-File-Size"])
    while head := _read(response, 8):
        payload = _read(response, int.from_bytes(head[4:]))
        if head[0] != _DATA:
            raise Failed(escape_controls(payload.decode(errors="replace")))
        output.write(payload)
        size += len(payload)
    if size != expected:
        raise Failed(f"the download ended after {size} of {expected} bytes")
    output.flush()
    return size


def _describe_backup(response: http.client.HTTPResponse) -> str:
    return f"backup {response.headers['Swarm-Backup']} of {response.headers['Swarm-Backup-At'][:19]}Z"


def _format_entry(entry: dict[str, Any]) -> str:
    return _ROW.format(
        stat.filemode(_TYPES.get(entry["Type"], 0) | entry["Mode"]),
        f"{entry['UID']}:{entry['GID']}",
        entry["Size"],
        f"{entry['ModifiedAt'][:19]}Z",
        _quote(unquote_to_bytes(entry["EncodedPath"])),
    )


def _quote(path: Path | bytes) -> str:
    """Return a path as it is, or in the shell's ``$'...'`` if it would not read back as the same."""
    text = os.fsencode(path).decode(errors="surrogateescape")
    if text.isprintable() and text == text.strip() and not text.startswith("$'"):
        return text
    return "$'" + "".join(map(_escape, text)) + "'"


def _escape(character: str) -> str:
    if character in "\\'":
        return f"\\{character}"
    if character.isprintable():
        return character
    return "".join(f"\\{byte:03o}" for byte in character.encode(errors="surrogateescape"))


def register(verbs: Any) -> None:
    verb = add_command(verbs, "files", "list the files in a backup", list_files)
    _add_source(verb)
    verb.add_argument("path", metavar="PATH", nargs="?", default="", help="only this file or directory")
    verb.add_argument("--json", action="store_true", help="print one JSON object a line")
    verb = add_command(verbs, "fetch", "download one file from a backup", fetch_file)
    _add_source(verb)
    verb.add_argument("path", metavar="PATH", help="the file, from the volume's root")
    verb.add_argument(
        "-o", "--output", metavar="FILE", help="a file, a directory (default: .), or - for standard output"
    )
    verb.add_argument("--force", action="store_true", help="replace an existing file")


def _add_source(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument("--backup", metavar="ID", help="the backup to read; by default the latest")
    add_repository_arguments(verb)
