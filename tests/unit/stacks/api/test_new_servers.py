"""A second database server is noticed in the layouts of real images, as their Dockerfiles have them."""

import dataclasses

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.controllers import Controllers
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.diagnostics.findings import doctor
from swarm_agent.wiring.control import CONTROL
from tests.lib.model_cluster import ModelCluster
from tests.unit.core.api.backend_double import play
from tests.unit.diagnostics.findings.test_second_servers import declare
from tests.unit.stacks.api.test_cost_of_volumes import prepare

HOME, BITNAMI = "/var/lib/postgresql", "/bitnami/postgresql"
OFFICIAL = ImageFacts(entrypoint=("docker-entrypoint.sh",), cmd=("postgres",))
IMAGES = {
    "postgres:18": replace(OFFICIAL, env=(f"PGDATA={HOME}/18/docker",), volumes=(HOME,)),
    "timescale/timescaledb-ha:pg17": replace(OFFICIAL, env=("PGDATA=/home/postgres/pgdata/data",)),
    "bitnami/postgresql:17": ImageFacts(cmd=("run.sh",), volumes=(BITNAMI, "/docker-entrypoint-initdb.d")),
    "linuxserver/mariadb:11": ImageFacts(entrypoint=("/init",), volumes=("/config",)),
}
INFERRED = ("bitnami/postgresql:17", "linuxserver/mariadb:11")  # they name no data directory
layouts = pytest.mark.parametrize(
    ("image", "target", "has_data"),
    [
        ("postgres:18", f"{HOME}/18/docker", True),
        ("postgres:18", f"{HOME}/exports", False),
        ("timescale/timescaledb-ha:pg17", "/home/postgres/pgdata/data", True),
        ("bitnami/postgresql:17", BITNAMI, True),
        ("bitnami/postgresql:17", "/docker-entrypoint-initdb.d", False),
        ("linuxserver/mariadb:11", "/config", True),
    ],
)


def build_spec(image, target, replicas):
    mount = {"Type": "volume", "Source": "data", "Target": target}
    return {
        "Name": "shop_db",
        "Labels": {"com.docker.stack.namespace": "shop", "swarm-agent.volume.on-drain": "move"},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": [mount]}},
    }


@layouts
def test_new_service_with_two_servers_is_refused_or_warned(tmp_path, image, target, has_data):
    is_refused = has_data and image not in INFERRED

    async def story(home):
        await prepare(home)
        home.backend.registry.update(IMAGES)
        status, response = await home.ask("POST", "/services/create", build_spec(image, target, 2))
        assert (status, "two database servers" in str(response)) == (400 if is_refused else 201, has_data)

    play(tmp_path, story)


def test_stack_is_refused_before_and_after_it_is_deployed(tmp_path):
    async def story(home):
        await prepare(home)
        home.backend.registry.update(IMAGES)
        for replicas, expected in ((2, 400), (1, 200), (2, 400)):
            stack = {"Services": [build_spec("postgres:18", f"{HOME}/18/docker", replicas)]}
            status, response = await home.ask("POST", "/swarm-agent/stacks/shop/deploy", {"Spec": stack})
            assert (status, "database servers" in str(response)) == (expected, expected == 400), response

    play(tmp_path, story)


@pytest.mark.parametrize("folder", ["second", "data", None])
def test_servers_with_inferred_directories_share_a_volume_only_with_a_folder_each(tmp_path, folder):
    async def story(home):
        await prepare(home)
        home.backend.registry.update(IMAGES)
        specs = [build_spec("bitnami/postgresql:17", BITNAMI, 1) | {"Name": f"shop_{one}"} for one in "ab"]
        if folder:
            specs[1]["TaskTemplate"]["ContainerSpec"]["Env"] = [f"POSTGRESQL_DATA_DIR={BITNAMI}/{folder}"]
        stack = {"Spec": {"Services": specs}}
        status, response = await home.ask("POST", "/swarm-agent/stacks/shop/deploy", stack)
        if folder == "second":
            assert status == 200, response
            assert any("Ignore this if each server has" in one for one in response["Warnings"])
        else:
            assert (status, "already has a database server" in str(response)) == (400, True), response

    play(tmp_path, story)


@layouts
def test_deployed_service_gets_a_finding(image, target, has_data):
    cluster = ModelCluster.of("n1")
    # As before an upgrade, when the scheduler still started second servers.
    cluster.controllers = Controllers(cluster.store, cluster.id, dataclasses.replace(CONTROL, filters=()))
    cluster.create(declare("db", image, target=target, replicas=2))
    cluster.settle()
    (service,) = cluster.store.services.all()
    found = doctor.find_in_service(cluster.store, service, cluster.now, IMAGES)
    assert ("VOLUME_SECOND_SERVER" in {one.code for one in found}) == has_data


def build_plain_spec(replicas=2, source="data", kind="volume", order="stop-first", limit=0, **container):
    """Return a database without labels of ours."""
    mount = {"Type": kind, "Source": source, "Target": f"{HOME}/data"}
    container = {"Image": "postgres:15", "Mounts": [mount], **container}
    template = {"ContainerSpec": container, "Placement": {"MaxReplicas": limit}}
    spec = build_spec("", "", replicas) | {"TaskTemplate": template, "UpdateConfig": {"Order": order}}
    return spec | {"Labels": {"com.docker.stack.namespace": "shop"}}


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ({}, "use one replica"),
        ({"kind": "bind", "source": "/srv/db"}, "use one replica"),
        ({"replicas": 1, "order": "start-first"}, "each update stops the old task first"),
        ({"replicas": 1}, ""),
        ({"limit": 1}, ""),
        ({"source": "data-{{.Task.Slot}}"}, ""),
        ({"source": "data-{{.Task.ID}}"}, ""),
        ({"Env": [f"PGDATA={HOME}/data/{{{{.Task.Slot}}}}"]}, ""),
        ({"Command": ["sleep", "infinity"]}, ""),
    ],
)
@pytest.mark.parametrize("is_stack", [False, True])
def test_second_server_is_refused_in_a_stack_and_warned_in_dockers_api(tmp_path, settings, remedy, is_stack):
    async def story(home):
        await prepare(home)
        spec = build_plain_spec(**settings)
        stack = ("/swarm-agent/stacks/shop/deploy", {"Spec": {"Services": [spec]}})
        status, response = await home.ask("POST", *(stack if is_stack else ("/services/create", spec)))
        is_refused = is_stack and remedy == "use one replica"
        assert status == (400 if is_refused else 200 if is_stack else 201), response
        texts = [response["message"]] if is_refused else response["Warnings"] or ()
        assert [remedy in one for one in texts if "database servers" in one] == [True] * bool(remedy)

    play(tmp_path, story)


@pytest.mark.parametrize("way", ["scale", "update"])
def test_scaled_database_is_refused_or_warned_that_a_task_will_not_start(tmp_path, way):
    async def story(home):
        await prepare(home)
        await home.ask("POST", "/services/create", build_plain_spec(replicas=1))
        _, service = await home.ask("GET", "/services/shop_db")
        requests = {
            "scale": ("/swarm-agent/services/control", {"Action": "scale", "Replicas": {"shop_db": 2}}),
            "update": (f"/services/shop_db/update?version={service['Version']['Index']}", build_plain_spec()),
        }
        status, response = await home.ask("POST", *requests[way])
        assert status == (400 if way == "scale" else 200), response
        texts = [response["message"]] if way == "scale" else response["Warnings"]
        (text,) = [one for one in texts if "database servers" in one]
        assert ("cannot start" if way == "scale" else "a task will not start") in text
        assert "use one replica" in text

    play(tmp_path, story)
