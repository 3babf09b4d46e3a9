"""swarm_workloads keeps services and data through bad edits, interruptions and other runs."""

import base64
import json
import re

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _change

from tests.ansible import test_workloads
from tests.ansible.test_outcomes import JOB, ROUTE
from tests.ansible.test_workloads import PASSWORD, PORT, service, stack
from tests.lib.fake_engine import Program

swarm, lists = test_workloads.swarm, test_workloads.lists

DATA = [{"type": "volume", "source": "db", "target": "/db"}]
TYPO = {"swarm-agent.typo": "1"}
KEY = {"name": "key", "data": PASSWORD}


@pytest.fixture
def engine(lists):
    """Has the image db:1, which is slow to stop."""
    found = lists.swarm.cluster["m1"].engine
    found.registry = {**found.registry, "db:1": Program(stop_s=8.0)}
    return found


def test_invalid_successor_does_not_remove_its_predecessor(lists):
    lists.converge(services=[service("old", publish=[PORT])])
    assert "swarm-agent.typo" in lists.refuse(services=[service(publish=[PORT], labels=TYPO)], prune=True)


def test_invalid_successor_with_a_new_network_does_not_remove_its_predecessor(lists):
    lists.converge(services=[service("old", publish=[PORT])])
    new = service(publish=[PORT], labels=TYPO, networks=["back"])
    result = lists.run(networks=[{"name": "back"}], services=[new], prune=True)
    assert "swarm-agent.typo" in result["msg"]
    assert lists.list_names("services") == ["old"]


@pytest.mark.parametrize("in_stack", [False, True])
def test_rename_does_not_delete_an_anonymous_volume_to_free_a_port(lists, in_stack):
    def declare(name):
        if in_stack:
            return {"stacks": [stack({name: {"image": "web:1", "ports": ["8080:80"], "volumes": ["/data"]}})]}
        return {"services": [service(name, publish=[PORT], mounts=[{"type": "volume", "target": "/data"}])]}

    lists.converge(**declare("old"))
    before = lists.list_names("services")
    assert lists.run(**declare("new"), prune=True).get("failed")
    assert lists.list_names("services") == before


def test_renamed_service_takes_over_its_route(lists):
    lists.converge(services=[service("old", labels=ROUTE)])
    new = service(labels=ROUTE, networks=["back"])
    assert (
        "remove service old"
        in lists.converge(networks=[{"name": "back"}], services=[new], prune=True)["changes"]
    )


def test_renamed_service_of_a_stack_takes_over_its_port(lists):
    web = {"image": "web:1", "ports": ["8080:80"]}
    lists.converge(stacks=[stack({"old": web})])
    assert not lists.run(stacks=[stack({"new": web})], prune=True).get("failed")
    assert lists.list_names("services") == ["shop_new"]


def test_service_takes_over_another_path_of_its_host_name(lists):
    api = {**ROUTE, "swarm-agent.http.path": "/api"}
    lists.converge(services=[service(labels=ROUTE), service("api", labels=api)])
    result = lists.run(services=[service(labels=api)], prune=True)
    assert result["changes"] == ["remove service api", "update service web: Labels"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "content",
    [
        {"data": PASSWORD},
        {"data": base64.b64encode(f"{{\n {PASSWORD}\n}}\n".encode()).decode(), "data_is_b64": True},
    ],
)
def test_state_of_the_wait_has_no_secret_from_a_log(lists, monkeypatch, content):
    monkeypatch.setattr(_change, "_format_log", lambda *_: f"\nlogin failed: {PASSWORD}")
    declared = {"secrets": [KEY | content], "services": [service("a", "crashes:1"), service("b", "large:1")]}
    result, printed = {"resume": None}, ""
    while "resume" in result:
        result = lists.run(**declared, step=1, resume=result["resume"])
        printed += json.dumps(result)
    assert "login failed" in result["msg"]
    assert PASSWORD not in printed


def test_stack_masks_a_variable_that_ends_in_a_newline(lists, monkeypatch):
    monkeypatch.setattr(_change, "_format_log", lambda *_: f"\nlogin failed: {PASSWORD}")
    result = lists.swarm.deploy({"web": "crashes:1"}, secret_variables={"KEY": f"{PASSWORD}\n"})
    assert result["msg"].endswith("login failed: ********")


def test_service_that_already_shares_data_is_pruned_last(lists):
    lists.converge(services=[service(mounts=DATA), service("worker", mounts=DATA)])
    assert lists.run(services=[service(image="crashes:1", mounts=DATA)], prune=True)["failed"]
    assert lists.list_names("services") == ["web", "worker"]


def test_recreated_service_never_writes_beside_its_predecessor(lists, engine):
    lists.converge(services=[service(image="db:1", mounts=DATA)])
    assert lists.run(services=[service(mounts=DATA, mode="global", recreate=True)], step=1)["changed"]
    assert len(engine.running()) <= 1


def test_network_of_a_slowly_stopping_service_is_pruned_in_the_same_run(lists, engine):
    lists.converge(networks=[{"name": "back"}], services=[service(image="db:1", networks=["back"])])
    assert lists.converge(networks=[], services=[], prune=True)["undeclared"] == []


def test_service_that_another_owner_has_adopted_is_not_pruned(lists):
    lists.converge(services=[service()])
    lists.converge(services=[service()], owner="team")
    assert lists.converge(services=[], prune=True)["changes"] == []
    assert lists.converge(services=[], prune=True, owner="team")["changes"] == ["remove service web"]


