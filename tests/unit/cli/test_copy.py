"""``swarmctl cp``, whose scripts run in a real shell on this machine instead of a task."""

import contextlib
import io
import os
import shutil
import socket
import subprocess
import tarfile
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarm_agent import cli
from swarm_agent.cli import lookup, one_off, tasks
from swarm_agent.cli.client import Failed
from swarm_agent.cli.copying import archives, command
from swarm_agent.cli.copying.mounts import TaskMounts
from swarm_agent.cli.copying.shell import ScriptSession

PROGRAMS = ("sh", "tar", "readlink", "cat", "mkdir", "mv", "rm")
BOTH_WAYS = pytest.mark.parametrize("way", ["in", "out"])


class LocalService:
    """The service web, whose tasks are processes with the programs in ``folder``."""

    def __init__(self, folder, capsys):
        self.folder, self.capsys, self.mode = folder, capsys, "Replicated"
        self.status, self.slots, self.used = {"State": "healthy", "Total": 1}, [1], []

    def call(self, path, method, target):
        if target.startswith("/tasks"):
            return [{"ID": f"t{n}", "Slot": n, "Status": {"State": "running"}} for n in self.slots]
        spec = {"Name": "web", "Mode": {self.mode: {}}, "TaskTemplate": {"ContainerSpec": {}}}
        return [] if "?" in target else {"ID": "id", "Spec": spec}

    @contextlib.contextmanager
    def open(self, path, name, body):
        self.used.append(name)
        ours, theirs = socket.socketpair()
        with (
            tempfile.TemporaryFile() as errors,
            subprocess.Popen(
                body["Cmd"], stdin=theirs, stdout=theirs, stderr=errors, env={"PATH": str(self.folder)}
            ) as process,
            ours,
        ):
            theirs.close()
            yield process, ours, SimpleNamespace(fp=self.read(ours, errors))

    def read(self, sock, errors):
        with contextlib.suppress(ConnectionResetError):
            while data := sock.recv(999):
                yield 1, data
        errors.seek(0)
        yield 2, errors.read()

    def replace_tar(self, script):
        (self.folder / "tar").unlink()
        (self.folder / "tar").write_text(f"#!/bin/sh\nPATH=/usr/bin:/bin\n{script}\n")
        (self.folder / "tar").chmod(0o755)

    def copy(self, way, source, destination, *options):
        """Return the error, or ""."""
        remote = f"web:{Path.cwd()}/"
        words = (source, remote + destination) if way == "in" else (remote + source, destination)
        try:
            cli.main(["--socket", "/unused", "cp", *options, *words])
        except SystemExit:
            return self.capsys.readouterr().err.decode()
        return ""


@pytest.fixture
def web(tmp_path, monkeypatch, capsysbinary):
    service = LocalService(tmp_path / "bin", capsysbinary)
    service.folder.mkdir()
    for name in PROGRAMS:
        (service.folder / name).symlink_to(shutil.which(name))
    monkeypatch.setattr(command, "progress", lambda *_: [{"Status": service.status}])
    monkeypatch.setattr(tasks, "read_pieces", lambda output, **_: output)
    for module in (command, lookup, one_off):
        monkeypatch.setattr(module, "call", service.call)
    monkeypatch.setattr(tasks, "create_exec", lambda _, *request: request)
    monkeypatch.setattr(tasks, "open_exec", lambda path, request: service.open(path, *request))
    monkeypatch.setattr(one_off, "open_task", service.open)
    for module, wait in ((tasks, "read_exit_code"), (one_off, "wait_for_result")):
        monkeypatch.setattr(module, wait, lambda _, process: process.wait())
    for name, text in {"src/a": "new", "src/sub/b": "new", "dst/a": "old", "dst/sub/kept": "old"}.items():
        (tmp_path / "files" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "files" / name).write_text(text)
    monkeypatch.chdir(tmp_path / "files")
    Path("link").symlink_to("src/a")
    Path("to-dst").symlink_to("dst")
    return service


def read_files(root="."):
    assert not list(Path(root).rglob(".swarmctl-cp-*"))
    return {
        str(one.relative_to(root)): f"-> {one.readlink()}" if one.is_symlink() else one.read_text()
        for one in Path(root).rglob("*")
        if one.is_symlink() or one.is_file()
    }


def make_archive(*entries):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for name, kind, link in entries:
            info = tarfile.TarInfo(name.format(Path.cwd()))
            info.type, info.linkname = kind, link.format(Path.cwd())
            archive.addfile(info)
    return data.getvalue()


