"""A site's data starts on one of three managers, comes back on one, and moves with one command."""

import argparse
import asyncio
import base64
import functools
import json
from types import SimpleNamespace

import pytest

from swarm_agent.cli import client, doctor
from swarm_agent.cli.stacks import changes, moves
from swarm_agent.core.objects.kept_volumes import AFFINITY
from swarm_agent.diagnostics.findings import what_if
from swarm_agent.shared.client import polling
from swarm_agent.shared.client.project_files import read_mounts
from swarm_agent.wiring.control import CONTROL
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.lib.sim_volumes import SimVolumes
from tests.seeds import SEEDS, split_seeds
from tests.sim.data.test_sim_volume_safety import back_up_swarm, restore_swarm
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
STACK = "/swarm-agent/stacks/shop"
BACKUP = {"x-swarm-backup": "offsite"}
SPREAD = {"x-swarm-data-placement": "spread"}
NO_BACKUPS = {"uploads": False, "data": False, "redis:/data": False}
VOLUMES = 3  # the uploads, the database's, and the anonymous one of Redis


def service(*volumes, replicas=1, on="", **more):
    deploy = {"replicas": replicas, "placement": {"constraints": [f"node.hostname=={on}"] if on else []}}
    return {"image": "web:1", "restart": "always", "volumes": list(volumes), "deploy": deploy, **more}


DATA = {
    "web": service("uploads:/u", replicas=2, depends_on=["db", "redis"]),
    "worker": service("uploads:/u", depends_on=["db", "redis"]),
    "db": service("data:/d"),
    "redis": service("/data"),
}
REPLICAS = {"web": service("uploads:/u", replicas=3)}
SITE = DATA | {"nginx": service(depends_on=["web"]), "static": service(replicas=2)}


class Shop(SimVolumes):
    """Drives a simulated swarm from outside its loop, as a client does. Writers append the time."""

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(0.5, self._tick)
        for name, hosts in self.list_writers().items():
            for host in set(hosts):
                self.storages[host].read(name).append(loop.time())
                self.history[name].append(loop.time())

    @classmethod
    def start(cls, sim):
        async def create():
            shop, c = cls(sim.cluster), sim.cluster
            await c.start(3, 0)
            return shop

        shop = sim.run(create())
        shop.sim = sim
        shop.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        swarm, settings = shop.api("GET", "/swarm"), {"repository": "/r", "secret": "password"}
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in settings.items()}
        query = f"version={swarm['Version']['Index']}"
        shop.api("POST", "/swarm/update", swarm["Spec"] | {"Labels": labels}, query)
        return shop

    def api(self, *request):
        return self.sim.run(self.cluster.api(*request))

    def sleep(self, seconds):
        self.sim.run(asyncio.sleep(seconds))

    def deploy(self, services, more=(), verb="deploy"):
        volumes = {name: {} for name in ("uploads", "data", "e1", "e2")}
        top = {"services": services, "volumes": volumes, "x-swarm-defaults": "recommended", **dict(more)}
        contents = {"/p/compose.yaml": base64.b64encode(json.dumps(top).encode()).decode()}
        body = {"Files": list(contents), "Contents": contents, "Name": "shop", "Digests": False}
        while "NeededMounts" in (found := self.api("POST", "/swarm-agent/compose", body, "mounts=1")):
            body["Mounts"] = read_mounts(found["NeededMounts"])
        self.notes = " ".join(found.get("Notes", ()))
        done = self.api("POST", f"{STACK}/{verb}", {"Spec": found["Spec"]})
        if verb == "deploy":
            self.wait_for(services)
        return done

    def wait_for(self, services):
        for name, one in services.items():
            self.sim.run(self.cluster.until_running(f"shop_{name}", one["deploy"]["replicas"], 120))
        self.sleep(5)

    def wait_until_idle(self):
        c = self.cluster
        self.sim.run(
            c.until("idle", lambda: str([v for v in c.store.volumes.all() if v.operation] or ""), 120)
        )

    def find_hosts(self, *names):
        running = ((host, one.name) for host in self.cluster.hosts.values() for one in host.engine.running())
        return {host.name for host, task in running if any(f"shop_{name}." in task for name in names)}

    def count_tasks(self, name):
        return len(list(self.cluster.store.tasks.by("service", self.cluster.service(f"shop_{name}").id)))

    def check_rows(self):
        for name, (host, *_) in self.list_writers().items():
            assert self.storages[host].read(name) == self.history[name]


@pytest.fixture
def shop(request):
    with simulation(getattr(request, "param", 1)) as sim:
        yield Shop.start(sim)
        assert not sim.cluster.leader().manager.replica.leadership.control.faults


