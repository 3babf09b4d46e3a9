"""Privileged tasks and the host's process ids are for admins, and never for a restricted stack."""

import base64
import json

import pytest

from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.labels.options import DEFAULTS, PID, PRIVILEGED
from tests.unit.access.policy.test_writes import DEPLOY, POLICIES, build_service, build_stack, run
from tests.unit.core.api.backend_double import replace

LABELS = [(PRIVILEGED, "true"), (PID, "host")]


def build_labelled(label, value, **more):
    service = build_service(**more)
    service["Labels"][label] = value
    return service


async def read(swarm, name, declared=None, **service):
    project = {"services": {"web": {"image": "nginx:1", **service}}, "volumes": declared or {}}
    file = json.dumps({"x-swarm-defaults": "recommended", **project}).encode()
    body = {"Files": ["/c"], "Contents": {"/c": base64.b64encode(file).decode()}, "Name": "shop"}
    return await swarm.call(name, "POST", "/swarm-agent/compose", {**body, "Digests": False})


@pytest.mark.parametrize("name", ["admin", "deployer"])
def test_restricted_stack_gets_no_access(tmp_path, name):
    async def story(swarm):
        await swarm.restrict()
        _, project = await read(swarm, name, privileged=True, pid="host")
        assert {PID, PRIVILEGED}.isdisjoint(project["Spec"]["Services"][0]["Labels"])
        assert "".join(project["Warnings"]).count("has no effect in a restricted stack") == 2
        await swarm.deploy(name, build_service())
        for label, value in LABELS:
            service = build_labelled(label, value)
            assert label in await swarm.refuse(name, DEPLOY, build_stack(service))
            assert label in await swarm.refuse(name, swarm.update_target(), service)
            assert label in await swarm.refuse(name, "/services/create", {**service, "Name": "shop_new"})

    run(tmp_path, story)


@pytest.mark.parametrize(("label", "value"), LABELS)
def test_earlier_access_cannot_be_regained(tmp_path, label, value):
    async def story(swarm):
        await swarm.deploy("admin", build_labelled(label, value, replicas=0))
        number = swarm.store.revisions.get(swarm.get().revision_id).number
        policy = {"Policies": {"shop": {"images": "nginx"}}}
        assert label in await swarm.refuse("admin", POLICIES, policy, 400)
        await swarm.deploy("admin", build_service(replicas=0))
        swarm.complete_update()
        await swarm.restrict()
        await swarm.refuse("deployer", "/swarm-agent/stacks/shop/rollback", {})
        await swarm.call("deployer", "POST", f"/swarm-agent/services/shop_web/rollback?to={number}")
        await swarm.call("deployer", "POST", swarm.update_target() + "&rollback=previous", build_service())
        revision = swarm.store.revisions.get(swarm.get().revision_id)
        assert (revision.privileged, revision.host_pid) == (False, False)

    run(tmp_path, story)


def test_policy_is_refused_while_a_privileged_task_runs(tmp_path):
    async def story(swarm):
        await swarm.deploy("admin", build_labelled(PRIVILEGED, "true"))
        for user in "12":  # so that neither spec has the label
            await swarm.post("admin", swarm.update_target(), build_service(User=user))
        policy = {"Policies": {"shop": {"images": "nginx"}}}
        assert "is still updating" in await swarm.refuse("admin", POLICIES, policy, 400)

    run(tmp_path, story)


def test_deployer_learns_only_of_its_own_external_volumes(tmp_path):
    async def story(swarm):
        async def check(name):
            status, response = await read(
                swarm, "deployer", {name: {"external": True}}, volumes=[f"{name}:/v"]
            )
            return status == 200 or response.replace(name, "NAME")

        await swarm.restrict(volumes=["media", "lost"])
        node = next(iter(swarm.store.nodes.all()))
        description = replace(node.description, volumes=("shop_data", "media", "blog_data"))
        swarm.home.backend.put(replace(node, description=description))
        assert (await check("shop_data"), await check("media")) == (True, True)
        assert "no node has the external volume NAME" in await check("lost")
        assert await check("blog_data") == await check("blog_none") == await check("lost")

    run(tmp_path, story)


def test_deployer_keeps_volumes_and_gets_no_login_of_another_stack(tmp_path):
    async def story(swarm):
        async def read_facts(_engine, _image, logins):
            used.extend(logins)
            return ImageFacts(volumes=("/data",))

        used = []
        await swarm.restrict()
        await swarm.deploy("admin", build_service(stack="blog"), stack="blog")
        swarm.home.backend.put(replace(swarm.get("blog_web"), registry_auth="private"))
        swarm.home.backend.read_facts = read_facts
        service = build_labelled(DEFAULTS, "recommended")
        await swarm.deploy("deployer", service)
        assert swarm.get().kept_paths == ("/data",)
        status, _ = await swarm.call("deployer", "POST", DEPLOY, build_stack({**service, "Name": "blog_web"}))
        assert (status >= 400, used) == (True, [])

    run(tmp_path, story)
