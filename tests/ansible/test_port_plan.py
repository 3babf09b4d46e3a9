"""Who probes whom, and what follows. ``tests/cluster/network/test_port_probe.py`` sends real packets."""

import pytest
import yaml
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.action import swarm_port_probe
from ansible_collections.swarm.cluster.plugins.module_utils._shared.port_probe.steps import list_other_tables
from ansible_collections.swarm.cluster.plugins.modules import swarm_firewall
from ansible_collections.swarm.cluster.plugins.plugin_utils import port_plan, port_verdict

from swarm_agent.core.config import AgentConfig
from swarm_agent.core.objects.underlay import VXLAN_PORT
from tests.ansible.test_playbooks import COLLECTION

ROLE = COLLECTION / "roles/swarm_agent"
LISTED = yaml.safe_load((ROLE / "vars/main.yml").read_text())["swarm_agent_ports"]
PORTS = [{**port, "number": port["default"]} for port in LISTED]


def plan(new, workers=("w1",), playing=None, opening=(), skipping=(), **options):
    hosts = ["m1", *workers]
    enabled = {
        port_plan.PROBE: [host for host in hosts if host not in skipping],
        port_plan.OPEN: list(opening),
        "swarm_agent_volumes": [],
    }
    return port_plan.plan(
        {"managers": ["m1"], "workers": list(workers)}, playing or hosts, new, enabled, PORTS, **options
    )


def observe(address, **more):
    host = {"node_id": "", "address": address, "data_address": address, "sources": [address]}
    host |= {"address_lost": False, "interfaces": {}, "routes": [], "guarded": False, "firewall": "ufw"}
    host |= {"other_tables": [], "foreign": []}
    return {"observing": True, "host": host | more}


def test_list_has_the_agents_ports_and_the_roles_defaults():
    own = AgentConfig(api_addr="0.0.0.0:2376", volume_port=7948).own_ports
    assert {(port["protocol"], port["default"]) for port in LISTED} == {*own, ("udp", VXLAN_PORT)}
    options = yaml.safe_load((ROLE / "meta/argument_specs.yml").read_text())["argument_specs"]["main"][
        "options"
    ]
    for port in LISTED:
        if port["variable"] in options and "to" in port:
            assert options[port["variable"]]["default"] == port["default"]


@pytest.mark.parametrize(
    ("state", "node_id", "new"),
    [("absent", "", True), ("inactive", "", True), ("absent", "n1", False), ("locked", "", False)],
)
def test_stopped_or_locked_member_is_not_new(state, node_id, new):
    assert port_plan.is_new({"swarm": {"state": state}, "stored": {"node_id": node_id}}) == new


def test_no_host_is_visited_without_a_pair():
    assert plan([])["delegates"] == {}
    assert plan(["m1"], workers=())["delegates"] == {}
    assert plan(["w1"], skipping=["w1"])["delegates"] == {}


def test_pairs_grow_linearly():
    workers = [f"w{number}" for number in range(500)]
    assert len(plan(["m1", *workers], workers)["pairs"]) == 4 * 500
    assert plan(["w7"], workers, playing=["w7"])["delegates"] == {"w7": ["w7", "m1", "w10", "w8", "w9"]}


def test_members_are_probed_through_one_manager_unless_a_firewall_changes():
    workers, relay = ("w1", "w2", "new"), {"manager": "m1", "nodes": {"m1": "M1", "w1": "W1"}}
    planned = plan(["new"], workers, playing=["new"], relay=relay)
    assert (planned["delegates"], planned["relay"]["nodes"]) == ({"new": ["new", "m1", "w2"]}, {"w1": "W1"})
    assert plan(["new"], workers, playing=["new"], opening=["w2"], relay=relay)["relay"] == {}


@pytest.mark.parametrize(
    ("result", "expected"),
    [({"relayed": {"W1": {"seen": []}}}, {"seen": []}), ({"msg": "no route"}, {"error": "no route"})],
)
def test_relayed_result_counts_as_that_of_its_host(result, expected):
    planned = plan(["new"], ("w1", "new"), playing=["new"], relay={"manager": "m1", "nodes": {"w1": "W1"}})
    variables = {"hostvars": {"new": {"seen": {"results": [{"item": "m1", **result}]}}}}
    assert swarm_port_probe.gather(planned, variables, "seen")["w1"] == expected


