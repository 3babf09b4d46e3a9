"""Relative devices, steps of pre_start, and capitals in a project's name."""

import json
import re
from pathlib import Path

import pytest

from swarm_agent.stacks.compose.relative.paths import list_paths
from swarm_agent.stacks.compose.rewrites.pre_start import INHERITED, OWN
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack
from swarm_agent.stacks.compose.validation import check_project

WEB = {"image": "web:1", "volumes": ["media:/data"]}
MIGRATE = {"command": "migrate --all"}
DEPENDS_ON = "swarm-agent.depends-on"


def read(web=WEB, volume=None, name="shop", others=None, **known):
    text = json.dumps(
        {"name": name, "services": {"web": web, **(others or {})}, "volumes": {"media": volume}}
    )
    project = read_stack(Sources(files=("/p/c.yml",), contents={"/p/c.yml": text.encode()}, **known))
    check_project(project)
    return project


def bind(device, flags="bind"):
    return {"driver": "local", "driver_opts": {"type": "none", "o": flags, "device": device}}


def list_deployed(project):
    return {spec.name: spec for spec in project.spec.services}


@pytest.mark.parametrize(("device", "flags"), [("./media", "bind"), ("media/", "ro,rbind")])
def test_relative_device_is_a_relative_mount(device, flags):
    (path,) = list_paths(read(volume=bind(device, flags)), "/p")
    assert (str(path), path.is_writable) == ("./media", flags == "bind")


@pytest.mark.parametrize("volume", [bind("/srv"), bind("tmpfs", "size=1m"), bind("a") | {"driver": "other"}])
def test_other_device_stays_a_volume(volume):
    assert list_paths(read(volume=volume), "/p") == []


def test_existing_volume_keeps_its_relative_device():
    for known in ({"deployed": list_deployed(read())}, {"volumes": frozenset({"shop_media"})}):
        project = read(volume=bind("./media"), **known)
        assert (list_paths(project, "/p"), project.warnings) == ([], ())
        assert any("keeps using its directory on the server" in note.text for note in project.notes)


def test_deployed_mount_stays_when_the_volume_appears():
    first = read(volume=bind("./media"))
    later = read(volume=bind("./media"), deployed=list_deployed(first), volumes=frozenset({"shop_media"}))
    assert later.spec == first.spec


def test_steps_become_jobs_that_run_in_order():
    steps = [MIGRATE | {"environment": ["B=step"]}, {"image": "seed:1", "user": "1"}]
    own = {"environment": {"A": "a", "B": "b"}, "entrypoint": "serve", "ports": ["80:80"], "user": "9"}
    own |= {"depends_on": ["db"], "networks": {"default": {"aliases": ["www"]}}, "pre_start": steps}
    project = read(WEB | own, others={"db": {"image": "db:1"}})
    web, first, second, _ = project.spec.services
    assert [one.labels[DEPENDS_ON] for one in (first, second, web)] == [
        "db:started",
        "db:started, web-pre-start:completed",
        "db:started, web-pre-start-2:completed",
    ]
    assert [
        (one.image, one.command, one.args, one.env, one.user, one.mounts[0].source)
        for one in (first.task_template.container_spec, second.task_template.container_spec)
    ] == [
        ("web:1", None, ("migrate", "--all"), ("A=a", "B=step"), "9", "shop_media"),
        ("seed:1", None, None, ("A=a", "B=b"), "1", "shop_media"),
    ]
    assert (first.endpoint_spec.ports, first.task_template.networks[0].aliases) == (None, ("web-pre-start",))
    assert (first.task_template.restart_policy.condition, project.warnings) == ("none", ())


@pytest.mark.parametrize("image", [{}, {"image": "web:1"}])
def test_step_of_a_built_service_uses_its_build(image):
    web, job = read({"build": ".", "pre_start": [MIGRATE]} | image, build="all").builds
    assert (job.service, job.options) == ("shop_web-pre-start", web.options)


def test_service_without_replicas_runs_no_step():
    assert list(list_deployed(read(WEB | {"scale": 0, "pre_start": [MIGRATE]}))) == ["shop_web"]


@pytest.mark.parametrize("more", [{"others": {"web-pre-start": WEB}}, {"name": "s" * 55}])
def test_step_without_a_usable_name_gets_a_warning(more):
    (warning,) = read(WEB | {"pre_start": [MIGRATE]}, **more).warnings
    assert warning.path == "services.web.pre_start"


def test_capital_in_a_new_name_gets_a_warning():
    project = read(name="Notes", volumes=frozenset({"notes_media", "notes_other"}))
    assert (project.name, project.warnings) == ("Notes", ())
    assert "starts without the data in notes_media." in project.cautions[0].text
    assert "calls this project notes" in read(name="Notes").cautions[0].text


def test_stack_with_its_own_data_is_not_advised_to_change_its_name():
    assert not read(name="Notes", volumes=frozenset({"notes_media", "Notes_media"})).cautions
    assert not read(name="Notes", deployed=list_deployed(read(name="Notes"))).cautions


@pytest.mark.parametrize("more", [{"policies": frozenset({"shop"})}, {"volume": {"name": "m{{.Task.Slot}}"}}])
def test_step_that_a_job_cannot_replace_gets_a_warning(more):
    project = read(WEB | {"pre_start": [MIGRATE]}, **more)
    assert list(list_deployed(project)) == ["shop_web"]
    assert [one.path for one in project.warnings] == ["services.web.pre_start"]


def test_step_gets_a_warning_about_an_anonymous_volume():
    (warning,) = read(WEB | {"volumes": ["/data"], "pre_start": [MIGRATE]}).warnings
    assert "do not share the anonymous volume at /data" in warning.text


def test_each_field_of_a_service_is_inherited_or_not():
    reference = (Path(__file__).parents[4] / "docs/reference/compose.md").read_text()
    fields = re.findall(r"\w+", reference.split("## services.NAME\n\n")[1].partition("\n")[0])
    assert sorted((*INHERITED, *OWN)) == fields


def test_step_keeps_the_protections_of_its_service():
    labels = {"swarm-agent-socket": "discovery", "swarm-agent.logs": "engine", "traefik.enable": True}
    labels["swarm-agent.placement.affinity"] = "service!=web, service!=vault, service==db"
    resources = {"limits": {"memory": "1g", "pids": 9}, "reservations": {"memory": "1g"}}
    web = {"image": "web:1", "volumes": ["/var/run/docker.sock:/var/run/docker.sock"], "user": "9"}
    web |= {"read_only": True, "cap_drop": ["ALL"], "security_opt": ["no-new-privileges"]}
    steps = [MIGRATE, MIGRATE | {"user": "root", "cap_add": ["CHOWN"], "read_only": False, "mem_limit": "2g"}]
    project = read(web | {"deploy": {"labels": labels, "resources": resources}, "pre_start": steps})
    _, first, second = project.spec.services
    assert [
        (one.user, one.read_only, one.capability_add, one.capability_drop, one.privileges.no_new_privileges)
        for one in (first.task_template.container_spec, second.task_template.container_spec)
    ] == [("9", True, None, ("ALL",), True), ("root", False, ("CAP_CHOWN",), ("ALL",), True)]
    assert [
        (one.limits.memory_bytes >> 30, one.limits.pids, one.reservations)
        for one in (first.task_template.resources, second.task_template.resources)
    ] == [(1, 9, None), (2, 9, None)]
    assert [first.labels.get(name) for name in labels] == ["discovery", "engine", None, "service!=vault"]
