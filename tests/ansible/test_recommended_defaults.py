"""The modules write no default into a spec, and a second run changes nothing, in a simulated swarm."""

import re

import pytest

from swarm_agent.core.control.scheduler.start_order import choose_order
from swarm_agent.core.objects import features
from swarm_agent.core.objects.kept_volumes import build_name
from tests.ansible import test_outcomes
from tests.ansible.test_workloads import Lists, service, stack
from tests.lib.fake_engine import Program
from tests.lib.sim_images import MadeImage, make_layer, push
from tests.sim.stacks.test_sim_outcomes import ROUTE

DATA = [{"type": "volume", "source": "data", "target": "/data"}]
IN_STACK = {"defaults": "recommended", "names": "compose", "restart": "until-finished"}

started = test_outcomes.swarm


@pytest.fixture
def swarm(started):
    store = started.cluster.store
    started.sim.run(
        started.cluster.until(
            "the level", lambda: "" if features.is_upgraded(store.feature_level) else "lower"
        )
    )
    assert started.run("swarm_settings", defaults="recommended")["changed"]
    return started


def list_labels(swarm, name="web"):
    labels = swarm.cluster.service(name).spec.labels
    return {key.removeprefix("swarm-agent."): labels[key] for key in labels if key.startswith("swarm-agent.")}


def list_orders(swarm):
    return [choose_order(swarm.cluster.service("web"), back=back) for back in (False, True)]


def declare_twice(swarm, image, **options):
    result = swarm.declare(image, **options)
    assert (result.get("failed", False), result["changed"]) == (False, True), result
    again = swarm.declare(image, **options)
    assert (again["changed"], again["reset"]) == (False, []), again
    return result


def upload(swarm, seed=1):
    return swarm.sim.run(push(swarm.cluster["m1"], "swarm.internal/web:1", MadeImage(make_layer(seed))))


@pytest.mark.parametrize("options", [{}, {"labels": {"team": "a"}}])
def test_setting_is_idempotent(swarm, options):
    for choice in ("docker", "recommended"):
        results = [swarm.run("swarm_settings", defaults=choice, **options) for _ in range(2)]
        assert [result["changed"] for result in results] == [True, False]
        label = swarm.cluster.store.cluster.spec.labels.get("swarm-agent.recommended-defaults")
        assert (label == "true") == (choice == "recommended")


@pytest.mark.parametrize("options", [{}, {"labels": {"team": "a"}}, {"exclusive": True}])
def test_setting_changes_no_service(swarm, options):
    assert swarm.declare("web:1", mounts=DATA, check=True, **options)["changed"]
    declare_twice(swarm, "web:1", mounts=DATA, **options)
    assert list_labels(swarm) == {}
    swarm.run("swarm_settings", defaults="docker")
    assert not swarm.declare("web:1", mounts=DATA, **options)["changed"]


@pytest.mark.parametrize("exclusive", [False, True])
def test_label_of_the_choice_adds_nothing(swarm, exclusive):
    declare_twice(swarm, "web:1", mounts=DATA, exclusive=exclusive)
    task = swarm.cluster.running("web")[0].id
    for choice in ("recommended", "docker"):
        labels = {"swarm-agent.defaults": choice}
        declare_twice(swarm, "web:1", mounts=DATA, exclusive=exclusive, labels=labels)
        assert (list_labels(swarm), swarm.cluster.running("web")[0].id) == ({"defaults": choice}, task)


@pytest.mark.parametrize("exclusive", [False, True])
@pytest.mark.parametrize(
    "policy", [{}, {"update_config": {"delay": "1s"}, "rollback_config": {"delay": "1s"}}]
)
def test_start_first_ends_with_a_writable_mount(swarm, exclusive, policy):
    image, options = upload(swarm), {"labels": ROUTE, "exclusive": exclusive, **policy}
    declare_twice(swarm, image, **options)
    assert list_orders(swarm) == ["start-first", "start-first"]
    declare_twice(swarm, image, mounts=DATA, **options)
    assert list_orders(swarm) == ["stop-first", "stop-first"]
    declare_twice(swarm, image, mounts=[], **options)
    assert list_orders(swarm)[0] == "start-first"


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_partial_update_keeps_a_stated_order(swarm, order):
    images = [upload(swarm, 1), upload(swarm, 2)] if order == "stop-first" else ["web:1", "web:2"]
    declare_twice(swarm, images[0], labels=ROUTE, update_config={"order": order})
    declare_twice(swarm, images[1], exclusive=False)
    assert list_orders(swarm)[0] == order


