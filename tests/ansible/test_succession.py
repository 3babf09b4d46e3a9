"""Services of the lists take each other's place in one write."""

import pytest

from swarm_agent.core.objects import features
from tests.ansible import test_outcomes, test_workloads
from tests.ansible.test_recommended_defaults import mount_suggested
from tests.ansible.test_workloads import PORT, service, stack
from tests.lib.fake_engine import Program

swarm, lists = test_outcomes.swarm, test_workloads.lists

OTHER_PORT = {"published_port": 8081, "target_port": 80}
RECOMMENDED = {"swarm-agent.defaults": "recommended"}


@pytest.fixture(autouse=True)
def level(swarm):
    store, engine = swarm.cluster.store, swarm.cluster["m1"].engine
    swarm.sim.run(swarm.cluster.until("level", lambda: "lower" * (store.feature_level < features.CURRENT)))
    engine.registry["slow:1"] = Program(stop_s=8.0)
    engine.registry["db:1"] = Program(config={"Volumes": {"/uploads": {}}})


def bind(source):
    return [{"type": "bind", "source": source, "target": source}]


def watch_running(swarm, monkeypatch):
    """Return a set that receives the services that run at the same time, whenever a module pauses."""
    seen, sleep = set(), swarm.sim.run

    def run(step):
        result = sleep(step)
        seen.add(frozenset(one.name.split(".")[0] for one in swarm.cluster["m1"].engine.running()))
        return result

    monkeypatch.setattr(swarm.sim, "run", run)
    return seen


@pytest.mark.parametrize("path", ["/etc/localtime", "/var/run/docker.sock"])
def test_path_of_the_system_is_no_data(lists, path):
    lists.converge(services=[service("old", mounts=bind(path))])
    assert lists.converge(services=[service("new", "web:2", mounts=bind(path))])["undeclared"] == [
        "service old"
    ]
    assert lists.run(services=[service("bad", "crashes:1", mounts=bind(path))], prune=True)["failed"]
    assert lists.list_names("services") == ["bad", "new", "old"]


def test_path_of_the_system_is_no_data_in_a_stack(swarm):
    for name in ("old", "new"):
        services = {name: {"image": "web:1", "volumes": ["/etc/localtime:/etc/localtime"]}}
        assert swarm.deploy({}, compose=[{"services": services}], detach=True).get("msg") is None


@pytest.mark.parametrize("names", [["new"], ["new", "worker"]])
def test_successors_never_write_beside_their_predecessor(swarm, lists, monkeypatch, names):
    lists.converge(services=[service("old", "slow:1", mounts=bind("/srv/data"))])
    renamed = [service(name, mounts=bind("/srv/data")) for name in names]
    assert "would write to /srv/data at the same time as service old" in lists.refuse(services=renamed)
    seen = watch_running(swarm, monkeypatch)
    assert lists.converge(services=renamed, prune=True)["changes"][0] == "remove service old"
    assert {one for one in seen if "old" in one} == {frozenset(["old"])}


def test_database_is_renamed_in_one_run_and_keeps_its_data(swarm, lists):
    engine, data = swarm.cluster["m1"].engine, "/var/lib/postgresql/data"
    config = {"Cmd": ["postgres"], "Env": [f"PGDATA={data}"], "Volumes": {data: {}}}
    engine.registry["postgres:15"], mounts = Program(config=config), [{"source": "db", "target": data}]
    lists.converge(services=[service("db", "postgres:15", mounts=mounts)])
    renamed = [service("pg", "postgres:15", mounts=mounts)]
    lists.refuse(services=renamed)
    assert lists.converge(services=renamed, prune=True)["changes"] == [
        "remove service db",
        "create service pg",
    ]
    assert [(one.name[:3], one.mounts[0]["Source"]) for one in engine.running()] == [("pg.", "db")]


def test_rename_needs_the_kept_volume(lists):
    lists.converge(services=[service("old", "db:1", labels=RECOMMENDED)])
    new = service("new", "db:1", labels=RECOMMENDED)
    message = lists.refuse(services=[new], prune=True)
    lists.converge(services=[new | {"mounts": mount_suggested(message)}], prune=True)


