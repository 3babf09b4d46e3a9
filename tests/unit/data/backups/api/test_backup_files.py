"""``swarmctl volume files`` and ``fetch`` through the API, with restic 0.14 and 0.18 on a directory."""

import asyncio
import base64
import hashlib
import json
import os
import shutil
import socket
import subprocess
import sys
import threading
import tracemalloc
from pathlib import Path
from urllib.parse import unquote_to_bytes

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import BackupRepository, ManagedVolume, VolumeOperation
from swarm_agent.data.backups.node import backup_files
from tests.lib.local_backups import PASSWORD, LocalNode, release  # noqa: F401
from tests.unit.core.api.backend_double import NODE_ID, play

with_restic = pytest.mark.part("restic")
NAMES = (
    *(b"a b", b" lead", b"line\nbreak", b"esc\x1b[2J", b"*", b"[a]", b"-rf", b"-", b"..x", b"it's\\", b"%41"),
    *(b"bad\xfe", b"bad\xff", b"dir\xe9\n/in\xfd", "é\ufffd".encode(), b"sub/deep/f", b"x:y", b"z\r\xff"),
)


async def run_swarmctl(socket_path, cwd, *argv):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "swarm_agent.cli", f"--socket={socket_path}", "volume", *argv),
        cwd=cwd,
        env=os.environ | {"PYTHONPATH": str(Path.cwd())},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    output, errors = await process.communicate()
    return subprocess.CompletedProcess(argv, process.returncode, output, errors.decode())


class Workstation:
    def __init__(self, home, node):
        self.home, self.node, self.folder = home, node, node.root / "out"
        self.folder.mkdir()

    async def run(self, verb, *argv):
        location = (f"--repository={self.node.policy.repository}", "--secret=password")
        return await run_swarmctl(self.home.path, self.folder, verb, *location, "db", *argv)

    async def succeed(self, *argv):
        result = await self.run(*argv)
        assert result.returncode == 0, result.stderr
        return result.stdout

    async def fail(self, *argv):
        before = {path: path.read_bytes() for path in self.folder.iterdir()}
        result = await self.run(*argv)
        assert (result.returncode, "Traceback" in result.stderr) == (2, False), result
        assert {path: path.read_bytes() for path in self.folder.iterdir()} == before
        return result.stderr

    @property
    def damage(self):
        return self.home.backend.store.volumes.get("db").repository.health.damage


@pytest.fixture
def node(tmp_path, release):  # noqa: F811
    return LocalNode(tmp_path)


def visit(node, scenario, password=PASSWORD):
    async def prepare(home):
        secret = {"Name": "password", "Data": base64.b64encode(password.encode()).decode()}
        await home.ask("POST", "/secrets/create", secret)
        repository = BackupRepository(location=node.policy.repository)
        home.backend.put(ManagedVolume(id="db", owner=NODE_ID, repository=repository))
        await scenario(Workstation(home, node))

    play(node.root, prepare)


@with_restic
def test_every_name_is_listed_and_fetched(node):
    node.data = node.data.rename(node.root / "live")
    for name in NAMES:
        (node.data / os.fsdecode(name)).parent.mkdir(parents=True, exist_ok=True)
        (node.data / os.fsdecode(name)).write_bytes(name)
    node.back_up()

    async def scenario(station):
        listed = map(json.loads, (await station.succeed("files", "--json")).splitlines())
        sizes = {unquote_to_bytes(one["EncodedPath"]): one["Size"] for one in listed if one["Type"] == "file"}
        assert sizes == {name: len(name) for name in NAMES} | {b"rows": 1}
        rows = (await station.succeed("files")).decode().split("\n")[1:-1]
        assert all(row.isprintable() for row in rows)
        quoted = " ".join(row[row.index("$'") :] for row in rows if "$'" in row and row[0] == "-")
        shell = await asyncio.to_thread(subprocess.check_output, ["bash", "-c", f"printf '%s\\0' {quoted}"])
        assert set(NAMES) > set(shell.split(b"\0")[:-1]) >= {b"bad\xfe", b"z\r\xff", b" lead", b"line\nbreak"}
        for name in (
            b"line\nbreak",
            b"*",
            b"-rf",
            b"-",
            b"..x",
            b"%41",
            b"bad\xff",
            b"dir\xe9\n/in\xfd",
            b"x:y",
        ):
            await station.succeed("fetch", "--", name)
            assert (station.folder / Path(os.fsdecode(name)).name).read_bytes() == name
        below = (await station.succeed("files", "/sub/")).decode().splitlines()[1:]
        assert [row.split()[-1] for row in below] == ["sub", "sub/deep", "sub/deep/f"]

    visit(node, scenario)


@with_restic
def test_only_regular_files_are_fetched_and_none_is_replaced_silently(node):
    (node.data / "sub").mkdir()
    (node.data / "empty").touch()
    (node.data / "link").symlink_to("/etc/hostname")
    os.mkfifo(node.data / "pipe")
    first = node.back_up()
    (node.data / "rows").write_text("22")
    latest = node.back_up()

    async def scenario(station):
        notes = []
        propose = station.home.backend.propose

        async def record(groups, by="", did=""):
            notes.append(did)
            return await propose(groups, by, did)

        station.home.backend.propose = record
        assert f"from backup {latest} of " in (await station.succeed("fetch", "rows")).decode()
        assert notes == [f"fetched 'rows' in backup {latest} of volume db"]
        assert (station.folder / "rows").stat().st_mode & 0o777 == 0o600
        assert "rows exists: pass --force" in await station.fail("fetch", "rows", f"--backup={first}")
        await station.succeed("fetch", "rows", f"--backup={first}", "--force")
        assert (station.folder / "rows").read_text() == "1"
        assert await station.succeed("fetch", "./rows", "-o", "-") == b"22"
        assert await station.succeed("fetch", "empty", "-o", "-") == b""
        for argv, message in {
            ("sub",): "is a directory",
            ("/",): "is a directory",
            ("link",): "is a symbolic link",
            ("pipe",): "is a special file",
            ("row*",): "has no 'row*'",
            ("sub/../empty",): 'must not contain ".."',
            ("empty", "--backup=0000ffff"): "has no backup '0000ffff'",
            ("empty", "--backup=--help"): "neither latest nor an id",
            ("empty", "--output=absent/"): "cannot write absent/empty",
            ("empty", "--output=/dev/null", "--force"): "is not a regular file",
        }.items():
            assert message in await station.fail("fetch", *argv)
        assert "has no 'absent'" in await station.fail("files", "absent")

    visit(node, scenario)


