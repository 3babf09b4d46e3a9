"""Requests in a draft change only that draft, until it is committed in one write."""

import json

import pytest

from swarm_agent.core.api.drafts.serving import is_served
from swarm_agent.core.api.routing import Where
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.wiring.api import ROUTES
from tests.unit.access.identity_bed import Clients, encode
from tests.unit.core.api.backend_double import play, replace

DRAFT = "/swarm-agent/drafts/one"
KEY = {"Name": "key", "Data": encode("one")}


def build_service(name, port=None, replicas=1, **container):
    ports = [{"PublishedPort": port, "TargetPort": 80}] if port else []
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1", **container}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Ports": ports},
    }


async def succeed(home, method, path, body=None, **more):
    status, answer = await home.ask(method, path, body, **more)
    assert status < 300, answer
    return answer


async def create(home, prefix, *arguments, **more):
    return (await succeed(home, "POST", f"{prefix}/services/create", build_service(*arguments, **more)))["ID"]


async def scale(home, prefix, name, replicas):
    found = await home.get(f"{prefix}/services/{name}")
    spec = {**found["Spec"], "Mode": {"Replicated": {"Replicas": replicas}}}
    await succeed(home, "POST", f"{prefix}/services/{name}/update?version={found['Version']['Index']}", spec)


async def list_names(home, prefix="", kind="services"):
    return sorted(one["Spec"]["Name"] for one in await home.get(f"{prefix}/{kind}"))


async def read_cause(home, method, path, body=None):
    status, answer = await home.ask(method, path, body)
    return status, answer.get("cause")


def test_draft_changes_nothing_until_one_entry_commits_it(tmp_path):
    async def story(home):
        store = home.backend.store
        await create(home, "", "old", 80)
        index = store.index
        assert (await succeed(home, "PUT", DRAFT))["New"]
        secret = await succeed(home, "POST", f"{DRAFT}/secrets/create", KEY)
        await succeed(home, "POST", f"{DRAFT}/networks/create", {"Name": "back", "Driver": "overlay"})
        await succeed(home, "DELETE", f"{DRAFT}/services/old")
        secrets = [{"SecretName": "key", "SecretID": secret["ID"], "File": {"Name": "key"}}]
        await create(home, DRAFT, "new", 80, Secrets=secrets)
        assert not (await succeed(home, "PUT", DRAFT))["New"]
        assert (await list_names(home, DRAFT), await list_names(home), store.index) == (
            ["new"],
            ["old"],
            index,
        )
        assert await succeed(home, "POST", DRAFT) == {"Deferred": [], "Warnings": []}
        assert (await list_names(home), store.index) == (["new"], index + 1)
        assert store.secrets.get(secret["ID"]).version == index + 1
        assert await read_cause(home, "GET", f"{DRAFT}/services") == (410, "draft_lost")

    play(tmp_path, story)


def test_draft_follows_the_swarm_and_commits_beside_unrelated_changes(tmp_path):
    async def story(home):
        await succeed(home, "PUT", DRAFT)
        await create(home, DRAFT, "drafted", 80)
        await create(home, "", "real", 81)
        home.backend.settle()
        assert await list_names(home, DRAFT) == ["drafted", "real"]
        status, answer = await home.ask("POST", f"{DRAFT}/services/create", build_service("third", 81))
        assert (status, answer["conflicts"][0]["Holder"]) == (400, "real")
        await succeed(home, "POST", DRAFT)
        assert await list_names(home) == ["drafted", "real"]

    play(tmp_path, story)


RIVALS = {
    "same row": (lambda home: scale(home, "", "web", 3), 409),
    "same name": (lambda home: create(home, "", "new"), 409),
    "removed row": (lambda home: succeed(home, "DELETE", "/services/web"), 409),
    "same port": (lambda home: create(home, "", "rival", 80), 400),
    "removed secret": (lambda home: succeed(home, "DELETE", "/secrets/key"), 400),
}


@pytest.mark.parametrize("rival", RIVALS)
def test_relevant_write_that_came_first_refuses_the_whole_commit(tmp_path, rival):
    async def story(home):
        await create(home, "", "web")
        secret = await succeed(home, "POST", "/secrets/create", KEY)
        await succeed(home, "PUT", DRAFT)
        await scale(home, DRAFT, "web", 2)
        secrets = [{"SecretName": "key", "SecretID": secret["ID"], "File": {"Name": "key"}}]
        await create(home, DRAFT, "new", 80, Secrets=secrets)
        write, status = RIVALS[rival]
        await write(home)
        index = home.backend.store.index
        assert (await home.refusal("POST", DRAFT))[0] == status
        assert home.backend.store.index == index

    play(tmp_path, story)


@pytest.mark.parametrize("when", ["before", "during"])
def test_write_of_the_swarm_itself_outdates_the_draft(tmp_path, when):
    async def story(home):
        backend, id_ = home.backend, await create(home, "", "web")
        await succeed(home, "PUT", DRAFT)
        await scale(home, DRAFT, "web", 2)

        def write():
            backend.put(replace(backend.store.services.get(id_), interrupted_at=1))

        backend.before_write = write if when == "during" else write()
        assert await read_cause(home, "POST", DRAFT) == (409, "draft_outdated")
        assert backend.store.services.get(id_).spec.mode.replicated.replicas == 1

    play(tmp_path, story)


