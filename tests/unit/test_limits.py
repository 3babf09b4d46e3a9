"""Each limit of ``core.objects.limits`` has a test that reaches it: here, or where ``REACHED`` says."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.dispatcher import claims
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.spec.specs import ConfigSpec, StackSpec
from swarm_agent.core.objects.stored.records import NodeDescription, TaskStatus
from swarm_agent.core.raft import Member
from swarm_agent.core.rpc import raft_links, sizes
from swarm_agent.core.rpc.grpc import Grpc, Method
from swarm_agent.core.rpc.messages import CommandReply, Leave, Nothing, Order, Pausing, Up, Welcome
from swarm_agent.core.rpc.raft_transport import PeerTransport
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.manager.test_who_may_call import identity_of
from tests.unit.core.rpc.test_links import free_port
from tests.unit.core.rpc.test_links import identity_of as manager_identity

ROOT = Path(__file__).parents[2]
HERE = "tests/unit/test_limits.py"
GATE = "tests/unit/core/http/test_gate.py::test_so_many_begin_a_second"  # as of every port
ROGUE = "tests/sim/core/test_rogue_worker.py::"
DISCOVERY = "tests/unit/core/discovery/test_discovery_socket.py::"
IDENTITY = "tests/unit/access/test_request_limits.py::"
STACK = "tests/unit/stacks/api/test_stack_refusals.py::"
DRAFT = "tests/unit/core/api/test_drafts.py::"
REACHED = {
    "JOIN_PORT": GATE,
    "RPC_PORT": "tests/cluster/test_rpc_strangers.py::test_what_they_cost",
    "RAFT_PORT": GATE,
    "API_SOCKET": "tests/unit/core/api/test_many_connections.py::test_a_storm_of_connections_that_ask_nothing",
    "API_PORT": GATE,
    "METRICS_PORT": GATE,
    "JOIN_BODY": "tests/unit/core/ca/test_join_server.py::test_noise_ends_the_connection",
    "API_HEAD": f"{HERE}::test_a_request_may_be_so_large",
    "API_BODY": f"{HERE}::test_a_request_may_be_so_large",
    "STACK_BODY": f"{STACK}test_oversized_request_is_refused_in_terms_of_the_stack",
    "STACK_BYTES": f"{STACK}test_oversized_stack_is_refused",
    "STACK_SERVICE_BYTES": f"{STACK}test_oversized_service_is_refused",
    "DRAFTS": f"{DRAFT}test_only_an_admin_opens_a_draft_beyond_the_limit",
    "DRAFTS_AN_IDENTITY": f"{DRAFT}test_identity_loses_its_least_recently_used_draft",
    "DRAFT_IDLE_S": "tests/sim/stacks/test_sim_drafts.py::test_draft_expires_after_its_last_request",
    "DRAFT_BYTES": f"{DRAFT}test_size_is_limited",
    "DRAFT_BODY": f"{DRAFT}test_size_is_limited",
    "IDENTITY_HEAD": f"{IDENTITY}test_large_query_is_refused",
    "IDENTITY_FILTER_VALUES": f"{IDENTITY}test_large_query_is_refused",
    "IDENTITY_VALUES": f"{IDENTITY}test_large_body_is_refused_before_validation",
    "IDENTITY_SPECS": f"{IDENTITY}test_large_body_is_refused_before_validation",
    "IDENTITY_LABEL": f"{IDENTITY}test_large_body_is_refused_before_validation",
    "DASHBOARD_VIEWERS": "tests/unit/diagnostics/dashboard/test_dashboard.py::test_so_many_pages_are_kept_live",
    "PAST_CHANGES": "tests/unit/diagnostics/test_past.py::test_so_much_is_remembered",
    "WHAT_IF_PAIRS": "tests/unit/diagnostics/api/test_what_if.py::test_so_many_pairs_are_answered_at_once",
    "WHAT_IF_S": "tests/unit/diagnostics/api/test_what_if.py::test_an_answer_that_takes_too_long",
    "API_IDLE": "tests/unit/core/api/test_many_connections.py::test_so_many_stay_between_two_requests",
    "CONNECTIONS_A_MEMBER": "tests/cluster/test_rpc_strangers.py::test_one_member_has_so_many_connections",
    "CALLS_A_CONNECTION": f"{HERE}::test_a_worker_makes_so_many_calls_at_a_time",
    "CHANNEL": "tests/cluster/test_rpc_strangers.py::test_a_hello_that_is_too_large_is_not_decoded",
    "REPLY": f"{HERE}::test_what_managers_answer_fits",
    "CALLS": f"{HERE}::test_messages_may_be_so_large",
    "SESSION": f"{HERE}::test_messages_may_be_so_large",
    "UNKNOWN": f"{HERE}::test_messages_may_be_so_large",
    "IMAGE_BYTES": "tests/sim/images/test_sim_images.py::test_bad_input_is_rejected_with_its_cause",
    "IMAGE_BLOBS": "tests/sim/images/test_sim_images.py::test_bad_input_is_rejected_with_its_cause",
    "IMAGE_DOCUMENT": "tests/sim/images/test_sim_images.py::test_bad_input_is_rejected_with_its_cause",
    "SMALL_UPLOAD": "tests/unit/images/test_blobs.py::test_small_upload_may_use_the_reserve",
    "SMALL_UPLOAD_RESERVE": "tests/unit/images/test_blobs.py::test_small_upload_may_use_the_reserve",
    "IMAGE_RESERVE": "tests/unit/images/test_blobs.py::test_reserve_stays_free",
    "UNITS_A_SECOND": f"{HERE}::test_the_pace_of_a_node",
    "UNITS_AT_ONCE": f"{HERE}::test_the_pace_of_a_node",
    "DESCRIPTION_UNITS": f"{ROGUE}talks_without_end",
    "HELLO_UNITS": f"{ROGUE}connects_again_and_again",
    "LONGEST_PAUSE_S": f"{HERE}::test_a_pause_is_a_number_of_seconds",
    "LONGEST_RESTART_S": f"{HERE}::test_a_planned_restart_is_limited",
    "TEXT": f"{ROGUE}writes_a_book",
    "ADDRESSES": f"{ROGUE}has_a_thousand_addresses",
    "LISTED": f"{ROGUE}has_a_thousand_addresses",
    "USAGE_TASKS": "tests/unit/core/agent/test_usage.py::test_largest_report_fits_in_a_message",
    "USAGE_TASK_SERIES": "tests/unit/core/dispatcher/test_usage_history.py::test_task_histories_are_bounded",
    "USAGE_HISTORIES": "tests/unit/diagnostics/api/test_stats.py::test_invalid_requests_are_rejected",
    "DISCOVERY_CONNECTIONS": f"{DISCOVERY}test_connections_are_limited",
    "DISCOVERY_FILTER_VALUES": f"{DISCOVERY}test_invalid_request_is_rejected",
    "TUNNEL_PIECE": "tests/unit/core/manager/test_node_tunnels.py::test_pieces_fit_the_limit_of_the_manager",
    "RAFT_FRAME": f"{HERE}::test_a_link_ends_at_a_frame_that_is_too_large",
    "RAFT_BACKLOG": f"{HERE}::test_frames_for_a_peer_that_takes_none_are_dropped",
    "RAFT_QUEUED": f"{HERE}::test_frames_for_a_peer_that_is_away_are_dropped",
}


def test_each_limit_has_a_test() -> None:
    named = {name for name in vars(limits) if name.isupper() and name not in ("KIB", "MIB")}
    assert named == REACHED.keys()
    for place in REACHED.values():
        file, _, name = place.partition("::")
        assert f"def {name}(" in (ROOT / file).read_text(), place


# --- messages ------------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("call", "kind", "most"),
    [
        *((call, "", most) for call, most in limits.CALLS.items()),
        *(("Session", kind, most) for kind, most in limits.SESSION.items()),
        ("Session", "unheard-of", limits.UNKNOWN),
    ],
)
def test_messages_may_be_so_large(call: str, kind: str, most: int) -> None:
    head = b"\x82\xa4type" + bytes([0xA0 + len(kind)]) + kind.encode() if kind else b""
    most = min(most, limits.CHANNEL["worker"])
    sizes.check(call, "worker", head + bytes(most - len(head)))
    with pytest.raises(sizes.TooLarge, match=f"larger than the {most} bytes a worker may send"):
        sizes.check(call, "worker", head + bytes(most - len(head) + 1))


def test_a_request_may_be_so_large(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        spec = {"Labels": {"a": "x" * limits.API_BODY}, "Name": "n", "Data": "eA=="}
        status, why = await home.refusal("POST", "/configs/create", spec)
        assert (status, "body" in why) == (413, True), why
        status, _ = await home.refusal("GET", f"/services?filters={'x' * limits.API_HEAD}")
        assert status == 400
        assert await home.get("/services") == []

    play(tmp_path, story)


# --- calls -----------------------------------------------------------------------------------------------------------------
def test_a_worker_makes_so_many_calls_at_a_time() -> None:
    """More wait until one of them has ended, or are refused unseen, and hold up nobody else."""

    async def main() -> None:
        now, most, served, ended = 0, 0, 0, asyncio.Event()

        async def serve(caller: Subject, request: Leave) -> Nothing:
            nonlocal now, most, served
            if caller.node_id == "w1":
                now += 1
                most = max(most, now)
                await ended.wait()
                now -= 1
                served += 1
            return Nothing()

        own = identity_of("m1", "manager")
        server = Grpc().server(lambda: own, lambda *_: None, [Method("Leave", False, False, True, serve)])
        port = await server.start("127.0.0.1:0")
        rogue, other = (
            Grpc().client(f"127.0.0.1:{port}", identity_of(name, "worker")) for name in ("w1", "w2")
        )
        try:
            calls = [asyncio.create_task(rogue.unary("Leave", Leave(), 20)) for _ in range(300)]
            while now < limits.CALLS_A_CONNECTION["worker"]:
                await asyncio.sleep(0.01)
            await other.unary("Leave", Leave(), 5)
            ended.set()
            # gRPC refuses calls of a client that does not know the limit yet, and while it has not cleared away those that have ended.
            answers = await asyncio.gather(*calls, return_exceptions=True)
            assert {type(answer) for answer in answers} <= {Nothing, Unavailable}
            assert served == answers.count(Nothing())
            assert most == limits.CALLS_A_CONNECTION["worker"]
        finally:
            for end in (rogue, other):
                await end.close()
            await server.stop()

    asyncio.run(asyncio.wait_for(main(), 30))


@pytest.mark.slow
def test_largest_stack_reaches_the_leader():
    async def main():
        async def serve(caller, order):
            return CommandReply(200, (), order.command.spec.configs[0].data.encode() * 2)

        own = identity_of("m1", "manager")
        server = Grpc().server(lambda: own, lambda *_: None, [Method("Execute", False, False, False, serve)])
        port = await server.start("127.0.0.1:0")
        client = Grpc().client(f"127.0.0.1:{port}", identity_of("m2", "manager"))
        spec = StackSpec(configs=(ConfigSpec(data="x" * limits.STACK_BYTES),))
        try:
            call = client.download("Execute", Order(ApplyStack("shop", spec), "me"))
            await call.connected()
            assert len((await call.read()).body) == 2 * limits.STACK_BYTES
        finally:
            await client.close()
            await server.stop()

    asyncio.run(asyncio.wait_for(main(), 60))


def test_what_managers_answer_fits() -> None:
    """A reply of more than gRPC's own limit of 4 MiB arrives."""

    async def main() -> None:
        async def serve(caller: Subject, requests: AsyncIterator[Up]) -> AsyncIterator[Welcome]:
            yield Welcome("x" * (6 * limits.MIB), 1)

        own = identity_of("m1", "manager")
        server = Grpc().server(lambda: own, lambda *_: None, [Method("Session", True, True, True, serve)])
        port = await server.start("127.0.0.1:0")
        client = Grpc().client(f"127.0.0.1:{port}", identity_of("w1", "worker"))
        call = client.bidirectional("Session")
        await call.connected()
        assert len((await call.read()).session_id) == 6 * limits.MIB < limits.REPLY
        await client.close()
        await server.stop()

    asyncio.run(asyncio.wait_for(main(), 30))


