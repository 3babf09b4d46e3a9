"""Peers that leave traffic unanswered are probed, and avoided only if the probes fail too."""

import asyncio
import contextlib
import math

import msgspec
import pytest

from swarm_agent.network.host.probe import Prober
from swarm_agent.network.model.contract import NetworkView, Peer
from tests.lib.virtual_loop import run

VIEW = NetworkView("n1", 1, "192.0.2.1", tuple(Peer(f"n{n}", n, f"192.0.2.{n}") for n in (1, 2, 3)))
OWN, PEER = VIEW.underlay.gateway(1), VIEW.underlay.gateway(2)


class Network:
    def __init__(self, latencies):
        self.latencies, self.probes, self.changes, self._responses = latencies, [], [], {}
        self.reports = asyncio.Queue()
        self.prober = Prober(lambda: self, lambda peers: self.changes.append(peers.avoided))

    def ask(self, address, size=0):
        self.probes.append(address)
        if (latency := self.latencies.get(address, 0)) < math.inf:
            asyncio.get_running_loop().call_later(latency, lambda: self._responses.update({address: latency}))

    def answered(self):
        found, self._responses = self._responses, {}
        return found

    def close(self):
        pass

    async def watch(self):
        while isinstance(report := await self.reports.get(), str):
            yield report
        raise report

    async def report(self, seconds, address="192.0.2.2"):
        self.reports.put_nowait(address)
        await asyncio.sleep(seconds)


@contextlib.asynccontextmanager
async def monitored(latencies):
    network = Network(latencies)
    network.prober.peers(VIEW)
    task = asyncio.create_task(network.prober.monitor.run(network.watch))
    yield network
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


def test_nothing_is_probed_without_a_report_about_a_peer():
    async def main():
        async with monitored({PEER: math.inf}) as network:
            await network.report(60, "192.0.2.99")
            assert network.probes == []

    run(main())


@pytest.mark.parametrize("end", ["responds", "is removed"])
def test_silent_peer_is_avoided_until_it(end):
    async def main():
        async with monitored({PEER: math.inf}) as network:
            await network.report(0.45)
            assert network.changes == [{"n2"}]
            network.prober.peers(VIEW)
            await network.report(60)
            assert len(network.probes) < 40
            if end == "responds":
                network.latencies.clear()
            else:
                network.prober.peers(msgspec.structs.replace(VIEW, peers=()))
            await asyncio.sleep(2.2)
            assert network.changes == [{"n2"}, set()]

    run(main())


@pytest.mark.parametrize(
    ("latencies", "changes"),
    [({}, []), ({PEER: 0.3}, []), ({PEER: 0.65}, [{"n2"}, set()]), ({PEER: math.inf, OWN: math.inf}, [])],
    ids=["one-way traffic", "distant", "very distant", "ICMP is filtered"],
)
def test_working_peer_does_not_flap(latencies, changes):
    async def main():
        async with monitored(latencies) as network:
            for _ in range(10):
                await network.report(5)
            assert PEER in network.probes
            assert network.changes == changes

    run(main())


def test_unavailable_reports_are_logged(caplog):
    async def main():
        async with monitored({}) as network:
            await network.report(1, OSError("no NFLOG"))

    run(main())
    assert "only the leader detects lost peers: no NFLOG" in caplog.text


def test_peer_is_no_longer_avoided_after_the_reports_fail():
    async def main():
        async with monitored({PEER: math.inf}) as network:
            await network.report(1)
            await network.report(1, OSError("netlink error"))
            assert network.changes == [{"n2"}, set()]

    run(main())
