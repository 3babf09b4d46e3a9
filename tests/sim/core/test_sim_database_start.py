"""A database without a health check is not ready until it listens."""

import asyncio

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from tests.lib.fake_engine import Program
from tests.sim.stacks.test_sim_finishing import deploy, play
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

SERVER = {"Cmd": ["mariadbd"]}
DB = {"image": "mariadb:11", "volumes": ["data:/var/lib/mysql"]}


def test_database_starts_until_it_listens_and_has_its_name_meanwhile():
    async def story(c):
        db = {**DB, "deploy": {"labels": {"swarm-agent.names": "swarm"}}}
        web = {"image": "web:1", "depends_on": {"db": {"condition": "service_healthy"}}}
        deployment = asyncio.create_task(deploy(c, db=db, web=web))
        await asyncio.sleep(15)
        (task,) = c.tasks("shop_db")
        assert (task.status.state, task.status.cause) == (TaskState.STARTING, Cause.DATABASE_STARTING)
        assert [one.task_id for one in c["m1"].network.view.endpoints if one.starting] == [task.id]
        assert not c.running("shop_web")
        assert (await deployment)["State"] == "succeeded"
        assert [(one.id, one.ready, one.status.cause) for one in c.tasks("shop_db")] == [(task.id, True, "")]

    play(story, mariadb_11=Program(config=SERVER, listens_after_s=20))


def test_server_program_may_finish_without_listening():
    async def story(c):
        assert (await deploy(c, db={**DB, "restart": "no"}))["State"] == "succeeded"
        assert [one.status.state for one in c.tasks("shop_db")] == [TaskState.COMPLETE]

    play(story, mariadb_11=Program(config=SERVER, listens_after_s=20, runs_s=2))
