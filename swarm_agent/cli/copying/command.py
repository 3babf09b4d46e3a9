"""Chooses the tasks of a copy, and carries it out.

1. As in Compose, a copy comes from the first replica, and goes to all of them. ``web.2`` names one.
2. A service that has no running task, or that crashes, gets a one-off task with its volumes.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import posixpath
import sys
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from swarm_agent.cli import one_off
from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.copying import archives, local_files, paths, scripts
from swarm_agent.cli.copying.mounts import TaskMounts
from swarm_agent.cli.copying.paths import STREAM, CopyPlace, CopyTarget
from swarm_agent.cli.copying.shell import CopyTask, run_script
from swarm_agent.cli.lookup import fetch_object
from swarm_agent.cli.progress import progress
from swarm_agent.cli.projects.short_names import complete_services
from swarm_agent.cli.terminal import escape_controls


def copy(path: str, arguments: argparse.Namespace) -> None:
    """Copy a file or a folder between this machine and a service."""
    sender, source = paths.split_argument(arguments.source)
    receiver, destination = paths.split_argument(arguments.destination)
    if bool(sender) == bool(receiver):
        raise Failed("exactly one of the paths must begin with a service, as in swarmctl cp web:/data .")
    if destination == STREAM and sys.stdout.isatty():
        raise Failed(
            "the destination - writes a tar archive to standard output: redirect the output, or name a path"
        )
    arguments.service = (sender or receiver) + (f".{arguments.index}" if arguments.index else "")
    complete_services(path, arguments)
    chosen = _choose_tasks(path, arguments.service, needs_all=bool(receiver))
    if source == STREAM and chosen[1:]:
        raise Failed(f"standard input can go to only one task, and {arguments.service} has {len(chosen)}")
    try:
        with one_off.exit_on_signals():
            for task in chosen:
                (_download if sender else _upload)(path, task, source, destination, arguments)
    except Failed as error:  # it may quote the names of a task's files
        error.args = ("\n".join(map(escape_controls, str(error).split("\n"))),)
        raise
    except BrokenPipeError:
        raise
    except OSError as error:
        name = error.filename2 or error.filename or (destination if sender else source)
        raise Failed(escape_controls(f"{name}: {error.strerror or error}")) from error
    except (tarfile.TarError, OverflowError, ValueError) as error:
        raise Failed(f"nothing was copied: not a complete, uncompressed tar archive ({error})") from error


def _choose_tasks(path: str, wanted: str, *, needs_all: bool) -> list[CopyTask]:
    name, slot = one_off.split_slot(path, wanted)
    service = fetch_object(path, "service", name)
    name, mounts = service["Spec"]["Name"], service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts")
    volumes = tuple(one["Target"] for one in mounts or () if _is_lasting(one))
    query = urlencode({"filters": json.dumps({"service": [service["ID"]], "desired-state": ["running"]})})
    status = progress(path, [name])[0]["Status"]
    running = sorted(
        CopyTask(name, one.get("Slot", 0), one["ID"], volumes)
        for one in call(path, "GET", f"/tasks?{query}")
        if one["Status"]["State"] == "running" and slot in (0, one.get("Slot"))
        if status["State"] != "crash loop"
    )
    if needs_all and not slot and status["Total"] > max(1, len(running)):
        advice = (
            f"To copy to one of them, name it, as in {name}.1"
            if "Replicated" in service["Spec"]["Mode"]
            else "Try again later"
        )
        raise Failed(
            f"cannot copy: only {len(running)} of {status['Total']} replicas of {name} are running. {advice}"
        )
    if running:
        return running if needs_all else running[:1]
    if slot and "Replicated" not in service["Spec"]["Mode"]:
        raise Failed(f"service {name} has no replica {slot}, because it is global or a job: omit .{slot}")
    _report(f"note: {wanted} is not running, so a one-off task with its volumes is used")
    if needs_all and any(mode.startswith("Global") for mode in service["Spec"]["Mode"]):
        _report(
            f"warning: {name} is global, but the files are copied to only one node. Copy them again once "
            f"{name} runs"
        )
    return [CopyTask(name, slot, "", volumes)]


def _is_lasting(mount: dict[str, Any]) -> bool:
    """Return whether the service's next task gets the same data."""
    source = mount.get("Source", "")
    driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
    is_memory = (driver.get("Options") or {}).get("type") in ("tmpfs", "ramfs")
    return bool(source) and not (is_memory or ".Task.ID" in source or ".Task.Name" in source)


