"""swarm_workloads converges lists of workloads in a simulated swarm."""

import json
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _workloads

from tests.ansible import test_outcomes
from tests.lib.fake_engine import Program

swarm = test_outcomes.swarm

PASSWORD = "correct-horse"
PORT = {"published_port": 8080, "target_port": 80}
POLICY = {
    "images": ["web"],
    "networks": ["front"],
    "secrets": ["key"],
    "configs": ["conf"],
    "backup_targets": ["far"],
}
also_with_policy = pytest.mark.parametrize("lists", [False, True], ids=["free", "restricted"], indirect=True)
with_policy = pytest.mark.parametrize("lists", [True], ids=["restricted"], indirect=True)


def service(name="web", image="web:1", **options):
    return {"name": name, "image": image, "resolve_image": "never", **options}


def stack(services, **more):
    return {"name": "shop", "compose": [{"services": services, **more}], "resolve_image": "never"}


class Lists:
    def __init__(self, swarm):
        self.swarm, self.store = swarm, swarm.cluster.store
        self.exchange = swarm.exchange

    def run(self, **options):
        return self.swarm.run("swarm_workloads", **{"owner": "inventory", **options})

    def converge(self, **options):
        """Return the result of a run that check mode has predicted, and that leaves nothing to do."""
        before = self.list_objects()
        predicted = self.run(check=True, **options)
        assert self.list_objects() == before
        result = self.run(**options)
        assert not result.get("failed"), result["msg"]
        assert (predicted["changes"], predicted["undeclared"]) == (result["changes"], result["undeclared"])
        before, again = self.list_objects(), self.run(**options)
        assert (again["changed"], again.get("failed"), self.list_objects()) == (False, None, before), again
        return result

    def refuse(self, **options):
        """Return the message of a run that fails before it changes anything."""
        before, result = self.list_objects(), self.run(**options)
        assert (result.get("failed"), result["changed"], self.list_objects()) == (True, False, before), result
        return result["msg"]

    def restrict(self):
        """Give the stack a policy, whose tasks need the source guard."""
        cluster = self.swarm.cluster

        async def restart_with_guard():
            await cluster["m1"].stop()
            cluster["m1"].settings.update(source_guard=True)
            cluster["m1"].start()
            await cluster.any_leader()
            await cluster.until("all nodes are ready", cluster.nodes_trouble)

        self.swarm.sim.run(restart_with_guard())
        self.store = cluster.store
        self.call("POST", "/swarm-agent/policies", {"Policies": {"shop": POLICY}})

    def list_objects(self):
        tables = (self.store.services, self.store.secrets, self.store.configs, self.store.networks)
        return [(row.id, row.spec, getattr(row, "number", 0)) for table in tables for row in table.all()]

    def list_names(self, table):
        return sorted(row.spec.name for row in getattr(self.store, table).all())

    def call(self, method, path, body=None):
        return self.swarm.sim.run(self.swarm.cluster.api(method, path, body))


@pytest.fixture
def lists(request, swarm, monkeypatch):
    found = Lists(swarm)
    if getattr(request, "param", False):
        found.restrict()
    monkeypatch.setattr(_workloads, "time", SimpleNamespace(monotonic=swarm.sim.loop.time))
    return found


@also_with_policy
def test_lists_create_objects_that_depend_on_each_other(lists):
    result = lists.converge(
        services=[service(networks=["back", "shop_default"], secrets=[{"secret_name": "key"}])],
        stacks=[stack({"db": {"image": "web:${TAG}"}}) | {"environment": {"TAG": "2"}}],
        secrets=[{"name": "key", "data": PASSWORD}],
        networks=[{"name": "back"}],
    )
    created = ["network back", "secret key", "stack shop", "service web"]
    assert result["changes"] == [f"create {name}" for name in created]
    assert PASSWORD not in json.dumps(result)
    assert lists.call("GET", "/services/shop_db")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "web:2"
    assert {task.status.state.name for task in lists.store.tasks.all()} == {"RUNNING"}


