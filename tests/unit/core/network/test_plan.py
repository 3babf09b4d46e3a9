from __future__ import annotations

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from swarm_agent.core.network.kernel import rules
from swarm_agent.core.network.model.attaching import attached_task, missing_for
from swarm_agent.core.network.model.changes import (
    Change,
    Cut,
    DropEncryption,
    DropOverlay,
    MakeEncryption,
    MakeNode,
    MakeOverlay,
    SetAttached,
    SetGuards,
    SetLocals,
    SetNames,
    SetPeers,
    SetPorts,
    SetRemotes,
    SetSources,
    SetTasks,
    SetVips,
    changes,
    without,
)
from swarm_agent.core.network.model.contract import (
    AttachRequest,
    Endpoint,
    LocalNetwork,
    NetworkView,
    Overlay,
    Peer,
    PublishedPort,
    TaskAddress,
    VirtualIP,
)
from swarm_agent.core.network.model.plan import (
    EncryptionPlan,
    Guards,
    HostIPv6,
    Kernel,
    Left,
    Plan,
    WireGuardPeer,
    plan,
)
from swarm_agent.core.objects.underlay import Underlay
from tests.lib.subnets import a_subnet

APP = Overlay("app", "App", 4096, (a_subnet("10.0.9.0/24"),))
PEERS = (Peer("n1", 1, "192.0.2.1"), Peer("n2", 2, "192.0.2.2"), Peer("n3", 3, "192.0.2.3"))


def endpoint(
    number: int,
    *,
    ready: bool = True,
    service: str = "web",
    aliases: tuple[str, ...] = (),
    network: str = "app",
) -> Endpoint:
    """Task ``number`` on node ``n<number>``."""
    name = f"{service}.{number}.x" if service else "lonely"
    return Endpoint(
        network, f"t{number}", name, service, service, f"n{number}", f"10.0.9.1{number}", aliases, ready
    )


def view(number: int = 1, **changed: object) -> NetworkView:
    base = NetworkView(
        f"n{number}", number, f"192.0.2.{number}", PEERS, (APP,), tuple(endpoint(n) for n in (1, 2, 3)),
        (VirtualIP("app", "web", "web", "10.0.9.200", ("www",)),),
        (PublishedPort("web", "tcp", 8080, 80, "ingress", ("10.240.4.11", "10.240.8.12")),),
        (TaskAddress("t1", "10.240.4.11", ("app",)),),
    )  # fmt: skip
    return msgspec.structs.replace(base, **changed)


def kinds(found: list[Change]) -> list[type]:
    return [type(change) for change in found]


# --- addresses


def test_ports_are_served_by_ipv6_where_every_host_has_it() -> None:
    port = ("tcp", 8080)
    assert plan(view()).ports[port].ipv6
    assert not plan(view(peers=(*PEERS[:2], Peer("n3", 3, "192.0.2.3", ipv6=False)))).ports[port].ipv6
    assert not plan(view(), kernel=Kernel(ipv6=False)).ports[port].ipv6
    chosen = msgspec.structs.replace(view().ports[0], addresses=("10.0.0.0/8",))
    assert not plan(view(ports=(chosen,))).ports[port].ipv6, "they are addresses of IPv4"


SECRET = Overlay("app", "App", 4096, (a_subnet("10.0.9.0/24"),), encrypted=True)
ABLE = tuple(Peer(p.node_id, p.number, p.data_addr, True, bytes([p.number]) * 32, 7947) for p in PEERS)


