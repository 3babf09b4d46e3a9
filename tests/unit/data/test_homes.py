"""With the recommended defaults, the new data of a stack starts on one node."""

import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Stack
from tests.lib.model_cluster import GiB
from tests.unit.data.test_volume_claims import Swarm

SPREAD = {"swarm-agent.placement.data": "spread"}


def declare(*volumes, image="", replicas=1, labels=None, on="", memory=0):
    """A volume is ``NAME`` or ``NAME:PATH``. The image is named after the service unless it is given."""
    parts = (one.partition(":") for one in volumes)
    mounts = [{"Type": "volume", "Source": name, "Target": path or f"/{name[:4]}"} for name, _, path in parts]
    return {
        "Labels": {"swarm-agent.defaults": "recommended", "swarm-agent.volume-affinity": "require"}
        | (labels or {}),
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": image, "Mounts": mounts},
            "Placement": {"Constraints": [f"node.hostname=={on}"] if on else []},
            "Resources": {"Reservations": {"MemoryBytes": memory * GiB}},
        },
    }


class Site(Swarm):
    def __init__(self):
        super().__init__()

    def add(self, stack="shop", networks=(), **services):
        """Create the services at once. Return the nodes of their tasks."""
        if stack and self.store.stacks.get(stack) is None:
            self.write(Stack(id=stack, spec=StackSpec()))
        for name, raw in services.items():
            raw["TaskTemplate"]["ContainerSpec"]["Image"] = (
                raw["TaskTemplate"]["ContainerSpec"]["Image"] or name
            )
            labels = raw["Labels"] | ({STACK_LABEL: stack} if stack else {})
            self.create(normalise({**raw, "Name": name, "Labels": labels}, ServiceSpec), networks)
        self.advance(60)
        return self.nodes_of(*services)

    def nodes_of(self, *names):
        assert all(map(self.hosts, names))
        return set().union(*map(self.hosts, names))


def members(count=3, **more):
    return {f"etcd{n}": declare(f"e{n}:/data", image=f"etcd:3.{n}", **more) for n in range(count)}


@pytest.mark.parametrize(
    ("services", "nodes"),
    [
        ({"a": declare("a"), "b": declare("b"), "c": declare("c")}, 1),
        ({"a": declare("a"), "b": declare("kept_{{.Task.Slot}}")}, 1),
        ({"a": declare("a"), "b": declare("b", replicas=2)}, 1),
        ({"a": declare("a"), "b": declare("u", image="app"), "c": declare("u", image="app")}, 1),
        ({"a": declare("a", image="app"), "b": declare("b", image="app")}, 1),
        ({"a": declare("u", "a:/x", image="app"), "b": declare("u", "b:/x", image="app")}, 1),
        ({"a": declare("a"), "b": declare("b"), "c": declare("c", on="n3")}, 1),
        ({"a": declare("a", on="n1"), "b": declare("b", on="n2"), "c": declare("c")}, 2),
        ({"a": declare("a", memory=3), "b": declare("b", memory=3), "c": declare("c", memory=3)}, 2),
        ({"a": declare("a", labels=SPREAD), "b": declare("b", labels=SPREAD)}, 2),
        ({name: declare(name, labels={"swarm-agent.defaults": "docker"}) for name in "ab"}, 2),
        ({"a": declare("a"), "b": declare("b", labels={"swarm-agent.placement.affinity": "service!=~a"})}, 2),
        ({"a": declare("a", labels={"swarm-agent.placement.affinity": "service!=b"}), "b": declare("b")}, 2),
        ({"a": declare("slot_{{.Task.Slot}}", replicas=3)}, 3),
        ({"a": declare("slot_{{.Task.Slot}}", "logs", replicas=3)}, 3),
        ({"a": declare(replicas=3)}, 3),
        (members(), 3),
    ],
)
def test_number_of_nodes(services, nodes):
    assert len(Site().add(**services)) == nodes


def test_first_node_fits_all_services():
    site = Site()
    site.add_node("n4", memory=12 * GiB)
    assert site.add(**{name: declare(name, memory=3) for name in "abc"}) == {"n4"}


def test_services_that_share_a_volume_leave_a_full_home_together():
    site = Site()
    home = site.add(db=declare("db", memory=5))
    (node,) = site.add(web=declare("uploads", memory=2), worker=declare("uploads", memory=2))
    assert node not in home


def test_later_service_joins_the_data():
    site = Site()
    home = site.add(a=declare("a"), b=declare("b"))
    site.add(web=declare(replicas=2))
    assert site.add(c=declare("c")) == home
    assert len(site.nodes_of("web")) == 2


def test_later_service_does_not_wait_for_a_lost_home():
    site = Site()
    (home,) = site.add(a=declare("a"))
    site.change(home, state=NodeState.DOWN)
    assert site.add(b=declare("b"), c=declare("c")) in [{name} for name in {"n1", "n2", "n3"} - {home}]


def test_stacks_spread():
    site = Site()
    homes = set()
    for stack in "xyz":
        site.add(stack, **{f"{stack}web": declare(replicas=7)})
        homes |= site.add(stack, **{f"{stack}{n}": declare(f"{stack}{n}") for n in range(3)})
    assert len(homes) == 3


@pytest.mark.parametrize("is_first", [True, False])
def test_peers_spread_beside_the_other_data(is_first):
    site, others = Site(), {"a": declare("a"), "b": declare("b")}
    site.add(**(members(2) | others if is_first else others | members(2)))
    assert len(site.nodes_of("a", "b")) == 1
    assert len(site.nodes_of("etcd0", "etcd1")) == len(site.nodes_of("a", "etcd0", "etcd1")) == 2


def test_services_without_a_stack_join_through_a_network():
    site = Site()
    shop, blog = (site.add_network(name).id for name in ("shop", "blog"))
    home = site.add("", (shop,), a=declare("a"))
    assert site.add("", (blog,), b=declare("b")) != home
    assert site.add("", (shop,), c=declare("c")) == home