def test_unchanged_service_costs_few_requests(lists, monkeypatch):
    def count_requests(services):
        lists.converge(services=services)
        urls = []
        with monkeypatch.context() as patch:
            patch.setattr(
                lists.swarm, "exchange", lambda *call: urls.append(call[1]) or lists.exchange(*call)
            )
            lists.run(services=services)
        assert urls.count("/info") == 1
        return len(urls)

    one = count_requests([service()])
    assert count_requests([service(), service("api")]) <= one + 3


def test_unchanged_service_is_awaited_until_it_has_converged(lists):
    services = [service(placement={"constraints": ["node.labels.zone==none"]}, wait_timeout=1)]
    assert "timed out" in lists.run(services=services)["msg"]
    again = lists.run(services=services)
    assert (again["changed"], "timed out" in again["msg"]) == (False, True)


def test_services_start_before_any_is_awaited(lists):
    declared = [service("a", "large:1"), service("b", "large:1")]
    result = lists.run(services=declared, step=1)
    assert (lists.list_names("services"), len(result["awaited"])) == (["a", "b"], 2)
    while "resume" in result:
        result = lists.run(services=declared, step=10, resume=result["resume"])
    assert not result.get("failed")
    assert {task.status.state.name for task in lists.store.tasks.all()} == {"RUNNING"}


def test_timeout_of_an_entry_holds_across_steps(lists):
    declared = [service("a", "large:1", wait_timeout=3)]
    result = lists.run(services=declared, step=1)
    while "resume" in result:
        result = lists.run(services=declared, step=1, resume=result["resume"])
    assert result["msg"].startswith("service a: timed out (wait_timeout)")


def test_deleted_port_closes(lists):
    lists.converge(services=[service(publish=[PORT])])
    assert lists.converge(services=[service()])["changes"] == ["update service web: EndpointSpec.Ports"]
    assert not lists.call("GET", "/services/web")["Endpoint"].get("Ports")


@with_policy
def test_new_objects_of_a_restricted_stack_must_be_in_its_policy(lists):
    def declare(secret):
        web = {"image": "web:1", "networks": ["front"], "secrets": [secret], "configs": ["conf"]}
        external = {key: {name: {"external": True} for name in web[key]} for key in web if key != "image"}
        return {
            "stacks": [stack({"web": web}, **external)],
            "networks": [{"name": "front"}],
            "secrets": [{"name": secret, "data": PASSWORD}],
            "configs": [{"name": "conf", "data": "text"}],
        }

    assert "policy's secrets" in lists.refuse(**declare("other"))
    lists.converge(**declare("key"))
    member = {"name": "shop_job", "labels": {"com.docker.stack.namespace": "shop"}, "networks": ["front"]}
    lists.converge(**declare("key"), services=[service(**member, secrets=[{"secret_name": "key"}])])


@with_policy
def test_check_mode_accepts_a_new_backup_target_of_a_restricted_stack(lists):
    for labels in ({}, {"swarm-agent.volume.backup.target": "far"}):
        web = {"image": "web:1", "volumes": ["data:/data"], "deploy": {"labels": labels}}
        result = lists.run(stacks=[stack({"web": web}, volumes={"data": {}})], check=bool(labels))
        assert (result.get("failed"), result["changed"]) == (None, True), result["msg"]