def test_an_encrypted_overlay_knows_no_address_of_a_host() -> None:
    """Its tunnels lead to addresses that only WireGuard can reach, for which a peer without a key has nothing."""
    found = plan(view(overlays=(SECRET,), peers=(*ABLE[:2], PEERS[2]), tunnel_key=b"own"))
    overlay, encryption = found.overlays["app"], found.encryption
    assert overlay.remotes == {"10.0.9.12": "10.240.0.2", "10.0.9.13": "10.240.0.3"}
    assert (overlay.data_addr, overlay.mtu) == ("10.240.0.1", 1390)
    assert encryption is not None
    assert (encryption.key, encryption.address, encryption.mtu) == (b"own", "10.240.0.1", 1440)
    assert encryption.peers == {b"\2" * 32: WireGuardPeer("192.0.2.2", 7947, "10.240.0.2")}
    assert found.node is not None
    assert found.node.tunnel_ends(found.node.peers) == {2: "192.0.2.2", 3: "192.0.2.3"}, "it is not encrypted"


def test_hosts_without_a_common_encrypted_network_are_no_peers() -> None:
    alone = view(overlays=(SECRET,), peers=ABLE, tunnel_key=b"own", endpoints=(endpoint(1),))
    assert plan(alone).encryption == EncryptionPlan(b"own", "10.240.0.1", 1440, {})
    everything = plan(msgspec.structs.replace(alone, encrypted=True))
    assert everything.encryption is not None
    assert len(everything.encryption.peers) == 2
    assert everything.node is not None
    assert (everything.node.mtu, everything.node.tunnel_ends({2: "192.0.2.2"})) == (1390, {2: "10.240.0.2"})


def test_pending_encryption_tries_all_peers_and_changes_no_tunnel() -> None:
    clear = view(peers=ABLE, tunnel_key=b"own")
    pending = msgspec.structs.replace(clear, is_encryption_pending=True)
    assert kinds(changes(plan(clear), plan(pending))) == [MakeEncryption]
    assert plan(pending).encryption.on_trial == {b"\2" * 32: 2, b"\3" * 32: 3}
    assert plan(msgspec.structs.replace(pending, tunnel_key=b"")).encryption is None


@pytest.mark.parametrize(("link", "mtu"), [(1280, 1170), (1330, 1280), (1380, 1280), (1420, 1310)])
def test_encryption_over_a_vpn_keeps_ipv6_where_plain_tunnels_have_it(link: int, mtu: int) -> None:
    clear = view(peers=ABLE, tunnel_key=b"own", mtu=link - 50)
    found = plan(msgspec.structs.replace(clear, encrypted=True))
    assert (found.node.mtu, found.encryption.mtu) == (mtu, mtu + 50)
    assert found.node.ipv6 == plan(clear).node.ipv6


@pytest.mark.parametrize(("stated", "mtu"), [(1300, 1300), (1400, 1390), (1450, 1390), (8950, 8890)])
def test_stated_mtu_leaves_room_for_encryption(stated: int, mtu: int) -> None:
    found = plan(view(overlays=(msgspec.structs.replace(SECRET, mtu=stated),), tunnel_key=b"own"))
    assert (found.overlays["app"].mtu, found.encryption.mtu) == (mtu, max(mtu, 1390) + 50)


def test_encryption_comes_first_and_goes_last() -> None:
    clear, secret = plan(view(peers=ABLE)), plan(view(peers=ABLE, overlays=(SECRET,), tunnel_key=b"own"))
    made = kinds(changes(clear, secret))
    assert made[0] is MakeEncryption
    assert MakeOverlay in made, "its tunnel starts elsewhere"
    assert kinds(changes(secret, clear))[-1] is DropEncryption
    assert without(secret, changes(clear, secret)[0]).encryption is None


def test_ipv6_needs_packets_of_its_smallest_size() -> None:
    """One host on a narrow link makes all tunnels narrow. Everything else goes on."""
    dual = Overlay("app", "App", 4096, (a_subnet("10.0.9.0/24", "fd00::/64"),))
    small = plan(view(overlays=(dual,), mtu=1230))
    assert small.node is not None
    assert small.node.ipv6 is None
    assert not small.ports["tcp", 8080].ipv6
    request = AttachRequest("t1", "10.240.4.11", (("app", "10.0.9.11", ()),))
    assert "carries only 1230" in missing_for(request, small)


