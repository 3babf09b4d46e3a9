"""Which side gets a published port that is shared with a Docker Swarm."""

from types import SimpleNamespace

import pytest

from swarm_agent.core.network.host.handover_status import HandoverStatus
from swarm_agent.core.network.host.left_ports import LeftPorts
from swarm_agent.core.network.host.logged_files import LoggedFiles
from swarm_agent.core.network.kernel import rules
from swarm_agent.core.network.kernel.sockets import Seen
from swarm_agent.core.network.model.contract import NetworkView, PublishedPort
from swarm_agent.core.network.model.flows import TrackedFlow, match_stale_ports
from swarm_agent.core.network.model.plan import Left, Plan, plan
from swarm_agent.core.network.state_files import StateFiles
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.handover import LABEL
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import PortHandover

KEY = ("tcp", 80)
TASK = "10.240.4.2"
OURS = TrackedFlow("tcp", "192.0.2.1", 80, TASK, 8080)
DOCKERS = TrackedFlow("tcp", "192.0.2.1", 80, "172.18.0.2", 80)


def publish(*nodes):
    return (PublishedPort("web", *KEY, 8080, "ingress", (TASK,), handover=nodes),)


def make_plan(*nodes, left=None):
    return plan(NetworkView("n1", 1, "192.0.2.1", ports=publish(*nodes)), left=left)


@pytest.fixture
def host(tmp_path):
    files, holders = StateFiles(tmp_path), {}
    files.prepare()
    sockets = SimpleNamespace(seen=lambda _: Seen(holders, frozenset()))
    return SimpleNamespace(files=files, holders=holders, ports=LeftPorts(files, sockets))


@pytest.mark.parametrize("value", ["", "host-1", "all,none", f"all,{'a' * 25}"])
def test_invalid_label_is_rejected(value):
    with pytest.raises(InvalidSpec, match="list of node ids"):
        options({LABEL: value})


@pytest.mark.parametrize(("node", "serves"), [("none", False), ("n2", False), ("n1", True), ("all", True)])
def test_only_listed_nodes_have_rules_and_no_connection_is_cut(node, serves):
    planned = make_plan(node)
    assert ("tcp . 80" in rules.host_table(planned.node, planned.ports)) == serves
    assert not any(map(match_stale_ports(planned.node, planned.ports), (OURS, DOCKERS)))


def test_port_of_the_engine_is_taken_at_once_and_not_bound(host):
    host.holders[KEY] = "dockerd (pid 7)"
    host.ports.publish({KEY}, ())
    assert host.ports.look().not_taken == {KEY}
    host.ports.publish({KEY}, publish("all"))
    assert not host.ports.look().not_taken
    LoggedFiles(host.files).write_ports(make_plan("all").ports, frozenset())
    assert not host.files.get_ports().hold
    host.holders.clear()
    host.ports.publish({KEY}, ())
    assert not host.ports.look().not_taken


def test_other_program_keeps_its_port_across_its_restart(host):
    host.holders[KEY] = "nginx (pid 7)"
    host.ports.publish({KEY}, publish("all"))
    assert host.ports.look().not_taken == {KEY}
    host.holders.clear()
    assert host.ports.look().not_taken == {KEY}


@pytest.mark.parametrize(("node", "state", "other"), [("all", "serving", DOCKERS), ("none", "standby", OURS)])
def test_draining_ends_with_the_last_connection_of_the_other_side(node, state, other):
    flows = [OURS, DOCKERS]
    status = HandoverStatus(lambda: flows)
    assert status.read({KEY: "web"}, make_plan(node)) == {"web": PortHandover(state=state, draining=True)}
    flows.remove(other)
    assert status.read({KEY: "web"}, make_plan(node)) == {"web": PortHandover(state=state)}


def test_unapplied_rules_are_not_reported_as_serving():
    status = HandoverStatus(list)
    assert status.read({KEY: "web"}, Plan()) == {}
    blocked = make_plan("all", left=Left(frozenset([KEY])))
    assert status.read({KEY: "web"}, blocked) == {"web": PortHandover(state="blocked")}
