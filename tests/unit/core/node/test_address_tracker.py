"""Which address succeeds a lost one."""

import pytest

from swarm_agent.core.node.address_tracker import AddressLoss, find_losses, locate_addresses
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.objects.errors import InvalidSpec
from tests.lib.stored_forms import parse_config


@pytest.mark.parametrize(
    ("present", "new"),
    [
        ({"10.0.0.9": "eth1"}, "10.0.0.9"),
        ({"203.0.113.7": "eth0", "10.0.0.9": "eth1", "10.0.0.50": "eth1"}, "10.0.0.9"),
        ({"203.0.113.7": "eth0"}, ""),
        ({"169.254.3.4": "eth1"}, ""),
    ],
)
def test_successor_is_the_primary_routed_address_of_the_same_device(present, new):
    assert find_losses({"10.0.0.8": "eth1"}, present) == [AddressLoss("10.0.0.8", "eth1", new)]


def test_address_that_moves_to_another_device_is_not_lost():
    membership = MembershipRecord(
        cluster_id="c",
        node_id="n",
        role="worker",
        advertise_host="203.0.113.7",
        data_addr="10.0.0.8",
        address_devices={"10.0.0.8": "eth0"},
    )
    present = {"10.0.0.8": "bond0"}
    assert locate_addresses(membership, present) == present
    assert find_losses(present, present) == []


def test_environment_fixes_the_address(monkeypatch, tmp_path):
    assert parse_config(tmp_path, "").follow_address
    monkeypatch.setenv("SWARM_AGENT_FOLLOW_ADDRESS", "false")
    assert not parse_config(tmp_path, "").follow_address
    monkeypatch.setenv("SWARM_AGENT_FOLLOW_ADDRESS", "never")
    with pytest.raises(InvalidSpec, match="neither true nor false"):
        parse_config(tmp_path, "")
