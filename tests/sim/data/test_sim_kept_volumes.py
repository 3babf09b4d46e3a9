"""The volumes that nodes name, for services that Docker's API creates without any label."""

import asyncio
import contextlib
import json
from pathlib import Path
from unittest import mock

import pytest

from swarm_agent.core.control import kept_paths
from swarm_agent.core.objects import kept_volumes
from tests.lib.fake_engine import Program
from tests.lib.sim_host import ApiError
from tests.lib.sim_project import open_project
from tests.sim.data.test_sim_volumes import BACKED_UP, REPLICATED

REDIS = {"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["redis-server"], "WorkingDir": "/data"}
IMAGES = {
    "store:1": Program(config={"Volumes": {"/data": {}}}),
    "store:2": Program(),
    "redis:8": Program(config=REDIS),
}
WORKERS = {"Placement": {"Constraints": ["node.role==worker"]}}
ANONYMOUS = {"Type": "volume", "Target": "/data"}
NAME = kept_volumes.build_name("shop_db", "/data", is_global=True) + "_1"


class Site:
    def __init__(self, project):
        self.project, self.cluster, self.sleep = project, project.cluster, project.sleep

    def do(self, step, seconds=12):
        self.project.swarm.sim.run(step)
        self.sleep(seconds)

    def create(self, image="store:1", *mounts, name="shop_db", template=WORKERS, **more):
        container = {"Mounts": list(mounts)}
        self.do(self.cluster.create(name, 1, image, Container=container, TaskTemplate=dict(template), **more))

    def change(self, **container):
        self.do(
            self.cluster.update("shop_db", lambda s: s["TaskTemplate"]["ContainerSpec"].update(container))
        )

    def list_running(self, name="shop_db"):
        hosts = self.cluster.hosts.values()
        return [(h, c) for h in hosts for c in h.engine.running() if c.name.startswith(f"{name}.")]

    def locate(self, name="shop_db"):
        for host, container in self.list_running(name):
            for source in (one["Source"] for one in container.mounts if one["Target"] == "/data"):
                yield host.files.folders, Path(host.engine.volumes[source]["Mountpoint"])

    def write(self):
        for folders, path in self.locate():
            folders[path] = "rows"

    def read(self, name="shop_db"):
        return [folders.get(path) for folders, path in self.locate(name)]

    def crash(self):
        for host, container in self.list_running():
            self.project.act(host.engine.fail, container)
        self.sleep(15)

    def list_filled(self):
        """Return the names of the volumes that have the rows."""
        volumes = ((h, one) for h in self.cluster.hosts.values() for one in h.engine.volumes.values())
        return [one["Name"] for host, one in volumes if Path(one["Mountpoint"]) in host.files.folders]

    def list_set_aside(self):
        volumes = json.loads(self.project.succeed("volume ls --json").out)
        return [
            one["Name"] for one in volumes if any(c.get("Origin", {}).get("SetAside") for c in one["Copies"])
        ]


def equip(host):
    host.engine.registry |= IMAGES


@pytest.fixture
def site(tmp_path):
    with open_project(tmp_path, 2, equip=equip) as project:
        yield Site(project)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("image", "mounts", "more"),
    [
        ("store:1", [], {}),
        ("web:1", [ANONYMOUS], {}),
        ("redis:8", [], {}),
        ("store:1", [], {"Mode": {"Global": {}}}),
    ],
    ids=["image", "anonymous", "server", "global"],
)
def test_data_outlives_its_task_and_the_spec_stays_as_sent(site, image, mounts, more):
    site.create(image, *mounts, **more)
    site.write()
    site.crash()
    assert site.read() == ["rows"] * (2 if more else 1)
    service = site.cluster.service("shop_db")
    assert service.kept_paths == ("/data",)
    assert [one.source for one in service.spec.task_template.container_spec.mounts or ()] == [None] * len(
        mounts
    )


@pytest.mark.slow
def test_volume_stays_mounted_when_an_image_or_a_spec_omits_it(site):
    source = kept_volumes.build_name("shop_db", "/data")
    site.create("store:2", {**ANONYMOUS, "Source": source})
    site.write()
    site.change(Mounts=[])
    assert site.read() == ["rows"]
    site.do(site.cluster.remove("shop_db"))
    assert (site.list_filled(), site.list_set_aside()) == ([NAME], [])  # a spec has created it


@pytest.mark.slow
@pytest.mark.parametrize(
    "more",
    [{"Labels": {"swarm-agent.ephemeral-volumes": "/data"}}, {"Mode": {"ReplicatedJob": {}}}],
    ids=["ephemeral", "job"],
)
def test_volume_that_is_meant_to_end_gets_no_name(site, more):
    site.create(**more)
    assert [len(name) for name in site.project.list_volumes()] == [64]
    assert site.cluster.service("shop_db").kept_paths == ()


