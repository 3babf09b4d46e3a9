"""``firewall_outputs.txt`` is from Debian 12's ufw and firewalld, without the unused zones."""

from pathlib import Path

import pytest

from swarm_agent.core.dispatcher import claims
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import FirewallRule, HostFirewall, Node, NodeDescription
from swarm_agent.diagnostics.node import firewall_watch
from swarm_agent.shared.firewall_rules import (
    CLOSED,
    DENIED,
    LIMITED,
    OPEN,
    UNKNOWN,
    advise,
    describe,
    find_closed,
    read_firewall,
)

_RECORDED = Path(__file__).with_name("firewall_outputs.txt").read_text().split("$ ")[1:]
OUTPUTS = dict(one.split("\n", 1) for one in _RECORDED) | {
    "ip -4 route show default": "default via 192.0.2.1 dev eth0\n",
    "ip -o -6 address show scope global": "2: eth0    inet6 2001:db8::1/64 scope global\n",
}


def read(name, old="", new=""):
    return read_firewall(name, lambda line: OUTPUTS[line].replace(old, new))


def judge(firewall, number, protocol="tcp", **options):
    return next((one.access for one in find_closed(firewall, [(protocol, number)], **options)), OPEN)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("ufw", {OPEN: (22, 53, 80, 443, 6000, 9000), LIMITED: (5432, 7002, 8080, 8081, 8082, 8083)}),
        ("ufw", {DENIED: (9201, 9202), CLOSED: (81, 7000, 7001)}),
        (
            "firewalld",
            {OPEN: (22, 80, 443, 9000), LIMITED: (5432, 8083, 9202), DENIED: (9201,), CLOSED: (7000,)},
        ),
    ],
)
def test_first_rule_for_all_clients_decides(name, expected):
    firewall = read(name)
    for access, numbers in expected.items():
        assert {number: judge(firewall, number) for number in numbers} == dict.fromkeys(numbers, access)
    assert judge(firewall, 80, "udp") == CLOSED


@pytest.mark.parametrize("name", ["ufw", "firewalld"])
def test_leader_accepts_the_rules_of_a_real_firewall(name):
    firewall = read(name)
    rules = tuple(FirewallRule(**rule._asdict()) for rule in firewall.rules)
    reported = NodeDescription(firewall=HostFirewall(name=name, rules=rules, zones=firewall.zones))
    assert claims.description(reported, Node(id="n1", spec=NodeSpec()), ()).firewall == reported.firewall


@pytest.mark.parametrize("name", ["ufw", "firewalld"])
def test_ipv6_counts_only_on_hosts_that_have_it(name):
    assert judge(read(name, "2: eth0 ", "2: swarm0 "), 8083) == OPEN


@pytest.mark.parametrize("name", ["ufw", "firewalld"])
def test_trusted_clients_are_a_decision_only_for_a_private_port(name):
    assert (judge(read(name), 81), judge(read(name), 81, is_private=True)) == (CLOSED, LIMITED)


def test_permissive_default_opens_ports_without_a_denial():
    for firewall in (
        read("ufw", "deny (incoming)", "allow (incoming)"),
        read("firewalld", "t: default", "t: ACCEPT"),
    ):
        assert (judge(firewall, 81), judge(firewall, 9201)) == (OPEN, DENIED)


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        ("ufw", "LIMIT IN", "TARPIT IN"),
        ("ufw", "Default:", ""),
        ("firewalld", '"tcp" reject', '"tcp" tarpit'),
    ],
)
def test_what_is_not_understood_is_not_open(name, old, new):
    assert judge(read(name, old, new), 80) == UNKNOWN


def test_consecutive_ports_share_a_command_and_the_narrow_form_comes_first():
    first, second = find_closed(read("ufw"), [("tcp", number) for number in (81, 82, 83, 85)])
    assert (first.ports, second.command) == ("81-83/tcp", "ufw allow 85/tcp")
    assert advise(first) == (
        "to open it to one address or subnet, run `ufw allow from CLIENT to any port 81:83 proto tcp`; "
        "to everyone, run `ufw allow 81:83/tcp`"
    )


def test_hanging_program_is_reported(monkeypatch):
    monkeypatch.setattr(firewall_watch, "TIMEOUT_S", 0.05)
    firewall = read_firewall("ufw", lambda _line: firewall_watch.run_command("sleep 60"))
    (closed,) = find_closed(firewall, [("tcp", 80)])
    assert describe(firewall, closed) == "ufw may close port 80/tcp (sleep 60 did not end within 0.05 s)"


def test_programs_run_only_after_a_change_or_a_long_time():
    outputs, calls, host = dict(OUTPUTS), [], {"name": "firewalld", "stamp": 0, "now": 0}

    def run(line):
        calls.append(line)
        return outputs[line]

    reader = firewall_watch.FirewallReader(
        lambda: host["name"], run, lambda: host["stamp"], lambda: host["now"]
    )

    def list_calls(**changes):
        host.update(changes)
        calls.clear()
        reader.read()
        return list(calls)

    everything = list_calls()
    assert len(everything) == len(set(everything)) > 1
    assert list_calls(now=5) == []
    assert list_calls(now=10) == ["firewall-cmd --list-all-zones"]
    assert list_calls(now=65) == []
    outputs["firewall-cmd --list-all-zones"] = OUTPUTS["firewall-cmd --list-all-zones"].replace(
        "9000-", "81-"
    )
    assert (list_calls(now=70), judge(reader.read(), 81)) == (everything, OPEN)
    assert list_calls(stamp=1) == everything
    assert (list_calls(name=""), reader.read()) == ([], None)


@pytest.mark.parametrize(("disable", "access"), [("no", OPEN), ("yes", CLOSED)])
def test_a_disabled_policy_opens_nothing(disable, access):
    old = "  priority: -15000\n  target: CONTINUE"
    assert (
        judge(read("firewalld", old, f"  disable: {disable}\n  priority: -1\n  target: ACCEPT"), 7000)
        == access
    )