@also_with_policy
def test_changed_secret_reaches_services_and_stacks(lists):
    users = {
        "services": [service(secrets=[{"secret_name": "key"}])],
        "stacks": [
            stack({"db": {"image": "web:1", "secrets": ["key"]}}, secrets={"key": {"external": True}})
        ],
    }
    lists.converge(secrets=[{"name": "key", "data": "old-password"}], **users)
    result = lists.converge(secrets=[{"name": "key", "data": PASSWORD}], **users)
    assert [change.partition(":")[0] for change in result["changes"]] == [
        "update secret key",
        "update stack shop",
        "update service web",
    ]
    assert (result["changes"][-1], result["warnings"]) == ("update service web: secret key (version 2)", [])
    (current,) = (one for one in lists.call("GET", "/swarm-agent/secrets/key/versions") if one["Current"])
    assert (current["Number"], current["Services"]) == (2, ["shop_db", "web"])


@pytest.mark.parametrize(
    ("bad", "problem"),
    [
        (
            {"services": [service(replica=2)]},
            "services[0] (web): unsupported option replica: did you mean replicas?",
        ),
        ({"services": [service(ports=["80:80"])]}, "unsupported option ports: did you mean publish?"),
        ({"services": [service(limits={"memroy": "1G"})]}, "unsupported option limits.memroy"),
        ({"services": [{"name": "web"}]}, "services[0] (web): image: is required"),
        ({"services": [service(), service("WEB")]}, "services[1]: service WEB is declared twice"),
        ({"services": [service(exclusive=False)]}, "services[0] (web): unsupported option exclusive"),
        ({"services": {"web": PASSWORD}}, "services must be a list, not of type dict"),
        ({"configs": [{"name": "pin", "data": 5349}]}, "configs[0] (pin): data: put the value in quotes"),
        ({"configs": [PASSWORD]}, "configs[0]: must be a mapping of options, not of type str"),
        ({"configs": [{"name": "swarm-workloads-x", "data": "x"}]}, "are reserved"),
        ({"services": [service(limits={"memory": "much"})]}, "service web: limits.memory: 'much' is not"),
        ({"services": [service(networks=["frnot"])]}, "no network frnot"),
        ({"services": [service(labels={"swarm-agent.typo": "1"})]}, "swarm-agent.typo"),
        (
            {"services": [service(labels={**test_outcomes.ROUTE, "swarm-agent.http.auth": "secret:users"})]},
            "no secret users",
        ),
        ({"stacks": [{"name": "shop", "compose": ["/missing.yml"]}]}, "there is no file /missing.yml"),
        ({"configs": [{"name": "page", "data_src": "/missing"}]}, "config page: data_src: cannot read"),
        ({"stacks": [stack({"db": {"imag": "web:1"}})]}, "stack shop: "),
        (
            {"stacks": [stack({"db": {"image": "web:1"}})], "services": [service("shop_db")]},
            "service shop_db: stack shop also declares the service shop_db",
        ),
        (
            {"services": [service("a", publish=[PORT]), service("b", publish=[PORT])]},
            "service b: port '8080' is already in use by service 'a'",
        ),
        (
            {"registry_logins": [{"registry": f"me:{PASSWORD}@r.test", "username": "a", "password": "b"}]},
            "must not contain",
        ),
    ],
)
def test_bad_entry_is_refused_before_anything_changes(lists, bad, problem):
    message = lists.refuse(secrets=[{"name": "key", "data": "other-password"}], **bad)
    assert problem in message
    assert PASSWORD not in message


def test_no_guess_leads_to_an_option_that_removes_a_service(lists):
    message = lists.refuse(services=[service(create=True)])
    assert ("unsupported option create" in message, "recreate" in message) == (True, False)


def test_failed_service_is_named_and_nothing_is_pruned(lists):
    lists.converge(services=[service("old")])
    result = lists.run(services=[service("bad", "crashes:1"), service("good")], prune=True)
    assert (result["failed"], result["changed"]) == (True, True)
    assert result["msg"].startswith("service bad: cannot converge")
    assert lists.list_names("services") == ["bad", "good", "old"]
    assert lists.converge(services=[service("good")], prune=True)["changes"] == [
        "remove service bad",
        "remove service old",
    ]


