"""Backups of files that are in use, with restic 0.14 and 0.18."""

import contextlib
import itertools
import os
import shutil
import sqlite3
import subprocess
import sys

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import parse_exclusions
from swarm_agent.data.node.processes import VolumeError
from tests.lib.live_backups import USER, LiveNode, repeating
from tests.lib.local_backups import release  # noqa: F401

pytestmark = [pytest.mark.part("backup-methods"), pytest.mark.host]

# Each transaction keeps the sum at 0, and changes pages that are far apart.
WRITER = """
import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], timeout=30)
database.executescript(f'''
    PRAGMA journal_mode = {sys.argv[2]}; PRAGMA synchronous = OFF;
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance, filler);
    INSERT INTO accounts WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 5000)
        SELECT i, 0, zeroblob(2000) FROM n''')
while True:
    with database:
        database.execute("UPDATE accounts SET balance = balance + 1 WHERE id = 1")
        database.execute("UPDATE accounts SET balance = balance - 1 WHERE id = 5000")
    print(flush=True)
    time.sleep(0.01)
"""


@pytest.fixture
def node(tmp_path, monkeypatch):
    return LiveNode(tmp_path, monkeypatch)


def write(node, *paths, content=b"1"):
    for path in paths:
        (node.data / path).parent.mkdir(parents=True, exist_ok=True)
        (node.data / path).write_bytes(content)


def create_database(path, mode="wal"):
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript(f"PRAGMA journal_mode = {mode}; CREATE TABLE t AS SELECT 1")
    os.chown(path, USER, USER)


@pytest.mark.usefixtures("release")
def test_sqlite_is_consistent_under_writes_and_returns_in_place(node):
    paths = {"wal": node.data / "app $HOME/db[1] ü.sqlite3", "delete": node.data / "plain"}
    write(node, "app $HOME/avatar.png", "other-wal")
    with contextlib.ExitStack() as stack:
        writers = []
        for mode, path in paths.items():
            path.touch(0o640)
            os.chown(path, USER, 7)
            argv = [sys.executable, "-c", WRITER, path, mode]
            writers.append(stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE)))
            stack.callback(writers[-1].kill)
            assert writers[-1].stdout.readline()
        node.back_up()
        assert [writer.poll() for writer in writers] == [None, None]
    assert not any((node.folder / "_views").iterdir())
    node.restore()
    assert node.list_files() == [
        "app $HOME/avatar.png",
        "app $HOME/db[1] ü.sqlite3",
        "other-wal",
        "plain",
        "rows",
    ]
    for mode, path in paths.items():
        status = path.stat()
        assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (USER, 7, 0o640)
        with contextlib.closing(sqlite3.connect(path)) as database:
            assert database.execute("PRAGMA integrity_check").fetchone() == ("ok",)
            assert database.execute("PRAGMA journal_mode").fetchone() == (mode,)
            assert database.execute("SELECT sum(balance), max(balance) > 0 FROM accounts").fetchone() == (
                0,
                1,
            )


def test_idle_database_gets_no_side_files_and_links_stay_links(node, tmp_path):
    create_database(node.data / "idle")
    create_database(tmp_path / "outside")
    (node.data / "link").symlink_to(tmp_path / "outside")
    (node.data / "folder").symlink_to(tmp_path)
    write(node, "upload", content=b"SQLite format 3\0" + b"x" * 1008)
    before = sorted(node.data.iterdir())
    node.back_up()
    assert sorted(node.data.iterdir()) == before
    node.restore()
    assert sorted(node.data.iterdir()) == before
    assert (node.data / "link").readlink() == tmp_path / "outside"
    assert (node.data / "upload").read_bytes().endswith(b"x" * 1008)