@BOTH_WAYS
@pytest.mark.parametrize(
    ("line", "written"),
    [
        ("src/a fresh", "fresh"),
        ("src/a dst/sub/kept", "dst/sub/kept"),
        ("src/a dst", "dst/a"),
        ("src/a to-dst", "dst/a"),
        ("src fresh", "fresh/a fresh/sub/b"),
        ("src/. fresh/", "fresh/a fresh/sub/b"),
        ("src/ dst", "dst/src/a dst/src/sub/b"),
        ("src/. dst", "dst/a dst/sub/b"),
        ("src/sub dst/", "dst/sub/b"),
        ("link dst -L", "dst/link"),
    ],
)
def test_paths_follow_the_rules_of_docker(web, way, line, written):
    before = read_files()
    assert not web.copy(way, *line.split())
    assert read_files() == before | dict.fromkeys(written.split(), "new")


@BOTH_WAYS
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("src/a fresh/", "is not an existing folder"),
        ("src/a no/fresh", "no does not exist"),
        ("src dst/a", "cannot copy the folder"),
        ("absent dst", "absent"),
        ("src/a/ dst", "src/a/"),
        ("src/a pipe", "neither a folder nor a regular file"),
        ("src/. dst", "dst/z is a folder on one side"),
    ],
)
def test_refused_copy_changes_nothing(web, way, line, error):
    os.mkfifo("pipe")
    Path("src/z").mkdir()
    Path("dst/z").symlink_to("../src")
    before = read_files()
    assert error in web.copy(way, *line.split())
    assert read_files() == before


@BOTH_WAYS
def test_names_links_and_modes_are_kept(web, way):
    for name in ("-rf", "..x", ".y", "*", "a b\nc", "$(exit)", "ü" * 100, "back\\next"):
        Path("src", name).write_text(name)
        assert not web.copy(way, f"src/{name}", "dst")
    Path("src/link").symlink_to("/nowhere")
    Path("src/hard").hardlink_to("src/a")
    Path("src/a").chmod(0o4771)
    os.utime("src/a", (1000, 1000))
    Path("dst/hard").symlink_to("sub")
    assert not web.copy(way, "src/.", "dst")
    assert read_files("dst") == read_files("src") | {"sub/kept": "old"}
    found = Path("dst/a").stat()
    assert (found.st_mode & 0o7777, found.st_mtime, found.st_nlink) == (0o771, 1000, 2)


@BOTH_WAYS
@pytest.mark.parametrize(
    "entries",
    [
        [("../../../src/a", tarfile.REGTYPE, "")],
        [("{}/src/a", tarfile.REGTYPE, "")],
        [("x", tarfile.SYMTYPE, "{}/src"), ("x/a", tarfile.REGTYPE, "")],
        [("x", tarfile.SYMTYPE, "{}/src/a"), ("x", tarfile.REGTYPE, "")],
        [("x", tarfile.SYMTYPE, "{}/src"), ("y", tarfile.LNKTYPE, "x/a")],
        [("x", tarfile.LNKTYPE, "{}/src/a")],
        [(".", tarfile.SYMTYPE, "{}/src")],
        [("x", tarfile.CHRTYPE, "")],
    ],
)
def test_archive_cannot_leave_its_destination(web, monkeypatch, tmp_path, way, entries):
    data, before = make_archive((".", tarfile.DIRTYPE, ""), *entries), read_files()
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(data)))
    if way == "out":
        (tmp_path / "archive").write_bytes(data)
        web.replace_tar(f"cat {tmp_path}/archive")
    assert web.copy(way, "-" if way == "in" else "src/.", "dst")
    assert read_files() == before


@pytest.mark.parametrize(
    ("way", "script"),
    [
        *(("in", f'head -c {size} | tar "$@"; exit 0') for size in (0, 1025, 1536)),
        *(("out", f'tar "$@" | head -c {size}') for size in (0, 1025, 1536, 2048)),
        *((way, 'tar "$@"; exit 1') for way in ("in", "out")),
        ("out", 'tar "$@"; kill $PPID'),
    ],
)
def test_incomplete_copy_fails_and_keeps_the_existing_files(web, monkeypatch, way, script):
    before = read_files()
    web.replace_tar(script)
    assert web.copy(way, "src/.", "dst")
    assert read_files() == before


@BOTH_WAYS
def test_interrupt_keeps_the_existing_files(web, monkeypatch, way):
    def interrupt(info):
        if info.name == "sub/b":
            raise KeyboardInterrupt

    before = read_files()
    for module in (archives, command.local_files):
        monkeypatch.setattr(module, "check_type", interrupt)
    web.copy(way, "src/.", "dst")
    assert read_files() == before


def test_silent_task_times_out(web, monkeypatch):
    monkeypatch.setattr("swarm_agent.cli.copying.shell.SILENCE_S", 0.05)
    web.replace_tar("read line")
    assert "timed out" in web.copy("out", "src", "dst")


def test_dash_stands_for_an_archive(web, monkeypatch):
    assert not web.copy("out", "src", "-")
    data = web.capsys.readouterr().out
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(data[:512])))
    assert "not a complete" in web.copy("in", "-", "dst")
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(data)))
    assert not web.copy("in", "-", "dst")
    assert read_files("dst/src") == read_files("src")


