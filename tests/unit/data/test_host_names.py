"""A slot with data keeps its host name, and no other task on that data has the same one."""

import hashlib
from unittest import mock

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher.hostnames import TASK_LABEL, get_assigned
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.objects.stored.volume_records import (
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.data.host_names import controller, restores, slots
from swarm_agent.stacks.planning.databases import list_renamed_brokers
from tests.lib.model_cluster import ModelCluster
from tests.unit.data.test_volume_claims import NFS, mount, with_options

BIND = {"Type": "bind", "Source": "/srv/mq", "Target": "/data"}
OLD, OTHER = "0123456789ab", "ba9876543210"


class Swarm(ModelCluster):
    def __init__(self, nodes=("n1",)):
        super().__init__()
        self.keeps_volumes = True
        for name in nodes:
            self.add_node(name)

    def _with_state(self, task, state):
        task = super()._with_state(task, state)
        container = ContainerStatus(container_id=hashlib.sha256(task.id.encode()).hexdigest())
        return replace(task, status=replace(task.status, container=container))

    def find(self, name):
        return next(self.store.services.by("name", name), None)

    def deploy(self, name="mq", labels=(), mounts=None, replicas=1, container=None, **more):
        """Each deployment has a new image, unless ``container`` names one."""
        container = {"Image": f"rabbitmq:{self.now}", "Mounts": mounts or [mount()], **(container or {})}
        raw = {"Name": name, "Labels": dict(labels), "Mode": {"Replicated": {"Replicas": replicas}}, **more}
        raw["TaskTemplate"] = {"ContainerSpec": container, **more.get("TaskTemplate", {})}
        spec = normalise(raw, ServiceSpec)
        if service := self.find(name):
            self.update(service.id, spec)
        else:
            self.create(spec)
        self.advance(120)
        return self.names(name)

    def deploy_without_name(self, **fields):
        """Deploy as the agents of 0.12 did by default."""
        with mock.patch.object(slots, "needs_name", return_value=False):
            return self.deploy(**fields)

    def upgrade(self):
        self.new_leader()
        self.advance(1)

    def undeploy(self, name="mq"):
        self.remove(self.find(name).id)
        self.advance(60)

    def crash(self, name="mq"):
        for task in self.running(self.find(name).id):
            self.fail(task)
        self.advance(120)
        return self.names(name)

    def names(self, name="mq"):
        tasks = sorted(self.running(self.find(name).id), key=lambda task: (task.slot, task.preset))
        assert tasks
        return [get_assigned(task) or task.status.container.container_id[:12] for task in tasks]

    def restore(self, host_names=None, **fields):
        operation = VolumeOperation(
            id="o", kind="restore", target="n1", host_names=host_names or {}, **fields
        )
        self.write(*(records := restores.list_restored(self.store, "data", operation, self.now)))
        return {record.service: record.name for record in records}

    @property
    def records(self):
        return list(self.store.tables[SlotHostName].all())


@pytest.mark.parametrize(
    "source",
    [mount(), mount("data_{{.Task.Slot}}"), mount("data_{{.Node.Hostname}}"), with_options(NFS), BIND],
)
def test_each_replica_keeps_its_own_name(source):
    swarm = Swarm()
    names = swarm.deploy(mounts=[source], replicas=3)
    assert len(set(names)) == 3
    assert swarm.crash() == swarm.deploy(mounts=[source], replicas=3) == names
    swarm.roll_back(swarm.find("mq").id)
    swarm.advance(120)
    assert swarm.names() == names
    swarm.deploy(mounts=[source], replicas=1)
    assert swarm.deploy(mounts=[source], replicas=3) == names


@pytest.mark.parametrize("socket", ["/var/run/docker.sock", "/run/swarm-agent/docker.sock", "/var/run"])
@pytest.mark.parametrize(
    ("image", "target", "is_kept"),
    [("rabbitmq:4", "/data", True), ("own:1", "/var/lib/rabbitmq", True), ("jenkins:2", "/data", False)],
)
def test_only_a_broker_keeps_its_name_beside_dockers_socket(socket, image, target, is_kept):
    swarm, mounts = Swarm(), [mount(Target=target), {"Type": "bind", "Source": socket, "Target": socket}]
    names = swarm.deploy(container={"Image": image}, mounts=mounts)
    assert [record.name for record in swarm.records] == (names if is_kept else [])
    assert (swarm.crash() == names) == is_kept


def test_derived_name_never_changes():
    assert Swarm().deploy() == ["a4b67a18ad64"]


@pytest.mark.parametrize("source", [mount(), with_options(NFS), BIND])
def test_present_name_survives_an_upgrade_of_the_agents_and_a_removal(source):
    swarm, same = Swarm(), {"mounts": [source], "container": {"Image": "rabbitmq:3"}}
    names, tasks = swarm.deploy_without_name(**same), list(swarm.store.tasks.all())
    assert not swarm.records
    swarm.upgrade()
    assert list(swarm.store.tasks.all()) == tasks
    swarm.undeploy()
    assert swarm.deploy(**same) == swarm.deploy(mounts=[source]) == swarm.crash() == names


def test_name_follows_a_slot_to_another_node():
    swarm = Swarm(nodes=("n1", "n2"))
    names = swarm.deploy(mounts=[with_options(NFS)], labels={"swarm-agent.volume-affinity": "prefer"})
    for change in ({"availability": "drain"}, {"state": NodeState.DOWN}):
        (task,) = swarm.running(swarm.find("mq").id)
        swarm.set_node(task.node_id, **change)
        swarm.advance(120)
        assert swarm.names() == names
        swarm.set_node(task.node_id, availability="active")


def test_global_service_keeps_one_name_on_each_node():
    swarm, mode = Swarm(nodes=("n1", "n2")), {"Mode": {"Global": {}}, "container": {"Image": "rabbitmq:3"}}
    names = swarm.deploy_without_name(**mode)
    swarm.upgrade()
    swarm.undeploy()
    assert swarm.deploy(**mode) == swarm.crash() == names


@pytest.mark.parametrize(
    "more",
    [
        {"labels": {TASK_LABEL: OLD}, "mounts": [{"Type": "tmpfs", "Target": "/data"}]},
        {"container": {"Hostname": "rabbit"}},
        {"mounts": [mount(ReadOnly=True)]},
        {"mounts": [mount("data_{{.Task.ID}}")]},
        {"mounts": [BIND | {"Source": "/var/run/docker.sock"}]},
        {"TaskTemplate": {"Networks": [{"Target": "host"}]}},
    ],
)
def test_other_tasks_get_no_name(more):
    swarm = Swarm()
    swarm.deploy(**more)
    swarm.crash()
    assert not swarm.records
    assert not any(get_assigned(task) for task in swarm.store.tasks.all())


def test_job_on_the_volume_gets_no_name():
    swarm = Swarm()
    swarm.deploy()
    swarm.deploy("job", Mode={"ReplicatedJob": {}})
    assert not any(map(get_assigned, swarm.tasks(swarm.find("job").id)))


def test_name_returns_after_a_stated_one():
    swarm = Swarm()
    names = swarm.deploy()
    swarm.deploy(container={"Hostname": "rabbit"})
    assert swarm.deploy() == names


def test_services_on_one_volume_have_different_names():
    swarm = Swarm()
    web, worker = swarm.deploy("web"), swarm.deploy("worker")
    assert web != worker
    assert (swarm.crash("web"), swarm.crash("worker")) == (web, worker)


def test_task_beside_its_predecessor_gets_a_new_name_and_keeps_it():
    swarm, order = Swarm(), {"UpdateConfig": {"Order": "start-first"}}
    first = swarm.deploy(container={"Image": "app:1"}, **order)
    assert swarm.crash() == first
    second = swarm.deploy(container={"Image": "app:2"}, **order)
    assert first != second == swarm.crash()


def test_broker_keeps_its_name_with_start_first_because_it_stops_first():
    swarm, order = Swarm(), {"UpdateConfig": {"Order": "start-first"}}
    first = swarm.deploy(**order)
    assert swarm.deploy(**order) == first


@pytest.mark.parametrize(
    ("order", "image", "count"),
    [("start-first", "own-queue", 1), ("stop-first", "own-queue", 0), ("start-first", "rabbitmq:4", 0)],
)
def test_rabbitmq_gets_a_warning_only_if_an_update_renames_it(order, image, count):
    swarm, mounts = Swarm(), [BIND | {"Target": "/var/lib/rabbitmq"}]
    first, second = (
        swarm.deploy(mounts=mounts, container={"Image": image, "Env": [env]}, UpdateConfig={"Order": order})
        for env in ("A=1", "A=2")
    )
    assert (first != second) == bool(count)
    assert len(list_renamed_brokers(StackSpec(services=(swarm.find("mq").spec,)))) == count


def test_renamed_service_takes_the_name_along_once():
    swarm = Swarm()
    names = swarm.deploy()
    swarm.undeploy()
    assert swarm.deploy("shell", container={"Image": "busybox"}) != names
    assert swarm.deploy("broker") == names
    assert len({*names, *swarm.deploy("second"), *swarm.deploy("mq")}) == 3


def test_added_volume_gets_the_name_of_the_slot():
    swarm = Swarm()
    names = swarm.deploy()
    assert swarm.deploy(mounts=[mount("added"), mount()]) == names
    swarm.undeploy()
    assert swarm.deploy(mounts=[mount("added")]) == names


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ({"mq.1": OLD, "web.1": OTHER}, {"mq": OLD, "web": OTHER}),
        ({"renamed.1": OLD, "web.1": OTHER}, {"mq": OLD, "web": OTHER}),
        ({"": OLD}, {"mq": OLD}),
        ({"one.1": OLD, "two.1": OTHER}, {}),
    ],
)
def test_names_of_a_backup_go_to_their_writers(stored, expected):
    swarm = Swarm()
    swarm.deploy()
    swarm.deploy("web", container={"Image": "nginx"})
    assert swarm.restore(stored) == expected


