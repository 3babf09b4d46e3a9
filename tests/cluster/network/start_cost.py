"""Counts the work of one task's start and end. It runs inside a host, and takes the engine's part itself."""

import asyncio
import hashlib
import json
import sys
from pathlib import Path
from unittest import mock

from swarm_agent.core.network.host.reconciler import HostNetwork
from swarm_agent.core.network.host.repair_loop import RepairLoop
from swarm_agent.core.network.kernel import links, namespaces, netlink, nft, veth
from swarm_agent.core.network.kernel.netlink_format import (
    IFLA_NET_NS_FD,
    RTM_NEWLINK,
    Message,
    attribute,
    ifinfo,
    mac_of,
    u32,
)
from swarm_agent.core.network.model.contract import (
    NODE_NETWORK_ID,
    Endpoint,
    NetworkView,
    Overlay,
    TaskAddress,
)
from swarm_agent.core.network.state_files import EndpointEntry, NetworkEntry, StateFiles
from tests.lib.subnets import a_subnet
from tests.unit.core.network.contract import ScriptedEngine

COUNTED = {
    "links": (netlink, "read_link"),
    "listings": (netlink.Netlink, "links"),
    "programs": (nft.Nft, "_call"),
    "node repairs": (links, "make_node"),
    "overlay repairs": (links, "make_overlay"),
}


def build_view(tasks):
    return NetworkView(
        "n1",
        1,
        "10.92.0.1",
        overlays=(Overlay("app", "app", 4097, (a_subnet("10.50.0.0/24"),)),),
        endpoints=tuple(
            Endpoint("app", f"t{n}", f"s.{n}", "s", "s", "n1", f"10.50.0.{n + 2}", (), True)
            for n in range(tasks)
        ),
        local=tuple(TaskAddress(f"t{n}", f"10.240.4.{n + 2}", ("app",)) for n in range(tasks)),
    )


def connect(files, network_id, address, sandbox):
    """Create an endpoint as netd does, move it into the sandbox as the engine does, and return its id."""
    key, path = hashlib.sha256(address.encode()).hexdigest(), namespaces.path_of(sandbox)
    endpoint = EndpointEntry(key, network_id, address, mac_of(address), sandbox=str(path), exempt=False)
    files.put(key, endpoint)
    name = veth.join(files.get(NetworkEntry, network_id), endpoint)
    with netlink.Netlink() as host, path.open() as target:
        body = ifinfo(host.index(name)) + attribute(IFLA_NET_NS_FD, u32(target.fileno()))
        host.do(Message(RTM_NEWLINK, 0, body, "move", name))
    with namespaces.entered(sandbox), netlink.Netlink() as inside:
        inside.set_link(name)
    return key


async def check(network):
    """Do what the repair loop does after a notification."""
    found = await network._run(lambda: network._look(thorough=False))
    assert not found.troubles
    return found.gone


async def start_task(network, files, number):
    await network.apply(build_view(number + 1))
    namespaces.make(f"task{number}")
    addresses = {NODE_NETWORK_ID: f"10.240.4.{number + 2}", "app": f"10.50.0.{number + 2}"}
    endpoints = {id_: connect(files, id_, address, f"task{number}") for id_, address in addresses.items()}
    await network.finish()
    assert not await network.missing(endpoints)
    assert not await check(network)
    return endpoints


async def count_start(network, files, number):
    spies = {
        name: mock.patch.object(owner, key, autospec=True, side_effect=getattr(owner, key)).start()
        for name, (owner, key) in COUNTED.items()
    }
    endpoints = await start_task(network, files, number)
    veth.leave(files.get(NetworkEntry, "app"), endpoints["app"])
    assert await check(network) == {veth.port_name(endpoints["app"])}
    mock.patch.stopall()
    return {name: spy.call_count for name, spy in spies.items()}


async def main(folder, *sizes):
    """Print the counts of five starts at each size."""
    files, counts, tasks = StateFiles(Path(folder)), [], 0
    network = HostNetwork(ScriptedEngine(), files)
    with mock.patch.object(RepairLoop, "start"):  # its timers would make the counts vary
        await network.start()
    for size in map(int, sizes):
        for number in range(tasks, size):
            await start_task(network, files, number)
        tasks = size + 5
        counts.append([await count_start(network, files, number) for number in range(size, tasks)])
    await network.stop()
    print(json.dumps(counts))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
