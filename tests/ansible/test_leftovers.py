"""The modules record their owner, and swarm_leftovers prunes what that owner no longer declares."""

import json
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._claims import PLAYBOOK_KEY
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import KEY

from tests.ansible import test_workloads
from tests.ansible.test_workloads import PASSWORD, service, stack

swarm, lists = test_workloads.swarm, test_workloads.lists


class Roles:
    """Runs the modules with the arguments that their action plugins add."""

    def __init__(self, lists):
        self.lists, self.list_names = lists, lists.list_names

    def run(self, kind, playbook="site.yml", **options):
        return self.lists.swarm.run(f"swarm_{kind}", **{"owner": "shop", PLAYBOOK_KEY: playbook, **options})

    def declare(self, kind, **options):
        result = self.run(kind, **options)
        assert not result.get("failed"), result["msg"]
        return result

    def finish(self, *labels, gaps=(), owner="shop", **options):
        declared = [["", *label.split(), owner] for label in ("network other", *labels)]
        run = {"gaps": list(gaps), "declared": declared}
        result = self.run("leftovers", owner=owner, run=run, **options)
        assert not result.get("failed"), result["msg"]
        return result

    def prune(self, *labels):
        """Return the result of a run that check mode has predicted."""
        before = self.lists.list_objects()
        predicted = self.finish(*labels, prune=True, check=True)
        assert self.lists.list_objects() == before
        result = self.finish(*labels, prune=True)
        assert (predicted["changes"], predicted["undeclared"]) == (result["changes"], result["undeclared"])
        return result


@pytest.fixture
def roles(lists):
    return Roles(lists)


def test_leftovers_of_every_kind_are_reported_and_pruned_on_request(roles):
    roles.declare("network", name="back")
    roles.declare("secret", name="key", data=PASSWORD)
    for text in ("one", "two"):
        roles.declare("config", name="page", data=text, rolling_versions=True)
    roles.declare("service", **service(networks=["back"], secrets=[{"secret_name": "key"}]))
    roles.declare("stack", **stack({"db": {"image": "web:1"}}))
    roles.declare("service", **service("foreign"), owner=None)
    declared = ("network back", "secret key", "config page", "service WEB", "stack shop")
    assert not roles.finish(*declared, prune=True)["changed"]

    left = ["service shop_db", "service web", "config page_v1", "config page_v2", "secret key"]
    left += ["network back", "network shop_default"]
    reported = roles.finish()
    assert (reported["changed"], reported["undeclared"]) == (False, left)
    assert "Set prune: true" in reported["warnings"][0]
    assert roles.prune()["changes"] == [f"remove {label}" for label in left]
    assert roles.list_names("services") == ["foreign"]
    assert not roles.prune()["changed"]


def test_owner_changes_no_service_and_no_task(roles, lists):
    def declare(owner):
        result = roles.declare("service", **service(), owner=owner)
        return result["changed"], list(lists.store.services.all()), list(lists.store.tasks.all())

    _, *before = declare(None)
    assert [declare("shop"), declare("other")] == [(False, *before)] * 2
    assert roles.finish(owner="other")["undeclared"] == ["service web"]


def test_pruning_keeps_volumes(roles, lists):
    roles.declare("secret", name="key", data=PASSWORD)
    mounts = [{"type": "volume", "target": "/data"}, {"type": "volume", "source": "db", "target": "/db"}]
    roles.declare("service", **service("db", mounts=mounts, secrets=[{"secret_name": "key"}]))
    volumes = lists.swarm.cluster["m1"].engine.volumes
    before = set(volumes)
    assert roles.prune()["changes"] == ["remove service db", "remove secret key"]
    lists.swarm.sleep(60)
    assert len(before) == 2
    assert set(volumes) == before


def test_pruned_stack_takes_its_secret_along(roles, lists):
    compose = stack({"db": {"image": "web:1", "secrets": ["key"]}}, secrets={"key": {"environment": "KEY"}})
    roles.declare("stack", **compose, secret_variables={"KEY": PASSWORD})
    assert roles.prune()["undeclared"] == []
    assert lists.call("GET", "/swarm-agent/stacks") == []


def test_incomplete_run_prunes_nothing(roles):
    roles.declare("service", **service())
    result = roles.finish(prune=True, gaps=["it uses --tags"])
    assert (result["changed"], result["undeclared"]) == (False, ["service web"])
    assert result["warnings"][0].endswith("may be incomplete: it uses --tags")