def test_which_hosts_forward_ipv6() -> None:
    assert HostIPv6.of(address=True, router=False, allowed=True) == HostIPv6(outside=True, alone=True)
    assert HostIPv6.of(address=True, router=True, allowed=False) == HostIPv6(outside=True, alone=False)
    for address, router, allowed in ((True, False, False), (False, False, True), (False, True, True)):
        assert HostIPv6.of(address=address, router=router, allowed=allowed) == HostIPv6()


def test_a_host_without_ipv6_refuses_tasks_on_networks_that_have_it() -> None:
    dual = Overlay("app", "App", 4096, (a_subnet("10.0.9.0/24", "fd00::/64"),))
    request = AttachRequest("t1", "10.240.4.11", (("app", "10.0.9.11", ()),))
    able, unable = (plan(view(overlays=(dual,)), kernel=Kernel(ipv6=has)) for has in (True, False))
    assert missing_for(request, able) == ""
    assert "network app has IPv6, and this host's kernel has none" in missing_for(request, unable)
    assert unable.overlays["app"].subnets6 == ()


@pytest.mark.parametrize(
    ("driver", "found"), [("macvlan", ("10.0.9.11", "10.0.9.12")), ("bridge", ("10.0.9.11",))]
)
def test_names_on_a_local_network_lead_to_the_tasks_that_can_be_reached(
    driver: str, found: tuple[str, ...]
) -> None:
    lan = LocalNetwork("lan", "lan", driver, "lan-config")
    made = plan(
        view(local_networks=(lan,), endpoints=(endpoint(1, network="lan"), endpoint(2, network="lan")))
    )
    assert made.names["lan"].names["web"] == found
    assert made.names["lan"].names["tasks.web"] == found
    assert "lan" not in made.overlays


@pytest.mark.parametrize(
    ("local", "beside", "internal"),
    [("lan", True, False), ("shut", False, True), ("bridge", True, False)],
)
def test_who_has_its_way_out_on_a_local_network(local: str, beside: bool, internal: bool) -> None:
    app = msgspec.structs.replace(APP, internal=True)
    lan, shut = (LocalNetwork(n, n, "macvlan", "c", internal=n == "shut") for n in ("lan", "shut"))
    made = plan(view(overlays=(app,), local_networks=(lan, shut), local=()))
    request = AttachRequest("t1", "10.240.4.11", (("app", "10.0.9.11", ()),), local=((local, ""),))
    task = attached_task(request, made)
    assert task is not None
    assert (task.beside, task.internal) == (beside, internal)


def test_a_local_network_has_to_be_known() -> None:
    request = AttachRequest("t1", "10.240.4.11", local=(("lan", ""), ("bridge", "")))
    assert "network lan is not on this node yet" in missing_for(request, plan(view()))


def test_a_hosts_subnet_gateway_and_identity() -> None:
    assert str(Underlay().subnet(1)) == "10.240.4.0/22"
    assert Underlay().gateway(1) == "10.240.4.1"
    assert Underlay().host_address(1) == "10.240.0.1"
    assert str(Underlay().subnet(1023)) == "10.255.252.0/22"
    assert Underlay().host_address(1023) == "10.240.3.255"


@pytest.mark.parametrize("number", [0, -1, 1024])
def test_a_number_out_of_range_is_refused(number: int) -> None:
    with pytest.raises(ValueError, match="out of range"):
        plan(view(number=number) if number > 0 else NetworkView("n", number, "192.0.2.1"))


# --- plans


def test_each_endpoint_is_local_remote_or_unreachable() -> None:
    overlay = plan(view(peers=PEERS[:2])).overlays["app"]
    assert overlay.locals == ("10.0.9.11",)
    assert overlay.remotes == {"10.0.9.12": "192.0.2.2"}
    assert set(overlay.vips["10.0.9.200"]) == {"10.0.9.11", "10.0.9.12"}, "a backend nobody can reach is none"