# --- what nodes say --------------------------------------------------------------------------------------------------------
def test_the_pace_of_a_node() -> None:
    pace = claims.Pace(0.0)
    assert pace.spend(limits.UNITS_AT_ONCE, 0.0) == 0
    assert pace.spend(limits.UNITS_A_SECOND, 0.0) == pytest.approx(1.0)
    assert pace.spend(0, 1.0) == 0
    assert pace.spend(limits.UNITS_A_SECOND // 2, 1.5) == 0
    assert pace.spend(limits.UNITS_AT_ONCE + 1, 1e9) > 0, "unused units do not add up without end"


@pytest.mark.parametrize(
    ("said", "taken"),
    [(3.0, 3.0), (1e9, limits.LONGEST_PAUSE_S), (-1.0, 0.0), (float("nan"), 0.0), (float("inf"), 0.0)],
)
def test_a_pause_is_a_number_of_seconds(said: float, taken: float) -> None:
    assert claims.pause(Pausing(said).seconds) == taken


@pytest.mark.parametrize(("said", "taken"), [(240.0, 240.0), (1e9, 300.0), (-1.0, 0.0), (float("nan"), 0.0)])
def test_a_planned_restart_is_limited(said: float, taken: float) -> None:
    assert claims.limit_restart(said) == taken


def test_what_is_within_the_limits_is_taken_as_it_is() -> None:
    about = NodeDescription(hostname="Wörk-1", addresses=("192.0.2.1",), nano_cpus=10**9)
    node: Any = SimpleNamespace(id="n", description=about)
    assert claims.description(about, node, ()) is about
    status = TaskStatus(err="two\nlines\tand a tab")
    assert claims.status(status) is status


# --- Raft's links ------------------------------------------------------------------------------------------------------------
def test_a_link_ends_at_a_frame_that_is_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_links, "RAFT_FRAME", 1000)

    async def main() -> None:
        own, frames = manager_identity("own"), asyncio.Queue[bytes]()
        links, port = raft_links.Tls(), free_port()
        listener = await links.listen(
            "127.0.0.1", port, lambda: own, lambda _: None, lambda frame, _: frames.put_nowait(frame)
        )
        link = await links.connect(f"127.0.0.1:{port}", manager_identity("peer"), "own", lambda _: None)
        link.send(bytes(1000))
        assert len(await frames.get()) == 1000
        link.send(bytes(1001))
        await link.ended()
        assert frames.empty()
        await listener.close()

    asyncio.run(asyncio.wait_for(main(), 20))


