"""A short word is a name, and never the beginning of an id, except in Docker's API."""

import pytest

from tests.lib.sim_project import open_project


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with open_project(tmp_path_factory.mktemp("names")) as opened:
        opened.up({"web": {"image": "web:1"}})
        opened.succeed("exec --allow")
        opened.call("POST", "/secrets/create", {"Name": "key", "Data": "eA=="})
        yield opened


def find_id(project, kind):
    (found,) = (
        one for one in project.call("GET", f"/{kind}s") if kind != "network" or one["Name"] == "shop_default"
    )
    return found.get("ID") or found["Id"]


@pytest.mark.parametrize(
    ("kind", "line"),
    [
        *(("task", line) for line in ("exec {} ls", "logs {}", "history {}", "port-forward {} :80")),
        *(("service", line) for line in ("exec {} ls", "exec {}.1 ls", "port-forward {} :80", "cp {}:/a .")),
        *(
            ("service", f"{verb} {{}}")
            for verb in ("logs", "logs web", "why", "plan", "pause", "rollback --to 1")
        ),
        ("node", "whatif lose {}"),
        ("secret", "secret versions {}"),
    ],
)
def test_command_does_not_take_a_short_word_for_an_id(project, kind, line):
    word = find_id(project, kind)[:3]
    output = project.run(line.format(word))
    assert (output.code, output.out) == (2, "")
    assert f" {word}" in output.err
    assert "not found" in output.err or "there is no" in output.err


@pytest.mark.parametrize(("kind", "line"), [("task", "history {}"), ("service", "plan {}")])
def test_long_prefix_is_accepted(project, kind, line):
    project.succeed(line.format(find_id(project, kind)[:8]))


def test_stack_and_module_do_not_attach_to_a_network_by_a_short_prefix(project):
    word = find_id(project, "network")[:3]
    project.write({"web": {"image": "web:1", "networks": [word]}}, networks={word: {"external": True}})
    assert project.run("stack plan --resolve-image never").code == 2
    assert project.apply("swarm_service", name="other", image="web:1", networks=[word])["failed"]


def test_dockers_routes_accept_any_prefix(project):
    for kind in ("service", "task", "node", "secret"):
        id_ = find_id(project, kind)
        assert project.call("GET", f"/{kind}s/{id_[:3]}")["ID"] == id_
    network = find_id(project, "network")
    template = {"ContainerSpec": {"Image": "web:1"}, "Networks": [{"Target": network[:3]}]}
    spec = {"Name": "other", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 0}}}
    id_ = project.call("POST", "/services/create", spec)["ID"]
    assert project.call("GET", "/services/other")["Spec"]["TaskTemplate"]["Networks"][0]["Target"] == network
    project.call("DELETE", f"/services/{id_[:3]}")
