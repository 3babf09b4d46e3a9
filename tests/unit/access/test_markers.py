"""Every route, called by every role: no response has a marker, and the engine gets no unexpected call.

A new route is covered without a change here. A new kind of object needs a marker in ``plant_markers``.
"""

import hashlib
import itertools
import re

import pytest

from swarm_agent.access.api.route_classes import is_allowed
from swarm_agent.authorization.docker_routes import RESTRICTED_ROUTES
from swarm_agent.core.api.drafts.serving import is_served
from swarm_agent.core.api.routing import RouteClass, Where, route
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ContainerSpec, TaskTemplate
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.wiring.api import ROUTES
from tests.unit.access.identity_bed import (
    ADMIN,
    FOREIGN,
    HIDDEN,
    Clients,
    build_image,
    build_service,
    build_stack,
    encode,
    plant_markers,
)
from tests.unit.core.api.backend_double import NODE_ID, play, replace

CLASSES = {(one.method, one.path): one.access for one in (*ROUTES, *RESTRICTED_ROUTES)}
ALL_ROUTES = sorted(CLASSES)
QUERY = "stdout=1&since=1&until=1700000001&verbose=1&status=1&tasks=1&size=1&version=99999&to=1&do=restart"
QUERY += "&noTokens=1"
DRAFT, IN_DRAFT = "/swarm-agent/drafts/one", "/swarm-agent/drafts/{id}/{path}"
DRAFTED = {(one.method, one.path) for one in ROUTES if is_served(one)}
UNLISTED = [
    ("GET", "/swarm"),  # with the join tokens
    ("GET", "/images/json"),
    ("GET", "/volumes"),
    ("GET", "/system/df"),
    ("GET", "/containers/x/archive?path=/"),
    ("GET", "/containers/x/logs?stdout=1"),
    ("POST", "/containers/x/exec"),
    ("POST", "/build"),
    ("POST", "/plugins/pull"),
    ("GET", "//services"),
    ("GET", "/v1.41/v1.41/services"),
    ("GET", "/services/../containers/json"),
    ("GET", "/v1/containers/json"),
    ("HEAD", "/services"),
    ("PUT", "/_ping"),
]


def test_every_route_has_a_class():
    assert all(isinstance(needed, RouteClass) for needed in CLASSES.values())
    with pytest.raises(TypeError, match="access"):
        route(Where.NODE, call="GET /new", serve=print, what="A new route")


def test_dry_runs_and_restricted_routes_have_the_class_of_their_call():
    for one in ROUTES:
        assert one.access is CLASSES[one.method, one.path.removeprefix("/swarm-agent/dry-run")], one.path


def test_new_spec_fields_are_reviewed():
    """Decide in ``access.identities.redaction`` whether viewers may see the new field, then count it here."""
    assert (len(ContainerSpec.__struct_fields__), len(TaskTemplate.__struct_fields__)) == (28, 10)


def list_references(store, stack):
    """Names and ids of a stack's objects, by the word before them in a path."""
    service = next(store.services.by("name", f"{stack}_web"))
    tasks = [task.id for task in store.tasks.by("service", service.id) if task.status.err]
    found = {
        "services": [service.id, service.spec.name],
        "tasks": tasks[:1],
        "runs": [service.id],
        "routes": [service.id, service.spec.name],
        "logs": [service.id, tasks[0]],
        "stacks": [stack],
        "volumes": [f"{stack}_data"],
        "blobs": list(build_image(stack, HIDDEN if stack == "shop" else FOREIGN).blobs),
        "images": [f"swarm.internal%2F{stack}%2Fweb"],
        "distribution": [f"swarm.internal/{stack}/web", f"{stack}/web:1"],
        "nodes": [NODE_ID],
        "assets": ["dashboard.css"],
    }
    for word, name in (("networks", "net"), ("secrets", "key"), ("configs", "conf")):
        row = next(getattr(store, word).by("name", f"{stack}_{name}"))
        found[word] = [row.id, row.spec.name]
    found["networks"].append("proxy")
    return found


