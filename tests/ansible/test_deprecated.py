"""Playbooks written for earlier releases keep working."""

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template

from tests.ansible.in_process import Modules
from tests.ansible.test_playbooks import COLLECTION
from tests.unit.core.api.backend_double import play

QUICK = {"wait": False, "resolve_image": "never"}
WEB = {"name": "web", "image": "web:1", **QUICK}


@pytest.fixture
def run_services(tmp_path, capsys):
    def run(*calls):
        results = []

        async def scenario(home):
            modules = Modules(home, capsys)
            results.extend([await modules.run("swarm_service", **options) for options in calls])

        play(tmp_path, scenario)
        return results

    return run


def test_old_options_equal_the_new_ones_and_warn(run_services):
    old = {
        "publish": [{"published": 80, "target": 8080}],
        "mounts": [{"source": "data", "target": "/a", "read_only": True}, {"source": "/srv", "target": "/b"}],
        "constraints": ["node.role==manager"],
        "preferences": ["node.labels.zone"],
        "max_replicas_per_node": 2,
        "restart_policy": {"condition": "on-failure"},
        "log_driver": {"name": "local", "options": {"max-file": "2"}},
        "env": "A=1 B=2",
        "healthcheck": {"test": "NONE"},
    }
    new = {
        "publish": [{"published_port": 80, "target_port": 8080}],
        "mounts": [
            {"type": "volume", "source": "data", "target": "/a", "readonly": True},
            {"type": "bind", "source": "/srv", "target": "/b"},
        ],
        "placement": {
            "constraints": ["node.role==manager"],
            "preferences": [{"spread": "node.labels.zone"}],
            "replicas_max_per_node": 2,
        },
        "restart_config": {"condition": "on-failure"},
        "logging": {"driver": "local", "options": {"max-file": "2"}},
        "env": {"A": "1", "B": "2"},
        "healthcheck": {"test": ["NONE"]},
    }
    first, second = run_services(WEB | old, WEB | new)
    assert (second["changes"], second["warnings"]) == ([], [])
    assert sorted(text.split()[-1] for text in first["warnings"] if "deprecated" in text) == [
        "logging",
        "logging.driver",
        "mounts.readonly",
        "placement.constraints",
        "placement.preferences",
        "placement.replicas_max_per_node",
        "publish.published_port",
        "publish.target_port",
        "restart_config",
    ]


def test_conflicting_placement_options_are_rejected(run_services):
    (result,) = run_services(WEB | {"constraints": [], "placement": {"constraints": ["node.id==a"]}})
    assert "set only one of them" in result["msg"]


@pytest.mark.parametrize(("inventory", "port"), [({}, 2377), ({"swarm_agent_front_door_port": 2400}, 2400)])
def test_front_door_port_sets_the_join_port(inventory, port):
    loader, path = DataLoader(), COLLECTION / "roles/swarm_agent/defaults/main.yml"
    templar = Templar(loader, loader.load_from_file(str(path), trusted_as_template=True) | inventory)
    assert templar.template(trust_as_template("{{ swarm_agent_join_port }}")) == port
