"""Connects all features to a simulated host. Only a host that runs them imports this module."""

import asyncio
from pathlib import Path

from swarm_agent import daemon
from swarm_agent.images.disk import BlobDisk
from swarm_agent.wiring.environment import FeatureEnvironment


class SimBlobDisk(BlobDisk):
    """Real files without threads. The host sets the free space and the latency."""

    def __init__(self, host, folder):
        super().__init__(folder)
        self._host = host

    async def _execute(self, work):
        await asyncio.sleep(self._host.image_delay_s)
        return work()

    def measure_free(self):
        return self._host.image_space


def build_extensions(host):
    outside = FeatureEnvironment(
        image_disk=lambda folder: SimBlobDisk(host, folder),
        listen_on_loopback=host.engine.loopback.listen,
        read_registry_facts=host.engine.read_registry_facts,
        transmit=lambda request: host.transmit(request),  # noqa: PLW0108 - replaced while it runs
        run_certificate_job=lambda job: host.run_certificate_job(job),  # noqa: PLW0108
        disk_survey=lambda _: lambda: asyncio.sleep(0, ()),
        read_firewall=lambda: asyncio.sleep(0, host.firewall),
        take_probe_step=lambda job: asyncio.sleep(5, host.name.encode() + b": " + job),
        inspect_path=host.inspect_path,
        read_mounted=lambda: host.mounted,
        folders=host.folders,
        mount_folders=host.files,
        volume_tools=lambda *_: host.volumes.list_tools() if host.volumes else (),
        volume_pool=lambda _: host.volumes and host.volumes.read_pool,
        volume_executor=lambda: host.volumes,
        proxy_directory=Path("/nonexistent"),
        connect=host.connect,
        send_request=host.send_request,
    )
    return daemon.build_extensions(outside)
