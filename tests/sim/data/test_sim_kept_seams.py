"""Kept volumes beside older agents, Compose projects and containers that still have earlier data."""

from pathlib import Path

import pytest

from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.core.objects import features
from tests.lib.sim_project import open_project
from tests.sim.data import test_sim_kept_volumes as kept
from tests.sim.data.test_sim_kept_volumes import ANONYMOUS, IMAGES, NAME, Site, equip

site, short_week = kept.site, kept.short_week
EPHEMERAL = "swarm-agent.ephemeral-volumes"


def hold_back(host):
    equip(host)
    host.feature_level = features.PREVIOUS if host.name == "w1" else None


@pytest.mark.usefixtures("short_week")
def test_scaling_starts_no_expiry_while_another_replica_has_an_older_agent(tmp_path):
    with open_project(tmp_path, 1, equip=hold_back) as project:
        site = Site(project)
        site.do(site.cluster.create("shop_db", 2, "store:1"))
        host = site.cluster["m1"]
        ((name, volume),) = host.engine.volumes.items()
        host.files.folders[Path(volume["Mountpoint"])] = "rows"
        site.do(site.cluster.scale("shop_db", 0), seconds=80)
        assert (site.list_filled(), site.list_expiring()) == ([name], [])


@pytest.mark.parametrize("change", [{"Env": ["A=1"]}, {"Mounts": []}])
def test_update_on_an_older_agent_names_no_kept_volume(tmp_path, change):
    with open_project(tmp_path, 1, equip=hold_back) as project:
        site = Site(project)
        site.create("web:1", ANONYMOUS)
        shown = project.swarm.sim.run(site.cluster.api("GET", "/services/shop_db"))
        spec, query = shown["Spec"], f"version={shown['Version']['Index']}"
        spec["TaskTemplate"]["ContainerSpec"].update(change)
        update = site.cluster.api("POST", "/services/shop_db/update", spec, query)
        assert not project.swarm.sim.run(update)["Warnings"]


@pytest.fixture
def stopped_compose(tmp_path):
    names = {"project": "shop", "service": "db", "container-number": "1", "oneoff": "False"}
    body = {"Image": "store:1", "Labels": {f"com.docker.compose.{key}": names[key] for key in names}}
    with open_project(tmp_path, equip=equip) as project:
        site, host = Site(project), project.cluster["m1"]
        host.engine.images["store:1"], call = IMAGES["store:1"], host.engine.client().call
        site.do(call("POST", "/containers/create", query={"name": "shop-db-1"}, body=body), 0)
        (volume,) = host.engine.volumes.values()
        host.files.folders[Path(volume["Mountpoint"])] = "rows"
        yield site


@pytest.mark.usefixtures("short_week")
def test_data_of_a_compose_project_outlives_the_service(stopped_compose):
    site = stopped_compose
    site.create(template={}, Labels={"com.docker.stack.namespace": "shop"})
    assert site.read() == ["rows"]
    site.do(site.cluster.remove("shop_db"), seconds=80)
    assert (site.list_filled(), site.list_expiring()) == ([NAME], [])


def test_interrupted_move_from_a_compose_project_is_repeated(stopped_compose, monkeypatch):
    site = stopped_compose

    async def fail_once(_source, _target):
        monkeypatch.undo()
        raise FilesError("the disk does not respond")

    monkeypatch.setattr(site.cluster["m1"].files, "move_folder", fail_once)
    site.create(template={}, Labels={"com.docker.stack.namespace": "shop"})
    site.sleep(10)
    assert site.read() == ["rows"]


def test_container_from_before_the_upgrade_does_not_replace_newer_data(tmp_path):
    with open_project(tmp_path, 2, features.PREVIOUS, equip=equip) as project:
        site = Site(project)
        site.create(Labels={"swarm-agent.volume-affinity": "prefer"})
        site.write()
        ((first, _),) = site.list_running()
        site.do(kept.upgrade(site.cluster))
        site.do(site.cluster.set_node(first.name, Availability="drain"))
        ((second, _),) = site.list_running()
        site.do(first.engine.client().call("POST", "/volumes/create", body={"Name": NAME}), 0)
        first.files.folders[Path(first.engine.volumes[NAME]["Mountpoint"])] = "copied back"
        site.do(site.cluster.set_node(first.name, Availability="active"))
        site.do(site.cluster.set_node(second.name, Availability="drain"))
        assert site.read() == ["copied back"]


@pytest.mark.parametrize(("labels", "found"), [({}, "rows"), ({EPHEMERAL: "/data"}, "scratch")])
def test_ephemeral_data_is_inherited_only_without_a_kept_volume(site, labels, found):
    def replace_task(labels, number):
        def edit(spec):
            spec["Labels"], spec["TaskTemplate"]["ForceUpdate"] = labels, number

        site.do(site.cluster.update("shop_db", edit))

    site.create(template={"Placement": {"Constraints": ["node.hostname==w1"]}}, Labels=labels)
    if not labels:
        site.write()
    replace_task({EPHEMERAL: "/data"}, 1)
    ((host, container),) = site.list_running()
    (name,) = container.volumes
    host.files.folders[Path(host.engine.volumes[name]["Mountpoint"])] = "scratch"
    replace_task({}, 2)
    assert site.read() == [found]


@pytest.mark.parametrize("level", [features.PREVIOUS, None], ids=["pinned", "older worker"])
def test_new_service_that_0_12_would_have_protected_is_refused_without_kept_volumes(tmp_path, level):
    def deploy(meaning, name, image, **labels):
        placement = {"constraints": ["node.role==worker"]}
        service = {"image": image, "deploy": {"placement": placement, "labels": labels}}
        project.write({name: service}, **{"x-swarm-defaults": meaning})
        return project.run("deploy -d --prune --resolve-image never")

    with open_project(tmp_path, 1, level, equip=hold_back) as project:
        refused = deploy("recommended", "db", "store:1")
        assert refused.code
        assert "would lose the data of /data" in refused.err
        assert deploy("recommended", "web", "web:1").code == 0
        assert deploy("recommended", "cache", "store:1", **{EPHEMERAL: "all"}).code == 0
        assert deploy("docker", "db", "store:1").code == 0

        task = {"image": "store:1", "wait": False, "resolve_image": "never"}
        assert not project.apply("swarm_service", name="plain", **task).get("failed")
        project.apply("swarm_settings", defaults="recommended")
        assert not project.apply("swarm_service", name="plain", **task).get("failed")
        assert "would lose the data of /data" in project.apply("swarm_service", name="new", **task)["msg"]
