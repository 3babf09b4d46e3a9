"""Commands in tasks: what is refused, and which engine gets the others."""

from __future__ import annotations

import logging
import os
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import EXEC
from swarm_agent.core.objects.stored.records import ContainerStatus, Task, TaskStatus
from tests.unit.core.api.backend_double import NODE_ID, House, play, replace
from tests.unit.core.api.engine_double import Call
from tests.unit.core.api.test_passthrough import SWITCH, Wire, upgrade

CONTAINER, EXEC_ID = "c" * 64, "e" * 64
RUNS = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=CONTAINER))


def a_task(id_: str, node_id: str, status: TaskStatus = RUNS) -> Task:
    return Task(
        id=id_, service_id="s1", service_name="web", revision_id="r1", slot=1, node_id=node_id, status=status
    )


def allow(home: House, value: str = "true") -> None:
    cluster = home.backend.store.cluster
    assert cluster is not None
    home.backend.put(replace(cluster, spec=replace(cluster.spec, labels={EXEC: value})))


def test_it_is_refused_until_the_swarm_allows_it(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.put(a_task("t1", NODE_ID))
        refused = (
            403,
            "running commands in tasks is not allowed in this swarm; to allow it, run swarmctl exec --allow",
        )
        for method, path in (
            ("POST", ""),
            ("POST", f"/{EXEC_ID}/start"),
            ("POST", f"/{EXEC_ID}/resize"),
            ("GET", f"/{EXEC_ID}/json"),
        ):
            assert await home.refusal(method, f"/swarm-agent/tasks/t1/exec{path}", {}) == refused
        allow(home, "false")
        assert await home.refusal("POST", "/swarm-agent/tasks/t1/exec", {}) == refused
        assert home.engine.asked() == []

    play(tmp_path, story)


@pytest.mark.parametrize("node", [NODE_ID, "far"])
def test_the_engine_of_the_tasks_node_answers(
    tmp_path: Path, node: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def story(home: House) -> None:
        async def made(call: Call) -> None:
            assert await call.body() == b'{"Cmd":["ls"],"Env":["KEY=hush"]}'
            await call.whole(
                b'{"Id":"%s"}' % EXEC_ID.encode(), "201 Created", "Content-Type: application/json"
            )

        async def runs(call: Call) -> None:
            assert await call.body() == b"{}"
            await call.say(SWITCH)
            await call.say(b"out: ", await call.reader.readexactly(5))
            call.writer.close()

        home.engine.answers[f"/containers/{CONTAINER}/exec"] = made
        home.engine.answers[f"/exec/{EXEC_ID}/start"] = runs
        home.backend.put(a_task("t1", node))
        allow(home)
        assert await home.ask(
            "POST", "/v1.41/swarm-agent/tasks/t1/exec", {"Cmd": ["ls"], "Env": ["KEY=hush"]}
        ) == (
            201,
            {"Id": EXEC_ID},
        )
        wire = await Wire.to(home, upgrade(f"/swarm-agent/tasks/t1/exec/{EXEC_ID}/start", b"{}"))
        assert b"101 UPGRADED" in await wire.head()
        wire.writer.write(b"typed")
        assert await wire.rest() == b"out: typed"
        await wire.close()
        status, _ = await home.ask("POST", f"/swarm-agent/tasks/t1/exec/{EXEC_ID}/resize?h=40&w=100")
        assert status == 404, "in the engine's words"
        assert home.engine.asked()[-1] == f"POST /exec/{EXEC_ID}/resize?h=40&w=100"
        (said,) = [record.getMessage() for record in caplog.records if "in task" in record.getMessage()]
        assert said.endswith(f"of user {os.getuid()}: ran ls in task web.1.t1 (t1)")
        assert home.backend.store.did == "ran ls in task web.1.t1 (t1)", "for the audit log"
        assert (("engine_of", "far") in home.backend.called) == (node == "far")

    caplog.set_level(logging.INFO)
    play(tmp_path, story)


def test_what_cannot_be_run(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        allow(home)
        home.backend.put(a_task("t1", NODE_ID, TaskStatus(state=TaskState.PENDING)))
        assert await home.refusal("POST", "/swarm-agent/tasks/t1/exec", {}) == (
            409,
            "task t1 has no container: it is pending",
        )
        assert (await home.refusal("POST", "/swarm-agent/tasks/t2/exec", {}))[0] == 404
        status, why = await home.refusal("GET", "/swarm-agent/tasks/t1/exec/..%2F..%2Fimages/json")
        assert (status, why) == (404, "No such exec instance: ../../images")
        assert home.engine.asked() == []

    play(tmp_path, story)


@pytest.mark.parametrize("labels", [{"swarm-agent.exek": "true"}, {EXEC: "yes"}])
def test_a_swarms_labels_are_checked(tmp_path: Path, labels: dict[str, Any]) -> None:
    async def story(home: House) -> None:
        swarm = await home.get("/swarm")
        spec = {**swarm["Spec"], "Labels": labels}
        status, why = await home.refusal("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)
        assert status == 400
        assert "labels with this prefix are swarm-agent.exec, swarm-agent.encrypted" in why

    play(tmp_path, story)
