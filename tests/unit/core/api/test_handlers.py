"""Who may call what, and how objects are found."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec
import pytest

from swarm_agent.core.objects.commands import AnyCommand, CreateSecret, CreateService
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import (
    PortConfig,
    SecretSpec,
    ServiceSpec,
)
from swarm_agent.core.objects.stored.records import (
    Service,
    Task,
    TaskStatus,
)
from swarm_agent.core.rpc.messages import CommandReply
from tests.unit.core.api.backend_double import NODE_ID, House, a_node, play
from tests.unit.core.api.engine_double import Call

SPEC = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
PORT = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="host")


def filters(**wanted: Any) -> str:
    return "filters=" + quote(json.dumps({k.replace("_", "-").lstrip("-"): v for k, v in wanted.items()}))


async def create(home: House, **changes: Any) -> str:
    status, answer = await home.ask("POST", "/services/create", {**SPEC, **changes})
    assert status == 201, answer
    assert set(answer) == {"ID", "Warnings"}
    return str(answer["ID"])


def a_task(id_: str, service: Service, **more: Any) -> Task:
    fields: dict[str, Any] = {
        "service_name": service.spec.name or "",
        "service_labels": service.spec.labels,
        "revision_id": service.revision_id,
        "slot": 1,
        "node_id": NODE_ID,
        "status": TaskStatus(state=TaskState.RUNNING),
        **more,
    }
    return Task(id=id_, service_id=service.id, **fields)


# --- who may ---------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("state", "manager", "role", "text"),
    [
        ("inactive", False, "", 'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.'),
        ("locked", False, "", 'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.'),
        ("error", False, "", "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster. (disk full)"),
        ("active", False, "worker", "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager."),
        ("active", False, "manager", "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster. (disk full)"),
    ],
)  # fmt: skip
def test_who_may_not(tmp_path: Path, state: str, manager: bool, role: str, text: str) -> None:
    async def story(home: House) -> None:
        home.backend.state, home.backend.is_manager, home.backend.role = state, manager, role
        home.backend.error = "disk full"
        for method, path in (
            ("GET", "/nodes"),
            ("POST", "/services/create"),
            ("GET", "/swarm"),
            ("GET", "/v1.41/tasks"),
            ("GET", "/secrets"),
        ):
            assert await home.refusal(method, path) == (503, text)
        status, answer = await home.refusal("POST", "/networks/create", {"Name": "n", "Driver": "overlay"})
        assert status == (403 if home.backend.state in ("active", "inactive") else 500)
        assert answer in text

    play(tmp_path, story)  # fmt: skip


@pytest.mark.parametrize(
    ("version", "text"),
    [
        ("1.99", "client version 1.99 is too new. Maximum supported API version is 1.41"),
        ("2.0", "client version 2.0 is too new. Maximum supported API version is 1.41"),
        ("1.11", "client version 1.11 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version"),
        ("1.41", ""),
        ("1.24", ""),
        ("1.44", ""),  # newer than the engine's: the call is not the engine's
    ],
)  # fmt: skip
def test_versions(tmp_path: Path, version: str, text: str) -> None:
    async def story(home: House) -> None:
        status, answer = await home.ask("GET", f"/v{version}/nodes")
        assert status == (400 if text else 200)
        assert answer["message"] == text if text else len(answer) == 1

    play(tmp_path, story)


def test_calls_wait_for_a_manager_that_is_starting(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.state = "pending"
        assert len(await home.get("/nodes")) == 1
        home.backend.state = home.backend.after_start = "pending"
        status, text = await home.refusal("GET", "/nodes")
        assert (status, "Manager is being prepared" in text) == (503, True)

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("method", "path"), [("GET", "/networks"), ("GET", "/networks/kept"), ("DELETE", "/networks/kept")]
)
def test_starting_manager_does_not_deny_its_networks(tmp_path, method, path):
    async def story(home):
        async def no_networks(call):
            await call.whole(b"[]")

        home.engine.answers["/networks"] = no_networks
        assert (await home.ask("POST", "/networks/create", {"Name": "kept", "Driver": "overlay"}))[0] == 201
        home.backend.state = "pending"
        status, response = await home.ask(method, path)
        assert status == 204 if method == "DELETE" else "'Name': 'kept'" in str(response)

    play(tmp_path, story)


def test_ping_does_not_wait_for_a_starting_manager(tmp_path):
    async def story(home):
        home.backend.state = "pending"
        await home.ask("HEAD", "/_ping")
        assert home.backend.state == "pending"

    play(tmp_path, story)


def test_a_follower_sends_the_leader_a_typed_command(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        commands: list[Any] = []

        async def leader(command: AnyCommand) -> CommandReply:
            commands.append(command)
            return CommandReply(201, (("Content-Type", "application/json"),), b'{"ID":"x"}')

        async def host(call: Call) -> None:
            await call.whole(b'{"Id":"%s","Name":"host"}' % own.encode())

        async def local(call: Call) -> None:
            await call.whole(b'{"Id":"y","Name":"mine"}')

        own = "f" * 64
        home.engine.answers[f"/networks/{own}"] = host
        home.engine.answers["/networks/mine"] = local
        home.backend.is_leader, home.backend.leader = False, leader
        labelled = {**SPEC, "Labels": {"net": own}}
        status, answer = await home.ask(
            "POST", "/v1.41/services/create", labelled, headers={"X-Registry-Auth": "cred"}
        )
        assert (status, answer) == (201, {"ID": "x"})
        assert commands.pop() == CreateService(normalise(labelled, ServiceSpec), "cred")
        for id_, sent in ((own, "host"), ("e" * 64, "e" * 64), ("front", "front")):
            await home.ask("POST", "/services/create", {**labelled, "Networks": [{"Target": id_}]})
            spec = commands.pop().spec
            assert [n.target for n in spec.task_template.networks] == [sent], (
                "ids of this host alone, by name"
            )
            assert spec.labels == {"net": own}, "only where a network is meant"
        mine = {**SPEC, "Networks": [{"Target": "mine"}]}
        status, text = await home.refusal("POST", "/services/create", mine)
        assert (status, text.partition(".")[0]) == (403, "The network mine cannot be used with services")
        assert await home.refusal("POST", "/services/create", b"[]") == (
            400,
            "json: cannot unmarshal array into Go value of type swarm.ServiceSpec",
        )
        assert commands == []

    play(tmp_path, story)  # fmt: skip


def test_the_engines_own_networks_do_not_wait_for_the_swarm(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def one(call: Call) -> None:
            await call.whole(b'{"Id":"x","Name":"bridge"}')

        home.engine.answers |= {
            "/networks/bridge": one,
            "/networks/mine?scope=local": one,
            "/networks/mine": one,
        }
        await home.get("/networks/bridge")
        await home.get("/networks/mine?scope=local")
        assert home.backend.called == []

    play(tmp_path, story)


def test_commands_keep_secrets_out_of_logs() -> None:
    spec = normalise({"Name": "s", "Data": "c2VjcmV0"}, SecretSpec)
    assert repr(CreateSecret(spec)) == "CreateSecret()"


def test_a_follower_answers_reads_itself_and_says_when_they_are_stale(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def none(call: Call) -> None:
            await call.whole(b"[]")

        async def info(call: Call) -> None:
            await call.whole(b"{}")

        home.engine.answers |= {"/networks": none, "/info": info}
        home.backend.is_leader = False
        assert len(await home.get("/nodes")) == 1
        assert home.backend.called == ["barrier"]
        home.backend.stale_s = 7.2
        for path in ("/nodes", "/services", "/networks"):
            answer = await home.client._exchange("GET", path, None, {})
            said = {k.lower(): v for k, v in answer.headers}
            assert said[b"swarm-stale"] == f"{home.backend.store.index} 7".encode(), path
        for path in ("/services/new", "/networks/new"):
            status, why = await home.refusal("GET", path)
            assert (status, "not found. However, this manager's state" in why) == (404, True), why
        assert "has had no leader for 7 s" in (await home.get("/info"))["Warnings"][-1]

    play(tmp_path, story)


# --- finding ---------------------------------------------------------------------------------------------------------
def test_an_object_is_found_by_id_name_or_the_start_of_its_id(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.put(a_node("b" * 25, "host2"), a_node("b" + "c" * 24, "a" * 25))
        for wanted, found in (
            (NODE_ID, NODE_ID),
            ("host2", "b" * 25),
            ("bb", "b" * 25),
            ("bc", "b" + "c" * 24),
        ):
            assert (await home.get(f"/nodes/{wanted}"))["ID"] == found
        assert await home.refusal("GET", "/nodes/b") == (400, "node b is ambiguous (2 matches found)")
        assert await home.refusal("GET", "/nodes/self") == (404, "node self not found")
        assert await home.refusal("GET", "/nodes/HOST2") == (404, "node HOST2 not found")
        for kind in ("services", "tasks", "secrets", "configs"):
            assert await home.refusal("GET", f"/{kind}/a%20b") == (404, f"{kind[:-1]} a b not found")
        home.backend.put(a_node("d" * 25, "host2"))
        assert await home.refusal("GET", "/nodes/host2") == (400, "node host2 is ambiguous (2 matches found)")

    play(tmp_path, story)


def test_filters(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home, Name="web", Labels={"a": "1", "b": "2"})
        await create(home, Name="web2", Labels={"a": "2"})

        async def names(**wanted: Any) -> list[str]:
            return [s["Spec"]["Name"] for s in await home.get("/services?" + filters(**wanted))]

        assert await names(name=["web"]) == ["web", "web2"]
        assert await names(name={"web2": True, "web": False}) == ["web2"]
        assert await names(name=["x", "web2"]) == ["web2"]
        assert await names(label=["a"]) == await names(label=["a="]) == ["web", "web2"]
        assert await names(label=["a", "b=2"]) == ["web"]
        assert await names(label=["a=2"], name=["web"]) == ["web2"]
        assert await names(mode=["replicated"]) == ["web", "web2"]
        assert await names(mode=["global"]) == []
        assert await names(runtime=["plugin"]) == []
        for path in ("nodes", "services", "tasks"):
            assert await home.refusal("GET", f"/{path}?" + filters(bogus=["a"])) == (
                400,
                "invalid filter 'bogus'",
            )
            assert (await home.refusal("GET", f"/{path}?filters=zz"))[0] == 400
        assert await home.refusal("GET", "/nodes?" + filters(role=["zz"])) == (
            500,
            "Invalid role filter: 'zz'",
        )
        assert await home.refusal("GET", "/nodes?" + filters(membership=["zz"])) == (
            500,
            "Invalid membership filter: 'zz'",
        )
        assert await home.refusal("GET", "/tasks?" + filters(desired_state=["zz"])) == (
            500,
            "Invalid desired-state filter: 'zz'",
        )
        assert await home.refusal("GET", "/tasks?" + filters(service=["zz"])) == (404, "service zz not found")
        assert await home.refusal("GET", "/tasks?" + filters(node=["zz"])) == (404, "node zz not found")
        assert len(await home.get("/nodes?" + filters(role=["manager", "worker"], name=["host"]))) == 1
        assert await home.get("/nodes?" + filters(role=["worker"])) == []

    play(tmp_path, story)  # fmt: skip


def test_what_a_lost_node_said_last_does_not_count_as_running(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home)
        (service,) = home.backend.store.services.all()
        worker = a_node("w" * 25, "w")
        running = TaskStatus(state=TaskState.RUNNING)
        home.backend.put(
            worker,
            a_task("1" * 25, service, status=running),
            a_task("2" * 25, service, status=running, node_id="w" * 25, desired_state=TaskState.SHUTDOWN),
        )

        async def counted() -> int:
            (listed,) = await home.get("/services?status=true")
            return int(listed["ServiceStatus"]["RunningTasks"])

        assert await counted() == 2
        down = msgspec.structs.replace(worker.status, state=NodeState.DOWN)
        home.backend.put(msgspec.structs.replace(worker, status=down))
        assert await counted() == 1

    play(tmp_path, story)


def test_task_filters(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home, Labels={"ns": "x"})
        (service,) = home.backend.store.services.all()
        home.backend.put(
            a_task("1" * 25, service),
            a_task("2" * 25, service, slot=2, desired_state=TaskState.READY),
            a_task("3" * 25, service, desired_state=TaskState.SHUTDOWN, revision_id="old"),
        )  # fmt: skip

        async def ids(**wanted: Any) -> str:
            query = "filters=" + quote(json.dumps({k.replace("__", "-"): v for k, v in wanted.items()}))
            return "".join(t["ID"][0] for t in await home.get(f"/tasks?{query}"))

        assert await ids() == "123"
        assert await ids(service=["web"]) == await ids(node=["host1"]) == await ids(label=["ns=x"]) == "123"
        assert await ids(desired__state=["running"]) == "1"
        assert await ids(desired__state=["running", "READY"]) == "12"
        assert await ids(desired__state=["shutdown"], service=["web"]) == "3"
        assert await ids(name=["web.1."]) == "13"
        assert await ids(id=["2"]) == "2"
        assert await ids(**{"_up-to-date": {"true": True}}, service=["web"]) == "12"
        assert await ids(**{"_up-to-date": ["false"]}) == "3"
        assert (await home.get(f"/tasks/web.2.{'2' * 25}"))["ID"] == "2" * 25

    play(tmp_path, story)