@BOTH_WAYS
def test_missing_program_is_explained(web, way):
    (web.folder / "tar").unlink()
    assert "tar: not found\ncp needs sh, tar" in web.copy(way, "src", "dst")


def test_copy_goes_to_all_replicas_and_comes_from_the_first(web):
    web.slots, web.status["Total"] = [2, 1], 2
    for way, *options in (("in",), ("out",), ("in", "--index=2")):
        assert not web.copy(way, "src", "dst", *options)
    assert web.used == ["t1", "t2", "t1", "t2"]
    web.slots = [2]
    assert "only 1 of 2 replicas of web are running" in web.copy("in", "src", "dst")


@pytest.mark.parametrize(("state", "slots"), [("stopped", []), ("crash loop", [1])])
def test_one_off_task_is_read_but_not_written_outside_its_volumes(web, state, slots):
    web.status["State"], web.slots = state, slots
    assert "would be lost" in web.copy("in", "src/a", "dst")
    assert Path("dst/a").read_text() == "old"
    assert not web.copy("out", "src/a", "dst")
    assert web.used == ["web", "web"]


def test_copy_to_a_stopped_global_service_warns_of_the_other_nodes(web, monkeypatch):
    monkeypatch.setattr(TaskMounts, "is_lasting", lambda *_: True)
    web.mode, web.status, web.slots = "Global", {"State": "stopped", "Total": 0}, []
    assert not web.copy("in", "src/a", "dst")
    assert b"copied to only one node" in web.capsys.readouterr().err


def test_replica_of_a_global_service_is_refused_without_a_note(web):
    web.mode, web.slots = "Global", [0]
    with pytest.raises(command.Failed, match="has no replica 1"):
        command._choose_tasks("/unused", "web.1", needs_all=True)
    assert not web.capsys.readouterr().err


def test_nearest_mount_decides():
    table = "overlay / overlay ro 0 0\nsda /my\\040data ext4 rw 0 0\ntmpfs /my\\040data/tmp tmpfs rw 0 0\n"
    mounts = TaskMounts(table, ["/my data"])
    assert [mounts.is_lasting(f"/my data{end}") for end in ("", "/a", "2", "/tmp/a")] == [1, 1, 0, 0]
    with pytest.raises(Failed, match="read-only"):
        mounts.check_target("/etc/a", is_one_off=False)
    with pytest.raises(Failed, match="a mount point"):
        mounts.check_entry("/my data/tmp", is_folder=True)


def test_volume_that_a_crashing_service_holds_needs_a_stop():
    with pytest.raises(Failed, match="swarmctl stop"):
        TaskMounts("sda /data ext4 ro 0 0", ["/data"]).check_target("/data/a", is_one_off=True)


def change_log_during_copy(monkeypatch, way, change):
    """Call ``change`` when about a tenth of src/log has been read."""
    Path("src/log").write_bytes(b"a request\n" * 300_000)

    def interrupt(pieces):
        size = 0
        for piece in pieces:
            yield piece
            before, size = size, size + len(piece[1] if way == "out" else piece)
            if before < 300_000 <= size:
                change()

    if way == "out":
        monkeypatch.setattr(tasks, "read_pieces", lambda output, **_: interrupt(output))
    else:
        encode = archives.encode
        monkeypatch.setattr(archives, "encode", lambda *given: interrupt(encode(*given)))


@BOTH_WAYS
def test_growing_log_is_copied_with_a_warning(web, monkeypatch, way):
    def append():
        with Path("src/log").open("ab") as log:
            log.write(b"another\n")

    change_log_during_copy(monkeypatch, way, append)
    assert web.copy(way, "src", "fresh") == ""
    assert read_files("fresh") == {"a": "new", "sub/b": "new", "log": "a request\n" * 300_000}
    (warning,) = (one for one in web.capsys.readouterr().err.splitlines() if one.startswith(b"warning: "))
    assert b"src/log" in warning


@BOTH_WAYS
def test_log_that_shrinks_is_not_padded(web, monkeypatch, way):
    change_log_during_copy(monkeypatch, way, lambda: os.truncate("src/log", 0))
    assert "shr" in web.copy(way, "src", "fresh")
    assert not Path("fresh").exists()


def test_error_of_another_tar_is_no_warning(web):
    web.replace_tar('[ "$1" = --version ] && echo "tar (busybox)" && exit; tar "$@"; echo denied >&2; exit 1')
    assert "denied" in web.copy("out", "src", "fresh")
    assert not Path("fresh").exists()


def test_small_files_share_their_writes(web, monkeypatch):
    sizes, send = [], ScriptSession.send

    def record(session, chunks):
        chunks = list(chunks)
        sizes.extend(map(len, chunks))
        send(session, chunks)

    for number in range(300):
        Path(f"src/{number}").write_text(str(number))
    monkeypatch.setattr(ScriptSession, "send", record)
    assert not web.copy("in", "src", "new")
    assert (read_files("new"), len(sizes)) == (read_files("src"), 2)