@pytest.fixture
def move(shop, monkeypatch, capsys):
    """Run ``swarmctl stack move`` in the project ``shop``, and return its output."""

    def call(_client, method, target, _query=None, body=None, **_more):
        try:
            return shop.api(method, target, body)
        except ApiError as error:
            raise client.make_failure(error.status, json.dumps(error.body).encode()) from None

    def run(stack="shop", node=None, **options):
        options = {"dry_run": False, "detach": False} | options
        moves.move("", argparse.Namespace(stack=stack, node=node, **options))
        return "".join(capsys.readouterr())

    monkeypatch.setattr(client.CommandClient, "call", call)
    monkeypatch.setattr(moves, "find_stack", lambda: "shop")
    monkeypatch.setattr(polling, "time", SimpleNamespace(sleep=shop.sleep, monotonic=lambda: 0))
    return run


@slow
@pytest.mark.parametrize("more", [{}, BACKUP])
def test_site_needs_the_one_node_of_its_plan(shop, more, capsys):
    planned = shop.deploy(SITE, more, "plan")
    shop.deploy(SITE, more)
    (home,) = shop.find_hosts(*DATA)
    assert len(shop.find_hosts("static")) == 2
    changes.print_data(planned)
    changes.print_data(shop.api("GET", STACK))
    lines = f"stack shop would keep data on {home}\nstack shop needs {home}, which has its data\n"
    assert capsys.readouterr() == ("", lines)
    assert "Notes" not in shop.api("GET", "/swarm-agent/doctor")


@slow
def test_new_host_directories_start_with_the_volumes(shop):
    services = {"a": service("/srv/a:/a"), "b": service("/srv/b:/b"), "db": service("data:/d")}
    shop.deploy(services)
    (home,) = shop.find_hosts(*services)
    assert shop.api("GET", STACK)["Data"]["Nodes"] == [home]


@slow
def test_separate_services_share_one_copy_of_a_new_volume(shop):
    container = {"Mounts": [{"Type": "volume", "Source": "uploads", "Target": "/u"}]}
    labels = {"swarm-agent.defaults": "recommended"}
    for name in ("shop_web", "shop_worker"):
        shop.sim.run(shop.cluster.create(name, Container=container, Labels=labels))
    shop.sim.run(shop.cluster.until_running("shop_worker", 1))
    assert len(shop.find_hosts("web", "worker")) == 1


async def start(host):
    host.start()


@slow
@pytest.mark.parametrize("shop", split_seeds(range(1, SEEDS + 1)), indirect=True)
def test_loss_of_a_node_without_the_data_is_brief(shop):
    shop.deploy(SITE, BACKUP)
    (home,) = shop.find_hosts(*DATA)
    for victim in sorted(set(shop.cluster.hosts) - {home}):
        shop.sim.run(shop.cluster[victim].power_cut())
        down = dict.fromkeys(SITE, 0.0)
        for _ in range(100):
            shop.sleep(0.25)
            down = {name: seconds + 0.25 * (not shop.find_hosts(name)) for name, seconds in down.items()}
        assert {name for name, seconds in down.items() if seconds} <= {"nginx", "static"}
        assert max(down.values()) < 15
        shop.sim.run(start(shop.cluster[victim]))
        shop.sim.run(shop.cluster.until("its return", shop.cluster.nodes_trouble, 60))
        shop.sleep(10)


@slow
@pytest.mark.parametrize("services", [DATA, REPLICAS])
def test_replicas_keep_their_shared_volume_through_a_power_cut(shop, services):
    shop.deploy(services)
    (home,) = shop.find_hosts(*services)
    shop.sim.run(shop.cluster[home].power_cut())
    shop.sleep(90)
    assert not shop.find_hosts(*services)
    shop.sim.run(start(shop.cluster[home]))
    shop.wait_for(services)
    assert shop.find_hosts(*services) == {home}
    shop.check_rows()


@slow
@pytest.mark.parametrize(("more", "copies"), [({}, 1), (SPREAD, 3), ({"x-swarm-defaults": "docker"}, 3)])
def test_notes_about_copies_match_the_placement(shop, more, copies):
    shop.deploy(REPLICAS, more)
    assert len(shop.find_hosts("web")) == copies
    assert ("each node has its own volume" in shop.notes) == (copies > 1)


