"""What a node finds out before a volume is used or backed up, with real engines and restic."""

import asyncio
import contextlib

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.data.backups.node import lookup
from swarm_agent.data.node.processes import VolumeError
from tests.cluster.network.lab import run
from tests.cluster.swarm_lab import SHELL
from tests.cluster.test_volume_steps import new_step, nodes  # noqa: F401
from tests.lib.local_backups import release  # noqa: F401

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]
PG = "/var/lib/postgresql"


@contextlib.contextmanager
def start(node, step, target, *options):
    mount = f"{step.volume}:{target}"
    container = node.docker("run", "-d", "--net=none", "-v", mount, *options, SHELL, "sleep", "600").strip()
    try:
        yield replace(step, container=container)
    finally:
        node.docker("rm", "-fv", container)


def inspect(node, step):
    found = node.do("inspect", step).outside
    assert node.do("check", step, operation="backup", inspects=True).outside == found
    return [(one.path, one.kind, one.relation, one.has_data, one.replaces) for one in found]


@pytest.mark.parametrize(
    ("declared", "target", "files", "expected"),
    [
        ([f"{PG}/data"], f"{PG}/data", [f"{PG}/data/f"], []),
        ([f"{PG}/data"], PG, [f"{PG}/data/base/f"], [(f"{PG}/data", "anonymous", "inside", True, True)]),
        ([f"{PG}/data"], PG, [f"{PG}/own/f"], [(f"{PG}/data", "anonymous", "inside", False, False)]),
        ([PG], f"{PG}/data", [f"{PG}/18/docker/f"], [(PG, "anonymous", "around", True, True)]),
        ([PG], f"{PG}/data", [f"{PG}/data/f"], [(PG, "anonymous", "around", False, False)]),
        (["/data/db", "/data/configdb"], "/data/db", ["/data/db/f"], []),
        (["/data"], "/database", ["/data/dump.rdb"], [("/data", "anonymous", "elsewhere", True, True)]),
    ],
    ids=["exact", "postgres-17", "unused", "postgres-18", "unused-parent", "mongo", "redis"],
)
def test_volumes_of_an_image_are_found(nodes, declared, target, files, expected):  # noqa: F811
    for node in nodes:  # Engine 20.10 and 28
        step = new_step(False)
        image = f"test.invalid/{step.volume}:1"
        source = node.docker("create", SHELL, "true").strip()
        node.docker("commit", *(f"--change=VOLUME {path}" for path in declared), source, image)
        mount = f"{step.volume}:{target}"
        container = node.docker("run", "-d", "--net=none", "-v", mount, image, "sleep", "600").strip()
        try:
            for file in files:
                node.docker(
                    "exec", container, "sh", "-c", f"mkdir -p {file.rpartition('/')[0]}; echo >{file}"
                )
            assert inspect(node, replace(step, container=container)) == expected
        finally:
            node.docker("rm", "-fv", container, source)
        assert node.do("inspect", step, container=container).outside is None


def test_other_mounts_inside_a_volume_are_found(nodes, tmp_path):  # noqa: F811
    node, step = nodes[0], new_step(False)
    point = node.create(step) / "a disk"
    point.mkdir()
    options = [
        "-v",
        f"{tmp_path}:/v/bind",
        "-v",
        f"{tmp_path}:/v/ro:ro",
        "-v",
        "other:/v/named",
        "--tmpfs=/v/t",
    ]
    with start(node, step, "/v", *options) as step:
        run("mount", "-t", "tmpfs", "tmpfs", str(point))
        try:
            found = [place[:2] for place in inspect(node, step)]
        finally:
            run("umount", str(point))
    assert found == [("/v/bind", "bind"), ("/v/named", "volume"), ("/v/a disk", "host")]


def test_lookup_tells_backups_from_their_absence(nodes, release, tmp_path):  # noqa: F811
    policy = BackupPolicy(repository=str(tmp_path / "backups"), secret="password", consistency="stop")
    step = new_step(False, backup=policy, password=b"right", operation="lookup")
    old, new = nodes

    with pytest.raises(VolumeError, match="mount or create it"):
        new.do("lookup", step)
    (tmp_path / "backups").mkdir()
    assert not new.do("lookup", step).backups
    assert not list((tmp_path / "backups").iterdir())
    (old.create(step) / "rows").write_text("1")
    old.do("check", step, operation="backup")
    assert not new.do("lookup", step).backups
    (stored,) = old.do("backup", step, operation="backup").backups

    assert [backup.id for backup in new.do("lookup", step).backups] == [stored.id]
    new.create(step)
    assert new.do("lookup", step).backups
    assert new.do("lookup", step, password=b"wrong").inaccessible
    assert not old.do("lookup", step).backups  # the volume has data there
    assert old.do("lookup", step, final=True).backups


@pytest.mark.parametrize("hangs", [False, True])
def test_lookup_in_unavailable_storage_fails(nodes, release, monkeypatch, hangs):  # noqa: F811
    monkeypatch.setattr(lookup, "TIMEOUT_S", 2.0)

    async def look_up():
        connections = []
        async with await asyncio.start_server(
            lambda *ends: connections.append(ends), "127.0.0.1", 0
        ) as server:
            location = f"rest:http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            if not hangs:
                server.close()
            policy = BackupPolicy(repository=location, secret="password")
            step = new_step(False, backup=policy, password=b"right", operation="lookup")
            try:
                await nodes[0].execute(replace(step, action="lookup"))
            finally:
                for _, writer in connections:
                    writer.close()

    with pytest.raises(VolumeError, match="cannot open repository"):
        asyncio.run(look_up())
