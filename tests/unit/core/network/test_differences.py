"""What a repair says was wrong: each entry by its name, and nothing that only followed from another fault."""

from __future__ import annotations

from pathlib import Path

import pytest

from swarm_agent.core.network.host import entries
from swarm_agent.core.network.kernel.differences import Difference, abridged, of_messages, of_tables
from swarm_agent.core.network.kernel.netlink_format import (
    NLM_F_REPLACE,
    RTM_DELNEIGH,
    RTM_DELROUTE,
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTM_NEWNEIGH,
    RTM_NEWROUTE,
    RTM_NEWRULE,
    Message,
)
from swarm_agent.core.network.model.plan import LocalTask, Names, NodePlan, Plan
from swarm_agent.core.network.state_files import NamesEntry, ResolverEntry, StateFiles, TaskEntry

ADDRESS = Message(RTM_NEWADDR, 0, b"", "add", "address 10.0.9.1/24 on br0", on=("br0",))
ROUTE = Message(RTM_NEWROUTE, NLM_F_REPLACE, b"", "add", "route 10.0.9.0/24 on br0", on=("br0",))
STRANGE = Message(RTM_DELROUTE, 0, b"", "remove", "route 10.7.0.0/24 on br0", on=("br0",))
ENTRY = Message(
    RTM_NEWNEIGH, NLM_F_REPLACE, b"", "add", "forwarding entry 02:42:01 to 192.0.2.2 on vx0", on=("vx0",)
)
OLD = Message(RTM_DELNEIGH, 0, b"", "remove", "neighbour 10.0.9.9 on vx0", on=("vx0",))
RULE = Message(RTM_NEWRULE, 0, b"", "add", "routing rule for mark 2")
BRIDGE = Message(RTM_NEWLINK, 0, b"", "make", "bridge br0", revives=("br0",))
RAISED = Message(RTM_NEWLINK, 0, b"", "set", "link br0", on=("br0", ""), revives=("br0",), was="was down")
JOINED = Message(RTM_NEWLINK, 0, b"", "set", "link vx0", on=("vx0", "br0"), was="was not on its bridge")
SIZED = Message(RTM_NEWLINK, 0, b"", "set", "link br0", on=("br0", ""), was="had an MTU of 1300")


@pytest.mark.parametrize(
    ("sent", "found"),
    [
        ((), []),
        ((ADDRESS,), [("ADDRESS_CHANGED", "address 10.0.9.1/24 on br0 in ov-app", "was missing")]),
        ((ROUTE,), [("ROUTE_CHANGED", "route 10.0.9.0/24 on br0 in ov-app", "was missing or wrong")]),
        ((STRANGE,), [("ROUTE_CHANGED", "route 10.7.0.0/24 on br0 in ov-app", "was unexpected")]),
        ((RULE,), [("ROUTE_CHANGED", "routing rule for mark 2 in ov-app", "was missing")]),
        ((ENTRY,), [("FORWARDING_CHANGED", f"{ENTRY.entry} in ov-app", "was missing or wrong")]),
        ((OLD,), [("FORWARDING_CHANGED", "neighbour 10.0.9.9 on vx0 in ov-app", "was unexpected")]),
        ((SIZED, ROUTE), [("LINK_CHANGED", "link br0 in ov-app", "had an MTU of 1300"), ("ROUTE_CHANGED",)]),
        # the kernel took the rest with the link
        ((BRIDGE, RAISED, JOINED, ADDRESS, ROUTE), [("LINK_CHANGED", "bridge br0 in ov-app", "was missing")]),
        ((RAISED, ADDRESS, ROUTE), [("LINK_CHANGED", "link br0 in ov-app", "was down")]),
    ],
)
def test_the_entry_that_was_wrong_is_named(sent: tuple[Message, ...], found: list[tuple[str, ...]]) -> None:
    got = of_messages([(message, " in ov-app") for message in sent])
    assert [tuple(one[: len(wanted)]) for one, wanted in zip(got, found, strict=True)] == found


def test_what_a_new_link_lacks_was_not_taken_from_it() -> None:
    sent = [(JOINED, ""), (ADDRESS, "")]
    assert [d.entry for d in of_messages(sent, lambda link: link == "vx0")] == [ADDRESS.entry]