@pytest.mark.parametrize("row", [["another", "service", "web", "shop"], ["", "service", "api", "other"]])
def test_run_without_a_declaration_of_the_owner_in_this_swarm_prunes_nothing(roles, row):
    roles.declare("service", **service())
    run = {"gaps": [], "declared": [row]}
    result = roles.run("leftovers", prune=True, run=run)
    assert (result["changed"], len(result["gaps"])) == (False, 1)


def test_objects_of_others_stay(roles, lists):
    for name in ("listed", "recreated"):
        roles.declare("service", **service(name))
    roles.declare("service", **service("db"), playbook="database.yml")
    lists.converge(services=[service("listed")])
    roles.declare("service", name="recreated", state="absent")
    roles.declare("service", **service("recreated"), owner=None)
    result = roles.prune()
    assert (result["changes"], sorted(result["undeclared"])) == ([], ["service db", "service listed"])


@pytest.mark.parametrize(
    "options", [{"replicas": 2}, {"image": "web:2", "exclusive": False}, {"state": "restarted"}]
)
def test_mere_change_adopts_nothing(roles, options):
    roles.declare("service", **service(), owner=None)
    roles.declare(
        "service", name="web", **({"resolve_image": "never"} if "image" in options else {}), **options
    )
    assert roles.finish()["undeclared"] == []


def test_failed_task_owns_only_what_it_has_created(roles):
    roles.declare("service", **service("old"), owner=None)
    for name in ("old", "new"):
        assert roles.run("service", **service(name, "crashes:1"))["failed"]
    assert roles.finish()["undeclared"] == ["service new"]


def test_check_mode_records_nothing(roles):
    roles.declare("service", **service(), owner=None)
    roles.declare("service", **service(), check=True)
    assert roles.list_names("configs") == []


@pytest.mark.parametrize("owner", ["inventory", "listed", "Not valid", ""])
def test_wrong_owner_changes_nothing(roles, lists, owner):
    lists.converge(owner="listed", networks=[{"name": "back"}])
    assert roles.run("service", **service(), owner=owner)["path"] == "owner"
    assert roles.list_names("services") == []


def test_lists_do_not_prune_the_objects_of_tasks(roles, lists):
    roles.declare("service", **service())
    assert not lists.run(owner="shop", services=[], prune=True)["changed"]


def test_unwritable_record_fails_the_task(roles, lists, monkeypatch):
    def exchange(method, url, *more):
        refusal = SimpleNamespace(status=500, getheader=lambda _name: None), json.dumps({}).encode()
        return refusal if url == "/configs/create" else lists.exchange(method, url, *more)

    monkeypatch.setattr(lists.swarm, "exchange", exchange)
    result = roles.run("service", **service())
    assert (result["changed"], result["failed"], "owner" in result["msg"]) == (True, True, True)


def test_check_mode_prunes_a_secret_that_an_earlier_task_would_free(roles):
    roles.declare("secret", name="key", data=PASSWORD)
    roles.declare("service", **service(secrets=[{"secret_name": "key"}]))
    freeing = service(secrets=[])
    earlier = {KEY: {"draft": "run"}}
    roles.declare("service", **freeing, check=True, **earlier)
    assert roles.finish("service web", prune=True, check=True)["undeclared"] == ["secret key"]
    predicted = roles.finish("service web", prune=True, check=True, **earlier)
    roles.declare("service", **freeing)
    result = roles.finish("service web", prune=True)
    assert predicted["changes"] == result["changes"] == ["remove secret key"]


def test_nothing_is_pruned_through_an_agent_without_the_guards(roles, lists, monkeypatch):
    def exchange(method, url, *more):
        if "/drafts/" not in url:
            return lists.exchange(method, url, *more)
        return SimpleNamespace(status=404, getheader=lambda _name: None), b'{"message": "page not found"}'

    roles.declare("secret", name="key", data=PASSWORD)
    monkeypatch.setattr(lists.swarm, "exchange", exchange)
    result = roles.run("leftovers", prune=True, run={"gaps": [], "declared": [["", "stack", "a", "shop"]]})
    assert "swarm.cluster.upgrade" in result["msg"]
    assert lists.list_names("secrets") == ["key"]
