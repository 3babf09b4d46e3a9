"""The module swarm_stack rolls back, and reports what the leader decided."""

from swarm_agent.stacks.deployments import history
from tests.ansible.test_credentials import STACK, Modules
from tests.unit.core.api.backend_double import play


def options(image, **more):
    return {**STACK, "compose": [{"services": {"web": {"image": image}}}], **more}


def test_rollback_is_idempotent_and_has_a_check_mode(tmp_path, capsys):
    async def scenario(home):
        run = Modules(home, capsys).run
        for image in ("web:1", "web:2"):
            await run("swarm_stack", **options(image))
        back = {"name": "shop", "state": "rolled_back", "deployment": 1, "detach": True}
        for check in (True, False):
            assert (await run("swarm_stack", check=check, **back))["changes"] == ["update service shop_web"]
        assert not (await run("swarm_stack", **back))["changed"]
        assert (
            "needs state: rolled_back" in (await run("swarm_stack", **options("web:1", deployment=1)))["msg"]
        )

    play(tmp_path, scenario)


def test_resumed_run_reports_the_verdict(tmp_path, capsys):
    async def scenario(home):
        run, backend = Modules(home, capsys).run, home.backend
        given = options("web:1", rollback_on_failure=True, detach=False, wait_timeout=0)
        resume = (await run("swarm_stack", **given))["resume"]
        assert (resume["changed"], resume["deployment"]) == (["shop_web"], 1)
        stack = backend.store.stacks.get("shop")
        backend.put(history.end_latest(stack, "failed", backend.now(), "a cause"))
        assert "1 of stack shop failed: a cause" in (await run("swarm_stack", resume=resume, **given))["msg"]
        backend.put(history.end_latest(stack, "succeeded", backend.now()))
        assert not (await run("swarm_stack", resume=resume, **given)).get("failed")

    play(tmp_path, scenario)