# --- rules -------------------------------------------------------------------------------------------------------------
TABLE = """table ip swarm {
    map vips {
        type ipv4_addr : verdict
        elements = { 10.0.9.200 : goto vip_10_0_9_200,
            10.0.9.201 : goto vip_10_0_9_201 }
    }

    chain vip_10_0_9_200 {
        meta l4proto { tcp, udp } dnat to numgen inc mod 2 map { 0 : 10.0.9.11, 1 : 10.0.9.12 }
    }

    chain prerouting {
        type nat hook prerouting priority dstnat - 5; policy accept;
        ip daddr vmap @vips
        counter
    }
}
""".replace("    ", "\t")  # as nft prints it


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ("", "", []),
        ("{ tcp, udp }", "{ udp, tcp }", []),  # the kernel keeps sets in any order
        ("10.0.9.200 : goto vip_10_0_9_200,", "", ['"10.0.9.200 : goto vip_10_0_9_200" in map vips']),
        ("\t\tip daddr vmap @vips\n", "", ['"ip daddr vmap @vips" in chain prerouting']),
        ("\t\tip daddr vmap @vips\n\t\tcounter\n", "\t\tcounter\n\t\tip daddr vmap @vips\n", ["chain prerouting"]),
        ("policy accept", "policy drop", ['"type nat', '"type nat']),
    ],
)  # fmt: skip
def test_what_differs_between_two_tables(old: str, new: str, found: list[str]) -> None:
    changed = TABLE.replace(old, new) if old else TABLE
    got = of_tables({"ip swarm": changed}, {"ip swarm": TABLE}, " in ov-app")
    assert [d.code for d in got] == ["RULES_CHANGED"] * len(found)
    assert all(d.entry.startswith(words) for d, words in zip(got, found, strict=True)), got
    assert all(d.entry.endswith("of table ip swarm in ov-app") for d in got)


def test_a_table_or_chain_that_is_gone_is_one_difference() -> None:
    without = TABLE[: TABLE.index("\tchain prerouting")] + "}\n"
    assert of_tables({}, {"ip swarm": TABLE}, "") == [
        Difference("RULES_CHANGED", "table ip swarm", "was missing")
    ]
    assert of_tables({"ip swarm": without}, {"ip swarm": TABLE}, "") == [
        Difference("RULES_CHANGED", "chain prerouting of table ip swarm", "was missing")
    ]


def test_many_differences_are_counted() -> None:
    many = [Difference("ROUTE_CHANGED", f"route {n}", "was missing") for n in range(9)]
    one = Difference("LINK_CHANGED", "link x", "was down")
    told = abridged([*many, one])
    assert [d.entry for d in told] == [*(f"route {n}" for n in range(5)), "4 more entries", "link x"]


# --- state files -------------------------------------------------------------------------------------------------------
PLAN = Plan(
    node=NodePlan(1, "192.0.2.1", 1450, {}),
    names={"app": Names("app", {"db": ("10.0.9.12",), "web": ("10.0.9.200",)}, {"10.0.9.200": "web.app"})},
    tasks={"t1": LocalTask("t1", "10.240.4.11", ("app",), ())},
)


def test_names_that_another_program_changed_are_restored_and_told(tmp_path: Path) -> None:
    files = StateFiles(tmp_path)
    files.prepare()
    entries.restore(files, PLAN)
    assert entries.restore(files, PLAN) == []
    right = files.get(NamesEntry, "app")
    files.put("app", NamesEntry("app", "app", {"web": ("10.6.6.6",)}, {}))
    assert [d[1:] for d in entries.restore(files, PLAN)] == [
        ("name db of network app", "was missing"),
        ("name web of network app", "resolved to 10.6.6.6"),
    ]
    assert files.get(NamesEntry, "app") == right
    files.drop(NamesEntry, "app")
    files.drop(TaskEntry, "t1")
    files.put_resolver(ResolverEntry())
    assert [d.entry for d in entries.restore(files, PLAN)] == [
        "address of the name server",
        "names of network app",
        "networks whose names task t1 can resolve",
    ]
    assert entries.restore(files, PLAN) == []
