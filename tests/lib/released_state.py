"""Loads the fixtures that released commits wrote (tests/fixtures/releases)."""

import asyncio
import lzma

import msgspec

from devtools.released import FIXTURES
from tests.lib.fake_engine import Container

RELEASES = sorted(path.name.partition(".")[0] for path in FIXTURES.glob("*.xz"))


class RecordedContainer(Container):
    pid = 0  # as recorded: a different one would count as a restart


def load_fixture(release):
    return msgspec.msgpack.decode(lzma.decompress((FIXTURES / f"{release}.msgpack.xz").read_bytes()))


def write_files(directory, files):
    for name, data in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(data)


async def resume_swarm(cluster, fixture, downtime_s=1):
    """Start this release on the recorded hosts."""
    await asyncio.sleep(fixture["time"] + downtime_s)
    statuses = (task["Status"].get("ContainerStatus", {}) for task in fixture["api"]["/tasks"])
    pids = {status.get("ContainerID"): status.get("PID", 0) for status in statuses}
    for name, recorded in fixture["hosts"].items():
        host = cluster.add_host(name)
        await host.stop()
        write_files(host.directory, recorded["files"])
        if recorded["raft"]:
            (host.directory / "raft").mkdir()
            host.open_disk(host.directory / "raft").close()
        for file, data in recorded["raft"].items():
            host.raft_disk().replace(file, data)
        host.engine.images.update(host.engine.registry)
        for id_, container_name, body, status in recorded["containers"]:
            container = host.engine.containers[container_name] = RecordedContainer(id_, container_name, body)
            container.status, container.pid = status, pids.get(id_, 0)
    for host in cluster.hosts.values():
        host.start()
    await cluster.any_leader()
