"""Our clients refuse a second database server, and Docker's clients get a task that waits."""

import pytest

from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

PGDATA = "/var/lib/postgresql/data"
DB = {"image": "postgres:17", "volumes": [f"data:{PGDATA}"]}
MODULE = {
    "image": "postgres:17",
    "resolve_image": "never",
    "mounts": [{"type": "volume", "source": "orders", "target": PGDATA}],
}


def equip(host):
    host.engine.registry["postgres:17"] = Program()


def test_no_client_starts_a_second_server(tmp_path):
    with open_project(tmp_path, 1, equip=equip) as project:
        project.up({"db": DB}, volumes={"data": {"name": "orders"}})
        running = project.list_containers()

        for line in ("scale db=2", "deploy --resolve-image never trial"):
            output = project.run(line)
            assert (output.code, "cannot start" in output.err) == (2, True), output
        for options in ({"name": "copy"}, {"name": "shop_db", "replicas": 2, "exclusive": False}):
            assert "cannot start" in project.apply("swarm_service", **MODULE, **options)["msg"]
        (service,) = project.call("GET", "/services")
        assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}

        spec = service["Spec"] | {"Name": "copy", "Labels": {}}
        (warning,) = project.call("POST", "/services/create", spec)["Warnings"]
        assert warning.startswith("a task will not start")
        project.sleep(30)
        explained = project.run("why copy").out
        assert "would accept it" not in explained
        assert "volume use" not in explained
        assert [
            one.name for host in project.cluster.hosts.values() for one in host.engine.running()
        ] == running


REDIS = {"Image": "redis:7"}
NFS = {"data": {"driver_opts": {"type": "nfs", "o": "addr=192.0.2.20", "device": ":/export"}}}


def equip_redis(host):
    host.engine.registry["redis:7"] = Program(stop_s=8, config={"Volumes": {"/data": {}}})


def list_running(project):
    return [(host, one) for host in project.cluster.hosts.values() for one in host.engine.running()]


def test_volume_of_an_image_gets_no_second_server(tmp_path):
    with open_project(tmp_path, equip=equip_redis) as project:
        project.call("POST", "/services/create", {"Name": "db", "TaskTemplate": {"ContainerSpec": REDIS}})
        project.sleep(15)
        ((_, first),) = list_running(project)
        (name,) = first.volumes
        mounts = [{"type": "volume", "source": name, "target": "/data"}]
        options = {"name": "copy", "image": "redis:7", "resolve_image": "never", "mounts": mounts}
        assert "service db already has" in project.apply("swarm_service", **options)["msg"]

        container = REDIS | {"Mounts": [{"Type": "volume", "Source": name, "Target": "/data"}]}
        project.call(
            "POST", "/services/create", {"Name": "copy", "TaskTemplate": {"ContainerSpec": container}}
        )
        project.sleep(15)
        assert [one for _, one in list_running(project)] == [first]
        project.swarm.sim.run(project.cluster.scale("db", 0))
        project.sleep(30)
        assert not list_running(project)
        assert "belongs to db.1" in " ".join(project.run("why copy").out.split())


@pytest.mark.parametrize("mode", [{"Global": {}}, {"Replicated": {"Replicas": 2}}], ids=str)
def test_recreated_server_waits_for_its_namesake_before_its_images_volume_is_known(tmp_path, mode):
    spec = {"Name": "db", "Labels": {"com.docker.stack.namespace": "shop"}, "Mode": mode}
    with open_project(tmp_path, equip=equip_redis) as project:
        project.call("POST", "/services/create", spec | {"TaskTemplate": {"ContainerSpec": REDIS}})
        project.sleep(15)
        count = len(list_running(project))
        project.call("DELETE", "/swarm-agent/stacks/shop")
        project.call("POST", "/services/create", spec | {"TaskTemplate": {"ContainerSpec": REDIS}})
        for _ in range(30):
            project.sleep(1)
            used = [name for _, one in list_running(project) for name in one.volumes]
            assert len(used) == len(set(used))
        assert len(used) == count


def test_single_replica_on_shared_storage_names_the_task_that_it_waits_for(tmp_path):
    deploy = {"placement": {"constraints": ["node.role==worker"]}}
    with open_project(tmp_path, 2) as project:
        project.up({"app": {"image": "web:1", "volumes": ["data:/data"], "deploy": deploy}}, volumes=NFS)
        ((host, _),) = list_running(project)
        project.swarm.sim.run(host.stop())
        project.sleep(60)
        assert [one for one, _ in list_running(project)] == [host]
        explained = " ".join(project.run("why shop_app").out.split())
        assert f"docker node rm {host.name}" in explained
        assert "would accept it" not in explained
