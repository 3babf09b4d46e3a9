"""The hosts that molecule made, and the swarm that site.yml made of them."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from pathlib import Path

import pytest

from devtools.hosts import engine
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.runs import copy_checkout
from devtools.hosts.swarm import Swarm, play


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