def test_recreated_service_needs_its_kept_volume_and_free_ports(swarm, lists):
    options = {"labels": RECOMMENDED, "publish": [PORT]}
    swarm.declare("db:1", **options)
    old = swarm.cluster.service("web").id
    options |= {"mode": "global", "recreate": True}
    options["mounts"] = mount_suggested(swarm.declare("db:1", **options)["msg"])
    assert swarm.declare("db:1", check=True, **options)["rebuilt"]
    assert swarm.cluster.service("web").id == old
    assert swarm.declare("db:1", **options)["rebuilt"]
    assert swarm.cluster.service("web").id != old


def test_recreated_service_stays_if_a_new_port_is_taken(swarm, lists):
    swarm.declare("web:1", name="other", publish=[OTHER_PORT])
    swarm.declare("web:1", publish=[PORT])
    result = swarm.declare("web:1", mode="global", recreate=True, publish=[PORT, OTHER_PORT])
    assert ("'8081' is already in use" in result["msg"], lists.list_names("services")) == (
        True,
        ["other", "web"],
    )


@pytest.mark.parametrize("absent", [[], [{"name": "old", "state": "absent"}]])
@pytest.mark.parametrize("kind", ["service", "stack"])
def test_refusal_behind_a_port_conflict_keeps_the_old_service(swarm, lists, kind, absent):
    swarm.declare("web:1", name="foreign", publish=[OTHER_PORT])
    lists.converge(services=[service("old", publish=[PORT])])
    declared = {"services": [*absent, service("new", publish=[PORT, OTHER_PORT])]}
    if kind == "stack":
        web = {"image": "web:1", "ports": ["8080:80", "8081:80"]}
        declared = {"services": absent, "stacks": [stack({"web": web})]}
    assert "'8081' is already in use by service 'foreign'" in lists.refuse(**declared, prune=True)


@pytest.mark.parametrize("kind", ["service", "stack"])
def test_rename_is_one_write(swarm, lists, monkeypatch, kind):
    lists.converge(services=[service("old", publish=[PORT])])
    declared = {"services": [service("new", publish=[PORT])]}
    if kind == "stack":
        declared = {"services": [], "stacks": [stack({"web": {"image": "web:1", "ports": ["8080:80"]}})]}
    counts = set()

    def exchange(*request):
        counts.add(len(lists.list_names("services")))
        return lists.exchange(*request)

    monkeypatch.setattr(swarm, "exchange", exchange)
    assert lists.converge(**declared, prune=True)["changes"][0] == "remove service old"
    assert counts == {1}


def test_port_in_host_mode_is_freed_for_a_successor(lists):
    port = [PORT | {"mode": "host"}]
    lists.converge(services=[service("old", publish=port)])
    changes = lists.converge(services=[service("new", publish=port)], prune=True)["changes"]
    assert changes == ["remove service old", "create service new"]


def test_ports_move_along_a_chain_of_entries(lists):
    lists.converge(services=[service("a"), service("b", publish=[PORT]), service("c", publish=[OTHER_PORT])])
    moved = [service("a", publish=[PORT]), service("b", publish=[OTHER_PORT]), service("c")]
    changes = lists.converge(services=moved)["changes"]
    assert changes == [f"update service {name}: EndpointSpec.Ports" for name in "cba"]


def test_exchange_of_ports_is_refused_before_anything_changes(lists):
    lists.converge(services=[service("a", publish=[PORT]), service("b", publish=[OTHER_PORT])])
    exchanged = [service("a", publish=[OTHER_PORT]), service("b", publish=[PORT]), service("c")]
    error = lists.refuse(services=exchanged)
    assert [line.partition(":")[0] for line in error.splitlines()[:2]] == ["service a", "service b"]
    assert "two runs" in error


def test_two_new_entries_cannot_have_one_route(lists):
    both = [service(name, labels=test_outcomes.ROUTE) for name in "ab"]
    assert "already in use by service 'a'" in lists.refuse(services=both)


def test_renamed_service_frees_a_network_that_is_replaced_by_force(lists):
    options = {"networks": ["back"], "publish": [PORT]}
    lists.converge(networks=[{"name": "back"}], services=[service("old", **options)])
    network = {"name": "back", "internal": True, "force": True}
    result = lists.run(networks=[network], services=[service("new", **options)], prune=True)
    assert (result.get("msg"), lists.list_names("services")) == (None, ["new"])


def test_rename_keeps_an_anonymous_volume(lists):
    lists.converge(services=[service("old", publish=[PORT], mounts=[{"type": "volume", "target": "/data"}])])
    lists.converge(services=[service("new", publish=[PORT])], prune=True)
    assert [name[:9] for name in lists.swarm.cluster["m1"].engine.volumes] == ["old_data-"]
