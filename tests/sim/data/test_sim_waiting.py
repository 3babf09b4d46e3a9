"""Without a label, a replica waits for the data in its writable mounts, and for nothing else."""

import contextlib
import json
import re
from pathlib import Path

import pytest

from swarm_agent.core.objects.causes.codes import Cause
from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

IMAGE = "web:1"
WORKERS = {"Placement": {"Constraints": ["node.role==worker"]}}
VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}
DIRECTORY = {"Type": "bind", "Source": "/srv/app", "Target": "/data"}
each_kind = pytest.mark.parametrize("mount", [VOLUME, DIRECTORY], ids=["volume", "directory"])


class Site:
    def __init__(self, project):
        self.project, self.cluster, self.do = project, project.cluster, project.swarm.sim.run

    def create(self, *mounts, name="shop_app", replicas=1, **more):
        container = {"Mounts": list(mounts)}
        self.do(self.cluster.create(name, replicas, Container=container, TaskTemplate=dict(WORKERS), **more))
        self.project.sleep(5)

    def list_hosts(self, name="shop_app"):
        hosts = self.cluster.hosts.values()
        return [host for host in hosts for one in host.engine.running() if one.name.startswith(f"{name}.")]

    def write(self, mount, name="shop_app"):
        for host in self.list_hosts(name):
            volume = host.engine.volumes.get(mount["Source"])
            host.files.folders[Path(volume["Mountpoint"] if volume else mount["Source"])] = "rows"
        return host

    def set_node(self, host, availability):
        self.do(self.cluster.set_node(host.name, Availability=availability))
        self.project.sleep(15)

    def constrain(self, constraint):
        placement = {"Constraints": ["node.role==worker", constraint]}
        self.do(
            self.cluster.update("shop_app", lambda spec: spec["TaskTemplate"].update(Placement=placement))
        )
        self.project.sleep(40)
        return self.cluster.service("shop_app").update_status.state

    def cut_power(self, host):
        self.do(host.power_cut())
        self.project.sleep(40)

    def scale(self, replicas):
        self.do(self.cluster.scale("shop_app", replicas))
        self.project.sleep(10)

    def read_findings(self):
        return " ".join(map(str, json.loads(self.project.run("doctor --json").out)["Findings"]))

    def follow_advice(self):
        (command,) = set(re.findall(r"swarmctl (volume use .*? --allow-empty)", self.read_findings()))
        self.project.succeed(command)
        self.project.sleep(10)


@contextlib.contextmanager
def open_site(folder, **mounted):
    def equip(host):
        host.paths |= {"/srv", "/srv/app", "/var/run/docker.sock", "/var/log", "/proc"}
        host.mounted |= mounted

    with open_project(folder, 2, equip=equip) as project:
        yield Site(project)


@pytest.fixture
def site(tmp_path):
    with open_site(tmp_path) as found:
        yield found


@each_kind
def test_a_drained_replica_waits_until_its_node_is_active_again(site, mount):
    site.create(mount)
    host = site.write(mount)
    site.set_node(host, "drain")
    assert site.list_hosts() == []
    site.project.sleep(30)
    assert f"to keep the data, make {host.name} active again" in site.read_findings()
    site.project.succeed(f"drain --wait {host.name}")
    site.set_node(host, "active")
    assert site.list_hosts() == [host]


@pytest.mark.slow
@each_kind
def test_the_finding_of_a_lost_host_has_a_command_that_starts_empty(site, mount):
    site.create(mount)
    site.cut_power(host := site.write(mount))
    assert site.list_hosts() == []
    assert f"to keep the data, bring {host.name} back" in site.read_findings()
    other = ({"w1", "w2"} - {host.name}).pop()
    assert "--allow-empty" in site.project.run(f"volume use {mount['Source']} {other}").err
    site.follow_advice()
    assert site.list_hosts() == [site.cluster[other]]


@pytest.mark.slow
@each_kind
def test_the_label_releases_a_waiting_task(site, mount):
    site.create(mount)
    site.cut_power(site.write(mount))
    assert "swarm-agent.volume-affinity=prefer" in site.read_findings()
    labels = {"swarm-agent.volume-affinity": "prefer"}
    site.do(site.cluster.update("shop_app", lambda spec: spec.update(Labels=labels)))
    site.project.sleep(10)
    assert len(site.list_hosts()) == 1