@with_restic
def test_large_dump_is_one_file_and_is_streamed(node):
    data = os.urandom(1 << 20) * 48
    tags = "--tag=swarm-agent,consistency=dump"
    node.restic("backup", "--stdin", "--stdin-filename=dump", tags, input=data)

    async def scenario(station):
        (row,) = (await station.succeed("files")).decode().splitlines()[1:]
        assert (row.split()[2], row.split()[-1]) == (str(len(data)), "dump")
        tracemalloc.start()
        try:
            await station.succeed("fetch", "dump")
            assert tracemalloc.get_traced_memory()[1] < 4 << 20
        finally:
            tracemalloc.stop()
        assert (
            hashlib.sha256((station.folder / "dump").read_bytes()).digest() == hashlib.sha256(data).digest()
        )

    visit(node, scenario)


@with_restic
def test_damage_fails_the_download_and_is_recorded(node):
    (node.data / "rows").write_bytes(os.urandom(9_000_000))
    node.back_up()
    pack = max((node.root / "backups/db/data").glob("*/*"), key=lambda path: path.stat().st_size)
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.seek(8_000_000)
        file.write(b"oops")

    async def scenario(station):
        backend = station.home.backend
        volume = backend.store.volumes.get("db")
        policy = replace(node.policy, keep=(("last", 1),))
        running = VolumeOperation(id="1", kind="backup", target=NODE_ID, steps=("forget",), backup=policy)
        backend.put(replace(volume, operations=(running,)))
        assert "during this command: run it again" in await station.fail("fetch", "rows")
        assert not station.damage
        backend.put(volume)
        assert "is damaged" in await station.fail("fetch", "rows")
        assert "is damaged" in station.damage

    visit(node, scenario)


@with_restic
def test_unreadable_directory_fails_the_list(node):
    (node.data / "sub").mkdir()
    (node.data / "sub/file").write_text("2")
    node.back_up()
    tree = json.loads(node.restic("snapshots", "--json"))[0]["tree"]
    for _ in range(2):
        tree = json.loads(node.restic("cat", "blob", tree))["nodes"][-1]["subtree"]
    (index,) = node.restic("list", "index").split()
    packs = json.loads(node.restic("cat", "index", index))["packs"]
    ((pack, offset),) = ((p["id"], b["offset"]) for p in packs for b in p["blobs"] if b["id"] == tree)
    path = node.root / "backups/db/data" / pack[:2] / pack
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.seek(offset + 20)
        file.write(b"oops")

    async def scenario(station):
        assert "is damaged" in await station.fail("files")
        assert station.damage

    visit(node, scenario)


@with_restic
def test_wrong_password_and_absent_directory_are_explained(node):
    node.back_up()

    async def scenario(station):
        message = await station.fail("files")
        assert "on host1: wrong password" in message
        assert "hunter2" not in message
        shutil.rmtree(node.root / "backups")
        assert "mount their directory there" in await station.fail("fetch", "rows")
        assert not station.damage

    visit(node, scenario, "hunter2")


@with_restic
def test_hanging_storage_ends_the_download(node, monkeypatch):
    (node.data / "rows").write_bytes(os.urandom(100_000))
    node.back_up()
    pack = max((node.root / "backups/db/data").glob("*/*"), key=lambda path: path.stat().st_size)
    pack.unlink()
    os.mkfifo(pack)  # opening it blocks
    monkeypatch.setattr(backup_files, "READ_TIMEOUT_S", 15)

    async def scenario(station):
        assert "has sent no data for 15 s" in await station.fail("fetch", "rows")
        assert not station.damage

    visit(node, scenario)
    assert not Path(f"/proc/self/task/{os.getpid()}/children").read_text()


@pytest.mark.parametrize(
    ("verb", "body"),
    [
        ("fetch", b"b\r\n\1\0\0\0\0\0\0\3abc\r\n"),
        ("fetch", b"a\r\n\1\0\0\0\0\0\0\2ab\r\n0\r\n\r\n"),
        ("files", b""),
    ],
)
def test_response_that_breaks_off_is_a_failure(tmp_path, verb, body):
    head = (
        "HTTP/1.1 200 OK|Transfer-Encoding: chunked|Swarm-Min-Level: 99|"
        "Swarm-File-Size: 3|Swarm-Backup: 1|Swarm-Backup-At: 1||"
    )
    with socket.create_server(str(tmp_path / "api"), family=socket.AF_UNIX) as server:

        def respond():
            with server.accept()[0] as connection:
                connection.recv(4096)
                connection.sendall(head.replace("|", "\r\n").encode() + body)

        threading.Thread(target=respond, daemon=True).start()
        result = asyncio.run(run_swarmctl(tmp_path / "api", tmp_path, verb, "db", "rows"))
    assert (result.returncode, "download" in result.stderr) == (2, True), result.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["api"]
