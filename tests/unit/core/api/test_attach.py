"""Containers that belong to no service, on attachable networks: what the leader writes, and what the engine is told."""

from __future__ import annotations

import asyncio
import json

import pytest

from swarm_agent.core.agent.attached import attachment_watcher
from swarm_agent.core.agent.attached.attachment_client import AttachmentClient, LeaderRefused
from swarm_agent.core.agent.attached.attachment_watcher import create_watcher
from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.objects.commands import AttachContainer, WantedNetwork
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.rpc.messages import Order
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.inline_writes import write_inline
from tests.lib.whole_view import WholeView
from tests.unit.core.api.backend_double import NODE_ID, play, replace

RUN = {"Image": "a", "HostConfig": {"NetworkMode": "open"}, "Labels": {"x": "y"}}


class Attaching:
    """A leader that allocates at once, and an engine with at most one container, c1."""

    def __init__(self, home, state_dir):
        self.state_dir = state_dir
        self.home, self.backend = home, home.backend
        self.network = FakeNodeNetwork()
        self.created = []
        self.endpoints = {}
        self.state = {"Running": False, "Error": ""}
        self.others = []  # further entries of the container list
        self.status = "201 Created"
        self.leader = True
        self.backend.put(replace(self.backend.store.nodes.get(NODE_ID), data_addr="10.0.0.1"))
        self.backend.settle()
        self.backend.network_view = self.view
        self.client = AttachmentClient(NODE_ID, self.ask, self.view)
        self.restart_agent()
        home.engine.answers |= {
            "/info": lambda call: call.whole(b'{"DockerRootDir":"/data"}'),
            "/containers/create": self._create,
            "/containers/json": self._list,
            "/containers/c1/json": lambda call: call.whole(json.dumps(self._show()).encode()),
            "/containers/c1/start": lambda call: self._set_running(call, True),
            "/containers/c1/stop": lambda call: self._set_running(call, False),
        }

    def restart_agent(self):
        self.watcher = create_watcher(
            self.client, self.backend.engine, self.network, self.state_dir, write_inline
        )
        self.backend.attachments = self.watcher

    def fail_start(self, error):
        """Like Engine 29, remove the network whose join failed."""
        (name,) = self.endpoints
        self.endpoints, self.state = {}, {"Running": False, "Error": error}

        async def connect(call):
            self.endpoints[name] = json.loads(await call.body())["EndpointConfig"]
            await call.whole(b"")

        async def disconnect(call):
            del self.endpoints[name]
            await call.whole(b"")

        self.home.engine.answers |= {
            f"/networks/{name}/connect": connect,
            f"/networks/{name}/disconnect": disconnect,
        }

    async def _create(self, call):
        self.created.append(json.loads(await call.body()))
        self.endpoints = self.created[-1].get("NetworkingConfig", {}).get("EndpointsConfig", {})
        await call.whole(b'{"Id":"c1"}', self.status)

    async def _set_running(self, call, running):
        self.state = {"Running": running, "Error": ""}
        await call.whole(b"")

    def _show(self):
        networks = {
            name: {**one, "IPAddress": one["IPAMConfig"]["IPv4Address"] if self.state["Running"] else ""}
            for name, one in self.endpoints.items()
        }
        return {
            "Id": "c1",
            "Name": "/plain",
            "State": self.state,
            "Config": {"Hostname": "box"},
            "HostConfig": self.created[-1]["HostConfig"],
            "NetworkSettings": {"Networks": networks},
        }

    async def _list(self, call):
        state = "running" if self.state["Running"] else "exited"
        own = [{**self._show(), "State": state, "Names": ["/plain"]}] if self.created else []
        await call.whole(json.dumps(self.others + own).encode())

    def view(self):
        return WholeView(self.backend.store).view(self.backend.store.nodes.get(NODE_ID))

    async def ask(self, command):
        if not self.leader:
            raise Unavailable("no leader")
        serving = asyncio.create_task(serve(self.backend, Order(command, "a node")))
        while not serving.done():
            await asyncio.sleep(0)
            self.backend.settle()
        await self.network.apply(self.view())
        return serving.result()

    async def make(self, name, subnet, **more):
        spec = {
            "Name": name,
            "Driver": "overlay",
            "Attachable": True,
            "IPAM": {"Config": [{"Subnet": subnet}]},
        }
        status, answer = await self.home.ask(
            "POST", f"/networks/create?id={name.replace('_', ''):0<25}", spec | more
        )
        assert status == 201, answer
        self.backend.settle()

    async def create(self, host=None, endpoint=None):
        host = RUN["HostConfig"] | (host or {})
        config = {**RUN, "HostConfig": host}
        if endpoint is not None:
            config["NetworkingConfig"] = {"EndpointsConfig": {host["NetworkMode"]: endpoint}}
        return await self.home.ask("POST", "/containers/create?name=plain", config)

    async def call(self, action):
        status, answer = await self.home.ask("POST", f"/containers/c1/{action}")
        assert status == 200, answer

    @property
    def rows(self):
        return list(self.backend.store.attachments.all())