@slow
def test_new_replica_waits_for_the_volume_of_the_others(shop):
    shop.deploy({"web": service("uploads:/u", replicas=2)})
    (home,) = shop.find_hosts("web")
    shop.sim.run(shop.cluster[home].power_cut())
    shop.sleep(60)
    shop.sim.run(shop.cluster.scale("shop_web", 3))
    shop.sleep(30)
    assert not shop.find_hosts("web")
    shop.sim.run(start(shop.cluster[home]))
    shop.wait_for(REPLICAS)
    assert (shop.find_hosts("web"), AFFINITY in shop.cluster.service("shop_web").spec.labels) == (
        {home},
        False,
    )


def test_rebalance_names_the_volume_as_its_obstacle(shop):
    shop.deploy(REPLICAS | {"static": service(replicas=3)})
    result = shop.api("POST", "/swarm-agent/rebalance", {"Services": ["shop_web", "shop_static"]})
    assert (result["Moves"], list(result["LeftOut"])) == ([], ["shop_web"])


@slow
@pytest.mark.parametrize(("share", "copies"), [(0.3, 1), (0.6, 3)])
@pytest.mark.parametrize("earlier", ["data:/d", "uploads:/u"])
def test_new_replicas_wait_only_if_they_fit_on_one_node(shop, earlier, share, copies):
    memory = min(node.description.memory_bytes for node in shop.cluster.store.nodes.all())
    web = service("uploads:/u", replicas=3)
    web["deploy"]["resources"] = {"reservations": {"memory": int(memory * share)}}
    shop.deploy({"worker": service(earlier)})
    shop.deploy({"worker": service(earlier), "web": web})
    assert len(shop.find_hosts("web")) == copies


@slow
@pytest.mark.parametrize(
    "web",
    [
        service("e1:/a", replicas=2, on="m2"),
        service("e1:/a", "e2:/b", replicas=2),
        service("e1:/a", "e2:/b:ro", replicas=2),
        service("uploads:/u", "e1:/a:ro", replicas=2, on="m2"),
    ],
)
def test_new_replicas_that_cannot_reach_their_volumes_do_not_wait(shop, web):
    earlier = {"a": service("e1:/a", on="m1"), "b": service("e2:/b", on="m2")}
    shop.deploy(earlier)
    shop.deploy(earlier | {"web": web})
    assert len(shop.cluster.running("shop_web")) == 2


def test_replicas_that_other_reservations_separate_get_a_note(shop):
    memory = min(node.description.memory_bytes for node in shop.cluster.store.nodes.all())
    web = service("uploads:/u", replicas=2)
    web["deploy"]["resources"] = {"reservations": {"memory": int(memory * 0.3)}}
    shop.deploy({"web": web, "worker": web})
    assert len({*shop.find_hosts("web"), *shop.find_hosts("worker")}) == 2
    assert "each node has its own volume shop_uploads" in shop.notes
    assert "to one node" in shop.notes


@slow
def test_waiting_replicas_fail_over_once_they_have_a_standby(shop):
    for more in ({}, BACKUP, BACKUP | {"x-swarm-standbys": 1}):
        shop.deploy(REPLICAS, more)
    shop.sleep(60)
    (home,), rows = shop.find_hosts("web"), shop.history["shop_uploads"][:10]
    shop.sim.run(shop.cluster[home].power_cut())
    shop.sleep(150)
    shop.wait_for(REPLICAS)
    (successor,) = shop.find_hosts("web")
    assert shop.storages[successor].read("shop_uploads")[:10] == rows != []


def test_what_if_states_the_loss_of_volumes_that_fail_over_together(shop):
    shop.deploy(DATA, {"x-swarm-standbys": 1})
    shop.sleep(40)
    (home,), store = shop.find_hosts(*DATA), shop.cluster.store
    paper = what_if.Paper(tuple(store.snapshot()), store.index, store.feature_level, store.now, 4, (), 1)
    model, question = (
        what_if.model_of(paper, CONTROL),
        what_if.Supposition(lose=(shop.cluster[home].node_id,)),
    )
    volumes = what_if.answer(model, what_if.present(model.store), question, 4).volumes
    assert all("it would fail over to" in one.text and one.loss_seconds <= 30 for one in volumes)
    assert len({one.text for one in volumes}) == VOLUMES


@slow
def test_restored_site_is_on_one_node(shop):
    shop.deploy(DATA, BACKUP)
    names = shop.api("GET", STACK)["Data"]["Volumes"]
    for name in names:
        shop.wait_until_idle()
        shop.api("POST", f"/swarm-agent/volumes/{name}/backup", {})
    shop.wait_until_idle()

    async def replace_hosts():
        shop.cluster.add_host("spare")  # the new manager is named after the number of hosts
        await restore_swarm(shop, await back_up_swarm(shop), [])
        for name in ("w1", "w2"):
            await shop.cluster.join(shop.cluster.add_host(name), "Worker")

    shop.sim.run(replace_hosts())
    shop.sleep(60)
    restore = functools.partial(shop.api, "POST")
    planned = {
        restore(f"/swarm-agent/volumes/{n}/restore", {"Force": True, "DryRun": True})["Node"] for n in names
    }
    for name in names:
        restore(f"/swarm-agent/volumes/{name}/restore", {"Force": True})
    shop.wait_for(DATA)
    assert (len(names), len(planned), shop.find_hosts(*DATA)) == (VOLUMES, 1, planned)