def test_undeclared_objects_are_reported_and_pruned_on_request(lists):
    lists.converge(
        networks=[{"name": "back"}],
        secrets=[{"name": "key", "data": PASSWORD}],
        configs=[{"name": "page", "data": "text"}],
        services=[service(networks=["back"], secrets=[{"secret_name": "key"}])],
    )
    empty = {"networks": [], "secrets": [], "configs": [], "services": []}
    names = ["service web", "config page", "secret key", "network back"]
    result = lists.converge(**empty)
    assert (result["changed"], result["undeclared"]) == (False, names)
    assert "Set prune: true to remove them" in result["warnings"][0]
    assert lists.converge(prune=True, configs=None, stacks=[])["changes"] == []
    assert lists.converge(prune=True, owner="others", **empty)["changes"] == []
    assert lists.converge(prune=True, **empty)["changes"] == [f"remove {name}" for name in names]


def test_objects_of_others_are_never_pruned(lists):
    lists.swarm.run("swarm_network", name="theirs")
    lists.swarm.declare("web:1", name="manual")
    lists.converge(networks=[{"name": "theirs"}], services=[service()])
    lists.call("DELETE", "/services/web")
    lists.swarm.declare("web:2")
    result = lists.converge(networks=[], services=[], prune=True)
    assert (result["changes"], result["undeclared"]) == ([], [])


def test_secrets_of_backup_targets_and_routes_are_not_pruned(lists):
    lists.converge(secrets=[{"name": name, "data": PASSWORD} for name in ("restic", "tls", "unused")])
    lists.swarm.run("swarm_settings", backup_targets={"main": {"repository": "/srv/b", "secret": "restic"}})
    labels = {**test_outcomes.ROUTE, "swarm-agent.http.certificate": "secret:tls"}
    assert not lists.swarm.declare("web:1", labels=labels, wait=False).get("failed")
    result = lists.converge(secrets=[], prune=True)
    assert result["changes"] == ["remove secret unused"]
    assert result["warnings"] == [
        "secret restic is no longer declared, but stays: secret 'restic' is in use by the backup target main",
        "secret tls is no longer declared, but stays: secret 'tls' is in use by the following service: web",
    ]


def test_maintenance_page_is_not_pruned(lists):
    lists.converge(configs=[{"name": name, "data": "text"} for name in ("page", "unused")])
    labels = {**test_outcomes.ROUTE, "swarm-agent.http.maintenance-page": "config:page"}
    assert not lists.swarm.declare("web:1", labels=labels, wait=False).get("failed")
    assert lists.converge(configs=[], prune=True)["changes"] == ["remove config unused"]


def test_secret_of_the_last_good_deployment_is_not_pruned(lists):
    lists.converge(secrets=[{"name": "key", "data": PASSWORD}])
    good = stack({"web": {"image": "web:1", "secrets": ["key"]}}, secrets={"key": {"external": True}})
    assert not lists.swarm.run("swarm_stack", **good).get("failed")
    assert lists.swarm.deploy({"web": "crashes:1"})["failed"]
    assert lists.run(secrets=[], prune=True)["warnings"] == [
        "secret key is no longer declared, but stays: the last good deployment of stack shop uses it"
    ]
    assert not lists.swarm.deploy({"web": "web:2"}).get("failed")
    assert lists.run(secrets=[], prune=True)["changes"] == ["remove secret key"]


def test_service_whose_anonymous_volume_is_declared_ephemeral_is_pruned(lists):
    unkept = {"swarm-agent.ephemeral-volumes": "all"}
    lists.converge(services=[service(mounts=[{"type": "volume", "target": "/data"}], labels=unkept)])
    assert lists.converge(services=[], prune=True)["changes"] == ["remove service web"]