def test_removed_service_leaves_its_data_and_its_successor_starts_empty(site):
    site.create()
    site.write()
    (host, _), old = site.list_running()[0], site.cluster.service("shop_db").id
    site.do(site.cluster.remove("shop_db"), seconds=0)
    site.create(template={"Placement": {"Constraints": [f"node.hostname=={host.name}"]}})
    aside = f"{NAME}-removed-{old[:12]}"
    assert (site.read(), site.list_filled(), site.list_set_aside()) == ([None], [aside], [aside])
    assert f"{aside} {host.name} set aside" in " ".join(site.project.succeed("volume ls").out.split())
    assert [node.removed_services for node in site.cluster.store.nodes.all()] == [()] * 3
    site.write()
    site.crash()
    assert (site.read(), sorted(site.list_filled())) == (["rows"], [NAME, aside])


@pytest.mark.slow
def test_volume_that_was_set_aside_can_be_mounted_by_its_name(site):
    site.create()
    site.write()
    site.do(site.cluster.remove("shop_db"))
    (aside,) = site.list_set_aside()
    site.create("store:1", {**ANONYMOUS, "Source": aside}, name="rescue")
    assert site.read("rescue") == ["rows"]
    site.do(site.cluster.remove("rescue"), seconds=80)
    assert (site.list_filled(), site.list_set_aside()) == ([aside], [])


@pytest.mark.slow
def test_host_that_was_off_sets_the_data_aside_when_it_returns(site):
    site.create()
    site.write()
    host = site.list_running()[0][0]
    site.do(host.power_cut(), seconds=30)
    site.do(site.cluster.remove("shop_db"))
    site.create()
    assert site.read() == [None]
    site.project.act(host.start)
    site.sleep(20)
    assert site.list_set_aside() == site.list_filled() != []


@pytest.mark.slow
def test_nothing_is_set_aside_after_a_scaling_or_swarmctl_stack_rm(site):
    def deploy(host):
        placement = {"constraints": [f"node.hostname!={host}"]}
        site.project.write({"db": {"image": "store:1", "deploy": {"placement": placement}}})
        site.project.succeed("deploy --resolve-image never")

    site.do(site.cluster.set_node("m1", Availability="drain"), 0)
    deploy("w1")
    site.write()
    site.do(site.cluster.scale("shop_db", 0), seconds=70)
    site.project.succeed("stack rm shop")
    site.sleep(70)
    deploy("m1")
    assert (site.read(), site.list_set_aside()) == (["rows"], [])


def test_one_off_task_mounts_the_data(site):
    site.create()
    body = {"Cmd": ["true"]}
    created = site.project.swarm.sim.run(site.cluster.api("POST", "/swarm-agent/services/shop_db/runs", body))
    job = site.cluster.store.services.get(created["ID"])
    assert [one.source for one in job.spec.task_template.container_spec.mounts] == [NAME]


@contextlib.contextmanager
def start_before_upgrade(site):
    """Start the body's tasks as releases before 0.13 did, with anonymous volumes, and then upgrade."""
    with mock.patch.object(kept_paths, "keeps_volumes", return_value=False):
        yield
    site.do(restart_hosts(site.cluster))


async def restart_hosts(cluster):
    for host in cluster.hosts.values():
        await host.stop()
        host.start()
        await asyncio.sleep(5)


def test_server_from_before_the_upgrade_hands_on_the_files_in_its_container(tmp_path):
    with open_project(tmp_path, 2, equip=equip) as project:
        site, calls = Site(project), []
        with start_before_upgrade(site):
            site.create("redis:8")
            ((host, _),) = site.list_running()
        host.engine.on_call = lambda _method, path: calls.append((path, len(host.engine.running())))
        site.change(Env=["A=1"])
        assert [(one, list(new.volumes)) for one, new in site.list_running()] == [(host, [NAME])]
        assert [running for path, running in calls if path.endswith("/commit")] == [0]


@pytest.mark.slow
@pytest.mark.parametrize("end", ["crash", "scaling", "removal"])
def test_task_from_before_the_upgrade_keeps_running_and_hands_its_data_on(tmp_path, end):
    with open_project(tmp_path, 2, equip=equip) as project:
        site = Site(project)
        with start_before_upgrade(site):
            site.create()
            site.write()
            before = site.list_running()
        assert site.list_running() == before
        assert site.cluster.service("shop_db").kept_paths == ("/data",)
        assert [NAME, before[0][0].name, "anonymous"] in [
            line.split()[:3] for line in project.succeed("volume ls").out.splitlines()
        ]
        if end == "removal":
            site.do(site.cluster.remove("shop_db"))
            assert site.list_set_aside() == site.list_filled() != []
            return
        if end == "scaling":
            site.do(site.cluster.scale("shop_db", 0))
            site.do(site.cluster.scale("shop_db", 1))
        else:
            site.crash()
        assert (site.read(), site.list_filled()) == (["rows"], [NAME])


