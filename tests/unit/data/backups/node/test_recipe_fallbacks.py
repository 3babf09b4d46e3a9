"""A Redis container that lacks programs or capabilities, with the real recipe, freezer and restic."""

import contextlib
import os
import tempfile
from pathlib import Path

import pytest

from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.data.backups.methods.methods import STOP
from swarm_agent.data.node.processes import VolumeError
from tests.lib.live_backups import USER
from tests.unit.data.backups.node.test_server_layouts import ServerNode

pytestmark = pytest.mark.host

# As docker exec with cap_drop: [ALL]. Like that, env exits with 127 if it finds no shell.
DOCKER = """#!/bin/bash
shift 2
while [[ $1 == -* ]]; do [[ $1 != --user=* ]] || user=${1#*=}; shift; done
exec setpriv --bounding-set=-all ${user:+--reuid=${user%:*}} env PATH=${0%/*}/../image "${@:2}"
"""
CLIENT = """#!/bin/sh
case $3 in ping) echo PONG ;; --rdb) printf dumped >"$4" ;; esac
"""


@pytest.fixture
def node(monkeypatch):
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # the data's owner must reach it
        root.chmod(0o755)
        node, image = ServerNode(root, monkeypatch), root / "image"
        image.mkdir()
        for name in ("sh", "sed", "rm", "mkdir", "ln", "tar"):
            (image / name).symlink_to(f"/bin/{name}")
        for name, text in (("redis-cli", CLIENT), ("redis-server", "#!/bin/sh\n: >up; exec sleep 600")):
            (image / name).write_text(text)
            (image / name).chmod(0o755)
        (root / "bin/docker").write_text(DOCKER)
        (node.data / "dump.rdb").write_text("saved")
        env = {"PATH": f"{image}:{os.defpath}"}
        stack.enter_context(node.serve(["redis-server"], {}, env, (node.data / "up").exists))
        yield node


def test_owner_dumps_the_data_that_root_cannot_reach(node):
    assert node.run("backup").backups[0].fallback == ""
    assert b"dumped" in node.restic("dump", "latest", "dump")


@pytest.mark.parametrize(
    "missing", ["sh", pytest.param("redis-cli", marks=pytest.mark.part("backup-methods"))]
)
def test_image_without_a_program_gets_a_copy_of_one_instant(node, missing):
    (node.root / "image" / missing).unlink()
    (node.data / "appendonly.aof").write_text("logged")
    (backup,) = node.run("backup").backups
    assert backup.instant.reason.startswith("Redis cannot be dumped")
    assert backup.fallback == node.run("list-backups").backups[0].fallback == "instant"
    node.restore()
    assert (node.data / "appendonly.aof").read_text() == "logged"


@pytest.mark.part("backup-methods")
def test_container_with_a_user_does_not_become_another_one(node):
    node.engine.container["Config"]["User"] = str(USER - 1)
    (node.data / "appendonly.aof").touch()
    assert "Permission denied" in node.run("backup").backups[0].instant.reason


@pytest.mark.part("backup-methods")
def test_other_failure_of_the_dump_fails_the_backup(node):
    (node.root / "image/redis-cli").write_text("#!/bin/sh\necho NOAUTH")
    with pytest.raises(VolumeError, match="cannot log in") as raised:
        node.back_up()
    assert STOP in redact(str(raised.value))


@pytest.mark.parametrize("has_old_log", [False, True])
def test_server_without_a_log_has_no_fallback(node, has_old_log):
    (node.root / "image/sh").unlink()
    if has_old_log:
        node.engine.container["Config"]["Cmd"] += ["--appendonly", "no"]
        (node.data / "appendonly.aof").touch()
    with pytest.raises(VolumeError, match=r"Redis cannot be dumped.*would lack the data") as raised:
        node.back_up()
    assert (STOP in redact(str(raised.value)), "appendonly" in str(raised.value)) == (True, False)


def test_owner_dumps_the_mariadb_that_root_cannot_read(node):
    node.engine.container["Config"]["Cmd"][:] = ["mariadbd", f"--datadir={node.data}"]
    (node.data / "ibdata1").touch(0o600)
    os.chown(node.data / "ibdata1", USER, USER)
    for name, script in (("mariadb", ""), ("mariadb-backup", "/usr/bin/id -u")):
        (node.root / "image" / name).write_text(f"#!/bin/sh\n{script}")
        (node.root / "image" / name).chmod(0o755)
    assert node.run("backup").backups[0].fallback == ""
    assert int(node.restic("dump", "latest", "dump")) == USER
