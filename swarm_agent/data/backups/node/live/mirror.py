"""Makes a directory equal to a volume that is in use, pass by pass. A pass during a freeze is exact.

A file is compared by content unless it is proven unchanged. The proof is a *stamp* of its inode and its time
of change, which the copy keeps as its time of access, so that memory use does not grow with the volume.
A file gets no stamp if it could change without getting another time of change:

- It is mapped for writing. Only the first write to each page sets the time, so a later mapping is noticed.
- It has just changed. The clock is coarse, and a write that has set the time may still be running.
"""

# A Path normalizes the target of a link, and interns each name, which Python 3.12 never frees.
# ruff: noqa: PTH101, PTH102, PTH106, PTH108, PTH110, PTH115, PTH116, PTH211

from __future__ import annotations

import contextlib
import errno
import os
import stat
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from swarm_agent.data.backups.node.live import scan
from swarm_agent.data.backups.node.live.open_files import OpenFiles, identify

CHUNK = 256 << 10  # two fit into a processor's cache
STRIPE = 4 << 20  # the threads take turns
THREADS = min(4, len(os.sched_getaffinity(0)))
JUST_CHANGED = 2 * 10**9  # for a closed file; an open one has ``scan.RECENT``
_NO_STAMP = 0
_HOST_LABEL = "security.selinux"  # the node's policy may forbid it on the copy
_PORTABLE = ("user.", "trusted.", "security.", "system.posix_acl_")


class VolumeMirror:
    """``links`` gets a name for each file with several. ``parts``: the inodes of paths to leave empty."""

    def __init__(
        self,
        source: Path,
        copy: Path,
        links: Path,
        is_excluded: Callable[[str], bool],
        parts: Mapping[str, int],
    ) -> None:
        self._source, self._copy, self._links = source, copy, links
        self._is_excluded, self._parts = is_excluded, parts
        self._threads = ThreadPoolExecutor(THREADS)
        self._open_files = OpenFiles(())
        self._observed_at = self._frozen_at = 0
        self._disturbed = ""
        self.size = 0  # of the files in the last pass

    def observe(self, containers: Sequence[str]) -> None:
        """Prepare for a pass while the writers run."""
        self._observed_at = time.time_ns()
        self._open_files = OpenFiles(containers)

    def update(self, *, frozen: bool = False) -> str:
        """Run a pass. If ``frozen``, return a path that something has changed meanwhile, or ""."""
        self._frozen_at, self._disturbed, self.size = time.time_ns() if frozen else 0, "", 0
        self._update("")
        return self._disturbed

    def _update(self, path: str) -> bool:
        """Return whether the copy has the path."""
        source, copy = f"{self._source}/{path}", f"{self._copy}/{path}"
        try:
            status = os.lstat(source)
            if stat.S_ISSOCK(status.st_mode):  # no backup has them
                return False
            if self._parts.get(path) == status.st_ino:
                _create(copy, _find(copy, status), status)
                return True
            self.size += status.st_blocks * 512
            if stat.S_ISDIR(status.st_mode):
                self._update_directory(path, source, copy, status)
            elif not self._update_file(source, copy, status):
                return True
            if self._frozen_at:
                self._check_frozen(path, os.lstat(source))
        except OSError as error:
            if error.errno not in (*scan.CHANGED, errno.ESPIPE, errno.EINVAL):
                raise
            self._disturbed = self._disturbed or f"/{path}"
            return False
        return True

    def _check_frozen(self, path: str, status: os.stat_result) -> None:
        """Notice a writer that is not frozen, such as a program of the host."""
        has_changed = self._frozen_at < status.st_ctime_ns <= time.time_ns()
        if has_changed or self._open_files.is_mapped(status, by_writer=False):
            self._disturbed = self._disturbed or f"/{path}"

    def _update_directory(self, path: str, source: str, copy: str, status: os.stat_result) -> None:
        _create(copy, _find(copy, status), status)
        folder = path and f"{path}/"
        with os.scandir(source) as entries:
            paths = (folder + entry.name for entry in entries)
            count = sum(self._update(one) for one in paths if not self._is_excluded(one))
        with os.scandir(copy) as entries:
            has_others = sum(1 for _ in entries) != count
        if has_others:
            with os.scandir(copy) as entries:
                for entry in entries:
                    if not _is_stored(f"{source}/{entry.name}"):
                        _remove(entry.path)
        _copy_attributes(source, copy, status, _NO_STAMP)

    def _update_file(self, source: str, copy: str, status: os.stat_result) -> bool:
        """Return False if it is proven unchanged."""
        known = _find(copy, status)
        stamp = hash((*identify(status), status.st_ctime_ns)) % (1 << 60) | 1
        is_file = stat.S_ISREG(status.st_mode)
        if is_file:
            known = self._link(copy, known, status)
        if known is not None and known.st_atime_ns == stamp and not self._open_files.may_be_mapped(status):
            return False
        if is_file:
            self._copy_content(source, copy, status)
        else:
            _remove(copy)
            if stat.S_ISLNK(status.st_mode):
                os.symlink(os.readlink(source), copy)
            else:
                os.mknod(copy, status.st_mode, status.st_rdev)
        _copy_attributes(source, copy, status, stamp if self._can_prove(status) else _NO_STAMP)
        return True

    def _can_prove(self, status: os.stat_result) -> bool:
        delay = scan.RECENT if identify(status) in self._open_files.written else JUST_CHANGED
        return status.st_ctime_ns < self._observed_at - delay and not self._open_files.may_be_mapped(status)

    def _link(self, copy: str, known: os.stat_result | None, status: os.stat_result) -> os.stat_result | None:
        """Give the copy the same other names as the file. Return its status, if it exists."""
        if status.st_nlink == 1:
            if known is not None and known.st_nlink > 1:
                _remove(copy)
                return None
            return known
        shared = f"{self._links}/{status.st_dev}-{status.st_ino}"
        if not os.path.exists(shared):
            _create(shared, None, status)
        if known is None or not os.path.samestat(known, os.stat(shared)):
            _remove(copy)
            os.link(shared, copy)
        return os.stat(shared)

    def _copy_content(self, source: str, copy: str, status: os.stat_result) -> None:
        flags, size = os.O_NOFOLLOW | os.O_NOATIME, status.st_size
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, reader := os.open(source, os.O_RDONLY | os.O_NONBLOCK | flags))
            # In a sticky directory, fs.protected_regular refuses O_CREAT for another user's file.
            flags |= 0 if os.path.lexists(copy) else os.O_CREAT
            stack.callback(os.close, writer := os.open(copy, os.O_RDWR | flags, 0o600))
            os.utime(writer, ns=(_NO_STAMP, 0))  # in case this is interrupted
            os.ftruncate(writer, size)
            if size <= STRIPE:
                _patch(reader, writer, size, 0, 1)
                return
            tasks = [self._threads.submit(_patch, reader, writer, size, n, THREADS) for n in range(THREADS)]
            for task in wait(tasks).done:
                task.result()