def story(folder, scenario):
    async def play_it(home):
        attaching = Attaching(home, folder / "state")
        await attaching.network.start()
        await attaching.make("open", "10.7.0.0/24")
        await scenario(attaching)

    play(folder, play_it)


def test_settings_reach_the_engine_and_read_back_unchanged(tmp_path):
    async def scenario(a):
        host = {"PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": ""}]}, "Dns": ["192.0.2.1"]}
        endpoint = {"Aliases": ["nick"], "DriverOpts": {"a": "b"}, "IPAMConfig": None}
        assert (await a.create(host, endpoint))[0] == 201
        assert a.created[0]["HostConfig"].items() >= host.items()
        status, shown = await a.home.ask("GET", "/containers/c1/json")
        shown = json.loads(shown) if isinstance(shown, bytes) else shown
        assert (status, shown["HostConfig"]) == (200, RUN["HostConfig"] | host)
        assert shown["NetworkSettings"]["Networks"]["open"].items() >= endpoint.items()

    story(tmp_path, scenario)


@pytest.mark.parametrize(("host", "option"), [({}, "false"), ({"CapAdd": ["net_admin"]}, "true")])
def test_endpoint_states_whether_the_source_guard_exempts_the_container(tmp_path, host, option):
    async def scenario(a):
        assert (await a.create(host, {}))[0] == 201
        (endpoint,) = a.created[0]["NetworkingConfig"]["EndpointsConfig"].values()
        assert endpoint["DriverOpts"]["swarm.exempt"] == option

    story(tmp_path, scenario)


def test_names_exist_only_while_it_runs(tmp_path):
    async def scenario(a):
        await a.create({}, {"Aliases": ["nick"]})
        (created,) = a.view().endpoints
        await a.call("start")
        (running,) = a.view().endpoints
        await a.call("stop")
        assert (running.task_name, running.aliases) == ("plain", ("nick", "c1", "box"))
        assert (created.address, created.aliases) == (running.address, ())
        assert a.view().endpoints == (created,)

    story(tmp_path, scenario)


def test_container_starts_without_a_leader(tmp_path):
    async def scenario(a):
        await a.create()
        a.leader = False
        await a.call("start")
        assert not await a.watcher.reconcile()
        a.leader = True
        assert await a.watcher.reconcile()
        assert [row.state for row in a.rows] == ["running"]

    story(tmp_path, scenario)


def test_lost_record_of_a_running_container_is_rebuilt(tmp_path):
    async def scenario(a):
        await a.create({}, {"Aliases": ["nick"]})
        await a.call("start")
        before = a.view().endpoints
        await a.client.release(a.rows[0].id)
        await a.watcher.reconcile()
        assert a.view().endpoints == before

    story(tmp_path, scenario)


def test_create_waits_for_a_starting_agent(tmp_path):
    async def scenario(a):
        async def finish_start(_timeout):
            a.backend.state, a.backend.attachments = "active", a.watcher

        a.backend.state, a.backend.attachments, a.backend.started = "pending", None, finish_start
        assert (await a.create())[0] == 201
        assert [row.name for row in a.rows] == ["plain"]

    story(tmp_path, scenario)


def test_released_when_the_engine_refuses(tmp_path):
    async def scenario(a):
        a.status = "409 Conflict"
        assert (await a.create())[0] == 409
        assert a.rows == []

    story(tmp_path, scenario)