def _download(
    path: str, task: CopyTask, source: str, destination: str, arguments: argparse.Namespace
) -> None:
    follow = "follow" if arguments.follow_link or paths.is_written_as_folder(source) else ""
    with run_script(path, task, arguments.user, scripts.READ, source, follow) as session:
        chunks = session.read_step()
        if destination == STREAM:
            sys.stdout.buffer.writelines(chunks)
            sys.stdout.buffer.flush()
            session.finish()
            return
        members = archives.read_members(archives.ChunkReader(chunks), has_root=True)
        if (root := next(members, None)) is None:
            session.finish()  # raises tar's error, if there was one
            raise Failed(f"cannot copy {source}, because it is a special file")
        place = local_files.inspect_destination(destination, paths.get_name(source))
        target = paths.choose_target(source, destination, place, is_folder=root[0].isdir())
        with local_files.stage(target) as staged:
            local_files.write_tree(itertools.chain([root], members), staged, keeps_owners=arguments.archive)
            for _ in chunks:  # the archive's padding precedes the marker
                pass
            session.finish()
    _report(f"copied {task}:{source} to {target.path}")


def _upload(path: str, task: CopyTask, source: str, destination: str, arguments: argparse.Namespace) -> None:
    members, is_folder = _open_source(source, follows=arguments.follow_link)
    user, owners = (arguments.user or "0", "--numeric-owner") if arguments.archive else (arguments.user, "-o")
    words = (paths.trim(destination), paths.get_name(source), owners, *task.volumes)
    with run_script(path, task, user, scripts.WRITE, *words) as session:
        kind, resolved, inner, *volumes, table = os.fsdecode(session.read_reply()).split("\0")
        place, mounts = CopyPlace(kind, resolved, bool(inner)), TaskMounts(table, volumes)
        target = paths.choose_target(source, destination, place, is_folder=is_folder)
        mounts.check_target(target.path, is_one_off=not task.id)
        session.send(archives.join_chunks(_encode_upload(members, target, mounts)))
        session.read_reply()
        session.finish()
    _report(f"copied {source} to {task}:{target.path}")
    if not mounts.is_lasting(target.path):
        _report(
            f"note: {target.path} is not in a named volume, so the copy is lost when this task is replaced"
        )


def _open_source(source: str, *, follows: bool) -> tuple[Iterator[archives.Member], bool]:
    """Return the entries, and whether they are those of a folder."""
    if source == STREAM:
        return archives.read_members(sys.stdin.buffer, has_root=False), True
    os.lstat(source)  # a missing source needs no task
    root = Path(os.path.realpath(source) if follows or paths.is_written_as_folder(source) else source)
    if not (root.is_symlink() or root.is_dir() or root.is_file()):
        raise Failed(f"{source} is neither a folder nor a regular file")
    return local_files.read_tree(root), local_files.is_folder(root)


def _encode_upload(
    members: Iterable[archives.Member], target: CopyTarget, mounts: TaskMounts
) -> Iterator[bytes]:
    """Yield the input of ``scripts.WRITE``."""
    if "\n" in target.folder:
        raise Failed("cannot copy into a folder with a line break in its name")
    yield os.fsencode(f"{target.folder}\n")
    for info, data in members:
        if (final := posixpath.normpath(posixpath.join(target.path, info.name))) != target.folder:
            mounts.check_entry(final, is_folder=info.isdir())
        yield from archives.encode((info, data), f"files/{target.name}")
    yield from archives.encode((archives.make_folder("complete"), None), ".")
    yield archives.END


def _report(text: str) -> None:
    print(escape_controls(text), file=sys.stderr)


def register(commands: Any) -> None:
    command = add_command(commands, "cp", "copy files between this machine and a service", copy)
    for name, stream in (("source", "input"), ("destination", "output")):
        about = f"a local path, SERVICE:PATH, or - for a tar archive on standard {stream}"
        command.add_argument(name, metavar=name.upper(), help=about)
    command.add_argument("--index", type=int, metavar="NUMBER", help="only this replica, like web.2:PATH")
    command.add_argument("-L", "--follow-link", action="store_true", help="follow the source if it is a link")
    command.add_argument("-a", "--archive", action="store_true", help="keep the numeric owners of the files")
    command.add_argument(
        "-u", "--user", default="", metavar="USER", help="the user in the task (default: that of the service)"
    )
