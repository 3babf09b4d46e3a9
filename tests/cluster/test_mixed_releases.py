"""Managers of this release, upgraded one by one to one that knows a level more, and one taken back: real daemons, told by ``docker info``."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from functools import partial

import pytest

from swarm_agent.core.objects import features
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import IMAGE, Lab, swarm_lab
from tests.cluster.swarms import join_managers
from tests.lib import next_level

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.slow]

LATER = "tests.lib.next_level"
HELD = f"feature_level = {features.CURRENT}\n"


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with swarm_lab(tmp_path_factory.mktemp("levels")) as found:
        yield found


def restart(lab: Lab, number: int, module: str = "swarm_agent.daemon", more: str = "") -> None:
    lab[number].kill_agent(signal.SIGTERM)
    lab[number].start_agent(module=module, more=more)


def serves(lab: Lab, number: int) -> bool:
    return lab[number].call_api("GET", "/services")[0] == 200


def level(lab: Lab, on: int) -> int:
    return int(lab[on].get("/info")["Swarm"]["FeatureLevel"])


def has_web(lab: Lab, on: int) -> bool:
    status, services = lab[on].call_api("GET", "/services")
    return status == 200 and "web" in [s["Spec"]["Name"] for s in services]


@pytest.fixture(autouse=True)
def swarm_at_latest_level(lab):
    join_managers(lab)
    lab[1].swarm("service", "create", "-d", "--name", "web", "--replicas", "3", f"{IMAGE}:1", "/task", "serve", "web", "7000")  # fmt: skip
    lab.running(1, "web", 3)
    assert level(lab, 1) == features.CURRENT


def test_one_that_is_upgraded_and_taken_back_keeps_its_data(lab: Lab) -> None:
    restart(lab, 3, LATER)
    until(lambda: has_web(lab, 3), "the upgraded manager to serve", 30)
    assert level(lab, 3) == features.CURRENT
    restart(lab, 3)
    until(lambda: has_web(lab, 3), "the manager that went back to serve", 30)
    lab.running(3, "web", 3)


def test_the_level_rises_with_the_last_and_then_nobody_goes_back(lab: Lab) -> None:
    for number in (1, 2, 3):
        restart(lab, number, LATER)
        until(partial(has_web, lab, number), "it to serve", 30)
    until(lambda: level(lab, 1) == next_level.NUMBER, "the level to rise", 30)
    restart(lab, 3)
    said = until(lambda: lab[3].get("/info")["Swarm"]["Error"], "it to say why it does not work", 30)
    assert f"feature level {features.CURRENT}" in said
    assert f"level {next_level.NUMBER}" in said
    assert not serves(lab, 3)
    assert has_web(lab, 1)
    restart(lab, 3, LATER, HELD)
    until(lambda: "agent.toml" in lab[3].get("/info")["Swarm"]["Error"], "it to say what holds it", 30)
    restart(lab, 3, LATER)
    until(lambda: has_web(lab, 3), "it to work again", 30)
    lab.running(3, "web", 3)
