"""What projects rely on under ``docker compose`` either works, or is named with its replacement."""

import json

import pytest

from swarm_agent.stacks.compose.advice import list_volume_notes
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack

AWAITS = {"depends_on": {"db": {"condition": "service_completed_successfully"}}}


def read(before=None, build="missing", **services):
    services = {name: {"image": "app", **fields} for name, fields in services.items()}
    text = json.dumps({"services": services, "volumes": {"data": {}}, "networks": {"front": {}}})
    deployed = {spec.name: spec for spec in before.spec.services} if before else {}
    contents = {"/app/compose.yaml": text.encode()}
    return read_stack(
        Sources(files=tuple(contents), contents=contents, build=build, deployed=deployed), "shop"
    )


def list_notes(project):
    return [*project.notes, *list_volume_notes(project.name, project.spec.services, project.fields)]


def get_template(project):
    return project.spec.services[0].task_template


@pytest.mark.parametrize(
    ("db", "web", "condition"),
    [
        ({}, AWAITS, "none"),
        ({}, {"depends_on": ["db"]}, None),
        ({"restart": "on-failure"}, AWAITS, "on-failure"),
        ({"deploy": {"restart_policy": {"max_attempts": 3}}}, AWAITS, "on-failure"),
        ({"deploy": {"mode": "replicated-job"}}, AWAITS, None),
    ],
)
def test_awaited_service_runs_once(db, web, condition):
    policy = get_template(read(db=db, web=web)).restart_policy
    assert (policy and policy.condition) == condition


def test_container_name_and_links_become_aliases():
    project = read(db={"container_name": "pg", "networks": ["default", "front"]}, web={"links": ["db:sql"]})
    assert [one.aliases for one in get_template(project).networks] == [("pg", "sql", "db"), ("pg", "db")]
    assert not project.warnings


def test_link_without_a_dependency_has_a_note_about_the_order():
    project = read(db={}, cache={}, web={"links": ["db:sql", "db", "cache"], "depends_on": ["cache"]})
    notes = [one.text for one in project.notes if one.path == "services.web.links"]
    assert (notes, project.warnings) == (["sets no start order: to wait for db, use depends_on"], ())


def test_hostname_becomes_an_alias_and_stays_one():
    first = read(db={"hostname": "backend"})
    assert get_template(first).networks[0].aliases == ("backend", "db")
    assert read(first, db={"hostname": "backend"}).spec == first.spec
    assert read(read(db={}), db={"hostname": "backend"}).spec == first.spec


@pytest.mark.parametrize("hostname", ["web", "shared", "db-{{.Task.Slot}}"])
def test_ambiguous_hostname_is_no_alias(hostname):
    project = read(db={"hostname": hostname}, web={"hostname": "shared"})
    assert (get_template(project).networks[0].aliases, project.warnings) == (("db",), ())


def test_hostname_of_a_deployed_service_replaces_no_task():
    before = read(db={"hostname": "backend"}, web={"hostname": "backend"})
    project = read(before, db={"hostname": "backend"})
    assert (get_template(project), project.warnings) == (get_template(before), ())


@pytest.mark.parametrize("name", ["db", "shop_db", "web"])
def test_name_that_already_resolves_changes_nothing(name):
    project = read(db={"container_name": name}, web={"links": ["db"]})
    assert project.spec == read(db={}, web={}).spec
    assert bool(project.warnings) == (name == "web")


@pytest.mark.parametrize(
    ("test", "hostname"),
    [
        ("pg_isready -h db", "db"),
        ("curl -f http://db:80/", "db"),
        ("topics --server db:9092", "db"),
        ("pg_isready -U db -d db", None),
        ("psql postgres://db:secret@localhost/db", None),
        ("curl http://db.example.org/", None),
    ],
)
def test_health_check_reaches_own_task_by_name(test, hostname):
    assert get_template(read(db={"healthcheck": {"test": test}})).container_spec.hostname == hostname


def test_built_image_stays_built():
    services = {"web": {"build": "."}, "worker": {}}
    pulled, built = read(**services), read(build="all", **services)
    assert not read(pulled, **services).builds
    again = read(built, **services)
    assert [one.service for one in again.builds] == ["shop_web", "shop_worker"]
    assert (again.spec, again.warnings) == (built.spec, ())
    assert not read(built, web={"build": ".", "pull_policy": "always"}).builds


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        (
            {"volumes": ["data:/data:ro"], "scale": 2},
            "each node has its own volume",
        ),
        ({"healthcheck": {"test": "curl http://db"}, "scale": 2}, "use localhost"),
    ],
)
def test_advice_does_not_fail_strict(fields, advice):
    project = read(db=fields)
    (note,) = list_notes(project)
    assert advice in note.text
    assert not project.warnings


@pytest.mark.parametrize("volumes", [["data:/data"], ["/var/lib/mysql", "/app/node_modules"]])
def test_data_that_the_swarm_keeps_needs_no_advice(volumes):
    project = read(db={"volumes": volumes})
    assert not list_notes(project)
    assert not project.warnings


@pytest.mark.parametrize(("image", "notes"), [("mongo:7", 0), ("etcd:3", 0), ("consul:1", 1)])
def test_members_of_a_cluster_are_not_advised_to_share_files(image, notes):
    spread = {"replicas": 3, "placement": {"max_replicas_per_node": 1}}
    project = read(db={"image": image, "volumes": ["data:/data"], "deploy": spread})
    assert ["pin" in note.text for note in list_notes(project)] == [False] * notes


def test_minor_fields_share_one_warning():
    minor = {"pull_policy": "missing", "cpu_shares": 2, "expose": [80], "ports": ["0.0.0.0::80", "81"]}
    first, second = read(db=minor, web={**minor, "network_mode": "back"}).warnings
    assert first.text.endswith("usually harmless: cpu_shares, pull_policy")
    assert "write networks: [back]" in second.text


def test_deployed_service_gains_no_name_that_would_replace_its_tasks():
    services = {"db": {"container_name": "pg", "healthcheck": {"test": "ping -h db"}}}
    before = read(db={})
    project = read(before, **services)
    assert get_template(project).networks == get_template(before).networks
    assert get_template(project).container_spec.hostname is None
    assert "aliases: [pg]" in str(project.warnings[0])
    first = read(**services)
    assert read(first, **services).spec == first.spec


@pytest.mark.parametrize("empty", [[], ""])
def test_empty_entrypoint_removes_the_images_unless_the_service_runs_with_it(empty):
    db = {"entrypoint": empty, "command": "serve"}
    for project in (read(db=db), read(read(db=db), db=db)):
        container = get_template(project).container_spec
        assert (container.command, container.args, project.notes) == (("",), ("serve",), ())
    for project in (read(read(db={}), db=db), read(db={"entrypoint": empty})):
        assert get_template(project).container_spec.command is None
        assert 'write entrypoint: [""]' in project.notes[0].text