def _patch(source: int, copy: int, size: int, turn: int, turns: int) -> None:
    """Write the chunks that differ, in every ``turns``th stripe. A hole reads as zeros, so it remains."""
    offset = 0
    while (offset := min(_find_data(source, offset, size), _find_data(copy, offset, size))) < size:
        if stripes_ahead := (turn - offset // STRIPE) % turns:
            offset = (offset // STRIPE + stripes_ahead) * STRIPE
            continue
        end = min(offset - offset % CHUNK + CHUNK, size)
        data = os.pread(source, end - offset, offset)
        if data != os.pread(copy, len(data), offset):
            written = 0
            while written < len(data):
                written += os.pwrite(copy, data[written:], offset + written)
        offset = end


def _find_data(descriptor: int, offset: int, size: int) -> int:
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA)
    except OSError as error:
        return size if error.errno == errno.ENXIO else offset


def _find(copy: str, status: os.stat_result) -> os.stat_result | None:
    """Return the status of the copy. One of another type is removed."""
    try:
        known = os.lstat(copy)
    except FileNotFoundError:
        return None
    if stat.S_IFMT(known.st_mode) == stat.S_IFMT(status.st_mode):
        return known
    _remove(copy)
    return None


def _create(copy: str, known: os.stat_result | None, status: os.stat_result) -> None:
    if known is None and stat.S_ISDIR(status.st_mode):
        os.mkdir(copy, 0o700)
    elif known is None:
        os.close(os.open(copy, os.O_WRONLY | os.O_CREAT, 0o600))


def _is_stored(source: str) -> bool:
    try:
        return not stat.S_ISSOCK(os.lstat(source).st_mode)
    except FileNotFoundError:
        return False


def _remove(copy: str) -> None:
    """Unlike ``shutil.rmtree``, this does not hold a directory's entries in memory."""
    try:
        os.unlink(copy)
    except FileNotFoundError:
        return
    except IsADirectoryError:
        with os.scandir(copy) as entries:
            for entry in entries:
                _remove(entry.path)
        os.rmdir(copy)


def _copy_attributes(source: str, copy: str, status: os.stat_result, stamp: int) -> None:
    """The owner comes first, because changing it clears setuid bits and capabilities."""
    os.chown(copy, status.st_uid, status.st_gid, follow_symlinks=False)
    wanted = _list_attributes(source)
    for name in _list_attributes(copy) - wanted - {_HOST_LABEL}:  # such as an inherited ACL
        os.removexattr(copy, name, follow_symlinks=False)
    for name in wanted:
        try:
            os.setxattr(copy, name, os.getxattr(source, name, follow_symlinks=False), follow_symlinks=False)
        except OSError as error:
            # such as btrfs.compression or system.nfs4_acl, which only the volume's file system knows
            is_foreign = error.errno == errno.ENOTSUP and not name.startswith(_PORTABLE)
            if name != _HOST_LABEL and error.errno != errno.ENODATA and not is_foreign:
                raise
    if not stat.S_ISLNK(status.st_mode):
        os.chmod(copy, stat.S_IMODE(status.st_mode))
    os.utime(copy, ns=(stamp, status.st_mtime_ns), follow_symlinks=False)


def _list_attributes(path: str) -> set[str]:
    try:
        return set(os.listxattr(path, follow_symlinks=False))
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return set()
