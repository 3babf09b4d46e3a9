"""The gauge of hosts that may be lost: who counts, when, and what."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.conditions import MANAGER_FAILED
from swarm_agent.core.store import Store
from swarm_agent.diagnostics.metrics import losses
from swarm_agent.diagnostics.metrics.losses import LossCount, Losses, counting_manager
from tests.lib.direct_log import make_conditions
from tests.lib.model_cluster import ModelCluster


def cluster(managers: int, workers: int) -> ModelCluster:
    """Managers m1.. and workers w1.., all well."""
    made = ModelCluster.of(*(f"m{n + 1}" for n in range(managers)), *(f"w{n + 1}" for n in range(workers)))
    for n in range(managers):
        made.write(msgspec.structs.replace(made.node(f"m{n + 1}"), role="manager"))
    made.settle()
    return made


def manager(model: ModelCluster, node_id: str, leader: str = "m1") -> Any:
    return SimpleNamespace(
        store=model.store,
        settings=SimpleNamespace(node_id=node_id),
        replica=SimpleNamespace(
            status=SimpleNamespace(leader=SimpleNamespace(node_id=leader) if leader else None),
            now=lambda: model.now,
        ),
    )


async def counted(found: Losses, by: Any) -> LossCount | None:
    """What is known once a count that is due has ended."""
    found.count(by)
    if found._counting is not None:
        await found._counting
    return found.count(by)


class Forecast:
    """In place of the process: one host does harm, or ``trouble`` is raised."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked = 0
        self.clock = 0.0
        self.takes = 0.0
        self.trouble: Exception | None = None
        monkeypatch.setattr(losses, "forecast", self.answer)

    async def answer(self, store: Store, now: int, questions: tuple[object, ...], cores: int) -> bytes:
        self.asked += 1
        self.clock += self.takes
        if self.trouble is not None:
            raise self.trouble
        return msgspec.json.encode([{"Harm": n == 0, "Lost": []} for n in range(len(questions))])


def test_one_manager_counts_and_not_the_leader() -> None:
    model = cluster(3, 1)
    assert [counting_manager(model.store, leader) for leader in ("m1", "m2", "m3")] == ["m2", "m1", "m1"]
    model.set_node("m2", state=NodeState.DOWN)
    assert counting_manager(model.store, "m1") == "m3"
    about = msgspec.structs.replace(
        model.node("m3").description, conditions=make_conditions(MANAGER_FAILED, "disk: full")
    )
    model.write(msgspec.structs.replace(model.node("m3"), description=about))
    assert counting_manager(model.store, "m1") == "m1", "nobody else can"


def test_the_swarm_itself_is_asked() -> None:
    """With two managers, neither may be lost; a host that is down cannot be."""

    async def main() -> None:
        model = cluster(2, 3)
        model.set_node("w3", state=NodeState.DOWN)
        assert await counted(Losses(), manager(model, "m2")) == LossCount(harmless=2, up=4)

    asyncio.run(main())


def test_it_is_counted_once_a_minute_if_the_state_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        forecast, model = Forecast(monkeypatch), cluster(3, 1)
        found, follower = Losses(lambda: forecast.clock), manager(model, "m2")
        assert found.count(follower) is None, "not known yet"
        assert await counted(found, follower) == LossCount(3, 4)
        forecast.clock = 1000.0
        await counted(found, follower)
        assert forecast.asked == 1, "nothing has changed"
        model.add_node("w2")
        assert await counted(found, follower) == LossCount(4, 5)
        model.add_node("w3")
        forecast.clock += losses.RECOUNT_S - 1
        assert await counted(found, follower) == LossCount(4, 5), (
            "the old count stays until there is a new one"
        )
        forecast.clock += 1
        assert await counted(found, follower) == LossCount(5, 6)
        assert forecast.asked == 3

    asyncio.run(main())


def test_a_count_that_takes_long_comes_less_often(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        forecast, model = Forecast(monkeypatch), cluster(3, 1)
        found, follower = Losses(lambda: forecast.clock), manager(model, "m2")
        forecast.takes, forecast.trouble = 300.0, HttpError(503, "no answer")
        assert await counted(found, follower) is None
        forecast.clock, forecast.trouble = 2999.0, None
        assert await counted(found, follower) is None
        forecast.clock = 3000.0
        assert await counted(found, follower) == LossCount(3, 4)

    asyncio.run(main())


def test_others_say_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        forecast, model = Forecast(monkeypatch), cluster(3, 1)
        found = Losses()
        for other in (manager(model, "m1"), manager(model, "m3"), manager(model, "m2", leader="")):
            assert await counted(found, other) is None
        assert forecast.asked == 0
        assert await counted(found, manager(model, "m2")) is not None
        assert found.count(manager(model, "m2", leader="m2")) is None, "it leads now, so another counts"

    asyncio.run(main())


def test_a_count_ends_with_the_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        asked, ended = asyncio.Event(), asyncio.Event()

        async def never(*_: object) -> bytes:
            asked.set()
            try:
                return await asyncio.Future[bytes]()
            finally:
                ended.set()

        monkeypatch.setattr(losses, "forecast", never)
        found = Losses()
        found.count(manager(cluster(3, 0), "m2"))
        await asked.wait()
        await found.close()
        assert ended.is_set()

    asyncio.run(main())
