"""What swarmctl prints of the outcome of its own change."""

import asyncio
import json

import pytest

from swarm_agent.cli import progress
from swarm_agent.cli.client import AgentUnavailable, Failed
from tests.unit.cli.test_progress import service
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

LOG = {"TaskID": "t1", "Slot": 1, "Node": "host1", "Lines": ["no database\x1b[2J"], "Error": ""}


def respond(state, *services, **more):
    outcome = {"State": state, "Reason": "running", "Message": "" if state == "pending" else f"it {state}"}
    outcome |= {"Service": "", "Services": ["web"], "TaskID": "", "Log": None, **more}
    return {"Services": [{"Reason": "running", "Job": None, **one} for one in services], "Outcome": outcome}


def wait(*responses):
    queue = list(responses)

    def look(query):
        response = queue.pop(0) if len(queue) > 1 else queue[0]
        if isinstance(response, Exception):
            raise response
        if response["Outcome"]["State"] == "pending" and "log" not in query:
            return {**response, "Outcome": {**response["Outcome"], "Log": None}}
        return response

    progress.wait_for_change(look, done="as declared", timeout=60)


def test_log_is_printed_after_a_rollback_has_removed_its_task(capsys):
    failing = respond("pending", service(), Service="web", TaskID="t1", Log=LOG)
    with pytest.raises(Failed, match="it rolled back") as failed:
        wait(failing, failing, respond("pending", Reason="rolling_back"), respond("rolled back"))
    assert failed.value.code == 3
    assert capsys.readouterr().err.splitlines()[-1] == "    | no database\\x1b[2J"


def test_other_services_are_only_a_warning(capsys):
    wait(respond("succeeded", service("web", "converged", 9), service("api", "paused")))
    printed = capsys.readouterr()
    assert printed.out.splitlines() == ["web  converged  9/9", "it succeeded"]
    assert printed.err == "warning: not part of this change: api  paused  4/9\n"


def test_retry_of_another_service_causes_no_timeout(capsys):
    def look(query):
        state = "succeeded" if "retries" in query else "pending"
        return respond(state, service("web", "converged", 9), service("api", "starting"))

    progress.wait_for_change(look, done="as declared", timeout=0)
    assert "not part of this change: api" in capsys.readouterr().err


def test_service_without_a_task_gets_a_warning(capsys):
    wait(respond("succeeded", service("web", "starting", 0, Reason="no_task")))
    assert "web has no task" in capsys.readouterr().err


def test_old_task_that_serves_is_shown():
    assert progress.step_of(service(running=0, Outdated=1)) == "web  updating  0/9 (1 old task still runs)"


def test_only_a_lost_connection_is_tolerated():
    lost = AgentUnavailable("cannot reach swarm-agent")
    wait(lost, respond("pending"), lost, respond("succeeded"))
    with pytest.raises(Failed, match="not found"):
        wait(respond("pending"), Failed("stack shop not found"), respond("succeeded"))


def test_overwritten_deployment_fails(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", json.dumps({"services": {"web": {"image": "web:3"}}}))
        first = asyncio.create_task(s.ctl("deploy", "shop", "--timeout", "30"))
        while s.home.backend.store.stacks.get("shop") is None:
            await asyncio.sleep(0.01)
        spec = (await s.home.get("/services/shop_web"))["Spec"]
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:2"
        await s.home.ask("POST", "/swarm-agent/stacks/shop/deploy", {"Spec": {"Services": [spec]}})
        assert (await first).endswith("superseded by deployment 2, which changed shop_web\nexit 2")

    shop(story)