def test_only_ready_tasks_are_backends_but_all_are_reachable() -> None:
    overlay = plan(view(endpoints=(endpoint(1), endpoint(2, ready=False)))).overlays["app"]
    assert overlay.vips == {"10.0.9.200": ("10.0.9.11",)}
    assert overlay.remotes == {"10.0.9.12": "192.0.2.2"}


def test_who_was_kept_in_stays_so_until_it_is_gone() -> None:
    """A network may be removed while its last containers stop; without it nobody knows that it was internal."""
    shut = msgspec.structs.replace(APP, internal=True)
    first = plan(view(overlays=(shut,)))
    assert first.node is not None
    assert first.node.internal == ("10.240.4.11",)
    assert first.tasks["t1"].internal
    for left in (view(overlays=()), view(overlays=(), local=())):
        later = plan(left, internal={"t1": "10.240.4.11"})
        assert later.node is not None
        assert later.node.internal == ("10.240.4.11",)
        assert all(task.internal for task in later.tasks.values())


def test_every_host_begins_at_another_backend() -> None:
    firsts = {plan(view(number)).overlays["app"].vips["10.0.9.200"][0] for number in (1, 2, 3)}
    assert firsts == {"10.0.9.11", "10.0.9.12", "10.0.9.13"}


def test_a_host_port_leads_to_local_tasks_only() -> None:
    port = PublishedPort("web", "udp", 53, 53, "host", ("10.240.4.11", "10.240.8.12"))
    assert plan(view(ports=(port,))).ports["udp", 53].backends == ("10.240.4.11",)


def test_two_services_on_one_port_resolve_alike_on_all_hosts() -> None:
    a = PublishedPort("a", "tcp", 80, 1, "ingress", ("10.240.4.11",))
    b = PublishedPort("b", "tcp", 80, 2, "ingress", ("10.240.4.12",))
    assert plan(view(ports=(a, b))).ports == plan(view(ports=(b, a))).ports
    assert plan(view(ports=(a, b))).ports["tcp", 80].target == 1


def test_networks_whose_ids_begin_alike_are_refused() -> None:
    twins = tuple(Overlay("abcdefghijkl" + tail, tail, 4096, (a_subnet("10.0.9.0/24"),)) for tail in "xy")
    with pytest.raises(ValueError, match="share a namespace"):
        plan(view(overlays=twins, endpoints=(), vips=()))


def test_names() -> None:
    endpoints = tuple(endpoint(n, ready=n != 2, aliases=("www",)) for n in (1, 2, 3))
    names = plan(view(endpoints=endpoints)).names["app"]
    assert names.name == "App"
    assert names.names == {
        "web": ("10.0.9.200",),
        "www": ("10.0.9.200",),
        "tasks.web": ("10.0.9.11", "10.0.9.13"),
        "tasks.www": ("10.0.9.11", "10.0.9.13"),
        "web.1.x": ("10.0.9.11",),
        "web.2.x": ("10.0.9.12",),
        "web.3.x": ("10.0.9.13",),
    }
    assert names.pointers["10.0.9.200"] == "web.App"
    assert names.pointers["10.0.9.12"] == "web.2.x.App"


def test_a_service_without_virtual_address_is_named_by_its_ready_tasks() -> None:
    names = (
        plan(view(vips=(), endpoints=(endpoint(1, aliases=("W",)), endpoint(2, ready=False))))
        .names["app"]
        .names
    )
    assert names["web"] == names["w"] == names["tasks.web"] == names["tasks.w"] == ("10.0.9.11",)


def test_a_service_without_tasks_is_still_a_known_name() -> None:
    names = plan(view(endpoints=())).names["app"].names
    assert names == {"web": ("10.0.9.200",), "www": ("10.0.9.200",), "tasks.web": (), "tasks.www": ()}


# --- several subnets


