"""Our swarm against a running Docker Swarm."""

import os

import pytest

from tests.parity import session, suite
from tests.parity.compare import ends_sequence
from tests.parity.sequences import BATCH

pytestmark = pytest.mark.part("cluster-parity")

FIRST = int(os.environ.get("SWARM_PARITY_SEED", "100"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("SWARM_PARITY_SEQUENCES", "20")))
BATCHES = [[s for s in SEEDS if s // BATCH == batch] for batch in sorted({s // BATCH for s in SEEDS})]


@pytest.mark.parametrize("case", [*suite.SCENARIOS, *BATCHES], ids=lambda case: suite.list_names(case)[0])
def test_results_match_docker(docker, ours, case, tmp_path):
    expected = suite.run(docker, case)
    suite.save(expected, tmp_path / "docker")
    results = suite.run(ours, case, expected)
    suite.save(results, tmp_path / "ours")
    suite.check(expected, results)
    ended = [
        n for n, steps in expected.items() if any(ends_sequence(f"{n}/{k}", v) for k, v in steps.items())
    ]
    print(f"{len(ended)} of {len(expected)} ended early at a failure of Docker: {ended}")
    assert len(ended) <= len(expected) / 2, "too few sequences were compared in full"


def test_planted_faults_are_caught(ours, monkeypatch):
    """The tunnel between the hosts is blocked, and services lose settings on their way to the swarm."""
    request = ours[1].request

    def drop_settings(method, path, body=None):
        if path == "/services/create":
            for key in ("Sysctls", "Hosts", "Env"):
                body["TaskTemplate"]["ContainerSpec"].pop(key, None)
            for network in body["TaskTemplate"]["Networks"] or ():
                network.pop("Aliases", None)
        return request(method, path, body)

    monkeypatch.setattr(ours[1], "request", drop_settings)
    monkeypatch.setattr(session, "CONVERGE_S", 0)
    expected = suite.load("tasks")
    chain = "chain input { type filter hook input priority -10; udp dport 7947 drop; }"
    ours[2].space.run("nft", f"table ip planted {{ {chain}; }}")
    try:
        results = suite.run(ours, "tasks", expected)
    finally:
        ours[2].space.run("nft", "delete table ip planted")
    with pytest.raises(AssertionError) as caught:
        suite.check(expected, results)
    for path in ("full/sysctl", "full/hosts", "full/environment", "mesh/www", "mesh/connect full"):
        assert path in str(caught.value)