@pytest.mark.parametrize("key", ["mq.1", "production_mq.1", ""])
def test_volume_that_is_restored_before_the_deployment_has_its_name(key):
    swarm = Swarm()
    swarm.restore({key: OLD})
    assert swarm.deploy() == [OLD]


def test_backup_without_names_gets_that_of_the_task_that_ran():
    swarm = Swarm()
    (name,), backup = swarm.deploy_without_name(), VolumeBackup(id="b", at=swarm.now)
    swarm.advance(1)
    assert swarm.deploy_without_name() != [name]
    swarm.deploy()
    assert swarm.restore(restored=backup) == {"mq": name}


def test_data_that_a_restore_has_set_aside_returns_with_its_name():
    swarm = Swarm()
    (name,) = swarm.deploy()
    swarm.fail(swarm.running(swarm.find("mq").id)[0])
    swarm.restore({"mq.1": OLD})
    copy = KeptCopy(node_id="n2", name="data", reason="diverged", at=swarm.now)
    swarm.advance(120)
    assert swarm.names() == [OLD]
    volume = ManagedVolume(id="data", owner="n1", copies=(copy,))
    swarm.write(volume)
    switched = restores.list_switched(swarm.store, [replace(volume, owner="n2")], swarm.now)
    assert [record.name for record in switched] == [name]
    assert swarm.restore(copy=copy) == {"mq": name}


def test_only_the_oldest_names_without_a_volume_are_deleted(monkeypatch):
    monkeypatch.setattr(controller, "MAX_UNUSED", 1)
    swarm = Swarm()
    for name, source in (("volume", mount()), ("older", BIND), ("newer", BIND | {"Source": "/srv/new"})):
        swarm.deploy(name, mounts=[source])
        swarm.undeploy(name)
    assert sorted(record.service for record in swarm.records) == ["newer", "volume"]