def test_a_network_with_several_subnets() -> None:
    """An address has its IPv6 counterpart in the subnet that belongs to its own, and no subnet leaks out of the overlay."""
    subnets = (a_subnet("10.0.9.0/24", "fd01::/64"), a_subnet("10.1.0.0/29", "fd02::/64"))
    wide = msgspec.structs.replace(APP, subnets=subnets)
    far = msgspec.structs.replace(endpoint(3), address="10.1.0.3")
    found = plan(view(overlays=(wide,), endpoints=(endpoint(1), far)))
    overlay = found.overlays["app"]
    assert overlay.vips == {"10.0.9.200": ("10.1.0.3", "10.0.9.11")}
    table = rules.overlay_table(overlay)
    assert "ip6 daddr vmap @vips" in table
    for of_both in (
        "10.0.9.11 . 10.0.9.11",
        "1 : 10.0.9.11",
        "0 : 10.1.0.3",
        "0 : fd02::a01:3",
        "1 : fd01::a00:90b",
    ):
        assert of_both in table
    assert found.names["app"].subnets6 == (("10.0.9.0/24", "fd01::/64"), ("10.1.0.0/29", "fd02::/64"))
    assert set(found.node.attached) == {"10.0.9.0/24", "10.1.0.0/29", "fd01::/64", "fd02::/64"}
    fewer = plan(view(overlays=(wide,), endpoints=(endpoint(1), far)), kernel=Kernel(ipv6=False))
    assert [one.subnet for one in fewer.overlays["app"].subnets] == ["10.0.9.0/24", "10.1.0.0/29"]
    assert fewer.overlays["app"].subnets6 == ()


# --- differences


def test_no_difference_no_change() -> None:
    assert changes(plan(view()), plan(view())) == []


def test_from_nothing_everything_is_made() -> None:
    assert kinds(changes(Plan(), plan(view()))) == [
        MakeNode,
        SetGuards,
        MakeOverlay,
        SetNames,
        SetTasks,
    ]


def test_containers_are_kept_off_every_member_whatever_is_told() -> None:
    found = plan(view(peers=PEERS[:2]), ("docker0",), (2377,)).guards
    assert found == Guards(("docker0", "swarm0"), ("192.0.2.1", "192.0.2.2"), (2377,))
    told = msgspec.structs.replace(
        view(peers=PEERS[:2]),
        members=("198.51.100.7", "192.0.2.2", "2001:db8::1", "node.example"),
        control_ports=(2378, 2377),
    )
    more = plan(told, ("docker0",), (2377,)).guards
    assert more == Guards(("docker0", "swarm0"), ("192.0.2.1", "192.0.2.2", "198.51.100.7"), (2377, 2378))
    assert kinds(changes(plan(view(peers=PEERS[:2])), plan(told))) == [SetGuards]


def test_a_new_remote_task_costs_one_entry() -> None:
    old, new = (
        plan(view(endpoints=(endpoint(1), endpoint(2)))),
        plan(view(endpoints=(endpoint(1), endpoint(2), endpoint(3, ready=False)))),
    )
    found = changes(old, new)
    assert found[0] == SetRemotes("app", {"10.0.9.13": "192.0.2.3"}, {})
    assert kinds(found) == [SetRemotes, SetNames]


def test_a_way_comes_before_its_use_and_goes_after_it() -> None:
    with_it, without = plan(view()), plan(view(endpoints=(endpoint(1), endpoint(2))))
    assert kinds(changes(without, with_it)) == [SetRemotes, SetVips, SetNames]
    assert kinds(changes(with_it, without)) == [SetVips, SetNames, SetRemotes]


def test_a_stopping_task_keeps_tcp_and_loses_udp() -> None:
    found = changes(plan(view()), plan(view(endpoints=(endpoint(1), endpoint(2, ready=False), endpoint(3)))))
    (vips,) = [change for change in found if isinstance(change, SetVips)]
    assert vips.cut == (Cut("udp", vip="10.0.9.200", backend="10.0.9.12"),)


