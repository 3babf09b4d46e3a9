"""A stand-in for the daemon, run inside a host of the lab: a ``HostNetwork`` driven by JSON lines on stdin.

Killing it is killing the daemon; starting another one is upgrading it.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import os
import socket
import sys
from pathlib import Path
from typing import Any

import msgspec

from swarm_agent.core.network.host.reconciler import HostNetwork
from swarm_agent.core.network.kernel import namespaces, nft, nft_batch
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.model.contract import AttachRequest, NetworkView
from swarm_agent.core.network.state_files import StateFiles

CONTROL_PORTS = (2377, 2378, 7946)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("engine", timeout=120)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def engine_request(path: str, method: str, target: str, body: Any = None) -> tuple[int, Any]:
    connection = _UnixConnection(path)
    try:
        headers = {"Content-Type": "application/json"} if body is not None else {}
        connection.request(method, target, json.dumps(body) if body is not None else None, headers)
        answer = connection.getresponse()
        data = answer.read()
    finally:
        connection.close()
    return answer.status, json.loads(data) if data.strip() else None


def is_stale(path: str) -> bool:
    """Return whether a manager answers reads from its local state, because it has no leader."""
    connection = _UnixConnection(path)
    try:
        connection.request("GET", "/nodes")
        return connection.getresponse().getheader("Swarm-Stale") is not None
    finally:
        connection.close()


class UnixEngine:
    def __init__(self, path: str) -> None:
        self._path = path

    async def request(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        return await asyncio.to_thread(engine_request, self._path, method, path, body)


def die_before(act: int) -> None:
    """Every message to the kernel and every rule transaction is an act; this process ends before that one."""
    left = act

    def counted(call: Any) -> Any:
        def counting(*arguments: Any) -> Any:
            nonlocal left
            left -= 1
            if left < 0:
                os._exit(9)
            return call(*arguments)

        return counting

    Netlink.send = counted(Netlink.send)  # type: ignore[method-assign]  # in this process alone
    nft_batch.commit = counted(nft_batch.commit)
    namespaces.make = counted(namespaces.make)
    namespaces.set_sysctl = counted(namespaces.set_sysctl)
    nft.Nft.run = counted(nft.Nft.run)  # type: ignore[method-assign]  # as above


def record_messages():
    """Return a list that collects every netlink change that this process sends."""
    sent, send = [], Netlink.send

    def recording(self, messages):
        batch = list(messages)
        sent.extend(batch)
        return send(self, batch)

    Netlink.send = recording
    return sent


async def main(engine: str, state: str, cut: str) -> None:
    network = HostNetwork(
        UnixEngine(engine),
        StateFiles(Path(state)),
        control_ports=CONTROL_PORTS,
        source_guard=False if Path(state).with_name("no-source-guard").exists() else None,
    )
    loop = asyncio.get_running_loop()
    sent = record_messages()
    while line := await loop.run_in_executor(None, sys.stdin.readline):
        call, argument = json.loads(line)
        begun = loop.time()
        if call == "apply" and cut != "0":
            die_before(int(cut))
        try:
            result: Any = None
            if call == "apply":
                view = msgspec.convert(argument, NetworkView)
                await network.apply(view)
                if await network.sync_engine():
                    await network.apply(view)
            elif call == "apply_only":  # as the agent does, which syncs the engine in the background
                await network.apply(msgspec.convert(argument, NetworkView))
            elif call == "attach":
                result = await network.attach(msgspec.convert(argument, AttachRequest))
            elif call == "watch":  # whether it looks after the host by itself
                repairs = network._repair_loop
                await (repairs.start(network._s.news.fileno()) if argument else repairs.stop())
            elif call == "count_messages":  # since the last such call
                result = len(sent)
                sent.clear()
            elif call == "recheck":
                await network.recheck(full=argument is not False)
            elif call == "trouble":
                result = network.trouble()
            elif call == "missing":
                result = await network.missing(argument)
            elif call == "use_key":
                network.use_key(bytes.fromhex(argument))
            elif call == "detach":
                await network.detach(argument)
            else:
                result = await getattr(network, call)()
            answer = {"result": msgspec.to_builtins(result), "seconds": loop.time() - begun}
        except Exception as error:  # noqa: BLE001 - whatever it is, the test shall see it
            answer = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:4]))