def list_calls(store, method, path, stack):
    """Yield the target, the body, and the name in them, which an error may repeat."""
    references = list_references(store, stack)
    word = path.partition("/{")[0].rpartition("/")[2]
    service = references["services"][0]
    bodies = [None]
    if method == "POST":
        form = f"do=restart&service={service}&version=99999".encode()
        bodies = [build_service(stack, "new"), {"Spec": build_stack(stack, "new")}, {"Data": "eA=="}, form]
    if "/declare/" in path:
        kind = path.rpartition("/")[2]
        shown = {"show_values": True} if kind == "service" else {}
        given = ({"name": name, **shown} for name in (references[f"{kind}s"][1], "none"))
        bodies = [
            {"Options": one | {"state": "absent" if one["name"] == "none" else "present"}} for one in given
        ]
    names = references.get(word, [stack, f"{stack}/web"]) if "{" in path else [""]
    for name, body in itertools.product(names, bodies):
        target = re.sub(r"{\w+}", name, path)
        yield f"/v1.44{target}?{QUERY}", body
        if not name:
            yield f"/v1.44{target}?{QUERY}&service={service}&services={service}&ids={service}&q=a", body


def find_markers(store, name):
    trust = store.cluster
    markers = [ADMIN, trust.join_tokens.worker, trust.join_tokens.manager, "PRIVATE KEY"]
    secret = {"viewer": [FOREIGN, HIDDEN], "deployer": [FOREIGN], "auditor": [HIDDEN], "ci": [FOREIGN]}[name]
    for value in secret:
        markers += [value, encode(value), hashlib.sha256(value.encode()).hexdigest()]
    if name == "ci":  # the contents of the secret and the config
        markers += [encode(HIDDEN), hashlib.sha256(HIDDEN.encode()).hexdigest()]
    elif name != "deployer":  # digests of the environment
        markers += list(store.revisions.rows)
    if name == "auditor":
        markers += [f"={FOREIGN}", f'["{FOREIGN}"]', f"fails: {FOREIGN}", encode(FOREIGN)]
    return markers


@pytest.mark.parametrize("name", ["viewer", "deployer", "auditor", "ci"])
def test_no_response_contains_a_marker(tmp_path, name):
    async def story(home):
        await plant_markers(home, tmp_path)
        store, clients = home.backend.store, Clients(home.backend)
        clients.add_releaser("shop_web")
        identity, markers = store.tables[Identity].get(name), find_markers(store, name)
        before = [row for table in store.tables.values() for row in table.all()]
        home.engine.calls.clear()
        calls = []
        for method, path in sorted(ALL_ROUTES, key=lambda call: ("DELETE" in call, "POST" in call)):
            allowed = is_allowed(identity, CLASSES[method, path])
            for stack in (FOREIGN, "shop"):
                found = list(list_calls(store, method, path, stack))
                if not allowed or "what-if" in path:  # each starts a process
                    found = found[:1] if stack == "shop" else []
                calls += [(method, path, stack, allowed, *call) for call in found]
        calls[:0] = [
            (method, IN_DRAFT, stack, allowed, target.replace("/v1.44", DRAFT), body)
            for method, path, stack, allowed, target, body in calls
            if (method, path) in DRAFTED and allowed
        ]
        assert (await clients.call(name, "PUT", f"{DRAFT}?simulate=1"))[0] == 200
        served = set()
        for method, path, stack, allowed, target, body in calls:
            status, text = await clients.call(name, method, target, body)
            if status >= 400 and stack == FOREIGN:  # an error may repeat what the caller sent
                text = re.sub(rf"(?<![=\w]){FOREIGN}(_\w+|/web)|(?<=stack ){FOREIGN}", "", text)
            if name == "auditor":  # the link to a stack's page looks like a variable
                text = text.replace(f'/stacks?stack={FOREIGN}"', "")
                text = text.replace(f'Stacks":["{FOREIGN}"]', "")  # and a list of stacks like a command
            assert [m for m in markers if m in text] == [], (method, target, text[:3000])
            assert "internal error" not in text, (method, target, text)
            assert allowed or status == 403, (method, target, text)
            if status < 400:
                served.add((method, path))
        for method, target in UNLISTED:
            assert (await clients.call(name, method, target))[0] == 403, target
        readable = {r for r in ALL_ROUTES if CLASSES[r] is RouteClass.VIEWER} - {("POST", IN_DRAFT)}
        assert name == "ci" or readable - served == set(), "these routes never showed anything"
        assert ("GET", "/services/{id}/logs") in served
        deploys = name in ("deployer", "ci")
        expected = {"GET /info", "GET /distribution/shop/web%3A1/json"} if deploys else {"GET /info"}
        assert {re.sub(r"/v[\d.]+/", "/", call) for call in home.engine.asked()} == expected
        foreign = [row for row in before if not deploys or FOREIGN in repr(row)]
        assert [row for row in foreign if store.tables[type(row)].get(row.id) != row] == []

    play(tmp_path, story)


