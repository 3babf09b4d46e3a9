"""What a host checks and chooses before it becomes a member."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import pytest

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.environment import Environment
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.node.enrollment import Enrollment, EnrollmentPlan
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.specs import InitRequest
from swarm_agent.core.objects.stored.records import HostNet
from swarm_agent.core.store.replay import StateReader

DOCKER_DEFAULT = "0.0.0.0:2377"


class Engine(EngineClient):
    """An engine that tells this of its own swarm mode."""

    def __init__(self, swarm: Mapping[str, Any]) -> None:
        super().__init__("/nowhere")
        self._swarm = swarm

    async def call(self, *_words: Any, **_more: Any) -> Any:
        return {"Name": "host", "ServerVersion": "20.10.24", "Swarm": self._swarm}


def init(config: AgentConfig, swarm: Mapping[str, Any] | None = None, **request: Any) -> EnrollmentPlan:
    async def address(_wanted: str, _word: str) -> str:
        return "192.0.2.1"

    async def host_net() -> HostNet:
        return HostNet()

    ids = iter(f"id{n}" for n in range(100))
    engine = Engine(swarm or {"LocalNodeState": "inactive"})
    enrollment = Enrollment(
        config, engine, lambda: next(ids), Environment(address=address), host_net, StateReader()
    )
    return asyncio.run(enrollment.to_init(InitRequest(listen_addr=DOCKER_DEFAULT, **request)))


def test_the_configured_port_replaces_the_one_that_clients_always_state() -> None:
    assert init(AgentConfig()).membership.join_port == 2377
    assert init(AgentConfig(join_port=2387)).membership.join_port == 2387


def test_an_engine_in_a_docker_swarm_is_shared_only_if_the_configuration_says_so() -> None:
    with pytest.raises(FailedPrecondition, match=r"own swarm mode is active.*guest = true in agent\.toml"):
        init(AgentConfig(), {"LocalNodeState": "active"}, data_path_port=4799)
    assert init(AgentConfig(guest=True), {"LocalNodeState": "active"}, data_path_port=4799).begins_a_cluster


@pytest.mark.parametrize(
    ("theirs", "ours"), [({}, None), ({}, 4789), ({"Cluster": {"DataPathPort": 4790}}, 4790)]
)
def test_two_swarms_do_not_share_a_data_path_port(theirs: dict[str, Any], ours: int | None) -> None:
    with pytest.raises(HttpError, match=r"uses UDP port 47\d\d between hosts. Choose another port"):
        init(AgentConfig(guest=True), {"LocalNodeState": "active", **theirs}, data_path_port=ours)
