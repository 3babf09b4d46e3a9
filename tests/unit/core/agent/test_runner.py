"""One task's walk: a scripted controller under the runner, a scripted engine under the controller."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import msgspec
import pytest

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.agent.tasks.container_controller import ContainerController, TaskFailed
from swarm_agent.core.agent.tasks.container_setup import Shared
from swarm_agent.core.agent.tasks.content_store import ContentStore
from swarm_agent.core.agent.tasks.host_ports import HostPorts
from swarm_agent.core.agent.tasks.lease import Lease
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.network.host.engine_networks import CannotMake
from swarm_agent.core.objects.causes.sentences import UNFIT
from swarm_agent.core.objects.enums import TaskState as S
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import ContainerSpec, Limits, Resources, TaskTemplate
from swarm_agent.core.objects.stored.records import (
    ContainerStatus,
    NetworkAddress,
    Revision,
    Task,
    TaskStatus,
)
from tests.lib.fake_engine import FakeEngine, open_containers, watch_engine
from tests.lib.fake_files import FakeFiles
from tests.lib.fake_guard import FakeGuard
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.virtual_loop import run

TASK = Task(
    id="t",
    service_id="s",
    service_name="web",
    revision_id="r",
    slot=1,
    node_id="n",
    status=TaskStatus(state=S.ASSIGNED),
)


class Script:
    """Each operation waits for its cue: ``ok``, or an exception to raise. Without a cue it goes on for ever."""

    def __init__(self, **cues: list[Any]) -> None:
        self.task = TASK
        self.container = ContainerStatus(container_id="c")
        self.ports = ()
        self.exited_at = self.ran_s = None
        self.has_finished = False
        self.addresses = ()
        self.cues = cues
        self.done: list[str] = []
        self.running = False  # though nobody asked for it
        self.deaf = 0  # so many looks at the engine fail
        self._news = asyncio.Event()

    def has_completed_before_stop(self) -> bool:
        return False

    def note_stopped(self) -> None:
        pass

    async def _play(self, name: str) -> None:
        self.done.append(name)
        cues = self.cues.get(name, [])
        if not cues:
            await asyncio.Event().wait()
        cue = cues.pop(0)
        if isinstance(cue, Exception):
            raise cue

    async def prepare(self) -> None:
        await self._play("prepare")

    async def start(self, sick: Callable[[str], None]) -> None:
        self.sick = sick
        await self._play("start")

    async def wait(self, runs: Callable[[str], None]) -> None:
        if not self.cues.get("wait"):
            runs("")
        await self._play("wait")

    async def drain(self, limit_s: Callable[[], float]) -> None:
        self.done.append(f"drain {limit_s():g}")

    async def shutdown(self) -> None:
        await self._play("shutdown")
        self.running = False

    async def remove(self) -> None:
        await self._play("remove")

    async def wipe(self) -> None:
        self.done.append("wipe")

    def poke(self) -> None:
        self.done.append("poke")
        self._news.set()

    async def news(self) -> None:
        self._news.clear()
        await self._news.wait()

    async def runs(self) -> bool:
        if self.deaf:
            self.deaf -= 1
            raise EngineUnreachable("the engine is away")
        return self.running

    async def reconcile(self) -> bool:
        return True

    def let_go(self) -> None:
        self.done.append("let go")


async def walk(script: Script, *aims: S, desired: S = S.RUNNING) -> tuple[Runner, list[tuple[str, str, str]]]:
    """Let the runner go as far as it can, then give it each new aim."""
    seen: list[tuple[str, str, str]] = []
    controller: Any = script
    runner = Runner(
        controller,
        lambda _, status: seen.append((status.state.word, status.message, status.err)),
        lambda: 7,
    )
    runner.desired = desired
    for aim in (None, *aims):
        if aim is not None:
            runner.aim(aim)
        await asyncio.sleep(60)  # virtual
    return runner, seen


OK = "ok"


@pytest.mark.parametrize(
    ("error", "says"),
    [
        (
            OSError(28, "No space left on device"),
            "this node cannot write what the task needs: No space left on device",
        ),
        (OSError(5, "odd"), "a system call for the task failed on this node, see its log: [Errno 5] odd"),
    ],
)
def test_a_write_that_fails(error: OSError, says: str) -> None:
    script = Script(prepare=[error])
    told: list[OSError] = []
    seen: list[tuple[str, str]] = []

    def cannot_write(err: OSError) -> bool:
        assert not [
            state for state, _ in seen if state == "rejected"
        ]  # managers hear of the node's trouble first
        told.append(err)
        return err.errno == 28

    async def story() -> None:
        controller: Any = script
        Runner(
            controller,
            lambda _, status: seen.append((status.state.word, status.err)),
            lambda: 7,
            cannot_write,
        )
        await asyncio.sleep(60)
        assert told == [error]
        assert seen[-1] == ("rejected", says)

    run(story())


def test_a_task_serves_its_connections_before_it_is_stopped() -> None:
    script = Script(prepare=[OK], start=[OK], shutdown=[OK], remove=[OK])

    async def story() -> None:
        runner, _ = await walk(script)
        runner.aim(S.SHUTDOWN, 5 * SECOND)
        await asyncio.sleep(60)
        await runner.close()
        assert script.done == ["prepare", "start", "wait", "drain 5", "shutdown", "remove"]

    run(story())


def test_a_task_that_runs_and_is_stopped() -> None:
    script = Script(prepare=[OK], start=[OK], shutdown=[OK], remove=[OK])

    async def story() -> None:
        runner, seen = await walk(script, S.SHUTDOWN)
        assert seen == [
            ("accepted", "accepted", ""),
            ("preparing", "preparing", ""),
            ("ready", "prepared", ""),
            ("starting", "starting", ""),
            ("running", "started", ""),
            ("shutdown", "shutdown", ""),
        ]
        assert runner.status.container == ContainerStatus(container_id="c")
        assert (runner.status.started_at, runner.status.finished_at) == (7, 7)
        await runner.close()
        assert script.done == ["prepare", "start", "wait", "shutdown", "remove"]

    run(story())


@pytest.mark.parametrize("state", [S.REJECTED, S.ORPHANED])
def test_what_a_leader_judged_while_the_daemon_was_away_is_stopped(state: S) -> None:
    """It had ended as far as anybody knew, and its container ran on for as long as the task was remembered."""
    script = Script(shutdown=[EngineUnreachable("away"), OK])
    script.task = msgspec.structs.replace(TASK, status=TaskStatus(state=state))

    async def story() -> None:
        runner, seen = await walk(script, desired=S.SHUTDOWN)
        assert script.done[:2] == ["shutdown", "shutdown"]
        assert seen == []
        assert runner.status.state == state
        await runner.detach()

    run(story())


def test_what_was_wrong_while_the_engine_was_away_is_forgotten_when_it_is_back() -> None:
    script = Script(prepare=[OK], start=[OK], wait=[EngineUnreachable("the engine is away")])

    async def story() -> None:
        _, seen = await walk(script)
        assert [state for state, _, _ in seen[-3:]] == ["running"] * 3
        assert [err for _, _, err in seen[-3:]] == ["", "the engine is away", ""]

    run(story())


@pytest.mark.parametrize("poked", [True, False], ids=["told", "found at a start"])
def test_what_runs_after_its_task_ended_is_stopped(*, poked: bool) -> None:
    """``docker restart``: the task has failed and has a successor."""

    async def story() -> None:
        script = Script(prepare=[OK], start=[OK], wait=[TaskFailed("ended", 1)], shutdown=[OK, OK])
        script.deaf = 3
        if not poked:
            script.running = True
        runner, seen = await walk(script)
        assert seen[-1][0] == "failed"
        told = len(seen)
        if poked:
            assert "shutdown" not in script.done
            script.running, script.deaf = True, 3
            runner.poke()
            await asyncio.sleep(5)
        assert "shutdown" in script.done
        assert len(seen) == told, "the task was over before"
        await runner.detach()

    run(story())


def test_a_prepared_task_that_somebody_else_starts_is_stopped_and_replaced() -> None:
    async def story() -> None:
        script = Script(prepare=[OK], shutdown=[OK])
        runner, seen = await walk(script, desired=S.READY)
        assert seen[-1][0] == "ready"
        script.running = True
        runner.poke()
        await asyncio.sleep(1)
        assert script.done[-2:] == ["shutdown", "wipe"]
        assert (seen[-1][0], "started outside the swarm" in seen[-1][2]) == ("rejected", True)
        await runner.detach()

    run(story())


def test_a_task_waits_where_it_is_wanted() -> None:
    script = Script(prepare=[OK], start=[OK])

    async def story() -> None:
        runner, seen = await walk(script, desired=S.READY)
        assert seen[-1][0] == "ready"
        runner.aim(S.RUNNING)
        runner.aim(S.READY)  # an old message
        await asyncio.sleep(60)
        assert seen[-1][0] == "running"
        await runner.detach()
        assert script.done == ["prepare", "start", "wait", "let go"], "the container goes on"

    run(story())


@pytest.mark.parametrize(
    ("cues", "end"),
    [
        ({"prepare": [EngineError(404, "No such image: x:1")]}, ("rejected", "preparing", "No such image: x:1")),
        ({"prepare": [OK], "start": [EngineError(400, "bad command")], "shutdown": [EngineUnreachable("away"), OK]}, ("failed", "starting", "bad command")),
        ({"prepare": [OK], "start": [OK], "wait": [TaskFailed("task: non-zero exit (3)", 3)]}, ("failed", "started", "task: non-zero exit (3)")),
        ({"prepare": [CannotMake("no such network here")]}, ("rejected", UNFIT, "no such network here")),
        ({"prepare": [OK], "start": [OK], "wait": [OK]}, ("complete", "finished", "")),
        ({"prepare": [ValueError("a bug")]}, ("rejected", "preparing", "internal error on this node, see its log: ValueError('a bug')")),
    ],
)  # fmt: skip
def test_how_a_task_ends(cues: dict[str, list[Any]], end: tuple[str, str, str]) -> None:
    async def story() -> None:
        script = Script(**cues)
        runner, seen = await walk(script)
        assert seen[-1] == end
        assert runner.status.state.terminal
        wiped = script.done[-1] == "wipe"
        assert wiped or end[0] == "complete", "wherever it failed, its secrets go"
        await runner.detach()

    run(story())


@pytest.mark.parametrize(
    ("error", "codes"),
    [
        (CannotMake("no such network here"), ("node_unfit", "")),
        (TaskFailed("killed").with_cause("out_of_memory"), ("", "out_of_memory")),
        (EngineError(400, "bad command"), ("", "")),
    ],
)
def test_failure_has_cause_codes(error, codes):
    async def story():
        runner, _ = await walk(Script(prepare=[error]))
        assert (runner.status.message_code, runner.status.err_code) == codes
        await runner.detach()

    run(story())


def test_cause_codes_last_as_long_as_their_sentences():
    async def story():
        script = Script(prepare=[OK])
        runner, _ = await walk(script)
        script.report_detail("stalled", "pull_stalled")
        assert (runner.status.message, runner.status.message_code) == ("starting; stalled", "pull_stalled")
        script.report_detail("")
        assert runner.status.message_code == ""
        script.sick("it fails")
        script.report_not_listening("no port")
        script.report_detail("a warning")
        assert (runner.status.message_code, runner.status.err_code) == ("not_listening", "check_failed")
        script.sick("")
        assert runner.status.err_code == ""
        await runner.detach()

    run(story())


def test_an_engine_that_is_away_is_waited_for() -> None:
    async def story() -> None:
        trouble = EngineUnreachable("cannot reach the Docker Engine")
        runner, seen = await walk(
            Script(prepare=[trouble, trouble, OK], start=[OK], remove=[trouble, OK], shutdown=[trouble, OK])
        )
        assert seen[2:4] == [
            ("preparing", "preparing", "cannot reach the Docker Engine"),
            ("ready", "prepared", ""),
        ]
        runner.aim(S.SHUTDOWN)
        await asyncio.sleep(60)
        assert [s[0] for s in seen[-2:]] == ["running", "shutdown"]
        await runner.close()

    run(story())


def test_a_stop_ends_what_is_under_way() -> None:
    """A pull that hangs must not keep a task alive that nobody wants."""

    async def story() -> None:
        script = Script(shutdown=[OK])
        runner, seen = await walk(script, S.SHUTDOWN)
        assert script.done == ["prepare", "shutdown"], "in this order"
        assert seen[-1][0] == "shutdown"
        await runner.detach()

    run(story())


# --- the controller ---------------------------------------------------------------------------------------------------------
async def _none() -> AsyncIterator[bytes]:
    yield b""


class ScriptedEngine:
    """Container states in order; the last one stays."""

    def __init__(self, *states: dict[str, Any]) -> None:
        self.states = [*states]
        self.calls: list[str] = []

    async def call(self, method: str, path: str, **more: Any) -> Any:
        self.calls.append(f"{method} {path.rsplit('/', 1)[-1]}")
        if path.endswith("/json"):
            state = self.states.pop(0) if len(self.states) > 1 else self.states[0]
            return {"Id": "c", "State": state, "NetworkSettings": {"Networks": state.get("Networks")}}
        return None

    @contextlib.asynccontextmanager
    async def stream(
        self, method: str, path: str, *, query: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None
    ) -> AsyncIterator[AsyncIterator[bytes]]:  # fmt: skip
        assert not path, "the controller streams nothing"
        yield _none()


def controller(
    *states: dict[str, Any], task: Task = TASK, network: FakeNodeNetwork | None = None
) -> tuple[ContainerController, ScriptedEngine]:
    engine = ScriptedEngine(*states)
    guard = FakeGuard(FakeEngine("other", random.Random(1)), lambda: 0.0)
    lease = Lease(open_containers(engine), guard, lambda: 0.0)  # for tasks that need none
    contents = ContentStore("n", FakeFiles(), ())
    ports = HostPorts(lambda protocol, port: True)
    net = network or FakeNodeNetwork()
    shared = Shared(
        engine,
        net,
        Images(engine),
        asyncio.Semaphore(1),
        contents,
        lease,
        ports,
        *watch_engine(engine),
        hooks=(),
    )
    template = TaskTemplate(container_spec=ContainerSpec(image="a"))
    return ContainerController(shared, task, Revision(id="r", service_id="s", template=template), {}), engine


CREATED = {"Status": "created", "Running": False}
EXITED = {"Status": "exited", "Running": False}
RUNNING = {"Status": "running", "Running": True}


def healthy(word: str, base: dict[str, Any] = RUNNING) -> dict[str, Any]:
    return {**base, "Health": {"Status": word}}


@pytest.mark.parametrize("end", [{**EXITED, "ExitCode": 0}, {**EXITED, "ExitCode": 3}])
def test_a_container_that_ends_at_once_was_started(end: dict[str, Any]) -> None:
    async def story() -> None:
        ours, engine = controller(CREATED, end)
        await ours.start()
        assert engine.calls == ["GET json", "POST start", "GET json"]
        if end["ExitCode"]:
            with pytest.raises(TaskFailed, match=r"task: non-zero exit \(3\)"):
                await ours.wait()
        else:
            await ours.wait()

    run(story())


@pytest.mark.parametrize(("is_poked", "inspections"), [(False, 2), (True, 3)])
def test_wait_takes_the_inspection_of_the_start_unless_there_is_news(is_poked, inspections):
    async def story():
        ours, engine = controller(CREATED, RUNNING)
        await ours.start()
        if is_poked:
            ours.poke()
        waiting = asyncio.create_task(ours.wait())
        await asyncio.sleep(60)
        assert engine.calls.count("GET json") == inspections
        waiting.cancel()

    run(story())


def on(*networks: str) -> dict[str, Any]:
    """Running, with ends on these of the engine's networks."""
    return {**RUNNING, "Networks": {name: {"EndpointID": f"end-of-{name}"} for name in networks}}


