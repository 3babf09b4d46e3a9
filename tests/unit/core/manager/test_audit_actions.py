"""The audit log names an action, whichever client has sent it."""

from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.diagnostics.dashboard.events import summarize_events
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, image, swarmctl, update, with_nodes
from tests.unit.stacks.api.test_stack_history import STACK, deploy_builds
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

SLOW = {"UpdateConfig": {"Parallelism": 1, "Delay": 3600 * 10**9}}


def watch(backend, folder):
    audit = AuditLog(backend.store, folder)
    backend.audited = lambda: list(audit.entries)
    return lambda kind: [one.action for entry in audit.entries for one in entry.changes if one.kind == kind]


async def roll_back(home, name):
    service = await home.get(f"/services/{name}")
    path = f"/services/{name}/update?version={service['Version']['Index']}&rollback=previous"
    assert (await home.ask("POST", path, service["Spec"]))[0] == 200


def test_actions_on_a_service(tmp_path, capsys):
    async def scenario(home):
        with_nodes(home)
        await create(home, {**SPEC, **SLOW})
        list_actions = watch(home.backend, tmp_path)
        forced = {**SPEC, **SLOW, "TaskTemplate": {**SPEC["TaskTemplate"], "ForceUpdate": 1}}
        await update(home, forced)
        await swarmctl(home, capsys, "pause", "web")
        await update(home, forced)
        await update(home, {**forced, "Mode": {"Replicated": {"Replicas": 4}}})
        await update(home, {**image("web:2"), **SLOW})
        await roll_back(home, "web")
        await roll_back(home, "web")
        for command in ("stop", "start"):
            await swarmctl(home, capsys, command, "--detach", "web")
        expected = [
            "restarted",
            "paused",
            "resumed",
            "scaled",
            "",
            *["rolled back"] * 2,
            "stopped",
            "started",
        ]
        assert list_actions("service") == expected
        assert "  restarted service web: TaskTemplate.ForceUpdate" in await swarmctl(home, capsys, "audit")
        events = summarize_events([], home.backend.audited(), {}, 20)
        assert {one.text for one in events} == {one or "updated" for one in expected}

    play(tmp_path, scenario)


def test_rollback_of_a_job(tmp_path):
    async def scenario(home):
        job = {"Mode": {"ReplicatedJob": {}}, "UpdateConfig": None}
        await create(home, {**SPEC, **job})
        list_actions = watch(home.backend, tmp_path)
        await update(home, {**image("web:2"), **job})
        await roll_back(home, "web")
        assert list_actions("service") == ["", "rolled back"]

    play(tmp_path, scenario)


def test_rollback_of_a_stack(shop, tmp_path):  # noqa: F811
    async def scenario(s):
        list_actions = watch(s.home.backend, tmp_path)
        await deploy_builds(s)
        assert (await s.home.ask("POST", f"{STACK}/rollback?to=1"))[0] == 200
        assert list_actions("stack") == ["", "", "rolled back"]
        assert list_actions("service")[-1] == "rolled back"

    shop(scenario)
