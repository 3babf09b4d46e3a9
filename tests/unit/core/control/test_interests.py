"""Whom a change of each kind of record concerns: an interest that is lost would show as a service that waits for ever."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import msgspec
import pytest

from swarm_agent.core.control.controller import Controller, Later, Wanted
from swarm_agent.core.control.controllers import CONTROLLERS
from swarm_agent.core.control.orchestrator import service as services
from swarm_agent.core.control.scheduler.placement import PlacementController
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.encryption import ENCRYPTED
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    ConfigSpec,
    ContainerSpec,
    Empty,
    NetworkCreate,
    OrchestrationConfig,
    Placement,
    ReplicatedJob,
    SecretReference,
    SecretSpec,
    ServiceMode,
)
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.conditions import STATE_DISK
from swarm_agent.core.objects.stored.departure_records import Departure
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.identity_records import ClientTrust, Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import Notifications
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.objects.stored.records import (
    AttachedNetwork,
    Attachment,
    Config,
    Content,
    GroupPart,
    Login,
    Network,
    NodeStatus,
    Revision,
    Secret,
    Service,
    ServiceEndpoint,
    Stack,
    Task,
    UpdateStatus,
)
from swarm_agent.core.store import Change, Delete, Group
from swarm_agent.core.store.tables import INDEXES
from swarm_agent.wiring.control import CONTROL
from tests.lib.direct_log import make_conditions
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec

replace = msgspec.structs.replace
EVERYBODY: tuple[type[Controller], ...] = (*CONTROL.controllers, *CONTROLLERS, PlacementController)
NODES = ("n1", "n2", "n3")
Answered = set[tuple[KeyKind, type[Record]]]


def asked_of_tasks(controller: type[Controller]) -> bool:
    return controller.of_task is not Controller.of_task


class World:
    """A cluster at rest in which everything that can be concerned is there once. Ids are the names of what has them."""

    def __init__(self) -> None:
        self.cluster = cluster = ModelCluster.of(*NODES)
        cluster.set_node("n3", availability="drain")
        self.ids: dict[str, str] = {}
        cluster.write(Network(id="net", spec=NetworkCreate(name="net", driver="overlay")))
        cluster.write(Secret(id="s", spec=SecretSpec(name="s")), Config(id="c", spec=ConfigSpec(name="c")))
        for number in (1, 2):
            cluster.write(Content(id=f"s.{number}", owner="s", number=number, data=b"x"))
        self.make("web")
        self.make("waits", labels={"swarm-agent.depends-on": "web"})
        self.make("agents", mode=ServiceMode(global_=Empty()))
        self.make(
            "run", mode=ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
        )
        self.make("evened", labels={"swarm-agent.rebalance": "continuous"})
        self.make("joined", labels={"swarm-agent.rebalance": "on-join"})
        self.make("stuck", placement=Placement(constraints=("node.labels.never == here",)))
        self.make("beside", labels={"swarm-agent.placement.affinity": "service==nobody"})
        secret = SecretReference(secret_id="s", secret_name="s")
        container = ContainerSpec(image="web:1", secrets=(secret,))
        self.make("tracks", labels={"swarm-agent.secret.s": "track"}, container_spec=container)
        cluster.settle()
        cluster.advance(600)

    def make(self, name: str, **spec: Any) -> None:
        self.ids[name] = self.cluster.create(a_spec(name=name, **spec))

    def service(self, name: str) -> Service:
        return self.cluster.service(self.ids[name])

    def task(self, name: str) -> Task:
        return next(t for t in self.cluster.tasks(self.ids[name]))

    def set_service(self, name: str, **changed: Any) -> None:
        self.cluster.write(replace(self.service(name), **changed))

    def set_task(self, name: str, **changed: Any) -> None:
        self.cluster.write(replace(self.task(name), **changed))

    def state(self, name: str, state: TaskState) -> None:
        self.set_task(name, status=replace(self.task(name).status, state=state))

    def set_node(self, name: str, **changed: Any) -> None:
        self.cluster.write(replace(self.cluster.node(name), **changed))

    def set_cluster(self, **changed: Any) -> None:
        record = self.cluster.store.cluster
        assert record is not None
        self.cluster.write(replace(record, **changed))

    def delete(self, row: Record) -> None:
        write = Delete(type(row).__name__.lower(), row.id, row.version)
        assert self.cluster.commit((Group("test", (write,)),)) == (True,)

    def named(self, wanted: Wanted) -> str:
        key = wanted.key if isinstance(wanted, Later) else wanted
        names = {id_: name for name, id_ in self.ids.items()}
        slot = f":{key.slot_key}" if key.kind == KeyKind.SLOT else ""
        later = " later" if isinstance(wanted, Later) else ""
        return f"{key.kind}:{names.get(key.id, key.id)}{slot}{later}"


def back_off(world: World) -> None:
    task = world.task("web")
    status = replace(task.status, state=TaskState.READY, started_at=0)
    world.set_task("web", desired_state=TaskState.READY, status=status, start_after=2 * world.cluster.now)


def set_trouble(world: World, text: str) -> None:
    world.set_node(
        "n1",
        description=replace(
            world.cluster.node("n1").description, conditions=make_conditions(STATE_DISK, text)
        ),
    )


def on(world: World, node: str) -> set[str]:
    """The slots of a node's tasks."""
    names = {id_: name for name, id_ in world.ids.items()}
    return {f"slot:{names[t.service_id]}:{t.slot_key}" for t in world.cluster.store.tasks.by("node", node)}


