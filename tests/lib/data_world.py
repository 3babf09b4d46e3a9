"""Records for tests of the map of the data. No controller runs, so each test states all that it needs."""

import contextlib
from collections.abc import Generator

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.controller import run_all
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import STACK_LABEL, SecretSpec, ServiceSpec
from swarm_agent.core.objects.stored.departure_records import Departure
from swarm_agent.core.objects.stored.records import ContainerStatus, Content, Secret
from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    BackupRepository,
    KeptCopy,
    ManagedVolume,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volumes import is_directory
from swarm_agent.data.departures.plan import plan_departures
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.map import claims
from swarm_agent.wiring.control import CONTROL
from tests.lib.model_cluster import GiB, ModelCluster


def label(text):
    return dict(f"swarm-agent.{pair}".split("=", 1) for pair in text.split())


GROUP, STANDBYS, MOVES = label("standby-group=g"), label("volume.standbys=1"), label("volume.on-drain=move")
BACKUP = label("volume.backup.repository=s3:r volume.backup.secret=key")
STOP_BACKUP = BACKUP | label("volume.backup.consistency=stop")
DUMP = BACKUP | label("volume.backup.consistency=dump volume.backup.command=dump")
DAILY, TARGET = label("volume.backup.schedule=@daily"), label("volume.backup.target=t")
POLICY = BackupPolicy(repository="s3:r", secret="key", schedule="@daily", keep=(("last", 3),))
NOW = 1_000_000 * 10**9  # when a world begins
IGNORE, REQUIRE = label("volume-affinity=ignore"), label("volume-affinity=require")
SHOP, RECOMMENDED = {STACK_LABEL: "shop"}, label("defaults=recommended")
HOME = SHOP | RECOMMENDED
GLOBAL, JOB = {"Global": {}}, {"ReplicatedJob": {}}


def operate(kind, target, *steps, **fields):
    """Return the ``operations`` of a volume."""
    fields = {"deadline": 1 << 62} | fields
    return (VolumeOperation(id="op", kind=kind, target=target, steps=steps or ("copy",), **fields),)


def result(kind, error="", *steps, target="n1", **fields):
    """Return the ``results`` of a volume."""
    return {kind: VolumeOperation(id="old", kind=kind, target=target, error=error, steps=steps, **fields)}


def repository(location="s3:r", **health):
    return BackupRepository(location=location, health=BackupHealth(**health))


def refused(text):
    """Expect an error that matches the text, or no error for an empty text."""
    return pytest.raises(UserError, match=text) if text else contextlib.nullcontext()


def keep(node, name="a", reason="moved", **fields):
    return KeptCopy(node_id=node, name=name, reason=reason, **fields)


