"""What a node tells of itself is bounded, and may be asked for while it is added to."""

from __future__ import annotations

import threading

import msgspec

from swarm_agent.core.objects.examination import (
    MOST_REMEMBERED,
    MOST_TOLD,
    REMEMBERED_S,
    Examination,
    PathReport,
    Repairs,
    Trouble,
    abridged,
)
from swarm_agent.core.rpc import sizes
from swarm_agent.core.rpc.messages import Examined

ID_LENGTH = 25


def trouble(number: int, code: str = "STATE_DIFFERS") -> Trouble:
    what = "the leader has assigned the task, but this node has not received it"
    return Trouble(code=code, entry=f"task {number:0{ID_LENGTH}}", what=what)


def test_a_node_with_much_to_tell_is_still_heard() -> None:
    told = abridged([*(trouble(n) for n in range(5000)), trouble(1, "ENGINE_AWAY")])
    assert len(told) == MOST_TOLD + 2
    assert (told[-1].code, told[-1].entry) == ("STATE_DIFFERS", f"{5000 - MOST_TOLD} more")
    paths = tuple(PathReport(node_id="n" * ID_LENGTH, latency=0.000123, large=True) for _ in range(5000))
    examined = Examined("r", Examination(clock=1 << 62, troubles=told, paths=paths))
    sizes.check("Examined", "worker", msgspec.msgpack.encode(examined))


def test_repairs_are_remembered_for_an_hour() -> None:
    repairs = Repairs()
    repairs.add(trouble(1), 0)
    repairs.add(trouble(2), 10)
    repairs.add(trouble(1), 20)
    assert [t.what for t in repairs.told(30)] == [trouble(2).what, f"{trouble(1).what} (2 times)"]
    assert len(repairs.told(15 + REMEMBERED_S)) == 1
    for number in range(2 * MOST_REMEMBERED):
        repairs.add(trouble(number), 30)
    assert len(repairs.told(30)) == MOST_REMEMBERED


def test_one_thread_adds_what_another_asks_for() -> None:
    repairs, over = Repairs(), threading.Event()

    def add() -> None:
        number = 0
        while not over.is_set():
            number += 1
            repairs.add(trouble(number), 0)

    thread = threading.Thread(target=add)
    thread.start()
    try:
        for _ in range(2000):
            repairs.told(0)
    finally:
        over.set()
        thread.join()
