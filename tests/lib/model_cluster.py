"""A cluster on paper (``core.control.model``), with the words of tests of decisions."""

from __future__ import annotations

import msgspec

from swarm_agent.core.control import kept_paths
from swarm_agent.core.control.controllers import Controllers
from swarm_agent.core.control.model import ClusterModel
from swarm_agent.core.control.orchestrator import jobs
from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.revisions import revision_of
from swarm_agent.core.control.service_changes import open_change
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import (
    IPAM,
    ClusterSpec,
    IPAMConfig,
    NetworkCreate,
    NodeSpec,
    ServiceSpec,
)
from swarm_agent.core.objects.stored.records import (
    Cluster,
    JobStatus,
    JoinTokens,
    Network,
    Node,
    NodeDescription,
    NodeStatus,
    RootCA,
    Service,
    Task,
    UpdateStatus,
)
from swarm_agent.core.store import Delete, Group, Store
from swarm_agent.wiring.control import CONTROL
from tests.lib.levels import NEWEST
from tests.lib.wireguard import with_wireguard

GiB = 1 << 30


class ModelCluster(ClusterModel):
    """See the module. ``start`` is the clock at the beginning, nanoseconds."""

    def __init__(self, seed: int = 1, start: int = 1_000_000 * SECOND, level: int = NEWEST) -> None:
        super().__init__(Store(), CONTROL, start, seed)
        self.stop_s = 0  # how long a running container takes to stop
        self._stopping: dict[str, int] = {}  # when each has stopped, by task id
        self.keeps_volumes = False  # nodes hold, and tell of, the volumes of containers they made
        self.write(
            Cluster(
                id=self.id(),
                spec=ClusterSpec(name="default"),
                root_ca=RootCA(cert=b"", key=b"", digest=""),
                join_tokens=JoinTokens(worker="", manager=""),
                feature_level=level,
                encrypted=features.is_upgraded(level),
            )
        )

    @classmethod
    def of(cls, *names: str) -> ModelCluster:
        """With these nodes, not settled yet."""
        made = cls()
        for name in names:
            made.add_node(name)
        return made

    def image_of(self, task: Task) -> str:
        revision = self.store.revisions.get(task.revision_id)
        assert revision is not None
        assert revision.template.container_spec is not None
        return revision.template.container_spec.image or ""

    def add_node(
        self, name: str, *, cpus: int = 4, memory: int = 8 * GiB, labels: dict[str, str] | None = None
    ) -> Node:
        node = Node(
            id=name,
            spec=NodeSpec(labels=labels or {}),
            description=with_wireguard(
                NodeDescription(
                    hostname=name,
                    nano_cpus=cpus * SECOND,
                    memory_bytes=memory,
                    os="linux",
                    architecture="x86_64",
                )
            ),
            status=NodeStatus(state=NodeState.READY, addr="192.0.2.1"),
            feature_level=features.CURRENT,
        )
        self.write(node)
        return node

    def set_node(self, name: str, *, state: NodeState | None = None, availability: str | None = None) -> None:
        node = self.node(name)
        if state is not None:
            node = msgspec.structs.replace(node, status=msgspec.structs.replace(node.status, state=state))
        if availability is not None:
            node = msgspec.structs.replace(
                node, spec=msgspec.structs.replace(node.spec, availability=availability)
            )
        self.write(node)

    def add_network(self, name: str, *subnets: IPAMConfig, ipv6: bool = False) -> Network:
        ipam = IPAM(config=subnets) if subnets else None
        spec = NetworkCreate(name=name, driver="overlay", ipam=ipam, enable_ipv6=ipv6 or None)
        network = Network(id=self.id(), spec=spec)
        self.write(network)
        self.settle()
        return self.store.networks.get(network.id) or network

    def create(self, spec: ServiceSpec, networks: tuple[str, ...] = ()) -> str:
        service_id = self.id()
        revision = revision_of(service_id, spec, networks)
        job = JobStatus(last_execution=self.now) if defaults.is_job(spec) else None
        service = Service(id=service_id, spec=spec, revision_id=revision.id, job=job)
        self.write(kept_paths.classify(self.store, service, revision), open_change(None, service, self.now))
        return service_id

    def update(self, service_id: str, spec: ServiceSpec, networks: tuple[str, ...] = ()) -> None:
        service = self.service(service_id)
        revision = revision_of(service_id, spec, networks)
        same = revision.id == service.revision_id and going(service)
        status = service.update_status if same else None
        changed = msgspec.structs.replace(
            service,
            spec=spec,
            previous_spec=service.spec,
            revision_id=revision.id,
            previous_revision_id=service.revision_id,
            update_status=status,
        )
        if service.job is not None:
            changed = jobs.again(changed, self.now)
        changed = open_change(service, changed, self.now)
        revision = kept_paths.classify(self.store, changed, revision)
        self.write(*(() if self.store.revisions.get(revision.id) else (revision,)), changed)

    def roll_back(self, service_id: str) -> None:
        """As a person asks for it."""
        service = self.service(service_id)
        assert service.previous_spec is not None
        status = UpdateStatus(
            state="rollback_started", message="manually requested rollback", started_at=self.now
        )
        self.write(
            msgspec.structs.replace(
                service,
                spec=service.previous_spec,
                previous_spec=service.spec,
                revision_id=service.previous_revision_id,
                previous_revision_id=service.revision_id,
                update_status=status,
            )
        )

    def new_leader(self) -> None:
        """Another manager leads from here on: it knows what is in the store, and nothing else."""
        self.controllers = Controllers(self.store, self.id, CONTROL)

    def remove(self, service_id: str) -> None:
        service = self.service(service_id)
        assert self.commit((Group(service_id, (Delete("service", service_id, service.version),)),)) == (True,)

    # --- reading -----------------------------------------------------------------------------------------------
    def node(self, name: str) -> Node:
        node = self.store.nodes.get(name)
        assert node is not None, name
        return node

    def service(self, service_id: str) -> Service:
        service = self.store.services.get(service_id)
        assert service is not None, service_id
        return service

    def tasks(self, service_id: str, *, live: bool = True) -> list[Task]:
        found = [
            t
            for t in self.store.tasks.by("service", service_id)
            if not live or t.desired_state <= TaskState.COMPLETE
        ]
        return sorted(found, key=lambda t: (t.slot, t.preset, t.created_at, t.id))

    def running(self, service_id: str) -> list[Task]:
        return [t for t in self.tasks(service_id) if t.status.state == TaskState.RUNNING]

    # --- nodes that obey -----------------------------------------------------------------------------------------
    def advance(self, seconds: float) -> None:
        while self.stop_s and seconds > 1:  # no controller wakes for a container that stops
            super().advance(1)
            seconds -= 1
        super().advance(seconds)

    def _report(self) -> None:
        self._due.update(dict.fromkeys(self._stopping))
        super()._report()

    def _obey(self, task: Task) -> TaskState | None:
        state = super()._obey(task)
        if state == TaskState.SHUTDOWN and task.status.state == TaskState.RUNNING:
            if self.now < self._stopping.setdefault(task.id, self.now + self.stop_s * SECOND):
                return None
            del self._stopping[task.id]
        return state

    def made(self, tasks: list[Task]) -> None:
        if self.keeps_volumes:
            self.report_volumes(tasks)

    def fail(self, task: Task, state: TaskState = TaskState.FAILED) -> None:
        """The container of a task ends by itself."""
        current = self.store.tasks.get(task.id)
        assert current is not None
        self.write(self._with_state(current, state))