@pytest.mark.parametrize(("options", "writers"), [({}, 1), ({"update_config": {"order": "start-first"}}, 2)])
def test_only_a_stated_order_survives_a_volume_from_docker(swarm, options, writers):
    declare_twice(swarm, upload(swarm), labels=ROUTE, **options)

    def update(**fields):
        found = swarm.sim.run(swarm.cluster.api("GET", "/services/web"))
        assert "SwarmAgentDefaults" not in found["Spec"]
        found["Spec"]["TaskTemplate"]["ContainerSpec"].update(fields)
        query = f"version={found['Version']['Index']}"
        return swarm.sim.run(swarm.cluster.api("POST", "/services/web/update", found["Spec"], query))

    update(Mounts=[{"Type": "volume", "Source": "data", "Target": "/data"}])
    swarm.sleep(30)
    update(Env=["A=1"])
    counts = []
    for _ in range(200):
        swarm.sleep(0.05)
        counts.append(len(swarm.cluster["m1"].engine.running()))
    assert max(counts) == writers


def test_stack_gets_the_meaning_of_compose(swarm):
    compose = {"services": {"db": {"image": "web:1", "volumes": ["data:/data"]}}, "volumes": {"data": {}}}
    results = [swarm.run("swarm_stack", name="shop", compose=[compose], resolve_image="never") for _ in "12"]
    assert [result["changed"] for result in results] == [True, False]
    assert list_labels(swarm, "shop_db") == IN_STACK


def test_missing_external_volume_fails_only_a_real_run(swarm):
    compose = {
        "services": {"db": {"image": "web:1", "volumes": ["old:/data"]}},
        "volumes": {"old": {"external": True}},
    }
    options = {"name": "shop", "compose": [compose], "resolve_image": "never"}
    predicted = swarm.run("swarm_stack", check=True, **options)
    assert (predicted.get("failed", False), predicted["changed"]) == (False, True), predicted
    assert "no node has the external volume old" in swarm.run("swarm_stack", **options)["msg"]


def test_setting_changes_only_the_stacks_of_the_lists(swarm):
    stacks = [stack({"db": {"image": "web:1", "volumes": ["data:/data"]}}, volumes={"data": {}})]
    Lists(swarm).converge(services=[service(mounts=DATA)], stacks=stacks)
    assert [list_labels(swarm, name) for name in ("web", "shop_db")] == [{}, IN_STACK]


def test_lists_refuse_a_missing_external_volume_before_any_change(swarm):
    stacks = [
        stack({"db": {"image": "web:1", "volumes": ["old:/data"]}}, volumes={"old": {"external": True}})
    ]
    assert "no node has the external volume old" in Lists(swarm).refuse(services=[service()], stacks=stacks)


@pytest.mark.parametrize("options", [{}, {"mounts": DATA}, {"exclusive": True}])
def test_volume_of_an_image_is_kept(swarm, options):
    engine = swarm.cluster["m1"].engine
    engine.registry = {**engine.registry, "db:1": Program(config={"Volumes": {"/uploads": {}}})}
    for env in ({}, {"RELEASE": "2"}):
        declare_twice(swarm, "db:1", env=env, **options)
        (container,) = engine.running()
        assert [one["Source"][:12] for one in container.mounts if one["Target"] == "/uploads"] == [
            "web_uploads-"
        ]
    assert (len(list_volumes(swarm)), list_labels(swarm)) == (1, {})


@pytest.fixture
def lists(swarm, monkeypatch):
    engine = swarm.cluster["m1"].engine
    engine.registry = {**engine.registry, "db:1": Program(config={"Volumes": {"/uploads": {}}})}
    found = Lists(swarm)
    monkeypatch.setattr(swarm, "exchange", found.exchange)
    return found


