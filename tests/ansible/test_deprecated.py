"""Playbooks written for earlier releases keep working."""

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template

from tests.ansible.test_playbooks import COLLECTION


@pytest.mark.parametrize(("inventory", "port"), [({}, 2377), ({"swarm_agent_front_door_port": 2400}, 2400)])
def test_front_door_port_sets_the_join_port(inventory, port):
    loader, path = DataLoader(), COLLECTION / "roles/swarm_agent/defaults/main.yml"
    templar = Templar(loader, loader.load_from_file(str(path), trusted_as_template=True) | inventory)
    assert templar.template(trust_as_template("{{ swarm_agent_join_port }}")) == port