@pytest.mark.slow
@each_kind
def test_a_new_constraint_does_not_move_a_replica(site, mount):
    site.create(mount)
    (host,) = site.list_hosts()
    assert site.constrain(f"node.hostname!={host.name}") == "paused"
    assert site.list_hosts() == [host]


@pytest.mark.slow
@pytest.mark.parametrize(
    "mount",
    [VOLUME, DIRECTORY, {"Type": "volume", "Target": "/data"}],
    ids=["volume", "directory", "anonymous"],
)
def test_a_replica_waits_even_if_it_has_written_nothing(site, mount):
    site.create(mount)
    (host,) = site.list_hosts()
    site.cut_power(host)
    assert site.list_hosts() == []


def test_a_volume_that_had_files_before_its_first_task_is_awaited(site):
    site.create(VOLUME, name="shop_import")
    host = site.write(VOLUME, "shop_import")
    site.do(site.cluster.api("DELETE", "/services/shop_import"))
    site.create(VOLUME)
    site.project.sleep(10)
    assert site.list_hosts() == [host]
    site.set_node(host, "drain")
    assert site.list_hosts() == []


def test_caches_and_the_system_and_shared_storage_hold_no_task(tmp_path):
    nfs = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "device": ":/export"}}}
    bound = {"DriverConfig": {"Name": "local", "Options": {"o": "bind", "device": "/srv/app"}}}
    with open_site(tmp_path, **{"/srv": "nfs4"}) as site:
        site.create(
            DIRECTORY,
            VOLUME | {"Source": "assets", "Target": "/assets", "ReadOnly": True},
            VOLUME | {"Source": "cache", "Target": "/tmp"},
            VOLUME | {"Source": "export", "Target": "/export", "VolumeOptions": nfs},
            VOLUME | {"Source": "bound", "Target": "/bound", "VolumeOptions": bound},
            *({"Type": "bind", "Source": one, "Target": f"/host{one}"} for one in ("/var/log", "/proc")),
            UpdateConfig={"Order": "start-first"},
        )
        site.cut_power(site.write(DIRECTORY))
        assert len(site.list_hosts()) == 1


def mount_nfs(site, name):
    site.cluster[name].mounted |= {"/srv": "nfs4"}
    site.project.sleep(30)


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_task_on_a_network_file_system_waits_for_a_node_that_has_mounted_it(site, is_restarted):
    mount_nfs(site, "w2")
    site.create(DIRECTORY, UpdateConfig={"Order": "start-first"})
    assert site.list_hosts() == [site.cluster["w2"]]
    site.cut_power(site.write(DIRECTORY))
    if is_restarted:
        site.scale(0)
        site.scale(1)
    site.project.sleep(60)
    assert site.list_hosts() == []
    assert "host path /srv/app is not the shared storage that the service has used" in site.read_findings()
    mount_nfs(site, "w1")
    assert site.list_hosts() == [site.cluster["w1"]]


@pytest.mark.slow
def test_a_replica_keeps_its_local_directory_when_another_node_mounts_that_path(site):
    site.create(DIRECTORY)
    host = site.write(DIRECTORY)
    mount_nfs(site, ({"w1", "w2"} - {host.name}).pop())
    site.scale(2)
    site.set_node(host, "drain")
    site.set_node(host, "active")
    assert host in site.list_hosts()
    assert len(site.list_hosts()) == 2


@pytest.mark.slow
@each_kind
def test_scaling_keeps_the_oldest_data_even_while_its_replica_waits(site, mount):
    site.create(mount)
    host = site.write(mount)
    site.set_node(host, "drain")
    site.scale(2)
    assert len(site.list_hosts()) == 1, "only the replica with the data waits"
    site.scale(1)
    assert site.list_hosts() == []
    site.scale(0)
    site.scale(1)
    assert site.list_hosts() == []
    site.set_node(host, "active")
    assert site.list_hosts() == [host]