def heard(world: World, act: Callable[[World], object], m: pytest.MonkeyPatch) -> tuple[set[str], Answered]:
    """What the controllers want because of ``act``, and which of them answered changes of which records."""
    wanted: list[Wanted] = []
    answered: Answered = set()

    def recording(controller: Controller) -> Callable[..., Iterable[Wanted]]:
        def interests(change: Change, *service: Service | None) -> Iterable[Wanted]:
            found = list(controller.of_task(change, *service) if service else controller.interests(change))
            if found:
                answered.add((controller.kind, type(change.row)))
            wanted.extend(found)
            return found

        return interests

    controllers = world.cluster.controllers
    with m.context() as patch:
        for record in INDEXES:
            asked = [recording(c) for c in controllers._all if record in c.watches]
            patch.setitem(controllers._concerned, record, asked)
        patch.setattr(
            controllers, "_heeding", lambda: [recording(c) for c in controllers._all if c.heeds_tasks]
        )
        act(world)
    return set(map(world.named, wanted)), answered


def history(world: World) -> None:
    record = world.cluster.store.cluster
    assert record is not None
    orchestration = OrchestrationConfig(task_history_retention_limit=1)
    world.set_cluster(spec=replace(record.spec, orchestration=orchestration))


def wait_for_device(world):
    world.make("reader", labels={"swarm-agent.devices": "/dev/x"})
    world.cluster.settle()


def remove_service(world: World, name: str) -> None:
    world.delete(world.service(name))


def relabel(world: World, name: str, **labels: str) -> None:
    spec = world.service(name).spec
    world.set_service(name, spec=replace(spec, labels={k.replace("_", "."): v for k, v in labels.items()}))


def prepare_update(world: World) -> None:
    world.set_service("web", update_status=UpdateStatus(state="updating", message=""))


def begin_update(world: World) -> None:
    world.state("web", TaskState.STARTING)
    prepare_update(world)


def prepare_drain(world: World) -> None:
    task = world.task("web")
    world.cluster.write(replace(task, node_id="n3"))
    other = replace(task, id="successor", node_id="n2", replaces=task.id, version=0)
    world.cluster.write(other)


