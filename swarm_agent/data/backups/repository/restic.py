"""One volume's restic repository. Works with restic 0.14 and later.

A snapshot has one entry: the volume's directory, which preserves its owner and mode, or the file ``dump``.
That of a database's recipe has both.

restic has one exit code for all unreadable files. A backup is accepted only if each of them was deleted or
changed meanwhile, and had no I/O error.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.backup_credentials import build_environment, locate_repository, redact
from swarm_agent.core.objects.spec.defaults import HOUR
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import DamagedBackup
from swarm_agent.core.system import syscalls
from swarm_agent.core.system.waiting import defer_cancellation, supervise
from swarm_agent.data.backups.repository import damage, shrinking
from swarm_agent.data.node import processes
from swarm_agent.data.node.processes import ProgramFailed, VolumeError

TAG = "swarm-agent"
DUMP = "dump"
OPEN_TIMEOUT_S = 60.0  # restic itself retries an unavailable backend for up to 15 minutes
_UNPROTECTED = ("choom", "-n", "1000", "--")  # under memory pressure, restic goes before a task
STALL_TIMEOUT_S = 120.0
STALL_BYTES = 256 * 1024  # more than restic's own progress messages within that time
CHECK_PARTS = 52  # weekly checks read all data in a year
FROM_STORAGE = ("--no-lock", "--no-cache")  # as a new host would read, and beside a backup
MAX_KEYS = 20  # restic tries no more
_READING = ("version", "cat", "list", "snapshots", "ls", "find", "stats", "dump", "restore", "check")
_OLDEST = (0, 14)
_EXIT_INCOMPLETE = 3  # the snapshot lacks files that could not be read
_EXIT_MISSING, _EXIT_LOCKED, _EXIT_PASSWORD = 10, 11, 12  # since restic 0.17.1
# How each backend of restic 0.14 to 0.16 reports a missing file. Other errors can have the same words.
_MISSING_FILE = (
    r"stat [^\n]*: no such file or directory$",  # local
    r"Lstat: file does not exist$",  # sftp
    r"<config/> does not exist$",  # rest, rclone
    r"Stat: The specified (key|bucket) does not exist",  # s3
    r"Stat: b2_download_file_by_name: 404:",
    r"blob\.GetProperties: (storage: service returned error: StatusCode=|HEAD \S+\n-+\nRESPONSE )404\b",
    r"service\.Objects\.Get: storage: object doesn't exist",  # gs
    r"conn\.Object: Object Not Found$",  # swift
)
_NO_CONFIG = re.compile(f"unable to open config file: ({'|'.join(_MISSING_FILE)})", re.MULTILINE)
_REFUSED = re.compile(
    r"unable to open config file: .*(?<![\w./:-])(40[13](?![\w./-])|Unauthorized|Access ?Denied|"
    r"The (AWS )?Access Key Id you provided|The request signature we calculated)"
)


class RepositoryMissing(VolumeError):
    """The backend has confirmed that there is no repository. Any other error leaves that open."""


class RepositoryLocked(VolumeError):
    """Another restic process holds a conflicting lock, or was killed while it did."""


class RepositoryShared(VolumeError):
    """Several swarms have a backup that may be the desired one."""


class WrongPassword(VolumeError):
    """No key of the repository matches."""


class RepositoryDamaged(VolumeError, DamagedBackup):
    """The storage has returned corrupt data, or has confirmed that data is missing."""


class _StorageClosed(VolumeError):
    """The storage has refused the credentials, or cannot be reached."""


class _PackUnreadable(VolumeError):
    """A download has failed, which may or may not be damage."""


class ResticSnapshot(NamedTuple):
    id: str
    at: int  # nanoseconds since the epoch: the time that is shown, by the leader's clock if that is known
    tags: Mapping[str, str]
    root: str = ""  # the name of its one entry
    host: str = ""
    ended_at: int = 0  # 0: unknown

    @property
    def order(self) -> int:
        """The key that sorts backups as they were made. It is their time, unless a clock was wrong."""
        return _read_number(self.tags, "order") or self.at

    def describe(self) -> VolumeBackup:
        """Return its entry in a listing."""
        shrunk_from, former_size = shrinking.read_reference(self.tags)
        return VolumeBackup(
            id=self.id[:8],
            at=self.at,
            size=_read_number(self.tags, "size"),
            group=self.tags.get("group", ""),
            history=self.tags.get("history", ""),
            swarm=self.tags.get("swarm", ""),
            host=self.host,
            lineage=self.tags.get("lineage", ""),
            ended_at=self.ended_at,
            order=self.order,
            since=_read_number(self.tags, "since"),
            shrunk_from=shrunk_from,
            former_size=former_size,
            is_empty=shrinking.is_empty_dump(self.tags),
            fallback=self.tags.get("fallback", ""),
        )

    def summarize(self) -> VolumeBackup:
        """Return what a volume's record keeps of it."""
        full = self.describe()
        return VolumeBackup(
            id=full.id, at=full.at, size=full.size, shrunk_from=full.shrunk_from, former_size=full.former_size
        )