def test_admin_sees_the_markers(tmp_path):
    """Otherwise the test above would prove nothing."""

    async def story(home):
        await plant_markers(home, tmp_path)
        clients = Clients(home.backend)
        for path, markers in {
            "/services": (FOREIGN, HIDDEN),
            "/tasks": (f"fails: {FOREIGN}", f"fails: {HIDDEN}"),
            "/configs": (encode(FOREIGN), encode(HIDDEN)),
            "/nodes": (FOREIGN,),
            "/swarm-agent/images": (FOREIGN,),
            "/swarm-agent/routes": (FOREIGN,),
            "/swarm-agent/certificates": (FOREIGN,),
            "/info": (ADMIN,),
            "/swarm-agent/volumes": (f"{FOREIGN}_unused",),
            "/swarm-agent/findings": (FOREIGN, HIDDEN),
            "/swarm-agent/dashboard/time": (FOREIGN, HIDDEN),
            f"/services/{FOREIGN}_web/logs?stdout=1": (FOREIGN,),
            f"/swarm-agent/stacks/{FOREIGN}/logs?stdout=1": (FOREIGN,),
            "/events?since=1&until=1700000001": (FOREIGN,),
        }.items():
            if path.startswith("/events"):
                home.engine.answers["/events"] = lambda call: call.whole(b"")
            _, text = await clients.call("admin", "GET", path)
            assert all(marker in text for marker in markers), (path, text[:500])

    play(tmp_path, story)


def test_own_stack_is_readable(tmp_path):
    async def story(home):
        await plant_markers(home, tmp_path)
        clients = Clients(home.backend)
        assert await clients.get("deployer", "/services/shop_web") == await home.get("/services/shop_web")
        assert await clients.get("deployer", "/configs/shop_conf") == await home.get("/configs/shop_conf")
        (service,) = await clients.get("viewer", "/services")
        container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
        assert (container["Image"], container["Env"]) == ("shop/web:1", ["PASSWORD=***"])
        assert "line of shop" in (await clients.call("viewer", "GET", "/services/shop_web/logs?stdout=1"))[1]
        stack_logs = "/swarm-agent/stacks/%s/logs?stdout=1"
        assert "line of shop" in (await clients.call("viewer", "GET", stack_logs % "shop"))[1]
        assert (await clients.call("viewer", "GET", stack_logs % FOREIGN))[0] == 404
        networks = await clients.get("viewer", "/networks")
        assert {network["Name"] for network in networks} == {"ingress", "proxy", "shop_net"}
        assert [volume["Name"] for volume in await clients.get("viewer", "/swarm-agent/volumes")] == [
            "shop_data"
        ]
        assert len((await clients.get("viewer", "/swarm-agent/findings"))["Findings"]) == 1
        assert "shop_web" in (await clients.call("viewer", "GET", "/events?since=1&until=1700000001"))[1]
        assert len(await clients.get("auditor", "/services")) == 2
        assert (await clients.call("viewer", "GET", f"/services/{FOREIGN}_web"))[0] == 404

    play(tmp_path, story)


def test_viewer_sees_no_credentials_in_labels(tmp_path):
    users, plain = "traefik.http.middlewares.staff.basicauth.users", {"tier": "front"}
    given = {users: f"ann:{HIDDEN}", "source": f"https://ci:{HIDDEN}@example.com/shop"} | plain
    shown = {users: "***", "source": "https://***@example.com/shop"} | plain

    async def story(home):
        await plant_markers(home, tmp_path)
        clients, store = Clients(home.backend), home.backend.store
        policy = store.tables[StackPolicy].get("shop")
        home.backend.put(replace(policy, spec=replace(policy.spec, labels={"*": "*"})))
        spec = {
            "Name": "shop_more",
            "Labels": given | {STACK_LABEL: "shop"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "shop/web:1", "Labels": given},
                "Networks": [{"Target": "shop_net"}],
            },
        }
        assert (await home.ask("POST", "/services/create", spec))[0] == 201
        home.backend.settle()
        for name, expected in (("viewer", shown), ("deployer", given)):
            found = (await clients.get(name, "/services/shop_more"))["Spec"]
            assert found["Labels"].items() >= expected.items()
            assert found["TaskTemplate"]["ContainerSpec"]["Labels"] == expected
        assert HIDDEN not in (await clients.call("viewer", "GET", "/tasks"))[1]

    play(tmp_path, story)
