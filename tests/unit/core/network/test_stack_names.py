"""A short name resolves within the task's own stack first: from the store to the DNS response."""

import random
import socket

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.tasks.task_networks import attach_request
from swarm_agent.core.dispatcher.network_view import ClusterNetworkState
from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.dns.resolver import Zone
from swarm_agent.core.network.host import entries
from swarm_agent.core.network.model.attaching import attached_task
from swarm_agent.core.network.model.plan import plan
from swarm_agent.core.network.state_files import StateFiles
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import specs
from swarm_agent.core.objects.stored import records
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.diagnostics.findings import doctor
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.levels import NEWEST
from tests.lib.subnets import a_subnet
from tests.lib.told_network import told_view

NETWORKS = {"edge": 1, "own": 2}


def build_service(name, number, networks, *, vip=True, running=True, hostname=None):
    """Service ``STACK_SHORT``. Its virtual IPs end in ``number``, its task's addresses in 100 more."""
    stack, _, short = name.rpartition("_")
    labels = {specs.STACK_LABEL: stack} if stack else {}
    template = specs.TaskTemplate(
        container_spec=specs.ContainerSpec(image="a", hostname=hostname),
        networks=tuple(specs.NetworkAttachmentConfig(target=n, aliases=(short,)) for n in networks),
    )
    vips = [records.VirtualAddress(network_id=n, address=f"10.0.{NETWORKS[n]}.{number}/24") for n in networks]
    yield records.Revision(id=f"r-{name}", service_id=name, template=template)
    yield records.Service(
        id=name,
        spec=specs.ServiceSpec(name=name, labels=labels, task_template=template),
        revision_id=f"r-{name}",
        endpoint=records.ServiceEndpoint(virtual_ips=tuple(vips) if vip else ()),
    )
    if running:
        yield records.Task(
            id=f"t-{name}".replace(".", "-"),
            service_id=name,
            service_name=name,
            service_labels=labels,
            revision_id=f"r-{name}",
            slot=1,
            node_id="n1",
            node_address=f"10.240.4.{number}",
            networks=tuple(
                records.NetworkAddress(network_id=n, address=f"10.0.{NETWORKS[n]}.{100 + number}/24")
                for n in networks
            ),
            desired_state=TaskState.RUNNING,
            status=records.TaskStatus(state=TaskState.RUNNING),
        )


def build_store(*rows, client="shop_web", order=("edge", "own")):
    """The client is on both networks, and stack bank has a db on the shared one."""
    cluster = records.Cluster(
        id="c",
        spec=specs.ClusterSpec(),
        root_ca=records.RootCA(cert=b"", key=b"", digest=""),
        join_tokens=records.JoinTokens(worker="", manager=""),
        feature_level=NEWEST,
    )
    networks = [
        records.Network(
            id=name,
            spec=specs.NetworkCreate(name=name),
            subnets=(a_subnet(f"10.0.{n}.0/24", f"fd00:{n}::/64"),),
        )
        for name, n in NETWORKS.items()
    ]
    node = records.Node(id="n1", spec=specs.NodeSpec(), number=1, data_addr="192.0.2.1", feature_level=NEWEST)
    rows += (
        cluster,
        node,
        *networks,
        *(build_service(client, 2, order) if client else ()),
        *build_service("bank_db", 9, ["edge"]),
    )
    store = Store()
    entry = StoreEntry(1, tuple(Group(row.id, (Put(row, 0),)) for row in rows))
    assert all(store.apply(1, 1, encode_entry(entry)).accepted)
    return store


@pytest.fixture
def resolve(tmp_path):
    def ask(store, name, kind=dnswire.A):
        files = StateFiles(tmp_path)
        files.prepare()
        entries.restore(files, plan(told_view(store, "n1")))
        zone = Zone(files, random.Random(0))
        zone.reload()
        query = dnswire.query(1, name, kind)
        response = zone.answer(dnswire.read_question(query), "10.240.4.2", 512)
        family, size = (socket.AF_INET, 4) if kind == dnswire.A else (socket.AF_INET6, 16)
        ends = range(len(query) + 12 + size, len(response) + 1, 12 + size)
        return sorted(socket.inet_ntop(family, response[end - size : end]) for end in ends)

    return ask


@pytest.mark.parametrize("order", [("edge", "own"), ("own", "edge")])
def test_own_stack_wins_in_any_order_of_networks(resolve, order):
    store = build_store(*build_service("shop_db", 3, ["own"]), order=order)
    assert resolve(store, "DB") == ["10.0.2.3"]
    assert resolve(store, "tasks.db") == ["10.0.2.103"]
    assert resolve(store, "db", dnswire.AAAA) == ["fd00:2::a00:203"]
    assert resolve(store, "db.edge") == resolve(store, "bank_db") == ["10.0.1.9"]


def test_own_stack_wins_on_a_shared_network(resolve):
    store = build_store(*build_service("shop_db", 3, ["edge"]))
    assert resolve(store, "db") == resolve(store, "db.edge") == ["10.0.1.3"]
    assert resolve(store, "tasks.db") == ["10.0.1.103"]


@pytest.mark.parametrize(("vip", "expected"), [(True, ["10.0.2.3"]), (False, [])])
def test_own_service_without_tasks_keeps_its_name(resolve, vip, expected):
    store = build_store(*build_service("shop_db", 3, ["own"], vip=vip, running=False))
    assert resolve(store, "db") == expected
    assert resolve(store, "tasks.db") == []


def test_host_name_in_the_own_stack_wins(resolve):
    store = build_store(*build_service("shop_postgres", 3, ["own"], hostname="db"))
    assert resolve(store, "db") == ["10.0.2.103"]


def test_other_clients_see_all_services_of_the_first_network(resolve):
    store = build_store(*build_service("shop_db", 3, ["edge"]), client="proxy")
    assert resolve(store, "db") == ["10.0.1.3", "10.0.1.9"]


def test_name_that_the_stack_lacks_resolves_on_the_shared_network(resolve):
    assert resolve(build_store(), "db") == ["10.0.1.9"]


def test_task_has_its_stack_before_the_view_lists_it():
    store = build_store()
    request = attach_request(store.tasks.get("t-shop_web"), store.revisions.get("r-shop_web"))
    assert attached_task(request, plan(replace(told_view(store, "n1"), local=()))).stack == "shop"


def test_worker_of_level_9_decodes_an_entry_with_a_stack():
    fields = ["network_id", "service_id", "service_name", "address", "aliases", "by_source"]
    earlier = msgspec.defstruct("VirtualIP", fields, array_like=True)
    entry = (
        ClusterNetworkState(build_store(), DISPATCHER.view_additions)
        .part("network/edge")
        .entries["vip/bank_db"]
    )
    assert msgspec.msgpack.decode(entry.data, type=earlier).address == "10.0.1.9"


def list_findings(store):
    return [(one.code, one.what) for one in doctor.find_in_objects(store, None) if one is not None]


@pytest.mark.parametrize(("network", "client"), [("own", "shop_web"), ("edge", "bank_db")])
def test_ambiguous_name_is_reported_once(network, client):
    what = f"on the networks of {client}, the name db belongs to several stacks: bank_db on edge, shop_db on "
    assert list_findings(build_store(*build_service("shop_db", 3, [network]))) == [
        ("NAME_AMBIGUOUS", what + network)
    ]


def test_same_name_on_separate_networks_is_not_reported():
    assert list_findings(build_store(*build_service("shop_db", 3, ["own"]), order=["own"])) == []