def test_lists_leave_a_service_as_an_earlier_release_filled_it_in(lists):
    def fill(spec):
        spec["Labels"] |= {"swarm-agent.defaults": "recommended"}
        kept = {"Type": "volume", "Source": build_name("web", "/uploads"), "Target": "/uploads"}
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [kept]

    swarm, services = lists.swarm, [service("web", "db:1")]
    lists.run(services=services)
    swarm.sim.run(swarm.cluster.update("web", fill))
    swarm.sleep(30)
    before = swarm.cluster.service("web").spec, swarm.cluster.running("web")[0].id
    assert lists.run(services=services)["changes"] == []
    assert (swarm.cluster.service("web").spec, swarm.cluster.running("web")[0].id) == before


def mount_suggested(message):
    source = re.search('source: (?:!unsafe )?"([^"]*)"(?: at |, target: ")/uploads', message)[1]
    return [{"type": "volume", "source": source, "target": "/uploads"}]


def list_volumes(swarm):
    return [name for name in swarm.cluster["m1"].engine.volumes if "uploads" in name]


@pytest.mark.parametrize("absent", [[], [{"name": "old", "state": "absent"}]])
def test_lists_refuse_a_rename_until_the_volume_is_mounted(lists, absent):
    lists.run(services=[service("old", "db:1")])
    volumes = list_volumes(lists.swarm)
    message = lists.refuse(services=[*absent, service("new", "db:1")], prune=True)
    result = lists.run(
        services=[*absent, service("new", "db:1", mounts=mount_suggested(message))], prune=True
    )
    assert result["changes"] == ["remove service old", "create service new"]
    assert (len(volumes), list_volumes(lists.swarm)) == (1, volumes)


def test_lists_refuse_a_rename_in_a_stack_although_pruning_frees_its_port(lists):
    lists.run(stacks=[stack({"old": {"image": "db:1", "ports": ["8080:80"]}})])
    renamed = [stack({"new": {"image": "db:1", "ports": ["8080:80"]}})]
    assert "would start without the data" in lists.refuse(stacks=renamed, prune=True)


@pytest.mark.parametrize(("before", "after"), [("replicated", "global"), ("global", "replicated")])
def test_recreated_service_keeps_its_data_or_is_refused(lists, before, after):
    swarm = lists.swarm
    swarm.declare("db:1", mode=before)
    volumes, old = list_volumes(swarm), swarm.cluster.service("web").id
    message = swarm.declare("db:1", mode=after, recreate=True)["msg"]
    assert swarm.cluster.service("web").id == old
    declare_twice(swarm, "db:1", mode=after, recreate=True, mounts=mount_suggested(message))
    assert (len(volumes), list_volumes(swarm)) == (1, volumes)


def test_recreated_service_takes_over_its_route_but_not_another(swarm):
    hosts = "swarm-agent.http.hosts"
    labels = {**ROUTE, "swarm-agent.http.redirect-from": "www.shop.internal"}
    swarm.declare("web:1", labels=labels, wait=False)
    swarm.run("swarm_service", **service("other", labels={**ROUTE, hosts: "other.internal"}), wait=False)
    old, options = swarm.cluster.service("web").id, {"mode": "global", "recreate": True, "wait": False}
    taken = swarm.declare("web:1", labels={**labels, hosts: f"{ROUTE[hosts]}, other.internal"}, **options)
    assert ("in use by service 'other'" in taken["msg"], swarm.cluster.service("web").id) == (True, old)
    assert swarm.declare("web:1", labels=labels, **options)["rebuilt"]
    assert labels.items() <= swarm.cluster.service("web").spec.labels.items()


def test_pruning_leaves_the_kept_volume(lists):
    lists.run(services=[service("old", "db:1")])
    assert lists.run(services=[], prune=True)["changes"] == ["remove service old"]
    lists.swarm.sleep(60)
    assert len(list_volumes(lists.swarm)) == 1


def test_lists_remove_a_stack_service_before_its_successor_writes(lists):
    def declare(name):
        return [stack({name: {"image": "web:1", "volumes": ["data:/data"]}}, volumes={"data": {}})]

    lists.run(stacks=declare("old"))
    assert "second writer" in lists.refuse(stacks=declare("new"))
    changes = lists.run(stacks=declare("new"), prune=True)["changes"]
    assert changes == ["remove service shop_old", "update stack shop: create service shop_new"]
