"""swarm_stack refuses before it builds, and keeps an image whose inputs are unchanged."""

import json
from pathlib import Path
from unittest import mock

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid
from ansible_collections.swarm.cluster.plugins.module_utils._stack_module import build_argument_spec
from ansible_collections.swarm.cluster.plugins.plugin_utils import _builds

from swarm_agent.cli.images import transport
from tests.unit.cli.test_images import LARGE, docker, run  # noqa: F401

REFUSED = "{services: {web: {build: db, secrets: [key]}}, secrets: {key: {external: true}}}"


class DirectTransport(transport.ConnectionTransport):
    def transfer(self, _name, data):
        return data


def prepare(socket, *, is_listed=False, **options):
    """Return the image of the project's service."""
    params = {name: one.get("default") for name, one in build_argument_spec().items()}
    params |= {"name": "shop", "project_dir": ".", "compose": ["compose.yaml"], **options}
    action = mock.Mock(**{"_task.check_mode": False, "_loader.path_dwim": lambda path: Path(path).resolve()})
    with mock.patch.object(_builds, "HostTransport", return_value=DirectTransport(socket)):
        project = json.loads(_builds.prepare_project(action, params, {}, is_listed=is_listed))
    return project["Spec"]["Services"][0]["TaskTemplate"]["ContainerSpec"]["Image"]


def test_refusal_precedes_the_build_and_unchanged_inputs_keep_the_image(run, docker):  # noqa: F811
    def story(swarmctl, _store):
        Path("db").mkdir()
        Path("db/Dockerfile").write_text("FROM scratch\n")
        Path("compose.yaml").write_text("{name: shop, services: {web: {build: db}}}")
        Path("refused.yaml").write_text(REFUSED)
        with pytest.raises(Invalid, match="secret not found"):
            prepare(swarmctl.socket, compose=["refused.yaml"])
        assert not docker.calls("build")
        first = prepare(swarmctl.socket, compose=["refused.yaml"], is_listed=True)
        docker.produce(LARGE)
        assert prepare(swarmctl.socket) == first
        assert prepare(swarmctl.socket, resolve_image="always") != first

    run(story)


def test_only_the_named_service_is_built_and_checked(run, docker):  # noqa: F811
    def story(swarmctl, _store):
        Path("web").mkdir()
        Path("web/Dockerfile").write_text("FROM scratch\n")
        services = "{web: {build: web}, db: {build: absent, secrets: [key]}}"
        Path("compose.yaml").write_text(f"{{services: {services}, secrets: {{key: {{external: true}}}}}}")
        prepare(swarmctl.socket, only=["web"])
        assert len(docker.calls("build")) == 1
        Path("web/file").write_text("new")
        swarmctl("stack", "deploy", "--detach", "--only", "web", "shop")
        assert len(docker.calls("build")) == 2

    run(story)