@pytest.mark.parametrize(
    ("query", "labels", "filled"),
    [
        ("keepVolumes=1", {}, [NAME]),
        pytest.param("", {}, [NAME], marks=pytest.mark.slow),
        pytest.param("keepVolumes=1", {"swarm-agent.ephemeral-volumes": "all"}, [], marks=pytest.mark.slow),
    ],
    ids=["pruned", "removed", "ephemeral"],
)
def test_task_that_ended_before_the_upgrade_leaves_its_data(site, query, labels, filled):
    once = WORKERS | {"RestartPolicy": {"Condition": "none"}}
    with start_before_upgrade(site):
        site.create(template=once, Labels=labels)
        site.change(Env=["A=1"])  # the earlier container has an empty volume
        site.write()
        site.crash()
    site.do(site.cluster.api("DELETE", "/services/shop_db", None, query))
    assert [one for host in site.cluster.hosts.values() for one in host.engine.containers] == []
    assert site.list_filled() == filled


@pytest.mark.parametrize(
    ("labels", "filled"),
    [({}, 1), pytest.param({"swarm-agent.ephemeral-volumes": "all"}, 0, marks=pytest.mark.slow)],
    ids=["data", "ephemeral"],
)
def test_stray_leaves_its_data_unless_that_is_ephemeral(site, labels, filled):
    with start_before_upgrade(site):
        site.create(template=WORKERS | {"RestartPolicy": {"Condition": "none"}}, Labels=labels)
        site.write()
        ((host, _),) = site.list_running()
        site.crash()
    site.do(host.stop(), seconds=0)
    site.do(site.cluster.remove("shop_db"), seconds=60)
    site.project.act(host.start)
    site.sleep(20)
    assert (list(host.engine.containers), len(site.list_filled())) == ([], filled)


@pytest.mark.slow
@pytest.mark.parametrize("is_readable", [True, False])
def test_backup_labels_apply_to_the_volume_of_an_image(site, is_readable):
    if not is_readable:
        del site.cluster["m1"].engine.registry["store:1"]
    site.do(site.cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="}), 0)
    site.create(Labels=BACKED_UP)
    assert len(site.cluster.tasks("shop_db")) == len(site.project.starts) == 1
    site.sleep(70)
    assert [(one.id, bool(one.last_backup)) for one in site.cluster.store.volumes.all()] == [(NAME, True)]
    with pytest.raises(ApiError, match="no volume of its image"):
        site.create("web:1", name="web", Labels=BACKED_UP)
    site.create("web:1", name="web")
    with pytest.raises(ApiError, match="no volume of its image"):
        site.do(site.cluster.update("web", lambda spec: spec.update(Labels=BACKED_UP)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "labels"), [("m1", {}), ("w1", BACKED_UP), ("w2", REPLICATED), ("w1", BACKED_UP | REPLICATED)]
)
def test_stack_inherits_the_anonymous_volume_of_its_compose_project(tmp_path, name, labels):
    names = {"project": "shop", "service": "db", "container-number": "1", "oneoff": "False"}
    body = {
        "Image": "store:1",
        "Labels": {f"com.docker.compose.{key}": value for key, value in names.items()},
    }
    with open_project(tmp_path, 2, equip=equip) as project:
        site, host = Site(project), project.cluster[name]
        host.engine.images["store:1"], call = IMAGES["store:1"], host.engine.client().call
        site.do(call("POST", "/containers/create", query={"name": "shop-db-1"}, body=body), 0)
        site.do(call("POST", "/containers/shop-db-1/start"), 0)
        (volume,) = host.engine.volumes.values()
        host.files.folders[Path(volume["Mountpoint"])] = "rows"
        project.sleep(1)
        site.do(site.cluster.set_node(name, Availability="drain"))
        site.do(site.cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="}), 0)
        site.create(template={}, Labels={"com.docker.stack.namespace": "shop", **labels})
        assert f"its Compose container on node {name}" in project.succeed("why shop_db").out
        site.do(site.cluster.set_node(name, Availability="active"), 10)
        assert any("run docker compose stop" in one.status.err for one in site.cluster.tasks("shop_db"))
        site.do(call("POST", "/containers/shop-db-1/stop"))
        assert site.list_filled() == [NAME]
        site.sleep(30)
        assert [one for one, _ in site.list_running()] == [host]
        assert [one.id for one in site.cluster.store.volumes.all() if one.replicated] == [NAME] * (
            REPLICATED.items() <= labels.items()
        )