@pytest.mark.slow
def test_a_replica_waits_for_the_disk_of_its_directory(site):
    site.create(DIRECTORY)
    host = site.write(DIRECTORY)
    site.cut_power(host)
    host.unmounted.add("/srv/app")
    site.project.act(host.start)
    site.project.sleep(60)
    assert site.list_hosts() == []
    assert Cause.PATH_MISSING in {task.status.err_cause for task in site.cluster.store.tasks.all()}
    host.unmounted.clear()
    site.project.sleep(60)
    assert site.list_hosts() == [host]


def test_a_service_that_is_created_again_returns_to_its_directory(site):
    site.create(DIRECTORY)
    host = site.write(DIRECTORY)
    site.do(site.cluster.api("DELETE", "/services/shop_app"))
    site.set_node(host, "pause")
    site.create(DIRECTORY)
    assert site.list_hosts() == []
    site.do(site.cluster.api("DELETE", "/services/shop_app"))
    site.project.sleep(5)
    site.project.succeed("volume accept /srv/app")
    site.project.sleep(5)
    assert "/srv/app" not in site.project.succeed("volume ls").out


@pytest.mark.slow
@each_kind
def test_a_removal_that_leaves_the_data_starts_the_replica_elsewhere(site, mount):
    site.create(mount)
    host = site.write(mount)
    site.cut_power(host)
    assert site.project.run(f"node remove --lost --yes {host.name}").code
    site.project.succeed(f"node remove --lost --leave-data --yes {host.name}")
    site.project.sleep(30)
    assert len(site.list_hosts()) == 1


@pytest.mark.slow
def test_services_of_a_docker_stack_start_beside_their_new_volume(site):
    for name in ("shop_app", "shop_worker"):
        labels, container = {"com.docker.stack.namespace": "shop"}, {"Mounts": [VOLUME]}
        site.do(site.cluster.create(name, 1, Container=container, TaskTemplate=dict(WORKERS), Labels=labels))
    site.project.sleep(10)
    assert site.list_hosts("shop_app") == site.list_hosts("shop_worker") != []


def test_a_node_with_the_only_copy_of_a_global_volume_is_not_removed(site):
    template = {"Placement": {"Constraints": ["node.hostname==w1"]}}
    site.do(
        site.cluster.create(
            "agent", 1, Container={"Mounts": [VOLUME]}, TaskTemplate=template, Mode={"Global": {}}
        )
    )
    site.project.sleep(10)
    refusal = site.project.apply("swarm_maintenance", node=site.cluster["w1"].node_id, step="check_movable")
    assert "only current copy of volume data.\nvolume data of the global service agent" in refusal["msg"]
    site.cut_power(site.cluster["w1"])
    result = site.project.run("node remove --lost --yes w1")
    assert result.code
    assert "only w1 has volume data of the global service agent" in result.out + result.err
    site.project.succeed("node remove --lost --leave-data --yes w1")


def test_the_playbooks_report_and_await_a_replica_with_a_directory(site):
    site.create(DIRECTORY)
    host = site.write(DIRECTORY)

    def step(name):
        return site.project.apply("swarm_maintenance", node=host.node_id, step=name)

    assert "host path /srv/app. Its tasks wait for this node" in str(step("report")["warnings"])
    assert list(step("start")["replicas"].values()) == [1]
    (command,) = re.findall(r"swarmctl (volume use .*--allow-empty)", step("check_movable")["msg"])
    site.project.succeed(command.replace("NODE", ({"w1", "w2"} - {host.name}).pop()))
    site.project.sleep(15)
    assert not step("check_movable").get("failed")


def create_slow(site, check=None, **behaviour):
    """Create a service whose first task does not run yet, and return its host."""
    for host in site.cluster.hosts.values():
        host.engine.registry["slow:1"] = Program(**behaviour)
    container = {"Mounts": [VOLUME], "Healthcheck": check}
    site.do(site.cluster.create("shop_app", 1, "slow:1", Container=container, TaskTemplate=dict(WORKERS)))
    site.project.sleep(3)
    (task,) = site.cluster.store.tasks.all()
    assert not task.ready
    return site.cluster.host_of(task.node_id)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["pull_s", "start_s"])