def test_repeated_writes_and_commits_get_their_first_response(tmp_path):
    async def story(home):
        await succeed(home, "PUT", DRAFT)
        for number, (path, body) in enumerate((("/secrets/create", KEY), ("", None))):
            headers = {"Idempotency-Key": f"{home.backend.store.index}.{number:016}"}
            first = await succeed(home, "POST", DRAFT + path, body, headers=headers)
            index = home.backend.store.index
            assert await succeed(home, "POST", DRAFT + path, body, headers=headers) == first
            assert home.backend.store.index == index
        assert await list_names(home, kind="secrets") == ["key"]

    play(tmp_path, story)


def test_deferrable_service_stays_unless_it_is_in_the_way(tmp_path):
    async def story(home):
        mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
        ids = [await create(home, "", "port", 80), await create(home, "", "data", Mounts=mounts)]
        ids.append(await create(home, "", "apart", 81))
        await succeed(home, "PUT", DRAFT)
        for id_ in ids:
            await succeed(home, "DELETE", f"{DRAFT}/services/{id_}?keepVolumes=1")
        new = await create(home, DRAFT, "new", 80, Mounts=mounts)
        assert (await succeed(home, "POST", DRAFT, {"Deferrable": ids}))["Deferred"] == ids[2:]
        assert await list_names(home) == ["apart", "new"]
        assert home.backend.store.services.get(new).predecessors == (ids[1],)

    play(tmp_path, story)


def test_new_service_may_not_write_beside_a_dropped_one(tmp_path):
    async def story(home):
        mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
        old = await create(home, "", "old", Mounts=mounts)
        await succeed(home, "PUT", DRAFT)
        await create(home, DRAFT, "new", Mounts=mounts)
        status, answer = await home.ask("POST", DRAFT, {"Dropped": [old]})
        assert (status, answer["conflicts"][0]["Reason"]) == (400, "second_writer")
        assert await list_names(home) == ["old"]

    play(tmp_path, story)


def test_simulated_draft_runs_only_its_own_changes_and_is_never_committed(tmp_path):
    async def story(home):
        await create(home, "", "real")
        await succeed(home, "PUT", f"{DRAFT}?simulate=1")
        id_ = await create(home, DRAFT, "drafted", replicas=2)
        tasks = [(one["ServiceID"], one["Status"]["State"]) for one in await home.get(f"{DRAFT}/tasks")]
        assert tasks == [(id_, "running")] * 2
        assert (await home.refusal("POST", DRAFT))[0] == 400
        assert (await home.refusal("PUT", DRAFT))[0] == 400
        assert (await list_names(home), await home.get("/tasks")) == (["real"], [])

    play(tmp_path, story)


def test_draft_in_a_simulated_draft_is_committed_only_to_that(tmp_path):
    async def story(home):
        inner, index = f"{DRAFT}/swarm-agent/drafts/two", home.backend.store.index
        await succeed(home, "PUT", f"{DRAFT}?simulate=1")
        await succeed(home, "PUT", inner)
        await create(home, inner, "web")
        assert await list_names(home, DRAFT) == []
        assert await read_cause(home, "POST", "/swarm-agent/drafts/two") == (410, "draft_lost")
        assert (await home.refusal("PUT", f"{inner}/swarm-agent/drafts/three"))[0] == 400
        await succeed(home, "POST", inner)
        assert [one["Status"]["State"] for one in await home.get(f"{DRAFT}/tasks")] == ["running"]
        assert home.backend.store.index == index

    play(tmp_path, story)


def test_real_object_replaces_the_drafted_one_of_its_name(tmp_path):
    async def story(home):
        await succeed(home, "PUT", f"{DRAFT}?simulate=1")
        await succeed(home, "POST", f"{DRAFT}/secrets/create", KEY)
        real = await succeed(home, "POST", "/secrets/create", KEY)
        assert [one["ID"] for one in await home.get(f"{DRAFT}/secrets")] == [real["ID"]]

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/containers/create", {"Image": "web:1"}),
        ("POST", "/volumes/create", {"Name": "data"}),
        ("POST", "/networks/create", {"Name": "local", "Driver": "bridge"}),
        ("DELETE", "/networks/local", None),
        ("GET", "/networks/bridge", None),
        ("POST", "/swarm/leave?force=1", None),
        ("POST", "/swarm-agent/log-level", {"Level": "debug"}),
        ("GET", "/events", None),
    ],
)
def test_request_with_effects_outside_the_store_is_refused(tmp_path, method, path, body):
    async def story(home):
        await succeed(home, "PUT", DRAFT)
        assert (await home.refusal(method, DRAFT + path, body))[0] in (400, 404, 501)
        assert [one for one in home.engine.calls if one.method != "GET"] == []
        assert set(home.backend.called) == {"barrier"}

    play(tmp_path, story)