@pytest.mark.parametrize(
    ("host", "endpoint", "status", "text"),
    [
        ({"NetworkMode": "closed"}, {}, 403, "network closed not manually attachable"),
        ({"NetworkMode": "nowhere"}, {}, 400, "network nowhere not found"),
        ({}, {"IPAMConfig": {"IPv4Address": "10.8.0.1"}}, 400, "address 10.8.0.1 is not in 10.7.0.0/24"),
        ({}, {"IPAMConfig": {"IPv4Address": "x"}}, 400, "invalid address x"),
        ({}, {"IPAMConfig": {"IPv4Address": 1}}, 400, "invalid IPv4Address"),
        ({}, {"Aliases": "nick"}, 400, "invalid Aliases"),
        ({}, {"IPAMConfig": {"IPv6Address": "2001:db8::1"}}, 501, "--ip6 is not supported"),
        ({}, {"MacAddress": "02:42:0a:00:00:02"}, 501, "network open: --mac-address is not supported"),
    ],
)
def test_refused_before_the_engine_is_asked(tmp_path, host, endpoint, status, text):
    async def scenario(a):
        await a.make("closed", "10.9.0.0/24", Attachable=False)
        answer = await a.create(host, endpoint)
        assert answer[0] == status, answer
        assert text in answer[1]["message"]
        assert a.created == a.rows == []

    story(tmp_path, scenario)


def test_a_container_on_no_network_of_ours_passes_as_it_is(tmp_path):
    async def scenario(a):
        for mode in ("default", "bridge", "host", "none", "container:x"):
            assert (await a.create({"NetworkMode": mode}))[0] == 201
            assert a.created.pop() == {**RUN, "HostConfig": {"NetworkMode": mode}}
        assert a.rows == []

    story(tmp_path, scenario)


def test_attachment_without_a_container_is_released(tmp_path, monkeypatch):
    monkeypatch.setattr(attachment_watcher, "RELEASE_DELAY_S", 0)

    async def scenario(a):
        await a.create()
        await a.call("start")
        a.created.clear()
        for states in (["reclaimable"], []):
            await a.watcher.reconcile()
            assert [row.state for row in a.rows] == states

    story(tmp_path, scenario)


def test_fixed_address_of_a_removed_container_is_freed_on_a_busy_host(tmp_path, monkeypatch):
    async def scenario(a):
        await a.client.update("removed", "removed", "running", [WantedNetwork("open", "10.7.0.77")])
        await a.create(endpoint={"IPAMConfig": {"IPv4Address": "10.7.0.77"}})

        async def list_slowly(call):
            await asyncio.sleep(0.05)
            await a._list(call)

        a.home.engine.answers["/containers/json"] = list_slowly
        monkeypatch.setattr("swarm_agent.core.agent.attached.attachments.REPORT_TIMEOUT_S", 0.01)
        await a.call("start")
        assert [(row.name, row.networks[0].address) for row in a.rows] == [("plain", "10.7.0.77/24")]

    story(tmp_path, scenario)


def test_broken_container_does_not_block_the_restart_of_another(tmp_path):
    async def scenario(a):
        await a.create({"RestartPolicy": {"Name": "always"}})
        a.state["Error"] = "network open does not exist on this host yet"
        networks = {"Networks": {name: {} for name in a.endpoints}}
        a.others = [{"Id": "broken", "Names": [], "State": "exited", "NetworkSettings": networks}]
        a.home.engine.answers["/containers/broken/json"] = lambda call: call.whole(b"{}", "500 Error")
        await a.watcher.reconcile()
        assert a.state["Running"]

    story(tmp_path, scenario)


def test_network_that_the_engine_removed_at_a_boot_is_connected_again(tmp_path):
    async def scenario(a):
        await a.create({"RestartPolicy": {"Name": "always"}}, {"Aliases": ["nick"], "Links": ["db:sql"]})
        await a.call("start")
        endpoints, published = dict(a.endpoints), a.view().endpoints
        a.fail_start("network open does not exist on this host yet")
        a.restart_agent()
        await a.watcher.reconcile()
        assert (a.state["Running"], a.endpoints, a.view().endpoints) == (True, endpoints, published)

    story(tmp_path, scenario)


def test_start_after_a_failed_start_has_the_network(tmp_path):
    async def scenario(a):
        await a.create({}, {"Aliases": ["nick"]})
        endpoints = dict(a.endpoints)
        a.fail_start("port is already allocated")
        await a.call("start")
        assert a.endpoints == endpoints
        assert "nick" in a.view().endpoints[0].aliases

    story(tmp_path, scenario)


