"""What clients change, and when they may not."""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path
from typing import Any

import msgspec
import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import (
    NodeSpec,
    ServiceSpec,
)
from swarm_agent.core.objects.stored.records import (
    Service,
    UpdateStatus,
)
from tests.lib.optional import unwrap
from tests.unit.core.api.backend_double import House, a_node, play, replace
from tests.unit.core.api.engine_double import Call
from tests.unit.core.api.test_handlers import SPEC, a_task, create


@pytest.mark.parametrize("text", ["", "a", "-1", "1.0"])
@pytest.mark.parametrize(
    ("path", "word"), [("services/web", "service"), ("nodes/host1", "node"), ("swarm", "swarm")]
)
def test_a_version_that_is_none(tmp_path: Path, path: str, word: str, text: str) -> None:
    async def story(home: House) -> None:
        assert await home.refusal("POST", f"/{path}/update?version={text}", SPEC) == (
            400,
            f"invalid {word} version '{text}': strconv.ParseUint: parsing \"{text}\": invalid syntax",
        )

    play(tmp_path, story)


STALE = (500, "rpc error: code = Unknown desc = update out of sequence")


def test_an_update_is_based_on_the_spec_that_was_read(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        await create(home)
        read = (await home.get("/services/web"))["Version"]["Index"]
        update = f"/services/web/update?version={read}"
        (row,) = home.backend.store.services.all()
        home.backend.put(replace(row, update_status=UpdateStatus(state="updating", message="")))
        status, answer = await home.ask("POST", update, {**SPEC, "Labels": {"a": "b"}})
        assert (status, answer) == (200, {"Warnings": None}), "progress written meanwhile is nobody's edit"
        assert await home.refusal("POST", update, SPEC) == STALE
        service = await home.get("/services/web")
        assert service["Spec"]["Labels"] == {"a": "b"}
        assert service["PreviousSpec"]["Labels"] == {}
        assert await home.refusal("POST", "/services/web/update?version=99999", SPEC) == STALE

        def rival() -> None:
            (row,) = home.backend.store.services.all()
            home.backend.put(replace(row, spec=replace(row.spec, labels={"rival": ""})))

        home.backend.before_write = rival
        assert (
            await home.refusal("POST", f"/services/web/update?version={service['Version']['Index']}", SPEC)
            == STALE
        )
        assert (await home.get("/services/web"))["Spec"]["Labels"] == {"rival": ""}

    play(tmp_path, story)  # fmt: skip


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        (b'"x"', 400, "json: cannot unmarshal string into Go value of type swarm.ServiceSpec"),
        pytest.param(b"[" * 100_000, 400, "invalid JSON: exceeded max depth", id="deep"),
        ({"Name": "a"}, 400, "mismatched Runtime and *Spec fields"),
        ({**SPEC, "Name": "a b"}, 400, "rpc error: code = InvalidArgument desc = name must be valid as a DNS name component"),
        (SPEC, 409, "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service web already exists"),
        ({**SPEC, "Name": "WEB"}, 409, "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service WEB already exists"),
        ({**SPEC, "Name": "b", "Networks": [{"Target": "nowhere"}]}, 500, "network nowhere not found"),
        ({**SPEC, "Name": "b", "Networks": [{"Target": "local"}]}, 403, "The network local cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver."),
        ({**SPEC, "Name": "b", "Networks": [{"Target": "ingress"}]}, 400, 'rpc error: code = InvalidArgument desc = Service cannot be explicitly attached to the ingress network "ingress"'),
        ({**SPEC, "Name": "b", "EndpointSpec": {"Ports": [{"TargetPort": 1, "PublishedPort": 80}]}}, 400, "rpc error: code = InvalidArgument desc = port '80' is already in use by service 'web' (0000000000000000000000001) as an ingress port"),
    ],
)  # fmt: skip
def test_services_that_cannot_be_made(tmp_path: Path, body: Any, status: int, text: str) -> None:
    async def story(home: House) -> None:
        async def local(call: Call) -> None:
            await call.whole(b'{"Id":"x","Name":"local"}')

        home.engine.answers["/networks/local"] = local
        await create(home, EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 80}]})
        assert await home.refusal("POST", "/services/create", body) == (status, text)
        assert len(home.backend.store.services) == 1

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("query", "changes", "status", "text"),
    [
        ("", {"Name": "other"}, 501, "rpc error: code = Unimplemented desc = renaming services is not supported"),
        ("&rollback=previous", {}, 400, "rpc error: code = FailedPrecondition desc = service ID does not have a previous spec"),
        ("&rollback=x", {}, 500, "unrecognized rollback option x"),
        ("&registryAuthFrom=x", {}, 400, "invalid registryAuthFrom 'x'"),
    ],
)  # fmt: skip
def test_updates_that_cannot_be(tmp_path: Path, query: str, changes: Any, status: int, text: str) -> None:
    async def story(home: House) -> None:
        await create(home)
        shown = await home.get("/services/web")
        path = f"/services/web/update?version={shown['Version']['Index']}{query}"
        expected = (status, text.replace(" ID ", f" {shown['ID']} "))
        assert await home.refusal("POST", path, {**SPEC, **changes}) == expected

    play(tmp_path, story)