class ResticTree(NamedTuple):
    """Entries of a directory, as the source of a backup."""

    folder: Path
    names: tuple[str, ...]
    exclusions: Path | None = None  # a file of patterns
    prefix: tuple[str, ...] = ()  # a program that runs restic
    # Judges each line of restic's errors. Without it, any file that cannot be read fails the backup.
    find_problem: Callable[[str], str] | None = None


class ResticRepository:
    """Credentials reach restic only through its environment, and are removed from its errors.

    ``former``: earlier passwords, newest first. They are tried if ``password`` has no key.
    ``literal``: another reading of ``variables``. It is tried once if the storage cannot be opened.
    ``read_only``: take no locks, and refuse every command that writes.
    ``relay``: the location at which restic reaches ``base``, if it cannot do so directly.
    """

    def __init__(
        self,
        base: str,
        volume: str,
        password: str,
        variables: Mapping[str, str],
        cache: Path,
        *,
        former: Sequence[str] = (),
        literal: Mapping[str, str] | None = None,
        read_only: bool = False,
        relay: str = "",
    ) -> None:
        self._read_only, self._relay = read_only, relay
        self.location = locate_repository(base, volume)
        self._base, self._variables = base, variables
        self._literal = literal if literal != variables and not relay else None
        self.cache = cache
        self.unreadable: tuple[str, ...] = ()  # the snapshots that the last listing left out, by short id
        self.preceding: list[VolumeBackup] = []  # the listing just before the last ``back_up``
        self.stored_tags: Mapping[str, str] = {}  # of the last ``back_up``
        self.known_damaged: Sequence[str] = ()  # short ids; a search for the latest backup may skip these
        self._damage = ""  # the first line of the latest command that shows damage
        self._password, self._former = password, [old for old in former if old != password]
        self._untried = list(self._former)
        self.pid = 0
        self._retries = 0
        self._progress: object = None  # of the running backup
        self.errors: deque[str] = deque(maxlen=200)  # of the latest command
        self._environment = {
            "HOME": str(Path.home()),  # for the configuration of ssh and rclone
            "RESTIC_CACHE_DIR": str(cache),
            "RESTIC_PROGRESS_FPS": "1",
            "GOMAXPROCS": str(max(1, (os.cpu_count() or 1) // 2)),  # the agent's cgroup outweighs tasks
            **build_environment(locate_repository(relay or base, volume), password, variables),
        }

    def open_sibling(self, volume: str) -> ResticRepository:
        """Return another volume's repository at the same location, with the same credentials."""
        return ResticRepository(
            self._base,
            volume,
            self._password,
            self._variables,
            self.cache,
            former=self._former,
            literal=self._literal,
            read_only=self._read_only,
            relay=self._relay,
        )

    async def prepare(self, *, create: bool = True) -> None:
        """Check the password and the locks, or create the repository."""
        await self._check_version()
        if self._base.startswith("/") and not await asyncio.to_thread(os.path.isdir, self._base):
            raise VolumeError(f"backup directory {self._base} does not exist: mount or create it")
        try:
            await self._query("cat", "config")
        except RepositoryMissing:
            if not create:
                raise
            # Only here: the init of restic 0.14 overwrites a repository whose config it cannot read.
            # It has no timeout of its own, because an interrupted init blocks the location.
            await self._run("init")

    async def _check_version(self) -> None:
        if (version := await self.read_version()) < _OLDEST:
            raise VolumeError(
                f"restic {version[0]}.{version[1]} is too old: install {_OLDEST[0]}.{_OLDEST[1]} or later"
            )

    async def read_version(self) -> tuple[int, int]:
        """Return the major and minor version. An unknown one counts as the oldest that is supported."""
        version = re.search(r"restic (\d+)\.(\d+)", await self._run("version"))
        return (int(version[1]), int(version[2])) if version else _OLDEST

    async def add_key(self, *, limit: int = MAX_KEYS - 1) -> None:
        """Make the current password open the repository. One key stays free for ``remove_former_keys``."""
        keys = json.loads(await self._query("key", "list", "--json", "--no-lock"))
        if self._environment["RESTIC_PASSWORD"] == self._password:
            return
        if len(keys) >= limit:
            raise VolumeError(f"repository {self.location} has {len(keys)} keys: remove the old ones")
        with open(syscalls.memfd_create("password"), "wb", buffering=0) as file:  # noqa: ASYNC230
            file.write(self._password.encode())
            path = f"/proc/self/fd/{file.fileno()}"
            await self._run("key", "add", f"--new-password-file={path}", pass_fds=(file.fileno(),))
        self._environment["RESTIC_PASSWORD"], self._untried = self._password, []
        await self._query("cat", "config")

    async def remove_former_keys(self) -> int:
        """Remove the keys of the earlier passwords, and return their number. Other keys stay."""
        await self.add_key(limit=MAX_KEYS)
        removed = 0
        for password in self._former:
            while key := await self._find_key(password):
                await self._run("key", "remove", key)
                removed += 1
        return removed

    async def _find_key(self, password: str) -> str:
        try:
            keys = json.loads(await self._run_once("key", "list", "--json", "--no-lock", password=password))
        except WrongPassword:
            return ""
        return next(str(key["id"]) for key in keys if key["current"])

    async def check(self, number: int, *, lock: bool = True, scratch: Path | None = None) -> None:
        """Check the structure, and the ``number``th part of the data. Raises RepositoryDamaged.

        restic begins with an empty cache, which it creates in ``scratch``.
        """
        part = f"--read-data-subset={(number - 1) % CHECK_PARTS + 1}/{CHECK_PARTS}"
        await self._run(
            "check", "--quiet", f"--cache-dir={scratch or self.cache}", *["--no-lock"] * (not lock), part
        )

    async def check_structure(self) -> None:
        """Check the index against the storage's listing and all snapshots. Stops at the first damage."""

        def stop(line: str) -> None:
            if damage.shows_damage(line):
                raise self._describe_damage(line)

        await self._run("check", "--quiet", *FROM_STORAGE, watch=stop)

    async def detect_stall(self, verb: str = "accepted") -> None:
        """Raise once a backup has made no progress for a while.

        restic reports what it reads, not what it uploads. So its I/O counts too, unless it is retrying.
        """
        loop = asyncio.get_running_loop()
        since, progress, pid, moved, retries = loop.time(), self._progress, 0, 0, 0
        while loop.time() - since < STALL_TIMEOUT_S:
            await asyncio.sleep(1)
            now = processes.count_io(self.pid)
            advanced = (progress, pid) != (self._progress, self.pid)
            if advanced or now is None or (now - moved >= STALL_BYTES and retries == self._retries):
                since, progress, pid, moved = loop.time(), self._progress, self.pid, now or 0
                retries = self._retries
        raise VolumeError(
            f"repository {self.location} has {verb} no data for {STALL_TIMEOUT_S:g} s"
            + self.format_last_errors()
        )

    async def list_snapshots(self, kind: str = TAG) -> list[ResticSnapshot]:
        """Return the snapshots with the tag ``kind``, or all if that is empty, oldest first."""
        rows = json.loads(
            await self._query("snapshots", "--no-lock", "--json", *["--tag", kind] * bool(kind))
        )
        self.unreadable = damage.list_damaged_snapshots(self.errors)
        return sorted(map(_parse_snapshot, rows or ()), key=lambda snapshot: snapshot.order)

    async def _add_order(self, tags: Mapping[str, str], kind: str) -> Mapping[str, str]:
        """Make a new backup the latest, even if a wrong clock has dated another one after it.

        It also records when its history began, because retention may delete the first backup, and whether
        it has suddenly shrunk.
        """
        try:
            snapshots = await self.list_snapshots(kind)
        except RepositoryDamaged:
            return tags
        self.preceding = [snapshot.describe() for snapshot in snapshots]
        tags = shrinking.mark_shrunk(tags, {snapshot.id: snapshot.tags for snapshot in snapshots})
        if since := backup_choice.find_start(self.preceding, tags.get("swarm", ""), tags.get("history", "")):
            tags = {**tags, "since": str(since)}
        last = max((backup.order for backup in self.preceding), default=0)
        at = _read_number(tags, "started") or time.time_ns()
        return {**tags, "order": str(last + 1)} if last >= at else tags

    async def find_snapshot(self, wanted: str, owner: BackupOwner | None = None) -> ResticSnapshot:
        """``wanted``: the beginning of an id, or "latest", which prefers the backups of ``owner``."""
        snapshots = await self.list_snapshots()
        for id_ in self.unreadable:  # its time is unknown, so it may be the latest
            if id_.startswith(wanted[:8]) or (wanted == "latest" and id_ not in self.known_damaged):
                raise self._describe_damage(f"the file snapshots/{id_}* of backup {id_} is corrupt")
        if wanted == "latest" and snapshots:
            listing = [one.describe() for one in snapshots]
            try:
                latest = backup_choice.list_preferred(listing, owner or BackupOwner())[-1]
            except backup_choice.AmbiguousBackup as error:
                raise RepositoryShared(f"in repository {self.location}, {error}") from None
            return snapshots[listing.index(latest)]
        found = [one for one in snapshots if one.id.startswith(wanted)]
        if len(found) != 1:
            count = "more than one" if found else "no"
            raise VolumeError(f"repository {self.location} has {count} backup {wanted!r}")
        return found[0]

    async def back_up(
        self,
        source: Path | ResticTree | int,
        tags: Mapping[str, str],
        progress: Callable[[int, int], None],
        *,
        kind: str = TAG,
        parent: str = "",
        stored_as: str = "",  # the tag that it has until it counts as one of ``kind``
    ) -> str:
        """Store a directory, or a dump from a file descriptor. Return the snapshot's id.

        Files that the snapshot ``parent`` has with the same size and time of modification are not read.
        """
        saved = ""

        def read(line: str) -> None:
            nonlocal saved
            with contextlib.suppress(ValueError):  # restic mixes notices into its JSON
                message = json.loads(line[line.index("{") :])
                saved = message.get("snapshot_id", saved)
                self._progress = [message.get(key) for key in ("bytes_done", "files_done", "total_files")]
                if "bytes_done" in message:
                    progress(message["bytes_done"], message.get("total_bytes", 0))

        # --force reads every file: a write through mmap can leave size and times unchanged
        reading = [f"--parent={parent}", "--ignore-inode"] if parent else ["--force"]
        argv = ["backup", "--json", *reading, "--cleanup-cache", f"--tag={stored_as or kind}"]
        self.stored_tags = await self._add_order(tags, kind)
        argv += [f"--tag={key}={value}" for key, value in self.stored_tags.items()]
        try:
            if isinstance(source, int):
                await self._run(*argv, "--stdin", f"--stdin-filename={DUMP}", stdin=source, on_line=read)
            else:
                tree = ResticTree(source.parent, (source.name,)) if isinstance(source, Path) else source
                await self._read_tree(argv, tree, read)
        except VolumeError as error:
            if saved:  # it lacks the unreadable files, so it must not become the latest
                try:
                    await self._run("forget", saved)
                except VolumeError:
                    raise VolumeError(f"{error}; delete the incomplete snapshot {saved[:8]}") from None
            raise
        if not saved:
            raise VolumeError("restic reported no snapshot")
        return saved

    async def _read_tree(self, argv: Sequence[str], tree: ResticTree, on_line: Callable[[str], None]) -> None:
        problem = ""

        def watch(line: str) -> None:
            nonlocal problem
            problem = problem or (tree.find_problem(line) if tree.find_problem else "")

        excluded = [f"--exclude-file={tree.exclusions}"] if tree.exclusions else []
        await self._run(
            *(*argv, *excluded, "--", *tree.names),
            cwd=tree.folder,
            on_line=on_line,
            watch=watch,
            prefix=(*_UNPROTECTED, *tree.prefix),
            accept=(0, _EXIT_INCOMPLETE) if tree.find_problem else (0,),
        )
        if problem:
            raise VolumeError(problem)

    async def replace_tag(self, snapshot: str, old: str, new: str) -> None:
        """The snapshot gets another id."""
        await self._run("tag", f"--remove={old}", f"--add={new}", snapshot)

    async def forget(self, snapshots: Sequence[str], *, prune: bool = True) -> None:
        """Delete these snapshots and, with ``prune``, the data that only they use."""
        if snapshots:
            await self._run("forget", "--quiet", *["--prune"] * prune, *snapshots)

    async def restore(self, snapshot: str, target: Path, *, has_dump: bool = False) -> None:
        """Fill an empty directory. Takes no lock, because a lost host may have left one."""
        sparse = ["--sparse"] if "--sparse" in await self._run("restore", "--help") else []
        scratch = Path(tempfile.mkdtemp(dir=target))
        options = [*sparse, *[f"--exclude=/{DUMP}"] * has_dump, f"--target={scratch}"]
        await self._run("restore", "--no-lock", "--verify", *options, snapshot, stdout=subprocess.DEVNULL)
        await defer_cancellation(asyncio.to_thread(_unwrap, scratch, target))

    async def read_dump(self, snapshot: str, output: int) -> None:
        await self._run("dump", "--no-lock", "--quiet", snapshot, f"/{DUMP}", stdout=output)

    async def read(self, command: str, *argv: str, **options: Any) -> None:
        """Run a command that only reads, without a lock, for as long as it makes progress."""
        async with supervise(self.detect_stall("sent")):
            await self._run(command, "--no-lock", *argv, **options)

    async def execute(self, *argv: str, **options: Any) -> str:
        """Run any command without a timeout. The option ``watch`` receives each line of its error output."""
        return await self._run(*argv, **options)

    def format_last_errors(self) -> str:
        """Describe the end of the latest command's error output, as the suffix of a timeout's message."""
        lines = [line[: processes.ERROR_WIDTH] for line in self.errors][-2:]
        return f"; restic's last errors: {redact('; '.join(lines), self._environment)}" if lines else ""

    async def _query(self, *argv: str) -> str:
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                return await self._run(*argv)
        except TimeoutError:
            raise VolumeError(
                f"cannot open repository {self.location} within {OPEN_TIMEOUT_S:g} s: check its address, "
                f"its credentials and that its bucket exists{self.format_last_errors()}"
            ) from None

    async def _run(self, *argv: str, **options: Any) -> str:
        while True:
            try:
                return await self._run_unlocked(*argv, **options)
            except _PackUnreadable:
                if argv[0] in ("copy", "dump", "restore", "ls", "stats", "forget", "prune"):
                    await self._detect_missing_packs()
                raise
            except WrongPassword:
                if not self._untried:
                    raise
                self._environment["RESTIC_PASSWORD"] = self._untried.pop(0)
            except _StorageClosed:
                if not self._literal:
                    raise
                self._variables, self._literal = self._literal, None
                password = self._environment["RESTIC_PASSWORD"]
                self._environment |= build_environment(self.location, password, self._variables)

    async def _detect_missing_packs(self) -> None:
        """Each backend has its own errors for a missing or truncated file, so ask for its listing."""
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                await self.check_structure()
        except RepositoryDamaged:
            raise
        except (VolumeError, TimeoutError):
            return

    async def _run_unlocked(self, *argv: str, **options: Any) -> str:
        try:
            return await self._run_once(*argv, **options)
        except RepositoryLocked:
            await self._run_once("unlock")  # only stale locks: an operator may be using the repository
            return await self._run_once(*argv, **options)

    async def _run_once(
        self, *argv: str, password: str = "", watch: Callable[[str], None] | None = None, **options: Any
    ) -> str:
        is_elsewhere = len(argv) > 1 and argv[1].startswith("--repo=")  # a verification's local copy
        if self._read_only and not is_elsewhere:
            if argv[0] not in _READING and argv[:2] != ("key", "list"):
                raise VolumeError(
                    f"repository {self.location} is read-only here: restic {argv[0]} is refused"
                )
            argv = argv if "--no-lock" in argv else ("--no-lock", *argv)
        ca = self._environment.get("RESTIC_CACERT")  # restic 0.14 has only the flag
        command = ["restic", *([f"--cacert={ca}"] if ca else []), *argv]
        environment = self._environment | ({"RESTIC_PASSWORD": password} if password else {})
        if argv[0] == "copy":  # ``--repo`` and ``password`` are those of the destination
            environment |= {
                f"RESTIC_FROM_{k}": self._environment[f"RESTIC_{k}"] for k in ("REPOSITORY", "PASSWORD")
            }
        self.errors.clear()
        self._damage = ""

        def read_error(line: str) -> None:
            self.errors.append(line)
            self._retries += "retrying after" in line
            if not self._damage and damage.shows_damage(line):
                self._damage = line
            if watch is not None:
                watch(line)

        def keep_pid(pid: int) -> None:
            self.pid = pid

        try:
            return await processes.run(
                command,
                env=environment,
                on_error=read_error,
                on_start=keep_pid,
                **{"prefix": _UNPROTECTED, **options},
            )
        except ProgramFailed as error:
            raise self._translate(error) from None

    def _translate(self, error: ProgramFailed) -> VolumeError:
        """Classify by all of the error output, because ssh can print a banner before restic's message."""
        text = "\n".join(self.errors)
        if error.exit_code == _EXIT_PASSWORD or "wrong password" in text:
            return WrongPassword(f"wrong password for repository {self.location}")
        if error.exit_code == _EXIT_LOCKED or "already locked" in text:
            holder = re.search(r"PID \d+ on \S+", text)
            return RepositoryLocked(
                f"repository {self.location} is locked by {holder[0] if holder else 'another process'}; "
                "the lock expires 30 minutes after that process has ended"
            )
        if error.exit_code == _EXIT_MISSING or _NO_CONFIG.search(text):
            return RepositoryMissing(f"repository {self.location} does not exist")
        if "already contains keys" in text:
            return VolumeError(
                f"repository {self.location} has keys but no config file. If it has no snapshots either, "
                'its creation was interrupted, so delete its directory "keys". Otherwise restore the config '
                "file"
            )
        detail = redact(str(error), self._environment)
        if self._damage:
            return self._describe_damage(self._damage)
        if "Load(<data/" in text:
            return _PackUnreadable(detail)
        if _REFUSED.search(text):
            return _StorageClosed(
                f"cannot open repository {self.location}: the storage refuses the credentials. Check the "
                f"variables in its env secret, and their permissions ({detail})"
            )
        if re.search("unable to open (config file|repo)", text):
            return _StorageClosed(f"cannot open repository {self.location}: {detail}")
        return VolumeError(detail)

    def _describe_damage(self, line: str) -> RepositoryDamaged:
        detail = redact(line, self._environment).strip().removeprefix("ignoring ")[: processes.ERROR_WIDTH]
        return RepositoryDamaged(f"repository {self.location} is damaged: {detail}")


def list_earlier(snapshots: Sequence[ResticSnapshot], later: ResticSnapshot | None) -> list[VolumeBackup]:
    """Return the backups that lead to ``later``, or all if that is unknown, newest first."""
    listing = [one.describe() for one in snapshots]
    if later is not None and later in snapshots:
        listing = backup_choice.list_line(listing, later.describe())[:-1]
    return listing[::-1]


def _read_number(tags: Mapping[str, str], key: str) -> int:
    return int(tags[key]) if re.fullmatch("[0-9]{1,19}", tags.get(key, "")) else 0


def _parse_snapshot(row: Mapping[str, Any]) -> ResticSnapshot:
    tags = dict(tag.partition("=")[::2] for tag in row.get("tags") or ())
    by_node = _parse_time(row["time"])
    root = Path(*(row.get("paths") or ())[:1]).name
    host = "".join(filter(str.isprintable, row.get("hostname", "")))
    at, ended_at = _read_number(tags, "started") or by_node, 0
    # restic records the end from 0.17 on, by the node's clock, which may be wrong.
    if (end := (row.get("summary") or {}).get("backup_end")) and by_node - at < 24 * HOUR:
        ended_at = _parse_time(end) + max(at - by_node, 0)
    return ResticSnapshot(row["id"], at, tags, root, host, ended_at)


def _parse_time(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp() * 1e6) * 1000


def _unwrap(scratch: Path, target: Path) -> None:
    """Move the restored directory's entries and attributes to ``target``, which may be a subvolume."""
    entries = list(scratch.iterdir())
    if len(entries) != 1 or entries[0].is_symlink() or not entries[0].is_dir():
        raise VolumeError("the snapshot is not a backup of a volume: it must contain exactly one directory")
    root = entries[0]
    status = root.stat()
    with os.scandir(root) as children:  # one at a time, because there may be millions
        for child in children:
            Path(child.path).rename(target / child.name)
    os.chown(target, status.st_uid, status.st_gid)
    shutil.copystat(root, target)
    root.rmdir()
    scratch.rmdir()
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