def test_routes_that_run_on_a_node_and_in_drafts_are_reviewed():
    """Their handlers have the engine, so a new one must be shown to change nothing there."""
    found = {f"{r.method} {r.path}" for r in ROUTES if is_served(r) and r.where in (Where.NODE, Where.ENGINE)}
    assert found == {
        *("GET /networks", "GET /networks/{id}", "POST /networks/create", "DELETE /networks/{id}"),
        *("GET /distribution/{id}/json", "POST /swarm-agent/compose"),
    }


def build_member(stack, name):
    spec = build_service(f"{stack}_{name}", Image="docker.io/shop/web:1")
    spec["TaskTemplate"]["Networks"] = [{"Target": "front"}]
    return {**spec, "Labels": {STACK_LABEL: stack}}


async def prepare_identities(home):
    await succeed(home, "POST", "/networks/create", {"Name": "front", "Driver": "overlay"})
    home.backend.put(StackPolicy(id="shop", spec=PolicySpec(images=("docker.io/shop",), networks=("front",))))
    await succeed(home, "POST", "/services/create", build_member("other", "web"))
    return Clients(home.backend)


def test_draft_obeys_the_role_and_belongs_to_its_identity(tmp_path):
    async def story(home):
        clients = await prepare_identities(home)

        async def ask(name, method, path, body=None):
            return (await clients.call(name, method, DRAFT + path, body))[0]

        assert await ask("deployer", "PUT", "") == 200
        assert await ask("deployer", "POST", "/services/create", build_member("shop", "web")) == 201
        assert await ask("deployer", "POST", "/services/create", build_member("other", "api")) == 403
        assert await ask("deployer", "GET", "/swarm-agent/logins") == 403
        assert await ask("deployer", "GET", "/swarm") == 403
        seen = await clients.get("deployer", f"{DRAFT}/services")
        assert [one["Spec"]["Name"] for one in seen] == ["shop_web"]
        assert [await ask(name, "GET", "/services") for name in ("admin", "viewer")] == [410, 410]
        assert await read_cause(home, "POST", DRAFT) == (410, "draft_lost")
        assert await ask("viewer", "PUT", "") == 200
        assert await ask("viewer", "POST", "/services/create", build_member("shop", "api")) == 403
        assert await ask("viewer", "POST", "") == 403
        assert await ask("deployer", "POST", "", {"Dropped": ["x"]}) == 403
        assert await ask("deployer", "POST", "") == 200
        assert await list_names(home) == ["other_web", "shop_web"]

    play(tmp_path, story)


@pytest.mark.parametrize(("change", "status"), [("policy", 403), ("stacks", 410)])
def test_commit_needs_the_rights_that_the_identity_has_by_then(tmp_path, change, status):
    async def story(home):
        clients, store = await prepare_identities(home), home.backend.store
        await clients.call("deployer", "PUT", DRAFT)
        await clients.call("deployer", "POST", f"{DRAFT}/services/create", build_member("shop", "web"))
        if change == "policy":
            home.backend.put(StackPolicy(id="shop", spec=PolicySpec(images=("docker.io/else",))))
        else:
            home.backend.put(replace(store.tables[Identity].get("deployer"), stacks=("blog",)))
        assert (await clients.call("deployer", "POST", DRAFT))[0] == status
        assert await list_names(home) == ["other_web"]

    play(tmp_path, story)


def test_identity_loses_its_least_recently_used_draft(tmp_path):
    async def story(home):
        for number in range(limits.DRAFTS_AN_IDENTITY + 1):
            await succeed(home, "PUT", f"{DRAFT}{number}")
            await home.get(f"{DRAFT}0/services")
        assert await read_cause(home, "GET", f"{DRAFT}1/services") == (410, "draft_lost")
        await succeed(home, "DELETE", f"{DRAFT}0")
        assert await read_cause(home, "GET", f"{DRAFT}0/services") == (410, "draft_lost")
        assert await home.get(f"{DRAFT}2/services") == []

    play(tmp_path, story)


def test_only_an_admin_opens_a_draft_beyond_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "DRAFTS", 1)

    async def story(home):
        clients = Clients(home.backend)
        statuses = [(await clients.call(name, "PUT", DRAFT))[0] for name in ("viewer", "deployer", "admin")]
        assert statuses == [200, 503, 200]

    play(tmp_path, story)


def test_size_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "DRAFT_BYTES", 100_000)
    monkeypatch.setattr(limits, "DRAFT_BODY", 200_000)

    async def story(home):
        await succeed(home, "PUT", f"{DRAFT}?simulate=1")
        for size, word in ((120_000, "draft"), (200_000, "body")):
            large = {**KEY, "Data": encode("x" * size)}
            status, message = await home.refusal("POST", f"{DRAFT}/secrets/create", large)
            assert (status, word in message) == (413, True)
        await create(home, DRAFT, "huge", replicas=100_000)
        assert 0 < len(json.dumps(await home.get(f"{DRAFT}/tasks"))) < 2_000_000
        await succeed(home, "POST", f"{DRAFT}/secrets/create", KEY)

    play(tmp_path, story)
