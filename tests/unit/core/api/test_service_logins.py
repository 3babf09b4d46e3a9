"""A service's registry credentials go only to the registry that they were given for."""

import pytest

from swarm_agent.core.dispatcher.assignments import assignment
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.registries import header
from swarm_agent.core.objects.stored.records import Task, TaskStatus
from swarm_agent.images.upstream.selection import list_wanted
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.unit.access.policy.test_writes import DEPLOY, build_service, build_stack, run
from tests.unit.core.api.backend_double import replace

A, B = (f"{name}.example/web@sha256:{'0' * 64}" for name in "ab")
LOGIN_A, LOGIN_B = header({"username": "login-a"}), header({"username": "login-b"})


async def deploy(swarm, image, login="", **more):
    body = build_stack({**build_service(Image=image), **more})
    await swarm.post("admin", DEPLOY, {**body, "RegistryAuth": {"shop_web": login}})
    swarm.home.backend.settle()
    return swarm.get().revision_id


def list_sent(swarm, revision_id=""):
    service = swarm.get()
    task = Task(
        id="t", service_id=service.id, service_name="", revision_id=revision_id or service.revision_id
    )
    return [
        login
        for logins in assignment(swarm.store, task, DISPATCHER.assignment_additions).logins.values()
        for login in logins
    ]


@pytest.mark.parametrize("by", ["stack", "service"])
def test_login_does_not_follow_the_image_to_another_registry(tmp_path, by):
    async def story(swarm):
        first = await deploy(swarm, A, LOGIN_A)
        await deploy(swarm, "a.example/other:2")
        assert list_sent(swarm) == [LOGIN_A]
        if by == "stack":
            await deploy(swarm, B)
        else:
            await swarm.post("admin", swarm.update_target(), build_service(Image=B))
        assert (list_sent(swarm), list_sent(swarm, first)) == ([], [LOGIN_A])
        assert list_wanted(swarm.store) == {B: ()}

    run(tmp_path, story)


@pytest.mark.parametrize("by", ["previous", "revision", "stack", "failure"])
def test_rollback_uses_the_login_of_its_registry(tmp_path, by):
    async def story(swarm):
        first = await deploy(swarm, A, LOGIN_A)
        second = await deploy(swarm, B, LOGIN_B, UpdateConfig={"FailureAction": "rollback"})
        assert list_sent(swarm, first) == [LOGIN_A]
        if by == "failure":
            (task,) = (one for one in swarm.store.tasks.all() if one.revision_id == second)
            swarm.home.backend.put(replace(task, status=TaskStatus(state=TaskState.FAILED)))
            swarm.home.backend.settle()
        else:
            targets = {
                "previous": f"{swarm.update_target()}&rollback=previous",
                "revision": "/swarm-agent/services/shop_web/rollback?to=1",
                "stack": "/swarm-agent/stacks/shop/rollback",
            }
            await swarm.post("admin", targets[by], {})
        assert swarm.get().revision_id == first
        assert (list_sent(swarm), list_sent(swarm, second)) == ([LOGIN_A], [LOGIN_B])

    run(tmp_path, story)


def test_long_registry_address_is_rejected(tmp_path):
    async def story(swarm):
        body = {"Server": "a" + "/" * 1000 + "a", "Username": "me", "Password": "hush"}
        assert "at most 512 characters" in await swarm.refuse("admin", "/swarm-agent/logins", body, 400)

    run(tmp_path, story)