def test_a_vanished_task_loses_all_connections() -> None:
    stopping = plan(view(endpoints=(endpoint(1), endpoint(2, ready=False), endpoint(3))))
    gone = plan(view(endpoints=(endpoint(1), endpoint(3))))
    cut = Cut("tcp", backend="10.0.9.12")
    assert [c.cut for c in changes(stopping, gone) if isinstance(c, SetVips)] == [(cut,)]
    (at_once,) = [c for c in changes(plan(view()), gone) if isinstance(c, SetVips)]
    assert set(at_once.cut) == {cut, Cut("udp", vip="10.0.9.200", backend="10.0.9.12")}


def test_a_first_backend_frees_flows_that_met_nobody() -> None:
    (vips,) = [c for c in changes(plan(view(endpoints=())), plan(view())) if isinstance(c, SetVips)]
    assert vips.cut == (Cut("udp", vip="10.0.9.200"),)


def test_a_moved_task_replaces_its_entry() -> None:
    moved = msgspec.structs.replace(endpoint(2), node_id="n3")
    (remotes,) = [
        c
        for c in changes(plan(view()), plan(view(endpoints=(endpoint(1), moved, endpoint(3)))))
        if isinstance(c, SetRemotes)
    ]
    assert remotes == SetRemotes("app", {"10.0.9.12": "192.0.2.3"}, {"10.0.9.12": "192.0.2.2"})


def test_a_task_that_moved_here_becomes_local() -> None:
    moved = msgspec.structs.replace(endpoint(2), node_id="n1")
    found = changes(plan(view()), plan(view(endpoints=(endpoint(1), moved, endpoint(3)))))
    assert SetLocals("app", ("10.0.9.12",), ()) in found
    assert SetRemotes("app", {}, {"10.0.9.12": "192.0.2.2"}) in found


def port(
    *backends: str, draining: tuple[str, ...] = (), protocol: str = "tcp", target: int = 80
) -> tuple[PublishedPort, ...]:
    return (PublishedPort("web", protocol, 8080, target, "ingress", backends, draining),)


A, B = "10.240.4.11", "10.240.8.12"


@pytest.mark.parametrize(
    ("before", "after", "cuts"),
    [
        (port(A, B), port(A), (Cut("tcp", port=8080, backend=B),)),
        (port(A, B), port(A, draining=(B,)), ()),
        (port(A, draining=(B,)), port(A), (Cut("tcp", port=8080, backend=B),)),
        (
            port(A, B, protocol="udp"),
            port(A, draining=(B,), protocol="udp"),
            (Cut("udp", port=8080, backend=B),),
        ),
        (port(protocol="udp"), port(A, protocol="udp"), (Cut("udp", port=8080),)),
        (port(A), port(A, B), ()),
        (port(A), port(A, target=81), (Cut("tcp", port=8080, backend=A),)),
        (port(A), (), (Cut("tcp", port=8080, backend=A),)),
    ],
)
def test_connections_to_a_port_are_cut_exactly_when_they_must(
    before: object, after: object, cuts: object
) -> None:
    (found,) = changes(plan(view(ports=before)), plan(view(ports=after)))
    assert isinstance(found, SetPorts)
    assert found.cut == cuts


def test_a_peer_that_left_and_one_that_moved() -> None:
    moved = (PEERS[0], Peer("n2", 2, "192.0.2.22"))
    (peers,) = [c for c in changes(plan(view()), plan(view(peers=moved))) if isinstance(c, SetPeers)]
    assert peers == SetPeers({2: "192.0.2.22"}, {2: "192.0.2.2", 3: "192.0.2.3"})


def test_a_changed_shape_is_made_sure_of_as_a_whole() -> None:
    larger = msgspec.structs.replace(APP, mtu=1300)
    assert kinds(changes(plan(view()), plan(view(overlays=(larger,))))) == [MakeOverlay]
    assert MakeNode in kinds(changes(plan(view()), plan(view(data_addr="192.0.2.99"))))