@also_with_policy
def test_what_leaves_a_stack_is_pruned(lists):
    web = {"web": {"image": "web:1"}}
    lists.converge(
        stacks=[stack({**web, "db": {"image": "web:1", "networks": ["back"]}}, networks={"back": {}})]
    )
    assert lists.converge(stacks=[stack(web)])["undeclared"] == ["service shop_db", "network shop_back"]
    assert lists.converge(stacks=[stack(web)], prune=True)["undeclared"] == []
    assert lists.call("GET", "/swarm-agent/stacks/shop")["Drift"] == []
    assert lists.converge(stacks=[], prune=True)["changes"] == [
        "remove service shop_web",
        "remove network shop_default",
    ]
    assert lists.call("GET", "/swarm-agent/stacks") == []


@pytest.mark.parametrize(
    "after",
    [[], [{"name": "old", "state": "absent"}], [service("new", publish=[PORT])]],
    ids=["pruned", "absent", "replaced"],
)
def test_removed_service_names_the_volume_that_it_leaves(lists, after):
    data = [{"type": "volume", "source": "rows", "target": "/data"}]
    lists.converge(services=[service("old", mounts=data, publish=[PORT])])
    for check in (True, False):
        warnings = lists.run(services=after, prune=True, check=check)["warnings"]
        assert sum("volume rows on m1" in one for one in warnings) == 1, warnings


def test_renamed_service_takes_over_its_port(lists):
    lists.converge(services=[service("old", publish=[PORT]), service("other")])
    renamed = [service("new", publish=[PORT])]
    assert "port '8080' is already in use" in lists.refuse(services=renamed)
    assert lists.converge(services=renamed, prune=True)["changes"] == [
        "remove service old",
        "create service new",
        "remove service other",
    ]


def test_renamed_service_never_writes_beside_its_predecessor(lists):
    engine, data = lists.swarm.cluster["m1"].engine, [{"type": "volume", "source": "db", "target": "/db"}]
    engine.registry = {**engine.registry, "db:1": Program(stop_s=8.0)}
    lists.converge(services=[service("old", "db:1", mounts=data)])
    renamed = [service("new", mounts=data)]
    assert "would write to db at the same time as service old" in lists.refuse(services=renamed)
    assert lists.run(services=renamed, prune=True, step=1)["changed"]
    assert len(engine.running()) <= 1


def test_port_moves_to_an_earlier_entry(lists):
    lists.converge(services=[service("a"), service("b", publish=[PORT])])
    assert not lists.run(services=[service("a", publish=[PORT]), service("b")]).get("failed")
    assert lists.call("GET", "/services/a")["Endpoint"]["Ports"][0]["PublishedPort"] == 8080


def test_service_is_adopted_only_without_a_reset_or_on_request(lists):
    lists.swarm.declare("web:1", env={"DEBUG": "1"}, replicas=2)
    lists.swarm.declare("web:1", name="plain")
    message = lists.refuse(services=[service(), service("plain")])
    assert "service web: exists, but was not created from this list" in message
    assert "reset replicas (Mode.Replicated.Replicas), TaskTemplate.ContainerSpec.Env" in message
    tasks = {task.id for task in lists.store.tasks.all()}
    assert lists.converge(services=[service("plain")])["changes"] == ["adopt service plain"]
    assert {task.id for task in lists.store.tasks.all()} == tasks
    assert lists.converge(services=[service(adopt=True)])["undeclared"] == ["service plain"]


@also_with_policy
def test_stack_is_adopted_only_without_a_change_or_on_request(lists):
    lists.swarm.deploy({"web": "web:1"})
    changed = stack({"web": {"image": "web:2"}})
    assert "The entry would change shop_web" in lists.refuse(stacks=[changed])
    assert lists.converge(stacks=[changed | {"adopt": True}])["changed"]
    assert lists.converge(stacks=[])["undeclared"] == ["service shop_web", "network shop_default"]