class DataWorld(ModelCluster):
    """The nodes n1 to n4 have all tools, and n4 is the manager."""

    def __init__(self):
        super().__init__(start=NOW)
        for number in range(1, 5):
            self.write(replace(self.add_node(f"n{number}"), number=number))
            self.describe(f"n{number}", volume_tools=("btrfs", "restic", "rsync"))
        node = self.node("n4")
        self.write(replace(node, role="manager", spec=replace(node.spec, role="manager")))

    def settle(self):
        """Leave the records as the test wrote them."""

    @property
    def usage(self):
        return ClusterUsage(self.store, CONTROL.filters)

    @property
    def planner(self):
        return OperationPlanner(self.store, self.usage, self.now, "op")

    def transact(self, function):
        """Commit what a function writes in a transaction. Return the delay of its first timer, or None."""
        tx = Transaction(self.store, self.controllers.memory, self.now, self.id)
        tx.view.group("test")
        if isinstance(steps := function(tx), Generator):  # a controller that yields
            run_all(steps)
        assert all(self.commit(tx.finish()))
        return min((at - self.now for at in tx.wakes.values()), default=None)

    def volume(self, name="a"):
        return self.store.volumes.get(name)

    def edit(self, row, **fields):
        """Change fields of a stored record, and return it."""
        table = self.store.tables[type(row)]
        self.write(replace(table.get(row.id), **fields))
        return table.get(row.id)

    def add_secret(self, name="key", *versions):
        versions = versions or (name,)
        self.write(Secret(id=name, spec=SecretSpec(name=name), number=len(versions)))
        for number, text in enumerate(versions, 1):
            self.write(Content(id=f"{name}.{number}", owner=name, number=number, data=text.encode()))

    def add_target(self, settings=""):
        """Create the backup target t, and return the swarm's labels. ``settings``: such as ``verify=1h``."""
        pairs = f"repository=s3:r secret=key {settings}".split()
        labels = label(" ".join(f"backup-target.t.{pair}" for pair in pairs))
        self.edit(self.store.cluster, spec=replace(self.store.cluster.spec, labels=labels))
        return labels

    def describe(self, name, **fields):
        node = self.node(name)
        self.write(replace(node, description=replace(node.description, **fields)))

    def report(self, volume, *nodes):
        for name in nodes:
            self.describe(name, volumes=tuple(sorted({*self.node(name).description.volumes, volume})))

    def lose(self, name, fenced=True):
        node = self.node(name)
        self.write(
            replace(node, status=replace(node.status, state=NodeState.DOWN, fenced=fenced, since=self.now))
        )

    def declare(
        self,
        name,
        mounts="",
        labels=None,
        *,
        replicas=1,
        mode=None,
        image="",
        where="",
        memory=0,
        container=None,
    ):
        """Create a service. ``mounts``: such as ``data /srv/logs conf:ro``. ``where``: such as ``==n1``."""
        mounted = [
            {
                "Type": "bind" if one.startswith("/") else "volume",
                "Source": one.removesuffix(":ro"),
                "Target": "/var/lib/postgresql/data" if "postgres" in image and not index else f"/m{index}",
                "ReadOnly": one.endswith(":ro"),
                "VolumeOptions": {"NoCopy": True, "Labels": SHOP} if one.startswith("shop_dir.") else None,
            }
            for index, one in enumerate(mounts.split())
        ]
        template = {
            "ContainerSpec": {"Image": image or name, "Mounts": mounted, **(container or {})},
            "Placement": {"Constraints": [f"node.hostname{one}" for one in where.split()]},
            "Resources": {"Reservations": {"MemoryBytes": memory * GiB}},
        }
        mode = mode or {"Replicated": {"Replicas": replicas}}
        raw = {"Name": name, "Labels": labels, "Mode": mode, "TaskTemplate": template}
        return self.service(self.create(normalise(raw, ServiceSpec)))

    def run(self, service, node, slot=1, state=TaskState.RUNNING):
        """Add a task, which is newer than all others."""
        self.now += 1
        task = slot_volumes.sketch_task(service, slot)
        has_run = state in (TaskState.RUNNING, TaskState.SHUTDOWN)
        status = replace(task.status, state=state, started_at=self.now if has_run else 0)
        status = replace(
            status, container=ContainerStatus(container_id=service.spec.name) if has_run else None
        )
        desired = TaskState.SHUTDOWN if state.terminal else TaskState.RUNNING
        task = replace(
            task, id=self.id(), node_id=node, status=status, desired_state=desired, created_at=self.now
        )
        self.write(task)
        return task

    def copy(self, node, **fields):
        return replace(claims.make_copy(self.store, node), **fields)

    def claim(self, service, volume, node, slot=1, **fields):
        self.now += 1
        claim = claims.make_claim(slot_volumes.sketch_task(service, slot), volume, self.copy(node))
        self.write(replace(claim, used_at=self.now, confirmed=not is_directory(volume), **fields))
        if not is_directory(volume):
            self.report(volume, node)

    def place(self, name, mounts, node, labels=None, **more):
        """Create a service whose task runs on a node, and has claimed the volumes that it writes to."""
        service = self.declare(name, mounts, labels, **more)
        for volume in claims.list_owned(self.store, self.run(service, node)):
            self.claim(service, volume, node)
        return service

    def record(self, name, owner, snapshots=None, **fields):
        """Store a volume's record. ``snapshots``: the number that each standby has, by node."""
        standbys = tuple(
            VolumeStandby(node_id=n, snapshot=at, epoch=1) for n, at in (snapshots or {}).items()
        )
        fields = {"replicated": snapshots is not None, "standbys": standbys} | fields
        self.write(ManagedVolume(id=name, owner=owner, hostname=owner, **fields))
        if fields.get("epoch", 1):
            self.report(name, owner)
        return self.store.volumes.get(name)

    def plan(self, mode, *others, is_request=False, **fields):
        """Return the plan for n1, which leaves with ``others``. ``fields``: of their departures."""
        nodes = [
            replace(self.node(name), departure=Departure(mode=mode, **fields)) for name in ("n1", *others)
        ]
        return plan_departures(self.store, self.usage, self.now, self.id, nodes, is_request=is_request).plans[
            "n1"
        ]


def list_transfers(plan):
    return [f"{one.method} {' '.join(one.volumes)} {one.target}" for one in plan.transfers]


def list_obstacles(plan):
    """Return each code, followed by the data that ``--leave-data`` would give up."""
    return [f"{one.code} {one.data}".strip() for one in plan.obstacles]
