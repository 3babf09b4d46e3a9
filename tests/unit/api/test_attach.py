"""Containers that belong to no service, on attachable networks: what the leader writes, and what the engine is told."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.agent.attachments import Attachments
from swarm_agent.agent.engine_client import EngineError
from swarm_agent.api.leader.execute import serve
from swarm_agent.network.model.contract import NetworkView
from swarm_agent.objects.commands import AttachContainer, DetachContainer
from swarm_agent.objects.records import Attachment, Node
from swarm_agent.rpc.messages import CommandReply, Order
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.whole_view import WholeView
from tests.unit.api.backend_double import NODE_ID, House, play, replace
from tests.unit.api.engine_double import Call

RUN = {"Image": "a", "HostConfig": {"NetworkMode": "open"}, "Labels": {"x": "y"}}


class Attaching:
    """A house whose leader allocates and whose node has its networks at once."""

    def __init__(self, home: House) -> None:
        self.home = home
        self.network = FakeNodeNetwork()
        self.told: list[
            tuple[str, Any]
        ] = []  # path and body of each call that changes something in the engine
        self.listed: list[dict[str, Any]] = []
        self.status = "201 Created"
        backend = home.backend
        backend.put(replace(self._node(), data_addr="10.0.0.1"))
        backend.settle()
        backend.attachments = Attachments(NODE_ID, backend.engine, self.network, self._ask, self._view)
        for path, answer in {
            "/containers/create": b'{"Id":"c1"}',
            "/networks/swarm_gateway/connect": b"",
            "/containers/c1/start": b"",
        }.items():
            home.engine.answers[path] = self._taking(path, answer)
        home.engine.answers["/containers/json"] = self._list

    def _taking(self, path: str, answer: bytes) -> Callable[[Call], Awaitable[None]]:
        async def take(call: Call) -> None:
            body = await call.body()
            self.told.append((path, json.loads(body) if body else None))
            await call.whole(answer, self.status if path.endswith("create") else "200 OK")

        return take

    async def _list(self, call: Call) -> None:
        await call.whole(json.dumps(self.listed).encode())

    def _view(self) -> NetworkView:
        return WholeView(self.home.backend.store).view(self._node())

    def _node(self) -> Node:
        node = self.home.backend.store.nodes.get(NODE_ID)
        assert node is not None
        return node

    async def _ask(self, command: AttachContainer | DetachContainer) -> CommandReply:
        backend = self.home.backend
        asyncio.get_running_loop().call_soon(backend.settle)
        reply = await serve(backend, Order(command, "a node"))
        await self.network.apply(self._view())
        return reply

    async def make(self, name: str, **more: Any) -> None:
        """A network."""
        spec = {"Name": name, "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.7.0.0/24"}]}, **more}
        status, answer = await self.home.ask("POST", "/networks/create", spec)
        assert status == 201, answer
        self.home.backend.settle()
        network_id = answer["Id"]
        connect = f"/networks/swarm-{network_id}/connect"
        self.home.engine.answers[connect] = self._taking("connect", b"")

    async def run(self, host: dict[str, Any], **more: Any) -> tuple[int, Any]:
        config = {**RUN, **more, "HostConfig": {**RUN["HostConfig"], **host}}  # type: ignore[dict-item]
        return await self.home.ask("POST", "/containers/create?name=plain", config)

    @property
    def rows(self) -> list[Attachment]:
        return list(self.home.backend.store.attachments.all())


def story(folder: Path, tell: Callable[[Attaching], Awaitable[None]]) -> None:
    async def play_it(home: House) -> None:
        attaching = Attaching(home)
        await attaching.network.start()
        await attaching.make("open", Attachable=True)
        await tell(attaching)

    play(folder, play_it)


def test_created_with_addresses_from_the_store(tmp_path: Path) -> None:
    async def tell(a: Attaching) -> None:
        endpoint = {"Aliases": ["nick"], "IPAMConfig": {"IPv4Address": "10.7.0.9"}}
        ports = {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}
        status, answer = await a.run({"PortBindings": ports, "Memory": 5}, NetworkingConfig={"EndpointsConfig": {"open": endpoint}})  # fmt: skip
        assert (status, answer) == (201, {"Id": "c1"}) or answer == b'{"Id":"c1"}'
        (row,) = a.rows
        assert (row.name, row.networks[0].address, row.networks[0].aliases) == (
            "plain",
            "10.7.0.9/24",
            ("nick",),
        )
        (path, body), (connected, joined) = a.told
        assert (path, connected) == ("/containers/create", "connect")
        assert body["Labels"] == {"x": "y"}
        assert body["HostConfig"]["Memory"] == 5
        assert body["HostConfig"]["PortBindings"] == {}
        assert body["HostConfig"]["NetworkMode"] == "swarm_gateway"
        own = body["NetworkingConfig"]["EndpointsConfig"]["swarm_gateway"]["IPAMConfig"]["IPv4Address"]
        assert own == row.node_address
        assert joined == {"Container": "c1", "EndpointConfig": {"IPAMConfig": {"IPv4Address": "10.7.0.9"}}}
        view = a._view()
        assert [(p.published, p.target, p.backends) for p in view.ports] == [(8080, 80, (own,))]

    story(tmp_path, tell)


def test_given_back_when_the_engine_refuses(tmp_path: Path) -> None:
    async def tell(a: Attaching) -> None:
        a.status = "409 Conflict"
        assert (await a.run({}))[0] == 409
        assert a.rows == []
        assert a.network.attached == {}

    story(tmp_path, tell)


def test_beside_a_network_of_the_engine(tmp_path: Path) -> None:
    """The engine creates the container as it was asked to, on its own network, which stays the way out."""

    async def tell(a: Attaching) -> None:
        async def its_own(call: Call) -> None:
            await call.whole(b'{"Name":"mine","Driver":"bridge"}')

        a.home.engine.answers["/networks/mine"] = its_own
        ports = {"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}
        await a.run({"PortBindings": ports}, NetworkingConfig={"EndpointsConfig": {"mine": {"Aliases": ["m"]}, "open": {}}})  # fmt: skip
        created, first, second = a.told
        assert created[1]["HostConfig"] == {"NetworkMode": "mine", "PortBindings": ports}
        assert created[1]["NetworkingConfig"] == {"EndpointsConfig": {"mine": {"Aliases": ["m"]}}}
        assert (first[0], second[0]) == ("/networks/swarm_gateway/connect", "connect")
        assert a.rows[0].ports == ()

    story(tmp_path, tell)


@pytest.mark.parametrize(
    ("host", "endpoint", "status", "text"),
    [
        ({"NetworkMode": "closed"}, {}, 403, "network closed not manually attachable"),
        ({"NetworkMode": "nowhere"}, {}, 400, "network nowhere not found"),
        ({}, {"IPAMConfig": {"IPv4Address": "10.8.0.1"}}, 400, "address 10.8.0.1 is not in 10.7.0.0/24"),
        ({}, {"IPAMConfig": {"IPv4Address": "10.7.0.1"}}, 400, "address 10.7.0.1 is already in use"),
        ({}, {"IPAMConfig": {"IPv4Address": "x"}}, 400, "invalid address x"),
        ({}, {"MacAddress": "02:42:0a:00:00:02"}, 501, "network open: --mac-address is not supported"),
        ({"PublishAllPorts": True}, {}, 501, "--publish-all"),
        ({"PortBindings": {"80/tcp": [{"HostPort": ""}]}}, {}, 501, "-p HOST:80"),
        ({"PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "80"}]}}, {}, 501, "-p HOST:80"),
        (
            {"PortBindings": {"80/tcp": [{"HostPort": "99"}]}},
            {},
            503,
            "port is already allocated (a program)",
        ),
    ],
)
def test_refused_before_the_engine_is_asked(
    tmp_path: Path, host: dict[str, Any], endpoint: dict[str, Any], status: int, text: str
) -> None:
    async def tell(a: Attaching) -> None:
        await a.make("closed", IPAM={"Config": [{"Subnet": "10.9.0.0/24"}]})
        a.network.holders[("tcp", 99)] = "a program"
        name = host.get("NetworkMode", "open")
        answer = await a.run(host, NetworkingConfig={"EndpointsConfig": {name: endpoint}})
        assert answer[0] == status, answer
        assert text in answer[1]["message"]
        assert a.told == []
        assert a.rows == []

    story(tmp_path, tell)


def test_a_container_on_no_network_of_ours_passes_as_it_is(tmp_path: Path) -> None:
    async def tell(a: Attaching) -> None:
        for mode in ("default", "bridge", "host", "none", "container:x"):
            assert (await a.run({"NetworkMode": mode}))[0] == 201
            assert a.told.pop() == ("/containers/create", {**RUN, "HostConfig": {"NetworkMode": mode}})
        assert a.rows == []

    story(tmp_path, tell)


def test_forgotten_when_it_is_gone_at_two_looks(tmp_path: Path) -> None:
    async def tell(a: Attaching) -> None:
        await a.run({})
        (row,) = a.rows
        attachments = a.home.backend.attachments
        assert attachments is not None
        endpoint = {"IPAMConfig": {"IPv4Address": row.node_address}}
        container = {
            "Id": "c1",
            "State": "running",
            "NetworkSettings": {"Networks": {"swarm_gateway": endpoint}},
        }
        for listed, left in (([container], 1), ([], 1), ([container], 1), ([], 1), ([], 0)):
            a.listed = listed
            await attachments.look()
            assert len(a.rows) == left

    story(tmp_path, tell)


def test_on_a_local_network_the_engine_gives_the_address(tmp_path: Path) -> None:
    async def tell(a: Attaching) -> None:
        spec = {"Name": "lan", "Driver": "macvlan", "Scope": "swarm", "Attachable": True}
        status, made = await a.home.ask(
            "POST", "/networks/create", {**spec, "ConfigFrom": {"Network": "lan-config"}}
        )
        assert status == 201, made
        name = f"lan.{made['Id']}"
        a.home.engine.answers[f"/networks/{name}/connect"] = a._taking("connect", b"")
        endpoint = {"IPAMConfig": {"IPv4Address": "192.168.1.70"}}
        status, answer = await a.run(
            {"NetworkMode": "lan"}, NetworkingConfig={"EndpointsConfig": {"lan": endpoint}}
        )
        assert status == 201, answer
        (row,) = a.rows
        assert (row.networks[0].address, row.networks[0].requested) == ("", "192.168.1.70")
        (_, body), (_, joined) = a.told
        assert body["NetworkingConfig"]["EndpointsConfig"]["swarm_gateway"]["DriverOpts"] == {
            "swarm.beside": "",
            "swarm.gateway": "last",
        }
        assert joined == {"Container": "c1", "EndpointConfig": endpoint}
        (known,) = a._view().endpoints
        assert (known.task_name, known.address) == ("plain", "192.168.1.70")
        assert (await a.home.refusal("DELETE", "/networks/lan"))[1].endswith("is in use by container plain")

    story(tmp_path, tell)


def test_failed_migration_does_not_block_other_containers(tmp_path):
    async def scenario(a):
        await a.run({})
        a.listed = [
            {"Id": id_, "State": "exited", "NetworkSettings": {"Networks": {network: {}}}}
            for id_, network in (("broken", "swarm_node"), ("c1", "swarm_gateway"))
        ]
        waiting = {
            "Name": "/plain",
            "HostConfig": {"RestartPolicy": {"Name": "always"}},
            "State": {"Error": "network open does not exist on this host yet"},
        }
        engine = a.home.engine
        engine.version = "1.51"
        engine.answers["/containers/broken/json"] = lambda call: call.whole(
            b'{"message":"no layer"}', "500 Error"
        )
        engine.answers["/containers/c1/json"] = lambda call: call.whole(json.dumps(waiting).encode())
        with pytest.raises(EngineError, match="no layer"):
            await a.home.backend.attachments.look()
        assert ("/containers/c1/start", None) in a.told

    story(tmp_path, scenario)