def test_firewall_outside_the_limit_changes_only_for_a_new_or_moved_host():
    assert plan([], playing=["w1"], opening=["m1", "w1"], moved=True)["opening"] == ["m1", "w1"]
    assert plan([], playing=["w1"], opening=["m1", "w1"])["opening"] == ["w1"]
    assert plan(["w1"], playing=["w1"], opening=["m1", "w1"])["opening"] == ["m1", "w1"]


@pytest.mark.parametrize(
    ("nodes", "worker", "sources", "exclusive"),
    [
        ({"n1": "10.0.0.1"}, observe("10.0.0.2"), ["10.0.0.1", "10.0.0.2"], True),
        (
            {"n1": "10.0.0.1", "n9": "10.0.0.9"},
            observe("10.0.0.2"),
            ["10.0.0.1", "10.0.0.2", "10.0.0.9"],
            False,
        ),
        ({"n1": "10.0.0.1"}, {"error": "unreachable"}, ["10.0.0.1"], False),
        ({}, observe("10.0.0.2"), ["10.0.0.1", "10.0.0.2"], False),
    ],
)
def test_rules_are_removed_only_if_every_address_is_known(nodes, worker, sources, exclusive):
    observed = {"m1": observe("10.0.0.1", node_id="n1", nodes=nodes), "w1": worker}
    work = port_plan.assign(plan([], opening=["m1"]), observed, complete=True)
    assert (work["sources"], work["exclusive"]) == (sources, exclusive)


def test_running_swarms_vxlan_port_overrides_the_inventory():
    observed = {"m1": observe("10.0.0.1", vxlan_port=4790), "w1": observe("10.0.0.2")}
    sends = port_plan.assign(plan(["w1"]), observed, complete=True)["sends"]
    assert [probe["port"] for probe in sends["w1"]["probes"]] == [2377, 2378, 4790, 7947]
    assert [probe["port"] for probe in sends["m1"]["probes"]] == [4790, 7947]


def judge(collected, manager=None, **probe):
    observed = {"m1": observe("10.0.0.1", **manager or {}), "w1": observe("10.0.0.2")}
    usual = {"target": "m1", "address": "10.0.0.1", "protocol": "tcp", "port": 2377, "point": "accepted"}
    usual |= {
        "optional": "",
        "encrypted": False,
        "source": "10.0.0.2",
        "source_port": 40000,
        "response": "refused",
    }
    sent = {"w1": {"sender": 1, "probes": [usual | probe]}}
    return port_verdict.judge(plan(["w1"]), observed, sent, {"m1": collected}, pending=set())


def test_address_that_the_host_lacks_is_blamed_only_if_nothing_arrives():
    manager = {"foreign": ["10.0.0.1"], "interfaces": {"lo": "127.0.0.1", "eth0": "10.0.0.7"}}
    problem = judge({"seen": []}, manager)["problems"]["w1"]
    assert "m1 does not have the address 10.0.0.1 (it has 10.0.0.7)" in problem
    assert "--flush-cache" in problem
    arrived, accepted = ([point, "tcp", 2377, "10.0.0.2", 40000] for point in ("arrived", "accepted"))
    assert "the firewall of m1 blocks them" in judge({"seen": [arrived]}, manager)["problems"]["w1"]
    assert judge({"seen": [arrived, accepted]}, manager) == {"problems": {}, "warnings": []}


def test_only_evidence_refuses_a_host():
    assert "do not arrive" in judge({"seen": []})["problems"]["w1"]
    assert judge({"seen": [["accepted", "tcp", 2377, "192.0.2.7", 40000]]}) == {
        "problems": {},
        "warnings": [],
    }
    assert judge({"seen": []}, response="connected") == {"problems": {}, "warnings": []}
    for verdict in (judge({"error": "timed out"}), judge({"seen": []}, error="timed out")):
        assert not verdict["problems"]
        assert verdict["warnings"][0].endswith("not fully probed: timed out")