CONNECTED = msgspec.structs.replace(
    TASK,
    node_address="10.240.4.9",
    networks=(NetworkAddress(network_id="app", address="10.0.1.2/24"),),
)


@pytest.mark.parametrize("lost", ["app", "swarm-app", ""])
def test_a_task_that_lost_a_network_for_good_ends(lost: str) -> None:
    """Its link, or the engine's own word for it; one that loses nothing goes on."""

    async def story() -> None:
        network = FakeNodeNetwork()
        now = on("swarm_node") if lost == "swarm-app" else on("swarm_node", "swarm-app")
        ours, engine = controller(on("swarm_node", "swarm-app"), now, task=CONNECTED, network=network)
        waiting = asyncio.create_task(ours.wait())
        await asyncio.sleep(60)
        assert not waiting.done()
        if lost == "app":
            network.lost = {"app"}
        ours.poke()
        await asyncio.sleep(0.9)
        assert not waiting.done(), "it may just be ending"
        await asyncio.sleep(1)
        assert ("POST stop" in engine.calls) == waiting.done() == bool(lost)
        if lost:
            with pytest.raises(TaskFailed, match="swarm-app"):
                await waiting
        waiting.cancel()

    run(story())


def test_a_container_that_loses_its_networks_by_ending_has_ended() -> None:
    async def story() -> None:
        ours, engine = controller(on(), {**EXITED, "ExitCode": 3}, task=CONNECTED)
        with pytest.raises(TaskFailed, match=r"task: non-zero exit \(3\)"):
            await ours.wait()
        assert "POST stop" not in engine.calls

    run(story())