@slow
@pytest.mark.parametrize("more", [{"x-swarm-backup": {"target": "offsite", "volumes": NO_BACKUPS}}, BACKUP])
def test_spread_data_is_gathered_with_one_stop(shop, move, more, capsys):
    services = DATA | {"web": service("uploads:/u")}
    shop.deploy(services, more | SPREAD)
    hosts = shop.find_hosts(*DATA)
    assert len(hosts) > 1
    assert "Notes" not in shop.api("GET", "/swarm-agent/doctor")

    assert "stack move shop" in shop.deploy(services, more)["Data"]["Text"]
    assert (shop.find_hosts(*DATA), {shop.count_tasks(name) for name in DATA}) == (hosts, {1})
    shop.wait_until_idle()
    doctor.doctor("", argparse.Namespace(json=False, all=False))
    assert capsys.readouterr().err.endswith("; to depend on one node, run swarmctl stack move shop\n")

    (largest,) = shop.find_hosts("db")
    for rows in (shop.storages[largest].read("shop_data"), shop.history["shop_data"]):
        rows[:0] = [0] * 1000
    assert move(dry_run=True).endswith(f"move to {largest} would start\n")
    assert shop.find_hosts(*DATA) == hosts
    assert f"move to {largest} complete" in move()
    assert (shop.find_hosts(*DATA), shop.count_tasks("db")) == ({largest}, 1)
    assert move() == f"stack shop: its data is already on {largest}\n"

    other, before = min(set(shop.cluster.hosts) - {largest}), [shop.count_tasks(name) for name in DATA]
    assert move(other, detach=True).endswith(f"move to {other} started\n")
    assert len({volume.operation.id for volume in shop.cluster.store.volumes.all()}) == 1
    assert f"move to {other} complete" in move("shop", other)
    assert shop.find_hosts(*DATA) == {other}
    assert [shop.count_tasks(name) - 1 for name in DATA] == before
    shop.check_rows()


@slow
def test_gathered_data_with_standbys_needs_no_node(shop, move):
    services = {"db": service("data:/d"), "web": service("uploads:/u")}
    shop.deploy(services, SPREAD)
    labels = {"labels": {"swarm-agent.standby-group": "shop"}}
    shop.deploy({name: one | {"deploy": one["deploy"] | labels} for name, one in services.items()})
    shop.sleep(30)
    assert "complete" in move()
    shop.sleep(40)
    (home,), data = shop.find_hosts(*services), shop.api("GET", STACK)["Data"]
    assert (data["Nodes"], data["Text"]) == ([], f"stack shop has data with automatic failover on {home}")
    shop.check_rows()
    shop.sim.run(shop.cluster[home].power_cut())
    shop.sleep(150)
    shop.wait_for(services)
    assert len(shop.find_hosts(*services) - {home}) == 1


def test_move_leaves_peers_and_respects_constraints(shop, move):
    peers = {"etcd1": service("e1:/etcd"), "etcd2": service("e2:/etcd")}
    services = peers | {"db": service("data:/d", on="m1"), "web": service("uploads:/u", on="m2")}
    shop.deploy(services)
    data, hosts = shop.api("GET", STACK)["Data"], shop.find_hosts(*peers)
    assert (data["Nodes"], data["Command"], len(hosts)) == (["m1", "m2"], "", 2)
    for node, error in (
        (None, "no active node meets"),
        ("m1", "web.1 cannot run on m1"),
        ("m9", "not found"),
    ):
        with pytest.raises(client.Failed, match=error):
            move("shop", node)
    with pytest.raises(client.Failed, match="stack blog not found"):
        move("blog", "m1")
    assert not any(volume.operation for volume in shop.cluster.store.volumes.all())

    shop.deploy(services | {"web": service("uploads:/u")})
    assert "is meant to keep separate data" in move()
    assert (shop.find_hosts("db", "web"), shop.find_hosts(*peers)) == ({"m1"}, hosts)


def test_invalid_placement_is_rejected(shop):
    with pytest.raises(ApiError, match="'apart' is not one of together, spread"):
        shop.deploy(DATA, {"x-swarm-data-placement": "apart"})
