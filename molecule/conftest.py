"""The hosts that molecule made, and the swarm that site.yml made of them."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from devtools.hosts import engine
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.runs import copy_checkout
from devtools.hosts.swarm import Swarm, play

PROGRESS = ROOT / ".cache/logs/molecule" / f"{os.environ.get('MOLECULE_SCENARIO_NAME', 'pytest')}.log"


def pytest_collection_finish(session: pytest.Session) -> None:
    PROGRESS.parent.mkdir(parents=True, exist_ok=True)
    PROGRESS.write_text(f"{len(session.items)} tests\n")


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Log each result at once, because Molecule shows pytest's output only at the end."""
    with PROGRESS.open("a") as log:
        if report.when == "call" or not report.passed or report.duration >= 1:
            print(f"{report.duration:6.1f} s {report.when:8} {report.outcome:7} {report.nodeid}", file=log)
        if report.failed:
            print(report.longreprtext, report.capstdout, report.capstderr, sep="\n", file=log)


@pytest.fixture(scope="session")
def hosts() -> HostSet:
    return HostSet(
        engine.start(), TEST_PREFIX, ipaddress.IPv4Network(TEST_SUBNET), ROOT / ".cache" / TEST_PREFIX
    )


@pytest.fixture(scope="session")
def swarm(hosts: HostSet) -> Swarm:
    return Swarm(hosts)


@pytest.fixture(scope="session")
def inventory(hosts: HostSet) -> Path:
    return hosts.directory / "inventory"


@pytest.fixture(scope="session")
def other_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return copy_checkout(tmp_path_factory.mktemp("other"), "another version\n", "py.typed")


@pytest.fixture
def reconverge(inventory: Path) -> Iterator[None]:
    """Run site.yml after the test, so that the next one finds nothing to change."""
    yield
    done = play(inventory)
    assert done.code == 0, done.said