def test_what_is_wrong_with_its_networks_is_said_while_it_lasts() -> None:
    async def story() -> None:
        network = FakeNodeNetwork()
        network.troubles = {"app": "app is broken", "other": "other is broken"}
        ours, _ = controller(on("swarm_node", "swarm-app"), task=CONNECTED, network=network)
        said: list[str] = []
        waiting = asyncio.create_task(ours.wait(said.append))
        await asyncio.sleep(1)
        network.troubles = {}
        ours.poke()
        await asyncio.sleep(1)
        assert said == ["app is broken", ""]
        waiting.cancel()

    run(story())


def test_an_exit_with_an_error_of_the_engine() -> None:
    async def story() -> None:
        ours, _ = controller({**EXITED, "ExitCode": 0, "Error": "OCI runtime"})
        with pytest.raises(TaskFailed, match=r"task: non-zero exit \(0\): OCI runtime"):
            await ours.wait()

    run(story())


def test_a_health_check_gates_the_start() -> None:
    async def story() -> None:
        ours, _ = controller(healthy("starting"), healthy("starting"), healthy("healthy"))
        started = asyncio.create_task(ours.start())
        await asyncio.sleep(60)
        assert not started.done()
        ours.poke()
        await started

    run(story())


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (healthy("unhealthy"), "^dockerexec: unhealthy container"),
        (healthy("starting", {**EXITED, "ExitCode": 2}), r"task: non-zero exit \(2\)"),
    ],
)
def test_a_start_that_never_becomes_healthy(state: dict[str, Any], text: str) -> None:
    async def story() -> None:
        ours, _ = controller(state)
        with pytest.raises(TaskFailed, match=text):
            await ours.start()

    run(story())