def test_frames_for_a_peer_that_takes_none_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_links, "RAFT_BACKLOG", 100_000)
    written: list[int] = []

    class Full:
        def get_write_buffer_size(self) -> int:
            return sum(written)

        def write(self, data: bytes) -> None:
            written.append(len(data))

    async def main() -> None:
        link = raft_links._Outgoing()
        link._transport = Full()  # type: ignore[assignment]  # one whose peer reads nothing
        for _ in range(100):
            link.send(bytes(10_000))

    asyncio.run(main())
    assert 100_000 < sum(written) < 120_000


def test_frames_for_a_peer_that_is_away_are_dropped() -> None:
    async def main() -> None:
        class Nobody:
            async def connect(self, *_: object) -> None:
                raise SwarmError("nobody is there")

        nobody: Any = Nobody()
        transport = PeerTransport(lambda: manager_identity("own"), nobody, 1, lambda _: None, lambda _: None)
        peer = Member(raft_id=2, node_id="peer", addr="127.0.0.1:1")
        for _ in range(limits.RAFT_QUEUED * 3):
            transport.send(peer, b"frame")
        (waiting,) = transport._peers.values()
        assert len(waiting._queue) == limits.RAFT_QUEUED
        waiting.task.cancel()

    asyncio.run(main())


def test_whatever_listens_has_a_gate() -> None:
    """What it accepts would have no limit without one."""
    listening = [p for p in (ROOT / "swarm_agent").rglob("*.py") if "tcp_listener(" in p.read_text()]
    ungated = {p.name for p in listening if not re.search(r"(Gate|HttpServer)\(", p.read_text())}
    assert ungated <= {"connection_limiter.py"}
