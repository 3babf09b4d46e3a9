"""``swarmctl cp`` with real engines and BusyBox, through a manager to a task on a worker."""

import random
import subprocess
import sys
import tarfile

import pytest

from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import SHELL, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-api")]
DATA = random.Random(1).randbytes(8_000_000)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("lab"), (1, 2)) as made:
        host = made[1]
        host.swarm("swarm", "init", "--advertise-addr", host.address)
        token = host.swarm("swarm", "join-token", "-q", "worker").strip()
        made[2].swarm("swarm", "join", "--token", token, f"{host.address}:2377")
        run(made, "exec", "--allow")
        yield made


def create(lab, name, *options):
    lab[1].swarm(
        *("service", "create", "-d", "--no-resolve-image", "--stop-grace-period=0s", f"--name={name}"),
        *(f"--mount=src={name},dst=/data", f"--constraint=node.id=={lab.node_id(2)}", *options),
        *(SHELL, "/bin/sleep", "1000"),
    )
    lab.running(1, name, 1)


def build_command(lab, *words):
    return [sys.executable, "-m", "swarm_agent.cli", "--socket", lab[1].socket, *words]


def run(lab, *words, code=0):
    """Return the output or, after an expected failure, the errors."""
    done = subprocess.run(
        build_command(lab, *words), cwd=ROOT, input=b"", capture_output=True, timeout=180, check=False
    )
    assert done.returncode == code, done.stderr
    return done.stderr if code else done.stdout


@pytest.fixture
def source(tmp_path):
    folder = tmp_path / "source"
    (folder / "sub").mkdir(parents=True)
    (folder / "sub/large").write_bytes(DATA)
    (folder / "sub/large").chmod(0o664)
    (folder / "small").write_text("kept")
    (folder / "link").symlink_to("../outside")
    return folder


@pytest.mark.parametrize("name", ["running", "stopped"])
def test_folder_is_copied_in_and_out(lab, source, tmp_path, name):
    create(lab, name)
    if name == "stopped":
        run(lab, "stop", name)
        assert b"would be lost" in run(lab, "cp", source, f"{name}:/", code=2)
    for _ in range(2):  # the second copy replaces files
        run(lab, "cp", source, f"{name}:/data")
    run(lab, "cp", f"{name}:data/source", tmp_path / "back")
    subprocess.run(["diff", "-r", "--no-dereference", source, tmp_path / "back"], check=True)
    assert (tmp_path / "back/sub/large").stat().st_mode & 0o777 == 0o664
    run(lab, "start", name)
    assert run(lab, "exec", name, "cat", "/data/source/small") == b"kept"


def test_full_disk_keeps_the_existing_file(lab, source):
    create(lab, "full", "--mount=type=tmpfs,dst=/small,tmpfs-size=1m")
    run(lab, "cp", source / "small", "full:/small/file")
    assert b"No space left" in run(lab, "cp", source / "sub/large", "full:/small/file", code=2)
    assert run(lab, "exec", "full", "sh", "-c", "ls -A /small; cat /small/file") == b"file\nkept"


def test_killed_client_keeps_the_existing_file(lab, source):
    def list_files():
        return run(lab, "exec", "killed", "busybox", "ls", "-A", "/data").split()

    create(lab, "killed")
    run(lab, "cp", source / "small", "killed:/data/file")
    info = tarfile.TarInfo("file")
    info.size = 2 * len(DATA)
    with subprocess.Popen(
        build_command(lab, "cp", "-", "killed:/data"), cwd=ROOT, stdin=subprocess.PIPE
    ) as client:
        client.stdin.write(info.tobuf() + DATA)
        client.stdin.flush()
        until(lambda: len(list_files()) == 2, "the partial copy", 60)
        client.kill()
    until(lambda: list_files() == [b"file"], "the removal of the partial copy", 60)
    assert run(lab, "exec", "killed", "cat", "/data/file") == b"kept"


def test_image_without_a_shell_is_explained(lab, source):
    create(lab, "bare", "--env=PATH=/nowhere")
    assert b"cp needs sh, tar" in run(lab, "cp", source, "bare:/data", code=2)
    run(lab, "stop", "bare")
    assert b"cp needs sh, tar" in run(lab, "cp", "bare:/data", source, code=2)