def test_a_network_that_is_not_needed_any_more_goes_last() -> None:
    found = changes(plan(view()), plan(view(overlays=(), endpoints=(), vips=())))
    assert found[1:] == [SetNames("app", None), DropOverlay("app")]
    assert kinds(found[:1]) == [SetAttached]


def test_what_failed_is_made_anew_next_time() -> None:
    wanted = plan(view())
    for failed in [
        *changes(Plan(), wanted),
        *changes(plan(view(endpoints=())), wanted),
        SetPeers({}, {}),
        SetPorts({}, (), ()),
    ]:
        again = changes(without(wanted, failed), wanted)
        assert again, f"{failed} would be forgotten"
        assert not {type(c) for c in again} & {SetRemotes, SetLocals, SetVips, SetPorts, SetPeers}, (
            "half-known is unknown"
        )


@pytest.mark.parametrize(
    ("tasks", "backends", "taking", "draining"),
    [
        ("all", (A, B), {A, B}, ()),
        ("local", (A, B), {A}, (B,)),
        ("local", (B,), set(), (B,)),
        ("prefer-local", (A, B), {A}, (B,)),
        ("prefer-local", (B,), {B}, ()),
    ],
)
def test_a_service_may_keep_connections_on_the_host_that_got_them(
    tasks: str, backends: tuple[str, ...], taking: set[str], draining: tuple[str, ...]
) -> None:
    """Connections to other hosts' tasks that there are go on."""
    (published,) = port(*backends)
    near = msgspec.structs.replace(published, tasks=tasks)
    found = plan(view(ports=(near,))).ports["tcp", 8080]
    assert (set(found.backends), found.draining) == (taking, draining)


def test_a_virtual_ip_that_turns_to_balancing_by_source_is_written_anew() -> None:
    turned = tuple(msgspec.structs.replace(vip, by_source=True) for vip in view().vips)
    (vips,) = changes(plan(view()), plan(view(vips=turned)))
    assert isinstance(vips, SetVips)
    assert (set(vips.put), vips.by_source, vips.cut) == ({"10.0.9.200"}, ("10.0.9.200",), ())


# --- any views


def endpoints_strategy() -> st.SearchStrategy[tuple[Endpoint, ...]]:
    one = st.builds(
        endpoint,
        st.integers(1, 4),
        ready=st.booleans(),
        service=st.sampled_from(["web", "db", ""]),
        network=st.sampled_from(["app", "elsewhere"]),
    )
    one = st.builds(
        msgspec.structs.replace, one, service_address=st.sampled_from(["", "10.0.9.200", "10.0.9.201"])
    )
    return st.lists(one, max_size=6, unique_by=lambda e: e.task_id).map(tuple)


views = st.builds(
    lambda endpoints, peers, number, backends, vips, networks: view(
        number, endpoints=endpoints, peers=peers, ports=port(*backends), vips=vips, overlays=networks
    ),
    endpoints_strategy(),
    st.sampled_from([PEERS, PEERS[:1], PEERS[1:]]),
    st.just(1),
    st.sets(st.sampled_from([A, B, "10.240.12.9"])),
    st.sampled_from(
        [
            (),
            (VirtualIP("app", "web", "web", "10.0.9.200"),),
            (VirtualIP("app", "web", "web", "10.0.9.200", by_source=True),),
            (VirtualIP("app", "db", "db", "10.0.9.201"),),
        ]
    ),
    st.sampled_from([(), (APP,)]),
)


@given(views, views)
@settings(max_examples=300, deadline=None)
def test_the_changes_lead_from_any_plan_to_any_other(first: NetworkView, second: NetworkView) -> None:
    old, new = plan(first), plan(second)
    found = changes(old, new)
    assert (found == []) == (old == new)
    assert played(old, found) == new