def test_network_disconnected_after_a_failed_start_stays_disconnected(tmp_path):
    async def scenario(a):
        await a.create()
        a.fail_start("port is already allocated")
        assert (await a.home.ask("POST", "/networks/open/disconnect", {"Container": "c1"}))[0] == 200
        a.restart_agent()
        await a.watcher.reconcile()
        await a.call("start")
        assert (a.endpoints, a.rows) == ({}, [])

    story(tmp_path, scenario)


def test_endpoints_of_a_removed_container_are_forgotten(tmp_path):
    async def scenario(a):
        await a.create()
        assert a.watcher.attachments.saved.container_ids == {"c1"}
        a.created.clear()
        await a.watcher.reconcile()
        a.restart_agent()
        assert a.watcher.attachments.saved.container_ids == set()

    story(tmp_path, scenario)


def test_legacy_container_keeps_its_settings_and_frees_its_port(tmp_path):
    async def scenario(a):
        port = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="host")
        await a.ask(AttachContainer(NODE_ID, "plain", (WantedNetwork("open", "", ("nick",)),)))
        a.backend.put(replace(a.rows[0], ports=(port,)))  # as its release has stored them
        before = a.view()
        a.created = [RUN]
        a.endpoints = {
            "swarm_gateway": {"IPAMConfig": {"IPv4Address": before.local[0].address}},
            f"swarm-{before.overlays[0].network_id}": {
                "IPAMConfig": {"IPv4Address": before.endpoints[0].address}
            },
        }
        await a.call("stop")
        assert a.view().ports == ()
        with pytest.raises(LeaderRefused, match="already in use"):
            await a.client.update("x", "x", "running", [WantedNetwork("open", before.endpoints[0].address)])
        a.network.holders["tcp", 8080] = "a program"
        assert "port is already allocated" in (await a.home.refusal("POST", "/containers/c1/start"))[1]
        a.network.holders.clear()
        await a.call("start")
        assert a.view() == before

    story(tmp_path, scenario)


def test_stopped_containers_do_not_exhaust_a_network(tmp_path):
    async def scenario(a):
        await a.make("small", "10.9.0.0/29")
        wanted = [WantedNetwork("small")]
        for number in range(10):
            await a.client.update(f"job{number}", "job", "reclaimable", wanted)
        assert {row.id for row in a.rows} == {"job7", "job8", "job9"}
        for number in range(5):
            await a.client.update(f"web{number}", "web", "running", wanted)
        with pytest.raises(LeaderRefused, match="no free address"):
            await a.client.update("extra", "extra", "running", wanted)
        assert [row.name for row in a.rows] == ["web"] * 5

    story(tmp_path, scenario)


def test_refused_address_leaves_the_other_networks_attached(tmp_path):
    async def scenario(a):
        await a.make("second", "10.9.0.0/24")
        before = await a.client.update("x", "x", "running", [WantedNetwork("open")])
        with pytest.raises(LeaderRefused, match="already in use"):
            await a.client.update("x", "x", "running", [WantedNetwork("second", "10.9.0.1")])
        assert [(row.networks, row.refused) for row in a.rows] == [(before.networks, "")]

    story(tmp_path, scenario)


def test_stack_removal_takes_a_stopped_container_off_all_its_networks(tmp_path):
    async def scenario(a):
        for number in (8, 9):
            await a.make(f"s_{number}", f"10.{number}.0.0/24", Labels={"com.docker.stack.namespace": "s"})
        before = await a.client.update("x", "x", "reclaimable", map(WantedNetwork, ("open", "s_8", "s_9")))
        status, answer = await a.home.ask("DELETE", "/swarm-agent/stacks/s")
        assert (status, answer["Warnings"]) == (200, [])
        assert a.rows[0].networks == before.networks[:1]

    story(tmp_path, scenario)


def test_attachment_of_another_node_cannot_be_changed(tmp_path):
    async def scenario(a):
        before = await a.client.update("x", "x", "running", [WantedNetwork("open")])
        assert (await a.ask(AttachContainer("other", "x", (), "x", state="reclaimable"))).status == 403
        assert a.rows == [before]

    story(tmp_path, scenario)
