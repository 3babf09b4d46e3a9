"""swarm_route_info against the agent's API."""

import json

import pytest
from ansible_collections.swarm.cluster.plugins.modules import swarm_route_info

from tests.ansible.test_outcomes import swarm  # noqa: F401 - a fixture


def declare(cluster, name, hosts, **options):
    labels = {"swarm-agent.http.hosts": hosts, "swarm-agent.http.port": "8000", **options.pop("labels", {})}
    assert not cluster.declare("web:1", name=name, labels=labels, wait=False, **options).get("failed")


def test_routes_are_listed_with_state_url_and_root(swarm):  # noqa: F811
    result = swarm.run("swarm_route_info")
    assert [result[key] for key in ("exists", "ready", "routes", "private_root")] == [False, False, [], ""]

    declare(swarm, "shop", "*.shop.test,shop.test", labels={"swarm-agent.http.path": "/api"})
    declare(swarm, "idle", "idle.test", replicas=0)
    declare(swarm, "own", "own.test", labels={"swarm-agent.http.certificate": "secret:missing"})
    swarm.sleep(15)
    assert {route["State"] for route in swarm.run("swarm_route_info")["routes"]} == {"no_proxy"}

    swarm.sim.run(swarm.cluster.set_node("m1", Labels={"swarm-agent.proxy": "true"}))
    swarm.sleep(15)
    result = swarm.run("swarm_route_info", check=True)
    assert [(route["URL"], route["State"]) for route in result["routes"]] == [
        ("https://idle.test/", "no_tasks"),
        ("https://own.test/", "no_certificate"),
        ("https://shop.test/api", "ready"),
    ]
    assert (result["changed"], result["ready"], result["acme"]) == (False, False, {})
    assert result["private_root"].startswith("-----BEGIN CERTIFICATE-----")
    assert "PRIVATE KEY" not in json.dumps(result)

    result = swarm.run("swarm_route_info", service="shop")
    assert (result["ready"], [one["Host"] for one in result["certificates"]]) == (
        True,
        ["*.shop.test", "shop.test"],
    )
    assert not swarm.run("swarm_route_info", service="sho")["exists"]


@pytest.mark.parametrize(("certificate", "state"), [("expiring", "ready"), ("expired", "no_certificate")])
def test_certificate_serves_until_it_expires(certificate, state):
    route = {"ReadyTasks": 1, "Certificates": [{"State": "valid"}, {"State": certificate}]}
    assert swarm_route_info.compute_state(route, has_proxy=True) == state