def test_networks_by_name_and_registry_credentials(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def bridge(call: Call) -> None:
            await call.whole(b'{"Id":"64hex","Name":"bridge"}')

        home.engine.answers["/networks/64hex"] = bridge
        _, network = await home.ask("POST", "/networks/create", {"Name": "net", "Driver": "overlay"})
        headers = {"X-Registry-Auth": "cred"}
        document = {**SPEC, "Networks": [{"Target": "net"}, {"Target": "64hex"}]}
        await home.ask("POST", "/services/create", document, headers=headers)
        service = await home.get("/services/web")
        assert service["Spec"]["TaskTemplate"]["Networks"] == [
            {"Target": network["Id"]},
            {"Target": "bridge"},
        ]
        assert "Networks" not in service["Spec"]
        (row,) = home.backend.store.services.all()
        assert row.registry_auth == "cred"
        version = service["Version"]["Index"]
        await home.ask("POST", f"/services/web/update?version={version}", document)
        (after,) = home.backend.store.services.all()
        assert after.registry_auth == "cred", "kept until another is given"
        assert after.revision_id == row.revision_id, "the same document by name restarts nothing"
        status, text = await home.refusal("DELETE", "/networks/net")
        assert (status, text) == (
            400,
            f"rpc error: code = FailedPrecondition desc = network {network['Id']} is in use by service {row.id}",
        )

    play(tmp_path, story)  # fmt: skip


def test_nodes_are_demoted_and_removed_with_care(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def update(**spec: str) -> tuple[int, str]:
            version = (await home.get("/nodes/host1"))["Version"]["Index"]
            return await home.refusal("POST", f"/nodes/host1/update?version={version}", spec)

        worker = {"Role": "worker", "Availability": "active"}
        assert await update(Role="manager") == (400, 'invalid Availability: ""')
        assert await update(Availability="active") == (400, 'invalid Role: ""')
        assert await update(Role="boss", Availability="active") == (400, 'invalid Role: "boss"')
        assert await update(**worker) == (
            400,
            "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm",
        )
        home.backend.put(a_node("m" * 25, "m", role="manager"), a_node("w" * 25, "w"))
        home.backend.quorum = False
        status, text = await update(**worker)
        assert text.endswith("loss of quorum")
        home.backend.joining.add("m" * 25)
        status, text = await update(**worker)
        assert "loss of quorum, because the new manager m is still joining" in text
        for force in ("", "?force=1"):
            status, text = await home.refusal("DELETE", f"/nodes/m{force}")
            assert (status, text) == (
                400,
                f"rpc error: code = FailedPrecondition desc = node {'m' * 25} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
            )
        status, text = await home.refusal("DELETE", "/nodes/w")
        assert text.endswith(f"node {'w' * 25} is not down and can't be removed")
        service = Service(id="s", spec=ServiceSpec(name="web"))
        home.backend.put(service, a_task("1" * 25, service, node_id="w" * 25))
        home.backend.put(
            a_node(
                "w" * 25,
                "w",
                spec=NodeSpec(),
                status=msgspec.structs.replace(a_node("w", "w").status, state=NodeState.DOWN),
            )
        )
        assert (await home.ask("DELETE", "/nodes/w"))[0] == 200
        assert (await home.get("/tasks/1"))["Status"]["State"] == "orphaned"
        assert set(unwrap(home.backend.store.cluster).removed_nodes) == {"w" * 25}

    play(tmp_path, story)  # fmt: skip


@pytest.mark.parametrize(
    ("path", "state", "body", "status", "text"),
    [
        ("init", "active", {}, 503, "This node is already part of a swarm"),
        ("join", "active", {}, 503, "This node is already part of a swarm"),
        ("join", "inactive", {}, 400, "at least 1 RemoteAddr is required to join"),
        ("join", "inactive", {"RemoteAddrs": ["a"], "Availability": "x"}, 400, 'invalid Availability: "x"'),
        ("leave", "inactive", {}, 503, "This node is not part of a swarm"),
        ("unlock", "active", {"UnlockKey": "x"}, 409, "swarm is not locked"),
        ("unlock", "inactive", {"UnlockKey": "x"}, 503, "This node is not part of a swarm"),
        ("init", "inactive", {"SubnetSize": 30}, 400, "subnet size is out of range: 30"),
        ("init", "inactive", {"DataPathPort": 80}, 400, "Datapath port number is not in valid range (1024-49151) : 80"),
        ("init", "inactive", {"DefaultAddrPool": ["x"]}, 400, "invalid CIDR: "),
        ("init", "inactive", {"DefaultAddrPool": ["10.0.0.0/26"]}, 400, 'invalid CIDR: "10.0.0.0/26". Subnet size is too small for pool: 24'),
        ("init", "inactive", {"NodeNetwork": "10.240.0.1/12"}, 400, "invalid CIDR: "),
        ("init", "inactive", {"NodeNetwork": "10.240.0.0/24"}, 400, "NodeNetwork 10.240.0.0/24 must have a prefix length of 8 to 20"),
        ("init", "inactive", {"NodeNetwork": "10.0.0.0/8", "DefaultAddrPool": ["10.9.0.0/16"]}, 400, "address pool 10.9.0.0/16 lies in"),
        ("unlock", "locked", {"UnlockKey": "SWMKEY-1-tooshort"}, 400, "not an unlock key: "),
        ("unlock", "locked", {}, 400, "not an unlock key: "),
        ("init", "locked", {}, 503, "This node is already part of a swarm"),
        ("join", "locked", {}, 503, "This node is already part of a swarm"),
    ],
)  # fmt: skip
def test_membership_that_cannot_change(
    tmp_path: Path, path: str, state: str, body: Any, status: int, text: str
) -> None:
    async def story(home: House) -> None:
        home.backend.state = state
        got, said = await home.refusal("POST", f"/swarm/{path}", body)
        assert (got, said[: len(text)]) == (status, text)
        assert not [c for c in home.backend.called if c != "barrier"]

    play(tmp_path, story)


async def engine_info(call: Call) -> None:
    await call.whole(b'{"Name":"host1"}', "200 OK", "Content-Type: application/json")


def test_unlocking(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.state, home.backend.is_manager = "locked", False
        key = "SWMKEY-1-" + base64.b64encode(home.backend.unlock_key).decode().rstrip("=")
        wrong = "SWMKEY-1-" + base64.b64encode(b"w" * 32).decode().rstrip("=")
        refusal = (401, "swarm could not be unlocked: invalid key provided")
        assert await home.refusal("POST", "/swarm/unlock", {"UnlockKey": wrong}) == refusal
        assert await home.ask("POST", "/swarm/unlock", {"UnlockKey": key}) == (200, b"")
        assert home.backend.called == [("unlock", b"w" * 32), ("unlock", b"k" * 32)]
        home.engine.answers["/info"] = engine_info
        home.backend.error = "locked"
        swarm = (await home.get("/info"))["Swarm"]
        assert (swarm["LocalNodeState"], swarm["ControlAvailable"]) == ("locked", False)

    play(tmp_path, story)


def test_the_unlock_key_is_made_rotated_and_cleared(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def update(*, autolock: bool, query: str = "") -> str:
            shown = await home.get("/swarm")
            spec = {**shown["Spec"], "EncryptionConfig": {"AutoLockManagers": autolock}}
            path = f"/swarm/update?version={shown['Version']['Index']}{query}"
            assert await home.ask("POST", path, spec) == (200, b"")
            answer = await home.get("/swarm/unlockkey")
            assert set(answer) == {"UnlockKey"}
            return str(answer["UnlockKey"])

        home.engine.answers["/info"] = engine_info
        rotate = "&rotateManagerUnlockKey=true"
        assert (await home.get("/swarm/unlockkey")) == {"UnlockKey": ""}
        assert await update(autolock=False) == ""
        assert await update(autolock=False, query=rotate) == ""
        assert unwrap(home.backend.store.cluster).unlock.version == 0
        first = await update(autolock=True)
        assert re.fullmatch(r"SWMKEY-1-[A-Za-z0-9+/]{43}", first)
        assert await update(autolock=True) == first
        assert unwrap(home.backend.store.cluster).unlock.version == 1
        second = await update(autolock=True, query=rotate)
        assert second not in {first, ""}
        bare = second.removeprefix("SWMKEY-1-")
        raw = unwrap(home.backend.store.cluster).unlock.key
        for path in ("/swarm", "/info", "/nodes"):
            text = json.dumps(await home.get(path))
            assert bare not in text
            assert raw.hex() not in text
        assert (await home.get("/swarm"))["Spec"]["EncryptionConfig"] == {"AutoLockManagers": True}
        assert bare not in repr(home.backend.store.cluster)
        assert repr(raw)[2:-1] not in repr(home.backend.store.cluster)
        assert await update(autolock=False) == ""
        assert unwrap(home.backend.store.cluster).unlock.version == 3
        assert await update(autolock=True) not in {first, second, ""}

    play(tmp_path, story)