def played(old: Plan, found: list[Change]) -> Plan:
    """What a host that does exactly these changes has in the end."""
    guards = old.guards
    node, overlays, ports, names, tasks = (
        old.node,
        dict(old.overlays),
        dict(old.ports),
        dict(old.names),
        dict(old.tasks),
    )
    replace = msgspec.structs.replace
    for change in found:
        match change:
            case MakeNode(made, made_ports):
                node, ports = made, dict(made_ports)
            case SetPeers(add, remove):
                assert node is not None
                assert all(node.peers[number] == end for number, end in remove.items()), (
                    "removes what is there"
                )
                node = replace(node, peers={k: v for k, v in node.peers.items() if k not in remove} | add)
            case SetAttached(attached):
                node = replace(node, attached=attached)
            case SetPorts(put, gone, _):
                ports = {k: v for k, v in ports.items() if k not in gone} | put
            case MakeOverlay(overlay):
                overlays[overlay.network_id] = overlay
            case DropOverlay(network_id):
                del overlays[network_id]
            case SetRemotes(network_id, add_remotes, gone_remotes):
                have = overlays[network_id].remotes
                assert all(have[address] == end for address, end in gone_remotes.items()), (
                    "removes what is there"
                )
                kept = {k: v for k, v in have.items() if k not in gone_remotes}
                overlays[network_id] = replace(overlays[network_id], remotes=kept | add_remotes)
            case SetLocals(network_id, more, less):
                here = (set(overlays[network_id].locals) - set(less)) | set(more)
                ordered = tuple(sorted(here, key=lambda a: int(a.rpartition(".")[2])))
                overlays[network_id] = replace(overlays[network_id], locals=ordered)
            case SetSources(network_id, mapped, unmapped):
                sources = dict(overlays[network_id].sources)
                for address in unmapped:
                    del sources[address]
                assert sources.keys().isdisjoint(mapped), "the kernel replaces no element"
                overlays[network_id] = replace(overlays[network_id], sources=sources | mapped)
            case SetVips(network_id, put_vips, gone_vips, _, by_source):
                vips = {k: v for k, v in overlays[network_id].vips.items() if k not in gone_vips} | put_vips
                overlays[network_id] = replace(overlays[network_id], vips=vips, by_source=by_source)
            case SetNames(network_id, new_names):
                names.pop(network_id, None)
                if new_names is not None:
                    names[network_id] = new_names
            case SetTasks(put_tasks, gone_tasks):
                tasks = {k: v for k, v in tasks.items() if k not in gone_tasks} | {
                    t.task_id: t for t in put_tasks
                }
            case SetGuards(new_guards):
                guards = new_guards
    return Plan(node, overlays, ports, names, tasks, guards)


@pytest.mark.parametrize("has_hashing", [True, False])
def test_balancing_by_source_needs_a_kernel_that_hashes(has_hashing):
    vip = VirtualIP("app", "s", "web", "10.0.9.2", by_source=True)
    port = PublishedPort("s", "tcp", 80, 8080, "ingress", (), by_source=True)
    sent = NetworkView("n1", 1, "192.0.2.1", overlays=(APP,), vips=(vip,), ports=(port,))
    made = plan(sent, kernel=Kernel(hashing=has_hashing))
    assert made.overlays["app"].by_source == (("10.0.9.2",) if has_hashing else ())
    assert made.ports["tcp", 80].by_source is has_hashing


def test_guards_have_only_valid_wireguard_ports():
    peers = tuple(
        Peer(f"n{n}", n, "192.0.2.2", tunnel_port=port) for n, port in enumerate((0, 1, 65535, 65536), 2)
    )
    assert plan(NetworkView("n1", 1, "192.0.2.1", peers)).guards.wireguard_ports == (1, 65535)


def test_port_is_left_to_a_program_of_the_host():
    ports = tuple(PublishedPort("s", "tcp", number, 8080, "ingress", ()) for number in (1, 2, 3))
    left = Left(not_taken=frozenset({("tcp", 1)}), spared=frozenset({("tcp", 2)}))
    made = plan(NetworkView("n1", 1, "192.0.2.1", ports=ports), left=left)
    assert {number: port.spared for (_, number), port in made.ports.items()} == {2: True, 3: False}
