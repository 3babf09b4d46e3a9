"""A refusal has typed conflicts."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _stack
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

from swarm_agent.core.objects import features
from tests.ansible import test_outcomes

swarm = test_outcomes.swarm

HTTP = "swarm-agent.http."
ROUTE = {f"{HTTP}hosts": "shop.example.com", f"{HTTP}port": "80", f"{HTTP}certificate": "private"}
OLD = {"image": "web:1", "ports": ["8080:80"], "volumes": ["data:/data"], "deploy": {"labels": ROUTE}}
EXTERNAL = {"gone": {"external": True}}


def label(labels):
    return {"deploy": {"labels": labels}}


REFUSALS = [
    ({"secrets": ["gone"]}, ("missing", "secret", "gone", "")),
    ({"configs": ["gone"]}, ("missing", "config", "gone", "")),
    ({"networks": ["gone"]}, ("missing", "network", "gone", "")),
    ({"volumes": ["gone:/data"]}, ("missing", "volume", "gone", "")),
    (label(ROUTE | {f"{HTTP}path": "/a", f"{HTTP}auth": "secret:gone"}), ("missing", "secret", "gone", "")),
    (
        {"volumes": ["own:/data"], **label({"swarm-agent.volume.backup.target": "far"})},
        ("missing", "backup target", "far", ""),
    ),
    ({"ports": ["8080:80"]}, ("in_use", "port", "8080", "shop_old")),
    (label(ROUTE), ("in_use", "route", "shop.example.com", "shop_old")),
    (
        label(ROUTE | {f"{HTTP}path": "/a", f"{HTTP}certificate": "acme"}),
        ("in_use", "certificate", "shop.example.com", "shop_old"),
    ),
    ({"volumes": ["data:/data"]}, ("second_writer", "data", "shop_data", "shop_old")),
]


def send(action, services, **more):
    client = Client("unused")
    project = {"services": services, "volumes": {"data": {}, "own": {}, **EXTERNAL}, **more}
    project |= dict.fromkeys(("secrets", "configs", "networks"), EXTERNAL)
    spec = _stack.read(client, [project], {}, Name="shop", Digests=False)["Spec"]
    return client.call("POST", f"/swarm-agent/stacks/shop/{action}", body={"Spec": spec})


@pytest.fixture(autouse=True)
def old_service(swarm):
    store = swarm.cluster.store
    swarm.sim.run(swarm.cluster.until("level", lambda: "lower" * (store.feature_level < features.CURRENT)))
    send("deploy", {"old": OLD})


def test_refusals_name_their_conflicts():
    for service, expected in REFUSALS:
        more = {"x-swarm-defaults": "recommended"} if expected[1] == "volume" else {}
        with pytest.raises(ApiError) as refusal:
            send("plan", {"new": {"image": "web:1", **service}}, **more)
        assert [tuple(one.values()) for one in refusal.value.conflicts] == [expected], refusal.value


def test_plan_has_the_conflicts_of_its_warnings():
    plan = send("plan", {"worker": {"image": "web:1", "command": "work", "volumes": ["data:/data"]}})
    expected = {"Reason": "second_writer", "Kind": "data", "Name": "shop_data", "Holder": "shop_old"}
    assert plan["Conflicts"] == [expected]
