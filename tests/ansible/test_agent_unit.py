"""The agent's systemd unit as the role writes it."""

import jinja2
import pytest
import yaml
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.test.core import match

from tests.ansible.test_agent_toml import ROLE, written


@pytest.mark.parametrize(
    ("mode", "guest", "opts_out"),
    [("context", False, False), ("replace", False, False), ("own", "false", True), ("own", True, False)],
)
def test_own_socket_opts_tasks_out_except_on_guests(tmp_path, mode, guest, opts_out):
    _, config = written(tmp_path, swarm_agent_socket=mode, swarm_engine_guest=guest)
    assert config.task_socket == ("engine" if opts_out else "swarm")


@pytest.mark.parametrize(
    ("inventory", "passed", "fixed"),
    [
        ({}, {}, False),
        ({"swarm_advertise_addr": "eth1"}, {}, False),
        ({"swarm_advertise_addr": "10.0.0.8"}, {}, True),
        ({"swarm_data_path_addr": "10.0.0.8"}, {}, True),
        ({"swarm_agent_advertise_addr": "10.0.0.8"}, {}, True),
        ({}, {"swarm_agent_advertise_addr": "10.0.0.8"}, False),
    ],
)
def test_only_an_address_in_the_inventory_is_fixed(tmp_path, inventory, passed, fixed):
    environment = jinja2.Environment(trim_blocks=True)
    environment.filters["bool"] = boolean
    environment.tests["match"] = match
    own = yaml.safe_load((ROLE / "vars/main.yml").read_text())
    variables = inventory | passed | {"hostvars": {"host": inventory}, "inventory_hostname": "host"}
    stated = [environment.from_string(one).render(variables) for one in own["swarm_agent_stated_addresses"]]
    found = environment.from_string(own["swarm_agent_fixed_address"]).render(
        swarm_agent_stated_addresses=stated
    )
    assert written(tmp_path, swarm_agent_fixed_address=found)[1].follow_address is not fixed


@pytest.mark.parametrize("unit", ["swarm-agent", "swarm-agent-net"])
def test_selinux_adds_only_the_domain_that_the_policy_declares(unit):
    environment = jinja2.Environment(trim_blocks=True)
    environment.filters["bool"] = boolean
    template = environment.from_string((ROLE / f"templates/{unit}.service.j2").read_text())
    plain, labelled = (
        set(template.render(swarm_agent_selinux=selinux, swarm_agent_volumes=False).splitlines())
        for selinux in (False, True)
    )
    assert labelled ^ plain == labelled - plain == {"SELinuxContext=system_u:system_r:swarm_agent_t:s0"}
    assert "(type swarm_agent_t)" in (ROLE / "files/swarm_agent.cil").read_text().splitlines()


def test_oom_kill_of_a_child_does_not_stop_the_agent():
    assert "OOMPolicy=continue" in (ROLE / "templates/swarm-agent.service.j2").read_text().splitlines()
