"""Half failures of a simulated host: the agent keeps sending heartbeats, but tasks cannot start there."""

import shutil
from copy import deepcopy
from typing import NamedTuple

from swarm_agent.core.objects.stored.conditions import (
    ENGINE_DISK,
    ENGINE_FAILING,
    ENGINE_UNAVAILABLE,
    NETWORK_UNAVAILABLE,
)


class HostFault(NamedTuple):
    """``switches``: of ``EngineFaults``. ``idle``: whether the condition appears without any task's start."""

    switches: dict
    condition: str
    idle: bool = True

    def inject(self, host):
        for name, value in self.switches.items():
            setattr(host.engine.faults, name, value)
        if host.engine.faults.down:
            host.engine.go_down()

    def repair(self, host):
        healthy = type(host.engine.faults)()
        for name in self.switches:
            setattr(host.engine.faults, name, getattr(healthy, name))


FAULTS = {
    "engine-stopped": HostFault({"down": True}, ENGINE_UNAVAILABLE),
    "engine-frozen": HostFault({"frozen": True}, ENGINE_UNAVAILABLE),
    "engine-and-shims-killed": HostFault({"down": True, "shims_lost": True}, ENGINE_UNAVAILABLE),
    "containerd-hung": HostFault({"containerd_hung": True}, ENGINE_UNAVAILABLE),
    "runtime-hung": HostFault({"runtime_hung": True}, ENGINE_FAILING, idle=False),
    "runtime-missing": HostFault(
        {"start_error": 'exec: "runc": executable file not found in $PATH'}, ENGINE_FAILING, idle=False
    ),
    "pids-exhausted": HostFault(
        {"start_error": "fork/exec: resource temporarily unavailable"}, ENGINE_FAILING, idle=False
    ),
    "netd-down": HostFault({"netd_error": "swarm.sock: connection refused"}, NETWORK_UNAVAILABLE),
    "disk-full": HostFault({"disk_free": 200 << 10}, ENGINE_DISK),
    "disk-read-only": HostFault({"read_only": True}, ENGINE_DISK),
}


async def clone(c, name, new="copy", **settings):
    """Start a host from a copy of another one's disk."""
    host = c.add_host(new)
    await host.kill()
    shutil.copytree(c[name].directory, host.directory, dirs_exist_ok=True)
    for number, disk in c[name]._disks.items():
        host._disks[number] = deepcopy(disk, {id(disk._process): None})
    host.settings = {key: value or host.addr for key, value in settings.items()}
    host.start()
    return host