def test_absent_secret_is_removed_after_its_last_user_has_changed(lists):
    key, absent = {"name": "key", "data": PASSWORD}, {"name": "key", "state": "absent"}
    user = service(secrets=[{"secret_name": "key"}])
    lists.converge(secrets=[key], services=[user])
    assert "service web: needs the secret key" in lists.refuse(secrets=[absent], services=[user])
    assert lists.converge(secrets=[absent], services=[service()])["changes"][-1] == "remove secret key"


def test_service_on_an_empty_volume_causes_a_warning(lists):
    cluster, run = lists.swarm.cluster, lists.swarm.sim.run
    run(cluster.join(cluster.add_host("w1"), "Worker"))
    mounts = [{"type": "volume", "source": "db", "target": "/db"}]
    declared = [service(mounts=mounts, labels={"swarm-agent.volume-affinity": "prefer"})]
    on_worker = [declared[0] | {"placement": {"constraints": ["node.role==worker"]}}]
    assert lists.converge(services=on_worker)["warnings"] == []
    on_manager = [declared[0] | {"placement": {"constraints": ["node.role==manager"]}}]
    lists.converge(services=on_manager)
    (warning,) = lists.run(services=on_manager)["warnings"]
    assert "swarmctl volume use db w1" in warning


def test_config_is_compared_line_by_line(lists):
    lists.converge(configs=[{"name": "page", "data": "a\nb\n"}])
    (diff,) = lists.converge(configs=[{"name": "page", "data": "a\nc\n"}])["diff"]
    assert (diff["before"], diff["after"]) == ("a\nb\n", "a\nc\n")


@pytest.mark.parametrize(
    ("module", "options"),
    [
        ("swarm_service", service()),
        ("swarm_network", {"name": "back"}),
        ("swarm_secret", {"name": "key", "data": PASSWORD}),
    ],
)
@pytest.mark.parametrize("state", ["present", "absent"])
def test_same_task_on_another_manager_is_no_conflict(swarm, monkeypatch, module, options, state):
    if state == "absent":
        swarm.run(module, **options)
    exchange = swarm.exchange

    def race(method, url, data, headers):
        if method != "GET":
            assert exchange(method, url, data, headers)[0].status == 200
        return exchange(method, url, data, headers)

    monkeypatch.setattr(swarm, "exchange", race)
    result = swarm.run(module, **options, state=state)
    assert not result.get("failed"), result["msg"]


def test_check_mode_skips_only_what_an_earlier_task_may_complete(lists):
    secrets, user = [{"name": "key", "data_src": "/missing"}], service(secrets=[{"secret_name": "key"}])
    result = lists.run(check=True, secrets=secrets, services=[user])
    assert (result.get("msg"), result["changes"]) == (None, ["create secret key", "create service web"])
    assert lists.run(check=True, services=[user])["failed"]


@pytest.mark.parametrize("check", [False, True])
def test_agent_without_drafts_gets_no_write(lists, monkeypatch, check):
    def exchange(method, url, *more):
        assert method == "GET" or url.startswith("/swarm-agent/drafts/")
        if "/drafts/" not in url:
            return lists.exchange(method, url, *more)
        return SimpleNamespace(status=404, getheader=lambda _name: None), b'{"message": "page not found"}'

    monkeypatch.setattr(lists.swarm, "exchange", exchange)
    assert "swarm.cluster.upgrade" in lists.run(check=check, services=[service()])["msg"]


def test_check_mode_lists_all_entries_for_a_new_swarm(lists):
    result = lists.run(check=True, new_swarm=True, socket="/nonexistent", services=[service()])
    assert result["changes"] == ["create service web"]


def test_swap_of_ports_is_refused_with_its_remedy(lists):
    first, second = [PORT], [PORT | {"published_port": 8081}]
    lists.converge(services=[service("a", publish=first), service("b", publish=second)])
    assert "two runs" in lists.refuse(services=[service("a", publish=second), service("b", publish=first)])
    assert "two runs" not in lists.refuse(
        services=[service("a", publish=second), service("b", publish=second)]
    )
