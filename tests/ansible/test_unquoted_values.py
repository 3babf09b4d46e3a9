"""YAML reads 1.10 as 1.1, so the modules warn about such a value where it becomes text."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _units

from tests.ansible.in_process import Modules
from tests.unit.api.backend_double import play
from tests.unit.api.test_swarmctl_calls import with_nodes

SERVICE = {"name": "web", "image": "registry.test/web", "resolve_image": False}
WEB = {
    "image": "registry.test/web",
    "environment": {"V": 1.10},
    "deploy": {"resources": {"limits": {"cpus": 0.5}}},
}


@pytest.mark.parametrize(
    ("module", "options", "paths"),
    [
        ("swarm_service", {**SERVICE, "labels": {"v": 1.10, "count": 7, "quoted": "1.10"}}, ["labels.v"]),
        ("swarm_service", {**SERVICE, "env": {"V": 1.10}, "limits": {"cpus": 0.5}}, ["env.V"]),
        ("swarm_service", {**SERVICE, "args": ["--version", 1.10, True]}, ["args[1]", "args[2]"]),
        ("swarm_network", {"name": "net", "labels": {"v": 1.10}}, ["labels.v"]),
        ("swarm_config", {"name": "one", "data": 1.10, "labels": {"v": 1.10}}, ["data", "labels.v"]),
        ("swarm_settings", {"labels": {"v": 1.10}}, ["labels.v"]),
        (
            "swarm_stack",
            {"name": "shop", "compose": [{"services": {"web": WEB}}], "resolve_image": "never"},
            ["compose[0].services.web.environment.V"],
        ),
    ],
)
def test_unquoted_value_is_accepted_with_a_warning(tmp_path, capsys, monkeypatch, module, options, paths):
    warnings = []
    monkeypatch.setattr(_units, "warn", warnings.append)
    result = {}

    async def scenario(home):
        with_nodes(home)
        result.update(await Modules(home, capsys).run(module, check=True, **options))

    play(tmp_path, scenario)
    assert not result.get("failed"), result
    assert sorted({text.partition(": put the value in quotes")[0] for text in warnings}) == paths
