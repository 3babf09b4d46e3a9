"""The engine networks that connect containers to the node network."""

from __future__ import annotations

import pytest

from swarm_agent.core.network.model import gateway_networks


@pytest.mark.parametrize("name", ["swarm_gateway", "swarm_node", gateway_networks.private_name("t1")])
def test_endpoint_is_found_on_each_kind_of_gateway(name):
    other = {"swarm_gateways": {"IPAddress": "other"}}
    assert gateway_networks.find_endpoint(other | {name: {"IPAddress": "own"}}) == {"IPAddress": "own"}
    assert gateway_networks.find_endpoint(other | {name: None}) == gateway_networks.find_endpoint(other) == {}
    assert gateway_networks.is_private(name) is (name == "swarm_gateway.t1")
