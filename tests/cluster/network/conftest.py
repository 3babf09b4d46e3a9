from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.network.lab import Cluster, lab


@pytest.fixture(scope="session")
def engine_needed() -> None:
    if not shutil.which("dockerd"):
        pytest.skip("needs dockerd (package docker.io)")


@pytest.fixture(scope="module")
def three(engine_needed: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with lab(tmp_path_factory.mktemp("swnet"), (1, 2, 3)) as cluster:
        yield cluster


@pytest.fixture
def two(engine_needed: None, tmp_path: Path) -> Iterator[Cluster]:
    with lab(tmp_path, (1, 2)) as cluster:
        yield cluster
