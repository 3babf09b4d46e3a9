"""Processes that outlive their containers."""

import asyncio
import errno
import random
import signal

import pytest

from swarm_agent.agent.tasks.strays import LabelledContainer, Strays
from swarm_agent.agent.tasks.survivors import ABANDONED, SurvivorCheck
from swarm_agent.http.client import EngineUnreachable
from swarm_agent.objects.stored.records import ContainerStatus
from tests.lib.fake_engine import FakeEngine, FakeProcesses, Program
from tests.lib.virtual_loop import run

RUNNING = ContainerStatus(container_id="c", pid=7)


class Process:
    """Runs until it gets the signal ``fatal``. ``error``: of each wait."""

    def __init__(self, fatal=signal.SIGTERM, error=None):
        self.fatal, self.error, self.signals, self.ended = fatal, error, [], asyncio.Event()

    async def wait(self, container):
        if self.error:
            raise OSError(self.error, "refused")
        return await self.ended.wait()

    def send_signal(self, container, number):
        self.signals.append(number)
        if number == self.fatal:
            self.ended.set()


async def verify(check, status="exited"):
    found = {"Id": "c", "State": {"Status": status, "Pid": 0, "ExitCode": 0}}
    await check.verify(found, signal.SIGTERM, 10)
    return found["State"]["ExitCode"], found["State"].get("Error")


def test_true_exit_keeps_its_code():
    process = Process()
    process.ended.set()
    assert run(verify(SurvivorCheck(process, RUNNING))) == (0, None)
    assert not process.signals


def test_stopped_survivor_is_never_a_success():
    check = SurvivorCheck(Process(), RUNNING)
    assert [run(verify(check)), run(verify(check))] == [(255, ABANDONED)] * 2


def test_late_report_of_a_created_container_stops_nothing():
    process = Process()
    run(verify(SurvivorCheck(process, RUNNING), "created"))
    assert not process.signals


def test_unkillable_process_is_an_error_and_gets_one_stop_signal():
    async def story():
        process = Process(fatal=None)
        check = SurvivorCheck(process, RUNNING)
        for _ in range(2):
            with pytest.raises(EngineUnreachable, match="process 7 still runs"):
                await verify(check)
        assert process.signals == [signal.SIGTERM, signal.SIGKILL, signal.SIGKILL]

    run(story())


def test_exit_code_is_kept_through_a_shortage_of_files():
    process = Process(error=errno.EMFILE)
    check = SurvivorCheck(process, RUNNING)
    with pytest.raises(EngineUnreachable):
        run(verify(check))
    process.error = None
    process.ended.set()
    assert run(verify(check)) == (0, None)


def test_engine_is_trusted_on_a_kernel_without_pidfds():
    assert run(verify(SurvivorCheck(Process(error=errno.ENOSYS), RUNNING))) == (0, None)


class HangingEngine:
    def __init__(self, method):
        self.hanging, self.methods = method, []

    async def call(self, method, path, **options):
        self.methods.append(method)
        if method == self.hanging:
            await asyncio.Event().wait()
        return {"Id": "c", "State": {"Status": "running", "Pid": 7}}


async def remove_stray(engine, seconds):
    async def release(*_ids):
        pass

    strays = Strays(engine, Process(fatal=None), "cluster", "n", release)
    async with asyncio.timeout(seconds):
        return await strays.remove(LabelledContainer("c", ("stray",), "t", running=True))


def test_hanging_inspection_does_not_prevent_a_removal():
    engine = HangingEngine("GET")
    assert run(remove_stray(engine, 10))
    assert engine.methods == ["GET", "DELETE"]


def test_removal_of_an_unkillable_stray_can_be_cancelled():
    with pytest.raises(TimeoutError):
        run(remove_stray(HangingEngine("DELETE"), 10))


def test_stray_is_killed_before_its_network_is_released():
    async def story():
        engine, released = FakeEngine("host", random.Random(1)), []
        engine.images["web:1"] = Program()
        client = engine.client()
        body = {"Image": "web:1", "Labels": {"swarm-agent.cluster.id": "c"}, "HostConfig": {}}
        await client.call("POST", "/containers/create", query={"name": "stray"}, body=body)
        await client.call("POST", "/containers/stray/start")
        (container,) = engine.running()

        async def release(*_ids):
            released.append(container.running)

        engine.faults.runtime_missing = True
        strays = Strays(client, FakeProcesses(engine), "c", "n", release)
        assert await strays.remove(*await strays.look())
        assert released == [False]

    run(story())
