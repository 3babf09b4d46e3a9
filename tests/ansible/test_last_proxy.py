"""Routes do not lose their last proxy host unnoticed."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._last_proxy import find_problem

ROUTED = [{"Spec": {"Name": "shop", "Labels": {"swarm-agent.http.hosts": "shop.test"}}}]


def build_node(name, proxy="true", state="ready"):
    spec = {"Labels": {"swarm-agent.proxy": proxy}}
    return {"ID": name, "Description": {"Hostname": name}, "Spec": spec, "Status": {"State": state}}


@pytest.mark.parametrize("other", [{"proxy": "false"}, {"state": "down"}])
def test_removal_of_the_last_working_proxy_is_refused(other):
    problem = find_problem([build_node("a"), build_node("b", **other)], ROUTED, ["a"])
    assert "without the proxy on a, no host would serve the routes of shop" in problem


@pytest.mark.parametrize(
    ("nodes", "services"),
    [
        ([build_node("a"), build_node("b")], ROUTED),
        ([build_node("a", state="down")], ROUTED),
        ([build_node("a", proxy="false")], ROUTED),
        ([build_node("a")], [{"Spec": {"Name": "db"}}]),
    ],
)
def test_removal_that_ends_no_route_is_accepted(nodes, services):
    assert find_problem(nodes, services, ["a"]) == ""
