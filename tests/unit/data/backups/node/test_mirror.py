"""The passes that make a copy equal to a volume."""

import contextlib
import errno
import mmap
import os
import random
import shutil
import stat
import time
import tracemalloc

import pytest

from swarm_agent.data.backups.node.live import mirror, open_files, scan


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


@pytest.fixture
def copier(tmp_path, source, monkeypatch):
    """It trusts the times of files at once. This process is the only one, and runs in any container."""
    monkeypatch.setattr(open_files, "_list_processes", lambda ids: [("/proc/self", bool(ids))])
    monkeypatch.setattr(mirror, "JUST_CHANGED", 0)
    monkeypatch.setattr(scan, "RECENT", 0)
    (tmp_path / "links").mkdir()
    return mirror.VolumeMirror(source, tmp_path / "copy", tmp_path / "links", lambda p: p == "cache", {})


def run_pass(copier):
    copier.observe(["writer"])
    copier.update()


def describe(root):
    found, names = {}, {}
    for path in sorted((root, *root.rglob("*"))):
        status, content = path.lstat(), None
        if stat.S_ISREG(status.st_mode):
            with open(os.open(path, os.O_RDONLY | os.O_NOATIME), "rb") as file:
                content = file.read(), names.setdefault(status.st_ino, path.relative_to(root))
        elif path.is_symlink():
            content = os.readlink(path)  # noqa: PTH115
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        owner = status.st_uid, status.st_gid, status.st_mode
        found[path.relative_to(root)] = (*owner, status.st_mtime_ns, attributes, content)
    return found


def test_copy_keeps_attributes_links_and_holes(copier, source, tmp_path):
    (source / "folder").mkdir(0o750)
    (source / "folder/file").write_text("1")
    os.setxattr(source / "folder/file", "user.tag", b"a")
    if os.geteuid() == 0:
        os.chown(source / "folder/file", 7, 8)
    (source / "folder/file").chmod(0o4750)
    os.link(source / "folder/file", source / "second")
    os.symlink("/etc//./", source / "link")  # noqa: PTH211
    os.mkfifo(source / "pipe")
    with (source / "sparse").open("wb") as file:
        file.seek(9 << 20)
        file.write(b"x")
        file.truncate(20 << 20)
    run_pass(copier)
    assert describe(tmp_path / "copy") == describe(source)
    assert (tmp_path / "copy/sparse").stat().st_blocks * 512 <= mirror.CHUNK


@pytest.mark.parametrize("name", ["btrfs.compression", "user.tag"])
def test_only_a_file_systems_own_attributes_may_be_dropped(copier, monkeypatch, name):
    def refuse(*_, **__):
        raise OSError(errno.ENOTSUP, "not supported")

    monkeypatch.setattr(mirror, "_list_attributes", lambda path: {name})
    monkeypatch.setattr(os, "getxattr", lambda *_, **__: b"zstd")
    monkeypatch.setattr(os, "setxattr", refuse)
    with pytest.raises(OSError, match="not supported") if name == "user.tag" else contextlib.nullcontext():
        run_pass(copier)


def test_excluded_path_and_link_targets_are_not_copied(copier, source, tmp_path):
    (tmp_path / "outside").mkdir()
    (source / "cache").touch()
    (source / "a").symlink_to(tmp_path / "outside")
    run_pass(copier)
    (source / "a").unlink()
    (source / "a").mkdir()
    (source / "a/file").touch()
    run_pass(copier)
    assert sorted(path.name for path in (tmp_path / "copy").rglob("*")) == ["a", "file"]
    assert not any((tmp_path / "outside").iterdir())


def test_write_through_a_mapping_is_copied_although_the_times_are_unchanged(copier, source, tmp_path):
    (source / "store").write_bytes(bytes(4096))
    with (source / "store").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[0] = 1
        run_pass(copier)
        mapping[0] = 2
    run_pass(copier)  # the mapping no longer exists
    assert (tmp_path / "copy/store").read_bytes()[0] == 2


def test_unchanged_file_is_not_read_again(copier, source, monkeypatch):
    (source / "file").write_text("1")
    run_pass(copier)
    monkeypatch.setattr(mirror, "_patch", None)
    assert copier.update(frozen=True) == ""


def test_exchanged_directories_are_noticed(copier, source, tmp_path):
    """Their files keep their times."""
    for name in "ab":
        (source / name).mkdir()
        (source / name / "file").write_text(name)
        os.utime(source / name / "file", (1, 1))
    run_pass(copier)
    for old, new in ("ac", "ba", "cb"):
        (source / old).rename(source / new)
    copier.update(frozen=True)
    assert describe(tmp_path / "copy") == describe(source)


def change_randomly(source, rng):
    path, other = (source.joinpath(*rng.choices("abc", k=rng.randint(1, 2))) for _ in range(2))
    size = rng.choice((0, 1, 5000, mirror.CHUNK + 1))

    def overwrite():
        with path.open("r+b") as file:
            file.seek(rng.choice((0, 3, mirror.STRIPE + 7)))
            file.write(rng.randbytes(size))

    rng.choice(
        (
            lambda: path.write_bytes(rng.randbytes(size)),
            overwrite,
            lambda: (os.truncate(path, 0), os.truncate(path, size)),
            path.mkdir,
            path.unlink,
            lambda: shutil.rmtree(path),
            lambda: path.replace(other),
            lambda: os.link(path, other),
        )
    )()


@pytest.mark.parametrize("seed", range(3))
def test_frozen_pass_is_exact_after_any_changes(copier, source, tmp_path, monkeypatch, seed):
    monkeypatch.setattr(mirror, "JUST_CHANGED", scan.CLOCK_TICK)
    monkeypatch.setattr(mirror, "STRIPE", mirror.CHUNK)
    rng = random.Random(seed)
    for _ in range(15):
        run_pass(copier)
        for _ in range(12):
            with contextlib.suppress(OSError):
                change_randomly(source, rng)
        assert copier.update(frozen=True) == ""
        assert describe(tmp_path / "copy") == describe(source)


def test_write_during_the_frozen_pass_is_reported(copier, source, monkeypatch):
    def write(*_):
        time.sleep(scan.CLOCK_TICK / 1e9)
        (source / "file").write_text("2")

    (source / "file").write_text("1")
    monkeypatch.setattr(mirror, "_patch", write)
    assert copier.update(frozen=True) == "/file"


def test_mapping_outside_the_writers_is_reported(copier, source):
    (source / "store").write_bytes(bytes(4096))
    with (source / "store").open("r+b") as file, mmap.mmap(file.fileno(), 0):
        copier.observe([])
        assert copier.update(frozen=True) == "/store"


def test_memory_does_not_grow_with_the_volume(copier, source, tmp_path):
    (source / "folder").mkdir()
    for number in range(1000):
        (source / f"folder/{number:0200}").touch()
    tracemalloc.start()
    try:
        copier.update()
        (source / "folder").rename(tmp_path / "removed")
        copier.update()
        assert tracemalloc.get_traced_memory()[1] < 150_000  # the names alone have more
        assert not any((tmp_path / "copy").iterdir())
    finally:
        tracemalloc.stop()


def test_file_of_another_user_in_a_sticky_directory_is_updated(copier, source, tmp_path):
    """With ``fs.protected_regular``, which systemd sets, not even root opens such a file with O_CREAT."""
    source.chmod(0o1777)
    for text in ("first", "second"):
        (source / "file").unlink(missing_ok=True)
        (source / "file").write_text(text)
        if os.geteuid() == 0:
            os.chown(source / "file", 7, 8)
        run_pass(copier)
        assert describe(tmp_path / "copy") == describe(source)