def check(code: int, output: str, word: str = "starting") -> dict[str, Any]:
    return {**RUNNING, "Health": {"Status": word, "Log": [{"ExitCode": code, "Output": output}]}}


def test_what_a_failing_health_check_says_is_told() -> None:
    async def story() -> None:
        missing = 'OCI runtime exec failed: exec: "true":\n not found'
        ours, engine = controller(healthy("starting"))
        said: list[str] = []
        started = asyncio.create_task(ours.start(said.append))
        await asyncio.sleep(60)
        engine.states = [healthy("starting"), check(-1, missing)]
        ours.poke()  # by an event of the check, which has no result yet
        await asyncio.sleep(2)
        assert said == ["", 'the health check fails: OCI runtime exec failed: exec: "true": not found']
        for number in range(30):
            engine.states = [check(1, f"try {number}" + "." * 1000)]
            ours.poke()
            await asyncio.sleep(1)
        assert 3 <= len(said) <= 5, "what changes all the time is not told each time"
        assert said[-1].startswith("the health check fails (exit code 1): ...")
        assert len(said[-1]) < 400
        engine.states = [check(0, "")]
        ours.poke()
        await asyncio.sleep(1)
        assert said[-1] == ""
        engine.states = [check(1, "no answer", "unhealthy")]
        ours.poke()
        with pytest.raises(
            TaskFailed, match=r"unhealthy container: the health check fails \(exit code 1\): no answer"
        ):
            await started

    run(story())


@pytest.mark.parametrize(
    ("limits", "text"),
    [(None, "out of memory"), (Limits(memory_bytes=64 << 20), "out of memory, its limit is 64 MiB")],
)
def test_a_container_without_memory(limits: Limits | None, text: str) -> None:
    async def story() -> None:
        ours, _ = controller({**EXITED, "ExitCode": 137, "OOMKilled": True})
        template = TaskTemplate(resources=Resources(limits=limits))
        ours.revision = msgspec.structs.replace(ours.revision, template=template)
        with pytest.raises(TaskFailed) as failure:
            await ours.wait()
        assert str(failure.value) == f"task: non-zero exit (137): {text}"
        assert failure.value.cause_code == "out_of_memory"

    run(story())


def test_a_container_somebody_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        ours, engine = controller(RUNNING)

        async def gone(method: str, path: str, **more: Any) -> Any:
            raise EngineError(404, "No such container")

        monkeypatch.setattr(engine, "call", gone)
        with pytest.raises(TaskFailed, match=r"container web\.1\.t was removed"):
            await ours.wait()
        await ours.shutdown()
        await ours.remove()

    run(story())