def fail_successor(world: World) -> None:
    row = world.cluster.store.tasks.get("successor")
    assert row is not None
    world.cluster.write(replace(row, status=replace(row.status, state=TaskState.FAILED)))


def forget_revision(world: World) -> None:
    contents = (ContentRef(owner="s", number=1), ContentRef(owner="c", number=1))
    template = a_spec().task_template
    assert template is not None
    world.cluster.write(Revision(id="old", service_id="gone", template=template, contents=contents))


ALL = {"web", "waits", "agents", "run", "evened", "joined", "stuck", "beside", "tracks"}
WEB = {"slot:web:1", "prepared:waits"}
ATTACHED = Attachment(
    id="a",
    node_id="n1",
    name="x",
    networks=(AttachedNetwork(network_id="net", address="10.0.1.2/24"),),
    node_address="10.240.4.9",
)
ROWS: dict[str, tuple[Callable[[World], object] | None, Callable[[World], object], Any]] = {
    "a network is created": (
        None,
        lambda w: w.cluster.write(Network(id="more", spec=NetworkCreate(name="more"))),
        {"network:more", "pending:others-changed"},
    ),
    "a node is created": (
        None,
        lambda w: w.cluster.add_node("n4"),
        {"node:n4", "pending:", "slot:agents:n4", "even:evened later"},
    ),
    "the swarm opts out of encryption": (
        None,
        lambda w: w.cluster.write(
            msgspec.structs.replace(w.cluster.store.cluster, spec=ClusterSpec(labels={ENCRYPTED: "false"}))
        ),
        lambda w: {"pending:"},
    ),
    "a stack gets a policy": (
        None,
        lambda w: w.cluster.write(StackPolicy(id="shop", spec=PolicySpec())),
        {"node:n1", "node:n2", "node:n3", "pending:"},
    ),
    "a policy is written again": (
        lambda w: w.cluster.write(StackPolicy(id="shop", spec=PolicySpec())),
        lambda w: w.cluster.write(StackPolicy(id="shop", spec=PolicySpec(max_tasks=1))),
        set(),
    ),
    "a node is down": (
        None,
        lambda w: w.set_node("n1", status=NodeStatus(state=NodeState.DOWN)),
        lambda w: {"node:n1", "slot:agents:n1"} | on(w, "n1"),
    ),
    "a node is drained": (
        None,
        lambda w: w.cluster.set_node("n1", availability="drain"),
        lambda w: {"node:n1", "slot:agents:n1", "drain:n1"} | on(w, "n1"),
    ),
    "a node begins to leave": (
        None,
        lambda w: w.set_node("n1", departure=Departure(mode="absent")),
        lambda w: {"node:n1", "slot:agents:n1", "departure:"} | on(w, "n1"),
    ),
    "a node has another address for overlays": (
        None,
        lambda w: w.set_node("n1", data_addr="192.0.2.9"),
        {"node:n1"},
    ),
    "a node has come to take tasks": (
        lambda w: w.set_node("n1", active_since=0),
        lambda w: w.set_node("n1", active_since=w.cluster.now),
        {"node:n1", "even:joined", "even:evened later"},
    ),
    "less history is kept": (None, history, {f"service:{name}" for name in ALL}),
    "a service is created that another waits for": (
        lambda w: remove_service(w, "web"),
        lambda w: w.make("web"),
        {"service:web", "prepared:waits", "pending:others-changed"},
    ),
    "a service has another revision": (
        None,
        lambda w: w.set_service("web", revision_id="another"),
        {"service:web", "prepared:web", "prepared:waits"},
    ),
    "a login is stored for an image in back-off": (
        back_off,
        lambda w: w.cluster.write(Login(id="docker.io", username="u", password="p")),
        {"retry:web"},
    ),
    "the image of a task in back-off is stored": (
        back_off,
        lambda w: w.cluster.write(
            StoredImage(id="docker.io/library/web@sha256:1", media_type="", blobs={}, tags=("1",))
        ),
        {"retry:web"},
    ),
    "a service in back-off has new credentials": (
        back_off,
        lambda w: w.set_service("web", registry_auth="new"),
        {"service:web", "retry:web"},
    ),
    "a node with a task in back-off has recovered": (
        lambda w: (back_off(w), set_trouble(w, "full")),
        lambda w: set_trouble(w, ""),
        lambda w: {"node:n1", "slot:agents:n1", "retry:web", "even:evened later"} | on(w, "n1"),
    ),
    "a service is to be rebalanced": (
        None,
        lambda w: w.set_service("web", rebalancing=1),
        {"service:web", "rebalance:web"},
    ),
    "a service is to be evened out from now on": (
        None,
        lambda w: relabel(w, "web", **{"swarm-agent.rebalance": "continuous"}),
        {"service:web", "prepared:web", "even:web later"},
    ),
    "a service is given an address": (
        None,
        lambda w: w.set_service("web", endpoint=ServiceEndpoint()),
        {"service:web"},
    ),
    "an update ends": (
        prepare_update,
        lambda w: w.set_service("web", update_status=UpdateStatus(state="completed", message="")),
        {"service:web", "prepared:web"},
    ),
    "a service is removed": (
        None,
        lambda w: remove_service(w, "web"),
        {"service:web", "prepared:web", "prepared:waits", "pending:others-changed"},
    ),
    "a task fails": (None, lambda w: w.state("web", TaskState.FAILED), WEB | {"pending:task-ended"}),
    "a task runs": (
        lambda w: w.state("web", TaskState.STARTING),
        lambda w: w.state("web", TaskState.RUNNING),
        {"prepared:waits"},
    ),
    "a task is to stop": (
        None,
        lambda w: w.set_task("web", desired_state=TaskState.SHUTDOWN),
        {"slot:web:1", "pending:task-ended"},
    ),
    "a task is deleted": (
        None,
        lambda w: w.delete(w.task("web")),
        WEB | {"service:web", "pending:task-ended"},
    ),
    "a task of a service that is gone": (
        lambda w: remove_service(w, "web"),
        lambda w: w.state("web", TaskState.SHUTDOWN),
        {"service:web", "pending:task-ended"},
    ),
    "a task runs while its service is updated": (
        begin_update,
        lambda w: w.state("web", TaskState.RUNNING),
        {"prepared:waits", "service:web"},
    ),
    "a task of a job is complete": (
        lambda w: w.state("run", TaskState.RUNNING),
        lambda w: w.state("run", TaskState.COMPLETE),
        {"slot:run:0", "service:run", "pending:task-ended"},
    ),
    "a task of a service that is rebalanced fails": (
        lambda w: w.set_service("web", rebalancing=1),
        lambda w: w.state("web", TaskState.FAILED),
        WEB | {"rebalance:web", "pending:task-ended"},
    ),
    "a task of a service that is evened out fails": (
        None,
        lambda w: w.state("evened", TaskState.FAILED),
        {"slot:evened:1", "even:evened later", "pending:task-ended"},
    ),
    "a task that takes over from one on a drained node fails": (
        prepare_drain,
        fail_successor,
        WEB | {"drain:n3", "pending:task-ended"},
    ),
    "a task waits for others to be healthy": (
        lambda w: w.cluster.controllers._by_kind[KeyKind.SLOT].finish(waits_for_health(w)),
        lambda w: w.state("web", TaskState.FAILED),
        WEB | {"slot:web:7", "pending:task-ended"},
    ),
    "a revision is forgotten": (
        forget_revision,
        lambda w: w.delete(w.cluster.store.revisions.rows["old"]),
        {"contents:s", "contents:c"},
    ),
    "a secret has a new version": (
        None,
        lambda w: w.cluster.write(replace(w.cluster.store.secrets.rows["s"], number=2)),
        {"contents:s", "track:tracks"},
    ),
    "a config has a new version": (
        None,
        lambda w: w.cluster.write(replace(w.cluster.store.configs.rows["c"], number=2)),
        {"contents:c"},
    ),
    "a content is stored": (
        None,
        lambda w: w.cluster.write(Content(id="s.3", owner="s", number=3, data=b"x")),
        set(),
    ),
    "a device appears that a task waits for": (
        wait_for_device,
        lambda w: w.cluster.write(HostPath(id="/dev/x", present=("n1",))),
        {"pending:paths-changed"},
    ),
    "a container is attached": (
        None,
        lambda w: w.cluster.write(ATTACHED),
        {"attachment:a"},
    ),
    "an attached container is gone": (
        lambda w: w.cluster.write(ATTACHED),
        lambda w: w.delete(w.cluster.store.attachments.rows["a"]),
        {"pending:others-changed"},
    ),
    "a node with an attached container is removed": (
        lambda w: w.cluster.write(ATTACHED),
        lambda w: w.delete(w.cluster.store.nodes.rows["n1"]),
        {
            "attachment:a",
            "node:n1",
            "slot:agents:n1",
            "slot:joined:1",
            "slot:run:0",
            "slot:web:1",
            "pending:",
        },
    ),
}
"""What is so before (``None``: the world as it is made), what happens, and whom it concerns."""