def test_restic_cannot_follow_a_link(node, tmp_path):
    """A task can put a link in place of a directory that restic is reading."""
    (tmp_path / "outside").write_text("private")
    (node.data / "folder").symlink_to(tmp_path)
    wrapper = tmp_path / "bin/restic"
    read = f'[ "$1" != backup ] || cat _data/rows _data/folder/outside >{tmp_path}/read 2>&1'
    wrapper.write_text(f'#!/bin/sh\n{read}\nexec {shutil.which("restic")} "$@"\n')
    wrapper.chmod(0o755)
    node.back_up()
    assert (
        tmp_path / "read"
    ).read_text() == "1cat: _data/folder/outside: Too many levels of symbolic links\n"


@pytest.mark.usefixtures("release")
def test_files_that_vanish_do_not_fail_the_backup(node):
    numbers = itertools.count()

    def replace_files():
        number = next(numbers)
        write(
            node, *(f"tmp/{number}/{name}" for name in range(20)), f"tmp/{number}.part", content=b"x" * 9000
        )
        shutil.rmtree(node.data / f"tmp/{number - 3}", ignore_errors=True)
        (node.data / f"tmp/{number - 3}.part").unlink(missing_ok=True)

    with repeating(replace_files, 0):
        saved = [node.back_up() for _ in range(2)]
    assert node.list_ids() == saved
    node.restore()
    assert (node.data / "rows").read_text() == "1"


@pytest.mark.usefixtures("release")
@pytest.mark.parametrize("consistency", ["live", "stop"])
def test_excluded_paths_are_neither_stored_nor_inspected(node, consistency):
    kept = ["a/cache/1", "a/x.tmp2", "logs/1", "rows"]
    write(
        node,
        *kept,
        "cache/CURRENT",
        "cache/MANIFEST-1",
        "x.tmp",
        "a/b/.tmp",
        "logs/a/b/1.gz",
        "a/my $files/1",
    )
    patterns = parse_exclusions("/cache, *.tmp, logs/**/?.gz, my $files/, _data")
    node.policy = replace(node.policy, consistency=consistency, exclude=patterns)
    node.back_up()
    node.restore()
    assert node.list_files() == kept


def test_database_that_stays_locked_fails_the_backup(node):
    create_database(node.data / "locked", "delete")
    with contextlib.closing(sqlite3.connect(node.data / "locked")) as database:
        database.execute("BEGIN EXCLUSIVE")
        with pytest.raises(VolumeError, match=r"'/locked' cannot be copied \(database is locked\)"):
            node.back_up()
    assert node.list_ids() == []


def test_empty_volume_is_restored(node):
    (node.data / "rows").unlink()
    node.back_up()
    node.restore()
    assert (node.list_files(), node.data.stat().st_uid) == ([], USER)


@pytest.mark.part("cluster-core")
def test_sqlite_file_that_nobody_writes_returns_unchanged(node):
    paths = [node.data / mode for mode in ("delete", "wal")]
    for path in paths:
        create_database(path, path.name)
        path.chmod(0o444)
        os.utime(path, (1e9, 1e9))
    before = [(path.read_bytes(), 1e9) for path in paths]
    node.back_up()
    assert node.list_files() == ["delete", "rows", "wal"]
    node.restore()
    assert [(path.read_bytes(), path.stat().st_mtime) for path in paths] == before


def test_commits_in_the_log_of_an_idle_database_are_stored(node):
    create_database(node.data / "db")
    with contextlib.closing(sqlite3.connect(node.data / "db")) as database:
        database.executescript("INSERT INTO t VALUES (2)")
        node.back_up()
    node.restore()
    with contextlib.closing(sqlite3.connect(node.data / "db")) as database:
        assert database.execute("SELECT count(*) FROM t").fetchone() == (2,)


def test_root_that_becomes_a_link_is_not_read(node, tmp_path):
    node.data.rename(tmp_path / "neighbour")
    node.data.symlink_to(tmp_path / "neighbour")
    with pytest.raises(VolumeError, match="replaced with a symbolic link"):
        node.back_up()