def test_waiting_run_does_not_prune_what_a_later_run_has_created(lists):
    first = {"services": [service(image="large:1")], "prune": True}
    resume = lists.run(**first, step=1)["resume"]
    lists.converge(services=[*first["services"], service("new")], prune=True)
    result = lists.run(**first, resume=resume)
    assert (result["changes"], lists.list_names("services")) == ([], ["new", "web"])


def test_objects_of_an_interrupted_run_are_owned(lists, monkeypatch):
    def exchange(method, url, *more):
        if "key" in lists.list_names("secrets"):
            raise KeyboardInterrupt
        return lists.exchange(method, url, *more)

    monkeypatch.setattr(lists.swarm, "exchange", exchange)
    with pytest.raises(KeyboardInterrupt):
        lists.run(secrets=[KEY])
    monkeypatch.setattr(lists.swarm, "exchange", lists.exchange)
    lists.converge(secrets=[KEY])
    assert lists.converge(secrets=[], prune=True)["changes"] == ["remove secret key"]


def disturb_commits(lists, monkeypatch, disturb):
    """Call ``disturb`` with the path of each draft that is about to be committed, and return those paths."""
    paths = []

    def exchange(method, url, *more):
        if method == "POST" and re.fullmatch("/swarm-agent/drafts/[^/]+", url):
            paths.append(url)
            disturb(url, len(paths))
        return lists.exchange(method, url, *more)

    monkeypatch.setattr(lists.swarm, "exchange", exchange)
    return paths


@pytest.mark.parametrize("event", ["write", "loss"])
@pytest.mark.parametrize("times", [1, 5])
def test_lists_start_again_if_their_draft_cannot_be_committed(lists, monkeypatch, event, times):
    def disturb(path, number):
        if number <= times and event == "loss":
            lists.call("DELETE", path)
        elif number <= times:
            lists.swarm.sim.run(lists.swarm.cluster.scale("web", number + 1))

    lists.converge(services=[service()])
    paths = disturb_commits(lists, monkeypatch, disturb)
    result = lists.run(secrets=[KEY], services=[service(image="web:2")])
    is_applied = times == 1
    assert (len(paths), result["changed"], "failed" in result) == (
        min(times + 1, 5),
        is_applied,
        not is_applied,
    )
    assert lists.list_names("secrets") == ["key"] * is_applied


def test_changes_are_awaited_although_their_commit_is_late(lists, monkeypatch):
    def declare(image):
        labels = {"swarm-agent.update.progress-deadline": "30s"}
        web = {"image": image, "deploy": {"labels": labels}}
        services = [service(image=image, labels=labels), service(image.replace(":", ""), labels=labels)]
        return {"services": services, "stacks": [stack({"web": web})], "prune": True}

    lists.converge(**declare("web:1"))
    disturb_commits(lists, monkeypatch, lambda _path, _number: lists.swarm.sleep(60))
    assert lists.run(**declare("web:2")).get("msg") is None
    running = [one for one in lists.call("GET", "/tasks") if one["Status"]["State"] == "running"]
    assert sum(one["Spec"]["ContainerSpec"]["Image"] == "web:2" for one in running) == 2
    errors = lists.run(**declare("crashes:1"))["msg"]
    assert ("service web: " in errors, "stack shop: " in errors) == (True, True)


def test_new_login_is_owned(lists):
    lists.converge(registry_logins=[{"registry": "r.invalid", "username": "ann", "password": PASSWORD}])
    assert lists.converge(registry_logins=[], prune=True)["changes"] == ["remove login r.invalid"]


@pytest.mark.parametrize("option", ["configs", "secrets"])
def test_data_that_is_not_text_is_refused(lists, option):
    message = lists.refuse(**{option: [{"name": "settings", "data": {"password": PASSWORD}}]})
    assert "to_json" in message
    assert PASSWORD not in message


def test_secret_that_equals_a_name_does_not_prune_the_service(lists):
    declared = {"services": [service(image="large:1")], "secrets": [{"name": "user", "data": "web"}]}
    result = lists.run(**declared, prune=True, step=1)
    while "resume" in result:
        result = lists.run(**declared, prune=True, step=10, resume=result["resume"])
    assert (result.get("failed"), lists.list_names("services")) == (None, ["web"])


def test_service_from_a_stack_stays_while_its_list_is_undefined(lists):
    lists.swarm.deploy({"web": "web:1"})
    lists.converge(services=[service("shop_web", adopt=True)])
    assert lists.converge(stacks=[], prune=True)["changes"] == []
    assert lists.converge(services=[], prune=True)["changes"] == ["remove service shop_web"]


def test_forced_network_in_use_is_refused_before_anything_changes(lists):
    user = [service(networks=["back"])]
    lists.converge(networks=[{"name": "back"}], services=user)
    new = {"networks": [{"name": "back", "internal": True, "force": True}], "services": user}
    assert lists.run(check=True, **new).get("failed")
    lists.refuse(**new)


def test_completed_job_does_not_run_again(lists, engine):
    engine.registry = {**engine.registry, "once:1": Program(runs_s=1.0)}
    lists.converge(services=[service(image="once:1", **JOB)])
    assert len(list(lists.store.tasks.all())) == 1