def waits_for_health(world: World) -> Any:
    p = Transaction(
        world.cluster.store, world.cluster.controllers.memory, world.cluster.now, world.cluster.id
    )
    p.wait_for_health(Key(KeyKind.SLOT, world.ids["web"], 7))
    return p


@pytest.mark.parametrize("what", ROWS)
def test_whom_a_change_concerns(what: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before, act, expected = ROWS[what]
    world = World()
    if before is not None:
        before(world)
    if callable(expected):
        expected = expected(world)
    assert heard(world, act, monkeypatch)[0] == expected


def test_each_controller_is_asked_of_what_it_answers_and_of_nothing_else(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answered: Answered = set()
    for before, act, _ in ROWS.values():
        world = World()
        if before is not None:
            before(world)
        answered |= heard(world, act, monkeypatch)[1]
    watched = {(c.kind, record) for c in EVERYBODY for record in c.watches}
    watched |= {(c.kind, Task) for c in EVERYBODY if asked_of_tasks(c)}
    # these need volumes: test_volume_claims.py and test_managed_volumes.py, and test_host_names.py
    answered |= {pair for pair in watched if pair[0] == KeyKind.HOST_NAME}
    # and these need nodes that name volumes: test_sim_kept_volumes.py
    answered |= {pair for pair in watched if pair[0] in (KeyKind.KEPT_PATHS, KeyKind.REMOVED_VOLUMES)}
    answered |= {pair for pair in watched if pair[0] == KeyKind.REPLICA_DATA}  # test_sim_left_data.py
    answered |= {
        pair for pair in watched if pair[0] in (KeyKind.CLAIM, KeyKind.VOLUME, KeyKind.MANAGED_VOLUME)
    }
    assert watched - answered == {
        (KeyKind.SLOT, Service),  # it notes which are global
        (KeyKind.TRACK, Config),  # as secrets
    }
    assert set(INDEXES) - {record for _, record in watched} == {
        ClientTrust,
        GroupPart,
        WriteReceipt,
        Identity,
        CertificateIssuers,
        SiteCertificate,
        SlotHostName,
        Content,
        Notifications,
        Stack,
    }
    assert {c.kind for c in EVERYBODY} == set(KeyKind)


def test_a_large_service_that_is_updated_is_not_looked_at_for_each_of_its_tasks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(services, "LARGE", 0)
    world = World()
    begin_update(world)
    keys, _ = heard(world, lambda w: w.state("web", TaskState.RUNNING), monkeypatch)
    assert keys == {"prepared:waits", "service:web later"}
