"""``swarmctl doctor trace`` and the call behind it. What is concluded is in ``tests/unit/diagnostics/findings/test_trace.py``."""

from __future__ import annotations

from pathlib import Path

import pytest

from swarm_agent.core.objects.examination import Examination, PathReport, PortReport
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from tests.unit.core.api.backend_double import NODE_ID, House, play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, swarmctl, with_nodes
from tests.unit.diagnostics.api.test_mutes import exit_code

DNS = {
    **SPEC,
    "EndpointSpec": {"Ports": [{"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53}]},
}


def test_by_swarmctl(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home, DNS)
        (address, *_) = (task.node_address for task in home.backend.store.tasks.all())
        report = PortReport(backends=(address,))
        home.backend.diagnosis = Diagnosis((), {NODE_ID: Examination(port=report)})
        said = await swarmctl(home, capsys, "doctor", "trace", "203.0.113.7", "53/udp")
        assert home.backend.called[-1] == ("diagnose", ("udp", 53))
        assert said.splitlines() == [
            "      service web publishes port 53/udp on every node",
            "      host1: forwards the request to web.1 on host1",
            "      the tasks were not probed, because only tcp ports can be probed and this port is udp",
            "nothing stops the request",
        ]
        home.backend.diagnosis = Diagnosis((), {})
        code, said = await exit_code(home, capsys, "doctor", "trace", "203.0.113.7", "53")
        assert (code, said) == (3, "ENDS  no service publishes port 53/tcp\n")

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("path", "said"),
    [
        ("0/trace", "'0' is not the number of a port"),
        ("web/trace", "'web' is not the number of a port"),
        ("53/trace?protocol=icmp", "'icmp' is not tcp, udp or sctp"),
        ("53/trace?client=ann", "'ann' is not the IP address of a client"),
    ],
)
def test_what_is_no_request(tmp_path: Path, path: str, said: str) -> None:
    async def story(home: House) -> None:
        status, message = await home.refusal("GET", f"/swarm-agent/ports/{path}")
        assert (status, said in message) == (400, True), message

    play(tmp_path, story)


def test_paths_of_many_hosts_are_told_only_if_they_are_bad(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(home: House) -> None:
        with_nodes(home, "host2", "host3")
        good, bad = (
            PathReport(node_id=f"{number}" * 25, latency=latency, large=True)
            for number, latency in ((0, 0.0003), (1, None))
        )
        home.backend.diagnosis = Diagnosis((), {NODE_ID: Examination(paths=(good, bad))})
        table = await swarmctl(home, capsys, "net", "probe")
        assert table.splitlines()[1].split() == ["host1", "-", "0.30", "lost"]
        monkeypatch.setattr("swarm_agent.diagnostics.api.examination.MOST_PATHS", 1)
        told = await swarmctl(home, capsys, "net", "probe")
        assert told.splitlines() == ["1 of 6 paths are fine, 4 not measured", "host1 -> host3  lost"]

    play(tmp_path, story)
