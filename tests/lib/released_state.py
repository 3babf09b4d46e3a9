"""Loads the fixtures that released commits wrote (tests/fixtures/releases)."""

import asyncio
import copy
import lzma
from pathlib import Path

import msgspec

from devtools.released import FIXTURES
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from tests.lib.fake_engine import Container, Program
from tests.lib.sim_acme import SimAcme
from tests.lib.sim_project import Storage
from tests.lib.sim_receivers import SimReceivers

RELEASES = sorted(path.name.partition(".")[0] for path in FIXTURES.glob("*.xz"))


class RecordedContainer(Container):
    pid = 0  # as recorded: a different one would count as a restart


def load_fixture(release):
    return msgspec.msgpack.decode(lzma.decompress((FIXTURES / f"{release}.msgpack.xz").read_bytes()))


def write_files(directory, files):
    for name, data in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(data)


def restore_data(host, recorded):
    """Give a host its volumes and directories, each with the mark that the recorder has written."""
    host.engine.volumes = copy.deepcopy(recorded["volumes"])
    for name, (mounts, volumes) in recorded["mounts"].items():
        host.engine.containers[name].mounts, host.engine.containers[name].volumes = mounts, volumes
    host.paths.update(recorded["paths"])
    host.files.folders.update({Path(path): mark for path, mark in recorded["folders"].items()})
    pool, snapshots, taken, read_only, last = recorded["pool"]
    host.volumes.restore_disk((pool, snapshots, map(tuple, taken), read_only, last))
    host.volumes.hangs.update(recorded["hangs"])


async def resume_swarm(cluster, fixture, downtime_s=1):
    """Start this release on the recorded hosts, except those that were down."""
    await asyncio.sleep(fixture["time"] + downtime_s)
    if "volume backups" in fixture:
        backups = msgspec.convert(fixture["volume backups"], dict[str, list[tuple[VolumeBackup, list]]])
        Storage(cluster).backups.update(backups)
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
        for image, paths in fixture.get("workloads", {}).get("images", {}).items():
            host.engine.registry[image] = Program(config={"Volumes": {path: {} for path in paths}})
        host.engine.images.update(host.engine.registry)
        for id_, container_name, body, status in recorded["containers"]:
            container = host.engine.containers[container_name] = RecordedContainer(id_, container_name, body)
            container.status, container.pid = status, pids.get(id_, 0)
        if "volumes" in recorded:
            host.run_certificate_job = SimAcme(host.now).run
            restore_data(host, recorded)
    SimReceivers(cluster)
    for name, host in cluster.hosts.items():
        if not fixture["hosts"][name].get("is_down"):
            host.start()
    await cluster.any_leader()