def test_an_update_does_not_take_a_replica_from_its_starting_task(site, step):
    host = create_slow(site, **{step: 10.0})
    assert site.constrain(f"node.hostname!={host.name}") == "paused"
    assert site.list_hosts() == [host]


@pytest.mark.slow
def test_a_replica_leaves_a_node_that_reports_no_start(site):
    host = create_slow(site, pull_s=10.0)
    site.set_node(host, "drain")
    site.project.sleep(10)
    assert site.list_hosts() not in ([], [host])
    assert site.project.list_findings() == []


@pytest.mark.slow
def test_a_replica_waits_for_a_lost_node_until_that_reports_no_start(site):
    host = create_slow(site, pull_s=10.0)
    path = f"/nodes/{host.node_id}"
    site.cut_power(host)
    assert site.list_hosts() == []
    node = site.do(site.cluster.api("GET", path))
    drained = node["Spec"] | {"Availability": "drain"}
    site.do(site.cluster.api("POST", f"{path}/update", drained, f"version={node['Version']['Index']}"))
    site.project.act(host.start)
    site.project.sleep(60)
    assert site.list_hosts() not in ([], [host])


def test_a_replica_waits_for_a_container_that_started_but_never_became_healthy(site):
    check = {"Test": ["CMD", "false"], "StartPeriod": 600 * 10**9}
    host = create_slow(site, check, healthy_after_s=500)
    site.set_node(host, "drain")
    assert site.list_hosts() == []


@pytest.mark.slow
@pytest.mark.parametrize(("program", "may_be_cache"), [("postgres", False), ("redis-server", True)])
def test_a_database_is_not_offered_the_remedies_of_a_cache(site, program, may_be_cache):
    container = {"Mounts": [VOLUME], "Args": [program], "Env": ["PGDATA=/data"]}
    site.do(site.cluster.create("shop_app", 1, Container=container, TaskTemplate=dict(WORKERS)))
    site.project.sleep(15)
    site.cut_power(site.write(VOLUME))
    offers = ("volume-affinity=prefer", "mount them read-only")
    assert [one in site.read_findings() for one in offers] == [may_be_cache] * len(offers)
    assert ("gives up the whole database" in site.read_findings()) != may_be_cache
    site.follow_advice()
    assert len(site.list_hosts()) == 1


@pytest.mark.slow
@each_kind
def test_a_read_only_mount_releases_a_waiting_task(site, mount):
    site.create(mount)
    site.cut_power(site.write(mount))
    assert "mount them read-only" in site.read_findings()
    changed = {"Mounts": [mount | {"ReadOnly": True}]}
    site.do(
        site.cluster.update("shop_app", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(changed))
    )
    site.project.sleep(20)
    assert len(site.list_hosts()) == 1


WAITING = "so a replica waits while"


@pytest.mark.slow
def test_the_deployment_that_creates_a_waiting_service_says_so_once(site):
    cache = {"labels": {"swarm-agent.volume-affinity": "prefer"}}
    services = {
        "app": {"image": IMAGE, "volumes": ["data:/data"]},
        "cache": {"image": IMAGE, "volumes": ["/cache"], "deploy": cache},
        "reader": {"image": IMAGE, "volumes": ["/srv/app:/files:ro"]},
    }
    site.project.write(services, volumes={"data": {}})
    first, second = (site.project.succeed("deploy --resolve-image never").err for _ in range(2))
    (line,) = (one for one in first.splitlines() if WAITING in one)
    assert re.findall(r"shop_\w+ \(.*?\)", line) == ["shop_app (/data)"]
    assert WAITING not in second


@pytest.mark.parametrize("module", ["swarm_service", "swarm_stack"])
def test_the_task_that_creates_a_waiting_service_says_so_once(site, module):
    options = {
        "swarm_service": {
            "image": IMAGE,
            "resolve_image": "never",
            "mounts": [{"type": "volume", "target": "/data"}],
        },
        "swarm_stack": {"compose": [{"services": {"app": {"image": IMAGE, "volumes": ["/data"]}}}]},
    }
    results = [site.project.apply(module, name="shop", **options[module]) for _ in range(2)]
    assert [WAITING in str(one.get("warnings")) for one in results] == [True, False]
