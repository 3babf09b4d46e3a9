"""An option that replaces labels keeps those that a stack, a maintenance or a migration has written."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _maintenance, _upgrade

from swarm_agent.core.objects.labels.declarations import BOOKKEEPING
from swarm_agent.core.objects.spec.specs import STACK_LABEL, STEP_LABEL
from swarm_agent.declarations import kept_labels
from swarm_agent.declarations.declared_options import DECLARED_LABEL
from swarm_agent.shared.version_labels import FOLLOWS_LABEL
from tests.ansible import test_outcomes
from tests.ansible.test_exclusive import call, list_tasks, read_spec, update

swarm = test_outcomes.swarm

TEAM = {"team": "a"}
IN_STACK = {STACK_LABEL: "shop"}


def succeed(swarm, module, **options):
    result = swarm.run(module, **options)
    assert not result.get("failed"), result["msg"]
    return result


def deploy(swarm, meaning="recommended", **settings):
    project = {"x-swarm-defaults": meaning, "services": {"web": {"image": "web:1", **settings}}}
    assert not swarm.deploy({}, compose=[project]).get("failed")
    return read_spec(swarm, "shop_web")


@pytest.mark.parametrize("meaning", ["recommended", "docker"])
def test_service_stays_in_its_stack(swarm, meaning):
    before = deploy(swarm, meaning, restart="always", labels={"old": ""}, deploy={"labels": {"old": ""}})
    tasks = list_tasks(swarm)
    succeed(swarm, "swarm_service", name="shop_web", labels=TEAM)
    del before["Labels"]["old"]
    assert (read_spec(swarm, "shop_web")["Labels"], list_tasks(swarm)) == (before["Labels"] | TEAM, tasks)

    both = {"name": "shop_web", "labels": TEAM, "container_labels": TEAM}
    succeed(swarm, "swarm_service", **both)
    assert read_spec(swarm, "shop_web")["TaskTemplate"]["ContainerSpec"]["Labels"] == IN_STACK | TEAM
    assert not succeed(swarm, "swarm_service", **both)["changed"]


@pytest.mark.parametrize("exclusive", [True, False])
def test_recreated_service_stays_in_its_stack(swarm, exclusive):
    deploy(swarm, "docker")
    task = {"image": "web:1", "resolve_image": "never", "mode": "global", "exclusive": exclusive}
    assert succeed(swarm, "swarm_service", name="shop_web", recreate=True, **task)["rebuilt"]
    spec = read_spec(swarm, "shop_web")
    assert spec["Labels"][STACK_LABEL] == "shop"
    assert spec["TaskTemplate"]["ContainerSpec"]["Labels"] == IN_STACK


def test_settings_of_a_stack_are_not_dropped_by_the_way(swarm):
    setting = {"swarm-agent.publish.addresses": "127.0.0.1"}
    before = deploy(swarm, "docker", deploy={"labels": setting})
    result = swarm.run("swarm_service", name="shop_web", labels=TEAM)
    assert (result.get("failed"), read_spec(swarm, "shop_web")) == (True, before)
    assert "would remove swarm-agent.publish.addresses from a service of stack shop" in result["msg"]
    assert succeed(swarm, "swarm_service", name="shop_web", labels=TEAM | setting)["changed"]


@pytest.mark.parametrize("exclusive", [True, False])
def test_service_keeps_the_records_of_other_tools(swarm, exclusive):
    swarm.declare("web:1")
    (node,) = swarm.cluster.store.nodes.all()
    records, pin = {_maintenance.PIN_LABEL: node.id, STEP_LABEL: "api"}, f"node.id=={node.id}"

    def record(spec):
        template = spec["TaskTemplate"] | {"Placement": {"Constraints": [pin]}}
        return spec | {"Labels": records | {"swarm-agent.logs": "rotate"}, "TaskTemplate": template}

    update(swarm, record)
    swarm.declare("web:1", exclusive=exclusive, labels=TEAM, placement={"constraints": []})
    spec = read_spec(swarm)
    spec["Labels"].pop(DECLARED_LABEL, None)
    assert (spec["Labels"], spec["TaskTemplate"]["Placement"]["Constraints"]) == (records | TEAM, [pin])


def test_every_bookkeeping_label_is_kept_or_written_by_the_module():
    own = {DECLARED_LABEL, FOLLOWS_LABEL}
    assert BOOKKEEPING.keys() - own == kept_labels.select(dict.fromkeys(BOOKKEEPING, "")).keys()


@pytest.mark.parametrize(
    ("kind", "options", "replacing"),
    [
        ("secret", {"data": "x"}, {"template_driver": "golang"}),
        ("config", {"data": "x"}, {"template_driver": "golang"}),
        ("network", {}, {"internal": True}),
    ],
)
def test_object_stays_in_its_stack(swarm, kind, options, replacing):
    def declare(**more):
        changed = succeed(swarm, f"swarm_{kind}", name="shop_one", **options, **more)["changed"]
        found = call(swarm, "GET", f"/{kind}s/shop_one")
        return changed, found.get("Spec", found)["Labels"]

    declare(labels=IN_STACK | {"old": ""})
    assert declare(labels=TEAM, force=True) == (True, IN_STACK | TEAM)
    assert declare(labels=TEAM) == (False, IN_STACK | TEAM)
    assert declare(force=True, **replacing) == (True, IN_STACK)


def test_node_and_swarm_keep_what_an_interrupted_playbook_needs(swarm):
    (node,) = swarm.cluster.store.nodes.all()
    records = {"swarm-agent.before-maintenance": "pause", "swarm-agent.docker-node-id": "a" * 25}
    succeed(swarm, "swarm_node", node=node.id, labels=records | {"old": ""})
    succeed(swarm, "swarm_node", node=node.id, labels=TEAM, labels_mode="replace")
    assert call(swarm, "GET", f"/nodes/{node.id}")["Spec"]["Labels"] == records | TEAM

    succeed(swarm, "swarm_settings", labels={_upgrade.SAVED_HEARTBEAT: "5", "old": ""})
    succeed(swarm, "swarm_settings", labels=TEAM)
    labels = call(swarm, "GET", "/swarm")["Spec"]["Labels"]
    assert (labels.get(_upgrade.SAVED_HEARTBEAT), "old" in labels) == ("5", False)