@pytest.mark.parametrize(
    ("interface", "route", "addresses", "warned"),
    [
        ("enp7s0", "10.0.0.0/16", ("10.0.0.2", "10.0.0.3"), True),
        ("enp7s0", "0.0.0.0/0", ("10.0.0.2", "10.0.0.3"), False),
        ("enp7s0", "10.0.0.0/16", ("10.0.0.2", "10.0.0.2"), False),
        ("docker0", "10.0.0.0/16", ("10.0.0.2", "10.0.0.3"), False),
    ],
)
def test_public_address_beside_a_shared_private_network(interface, route, addresses, warned):
    hosts = {
        name: observe(public, interfaces={"eth0": public, interface: private}, routes=[[route, interface]])[
            "host"
        ]
        for name, public, private in zip(("m1", "w1"), ("5.0.0.1", "5.0.0.2"), addresses, strict=True)
    }
    warnings = port_verdict.warn_of_public_addresses(plan(["w1"]), hosts)
    assert ["w1 (5.0.0.2 instead of 10.0.0.3)" in warning for warning in warnings] == [True] * warned


@pytest.mark.parametrize(
    ("sources", "ports"), [(["any"], ["2377/tcp"]), (["10.0.0.1"], ["70000/tcp"]), ([], ["22"])]
)
def test_invalid_firewall_rule_is_rejected(sources, ports):
    with pytest.raises(ValueError, match=r"any|is not a port"):
        swarm_firewall.validate(
            {"state": "present", "sources": sources, "ports": ports, "public_ports": None}
        )


@pytest.mark.parametrize(
    ("stated", "tcp", "udp"),
    [
        ({}, [2377, 2378, 7946], [4789, 7947]),
        (
            {
                "swarm_agent_volumes": "yes",
                "swarm_agent_api_addr": "[::]:2376",
                "swarm_data_path_port": "4790",
            },
            [2377, 2378, 7946, 7948, 2376],
            [4790, 7947],
        ),
    ],
)
def test_preflight_checks_the_ports_in_use(stated, tcp, udp):
    loader = DataLoader()
    defaults, own, tasks = (
        loader.load_from_file(str(ROLE / name), trusted_as_template=True)
        for name in ("defaults/main.yml", "vars/main.yml", "tasks/facts.yml")
    )
    (options,) = filter(None, (task.get("swarm.cluster.swarm_host_info") for task in tasks))
    templar = Templar(loader, defaults | own | {"swarm_agent_implied": {}} | stated)
    assert templar.template([options["tcp_ports"], options["udp_ports"]]) == [tcp, udp]


def test_unreachable_member_causes_only_warnings():
    planned = plan(["w1"], playing=["w1"], opening=["m1", "w1"])
    results = [{"item": "w1", **observe("10.0.0.2")}, {"item": "m1", "unreachable": True, "msg": "no route"}]
    observed = swarm_port_probe.gather(planned, {"hostvars": {"w1": {"seen": {"results": results}}}}, "seen")
    work = port_plan.assign(planned, observed, complete=True)
    assert (work["sends"], list(work["openings"])) == ({}, ["w1"])
    assert port_verdict.judge(planned, observed, {}, {}, pending=set()) == {
        "problems": {},
        "warnings": [
            "the ports of m1 were not fully probed: no route",
            "no ports were opened on m1: run the playbook swarm.cluster.site again when it is reachable",
        ],
    }


def test_advice_names_tables_that_its_rule_does_not_affect():
    tables = list_other_tables(["ip filter", "ip nat", "inet swarm_guard", "ip docker-bridges", "inet mine"])
    probe = port_verdict.BlockedProbe("m1", "10.0.0.1", "w1", "10.0.0.2", "udp", 4789, True, "", 0)
    text = port_verdict._describe(
        [probe], {"w1": {"firewall": "iptables", "other_tables": tables, "foreign": []}}
    )
    assert text.endswith("so also check inet mine (nft list ruleset).")
