"""The agent's configuration as the role writes it: what the agent reads is what the variables say."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import jinja2
import yaml
from ansible.module_utils.parsing.convert_bool import boolean
from ansible_collections.swarm.cluster.plugins.filter.swarm_implied import derive_implied

from swarm_agent.core.config import AgentConfig
from swarm_agent.core.objects.stored.records import Generic
from tests.lib.stored_forms import load_config

ROLE = Path(__file__).parents[2] / "collections/ansible_collections/swarm/cluster/roles/swarm_agent"


def written(
    tmp_path: Path, *, moved_to: str = "", address: str = "10.0.0.8", **variables: Any
) -> tuple[str, AgentConfig]:
    """``moved_to``: the address in the present file; ``address``: that of the running member."""
    environment = jinja2.Environment(trim_blocks=True, undefined=jinja2.StrictUndefined)
    environment.filters["to_json"] = json.dumps
    environment.filters["bool"] = boolean
    values = yaml.safe_load((ROLE / "defaults/main.yml").read_text()) | derive_implied({}, {}) | variables
    values["swarm_agent_keys"] = {"timing": values["swarm_agent_timing"], "rpc_port": 2378}
    swarm = {"address": address} if address else {}
    values["ansible_facts"] = {"cluster_host": {"moved_to": moved_to, "swarm": swarm}}
    text = environment.from_string((ROLE / "templates/agent.toml.j2").read_text()).render(values)
    file = tmp_path / "agent.toml"
    file.write_text(text)
    return text, load_config(file, must_exist=True)


def test_what_is_not_set_is_not_written(tmp_path: Path) -> None:
    text, config = written(tmp_path)
    assert config == AgentConfig()
    for key in ("advertise_addr", "feature_level", "generic_resources", "volume", "source_guard"):
        assert key not in text


def test_source_guard_is_written(tmp_path):
    assert written(tmp_path, swarm_source_guard="yes")[1].source_guard
    assert written(tmp_path, swarm_source_guard="no")[1].source_guard is False


def test_the_address_of_a_host_that_has_moved_stays_until_it_moves_again(tmp_path: Path) -> None:
    assert written(tmp_path, moved_to="10.0.0.8")[1].advertise_addr == "10.0.0.8"
    assert written(tmp_path, moved_to="10.0.0.7")[1].advertise_addr == ""
    assert written(tmp_path, moved_to="10.0.0.8", address="")[1].advertise_addr == ""
    stated = written(tmp_path, moved_to="10.0.0.8", swarm_agent_advertise_addr="10.0.0.9")[1]
    assert stated.advertise_addr == "10.0.0.9"


def test_what_is_set_is_read_by_the_agent(tmp_path: Path) -> None:
    _, config = written(
        tmp_path,
        swarm_agent_advertise_addr="10.0.0.9",
        swarm_agent_feature_level=15,
        swarm_agent_generic_resources={"license": 3, "gpu": ["/dev/nvidia0", "/dev/nvidia1"]},
    )
    assert (config.advertise_addr, config.level) == ("10.0.0.9", 15)
    assert config.generic == (
        Generic(kind="gpu", name="/dev/nvidia0"),
        Generic(kind="gpu", name="/dev/nvidia1"),
        Generic(kind="license", count=3),
    )


def test_volume_settings_are_read_by_the_agent(tmp_path):
    variables = {"swarm_agent_volumes": True, "swarm_agent_has_pool": True, "swarm_agent_pool_path": "/pool"}
    _, config = written(tmp_path, **variables)
    assert (config.volume_port, config.volume_pool) == (7948, "/pool")
