"""The OpenAPI document says what is true: every route is in it, requests that work fit it, and so does every answer."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import msgspec

from swarm_agent.core.api.openapi import document, resolve_body
from swarm_agent.core.ca.ca import make_request
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Login, VolumeClaim, VolumeCopy
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from swarm_agent.status.findings import finding
from swarm_agent.wiring.api import API, ROUTES
from tests.unit.core.api.backend_double import NODE_ID, House, play
from tests.unit.core.api.test_fuzz import BODIES, COMPOSE, ENGINE, JOB, answering, shape

SECRET = {"Name": "key", "Data": base64.b64encode(b"hush").decode()}
PUBLISHED = {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}]}
WEB: dict[str, Any] = {
    "Name": "web",
    "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}, "Networks": [{"Target": "net"}]},
    "Mode": {"Replicated": {"Replicas": 2}},
    "EndpointSpec": PUBLISHED,
}
STUCK = {
    "Name": "stuck",
    "TaskTemplate": {
        "ContainerSpec": {"Image": "web:1"},
        "Placement": {"Constraints": ["node.role == none"]},
    },
}
DIGEST = "sha256:" + "a" * 64
CALLS = {
    (call.method, call.path): call._replace(takes=resolve_body(call.takes), gives=resolve_body(call.gives))
    for call in ROUTES
}


def path_of(route: Any) -> str:
    return shape(route).replace("{}", "{id}", 1).replace("{}", "{exec}").replace("(?P<path>.+)", "{path}")


def test_every_route_is_described() -> None:
    described = [
        (method.upper(), path)
        for path, methods in document(API.routes)["paths"].items()
        for method in methods
    ]
    assert sorted(described) == sorted((route.method, path_of(route)) for route in ROUTES)


def test_requests_fit() -> None:
    """Those of the other tests, which are accepted but for what they change in them."""
    for (method, path), call in CALLS.items():
        for body in BODIES.get(path.replace("{id}", "{}"), ()) if method == "POST" and call.takes else ():
            wanted = {key: value for key, value in body.items() if value is not None}
            if path != "/swarm-agent/compose":  # in lower case there
                msgspec.convert(wanted, call.takes)


def test_references_lead_somewhere() -> None:
    text = json.dumps(document(API.routes))
    names = {part.split('"')[0] for part in text.split('"#/components/schemas/')[1:]}
    assert names == set(document(API.routes)["components"]["schemas"])
    assert {"Service", "ServiceSpec", "Task"} <= names


def fits(answer: Any, method: str, path: str) -> Any:
    msgspec.convert(answer, CALLS[method, path].gives)
    return answer


def test_answers_fit(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.engine.answers |= {path: answering(body) for path, body in ENGINE.items()}
        home.engine.answers["/auth"] = answering(b'{"IdentityToken": ""}')
        home.engine.answers["/networks"] = answering(b"[]")
        home.backend.put(Login(id="docker.io", username="ann", password="hush"))
        home.backend.diagnosis = Diagnosis((finding("NODE_DOWN", "host2", "node", "it is down"),), {})

        async def post(path: str, body: Any, id_: str = "") -> Any:
            status, answer = await home.ask("POST", path.replace("{id}", id_), body)
            call = CALLS["POST", path.partition("?")[0]]
            assert status == call.status, answer
            return fits(answer, "POST", path.partition("?")[0]) if answer else None

        await post("/networks/create", {"Name": "net", "Driver": "overlay", "EnableIPv6": True})
        home.backend.settle()
        for kind in ("secrets", "configs"):
            await post(f"/{kind}/create", SECRET)
            await post(f"/swarm-agent/{kind}/{{id}}/versions", {"Data": "bmV3"}, "key")
        for spec in (WEB, STUCK, {**JOB, "Name": "job", "TaskTemplate": STUCK["TaskTemplate"]}):
            await post("/services/create", {**spec, "Labels": {}} if spec["Name"] == "job" else spec)
        home.backend.settle()
        version = (await home.get("/services/web"))["Version"]["Index"]
        changed = {**WEB, "TaskTemplate": {**WEB["TaskTemplate"], "ForceUpdate": 1}}
        await post("/swarm-agent/plan", changed)
        await post("/services/{id}/update" + f"?version={version}", changed, "web")
        home.backend.settle()
        await post("/swarm-agent/rebalance", {})
        await post("/swarm-agent/logins", {"Username": "ann", "Password": "hush"})
        await post("/swarm-agent/identities/{id}", {"Role": "admin", "Expires": "2090-01-01"}, "ops")
        await post("/swarm-agent/identities/{id}/certificates", {"CSR": make_request()[1].decode()}, "ops")
        await post("/swarm-agent/mutes", {"Code": "NODE_DOWN", "For": 3600 * 10**9})
        await post("/swarm-agent/notifications", {"Receivers": {"ops": "json://hook"}})
        await post("/swarm-agent/trusted-fronts", {"Headers": ["192.0.2.7"]})
        await post("/swarm-agent/acme", {"Directory": "https://ca.example.com/dir", "AgreeToTerms": True})
        route = {"swarm-agent.http.hosts": "shop.example.com", "swarm-agent.http.port": "80"}
        await post("/services/create", {**STUCK, "Name": "routed", "Labels": route})
        await post("/swarm-agent/certificates/{id}/renew", None, "shop.example.com")
        await post("/swarm-agent/notifications/test", {})
        await post("/swarm-agent/policies", {"Policies": {"restricted": {"max_tasks": 1}}})
        await post("/swarm-agent/notifications/silences", {"For": 3600 * 10**9})
        files = {"Files": ["/f"], "Contents": {"/f": COMPOSE}, "Name": "shop", "Digests": False}
        assert "Needed" in await post("/swarm-agent/compose", {**files, "Contents": {}})
        stack = await post("/swarm-agent/compose", files)
        await post("/swarm-agent/stacks/{id}/plan", {"Spec": stack["Spec"]}, "shop")
        await post("/swarm-agent/stacks/{id}/deploy", {"Spec": stack["Spec"]}, "shop")
        home.backend.settle()

        copy = VolumeCopy(node_id=NODE_ID, hostname="host1")
        home.backend.put(VolumeClaim(id="web/1/web", volume="web", service="web", slot=1, current=copy))
        task = (await home.get("/tasks"))[0]["ID"]
        names = {"nodes": NODE_ID, "tasks": task, "secrets": "key", "configs": "key", "networks": "net", "stacks": "shop", "ports": "8080"}  # fmt: skip
        names["distribution"] = "swarm.internal/shop/web:1"
        image = StoredImage(
            id=f"swarm.internal/shop/web@{DIGEST}",
            media_type="application/vnd.oci.image.manifest.v1+json",
            blobs={DIGEST: 1},
            tags=("1",),
            holders=(NODE_ID,),
        )
        home.backend.put(image)
        await post("/swarm-agent/identities/{id}", {"Role": "admin", "Expires": "2099-01-01"}, "ops")
        asked = 0
        for (method, path), call in CALLS.items():
            if (
                method != "GET"
                or isinstance(call.gives, str)
                or any(f"/{word}/" in path for word in ("exec", "runs", "engine", "drafts"))
            ):
                continue
            if path.endswith("/backups"):  # needs a node's session
                continue
            name = next((name for word, name in names.items() if f"/{word}/" in path), "web")
            answer = await home.get(
                path.replace("{id}", name)
                + "?status=1&verbose=1&insertDefaults=1&services=web,stuck"
                + f"&nodes={NODE_ID}" * path.endswith("/drain-plan")
            )
            assert fits(answer, method, path), f"{path} has nothing to show"
            asked += 1
        assert asked > 25
        removed = await home.ask("DELETE", "/swarm-agent/stacks/shop")
        fits(removed[1], "DELETE", "/swarm-agent/stacks/{id}")

    play(tmp_path, story)
