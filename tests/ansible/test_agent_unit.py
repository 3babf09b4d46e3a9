"""The agent's systemd unit as the role writes it."""

import jinja2
import pytest
from ansible.module_utils.parsing.convert_bool import boolean

from tests.ansible.test_agent_toml import ROLE


@pytest.mark.parametrize(
    ("mode", "guest", "opts_out"),
    [("context", False, False), ("replace", False, False), ("own", "false", True), ("own", True, False)],
)
def test_own_socket_opts_tasks_out_except_on_guests(mode, guest, opts_out):
    environment = jinja2.Environment(trim_blocks=True)
    environment.filters["bool"] = boolean
    template = environment.from_string((ROLE / "templates/swarm-agent.service.j2").read_text())
    lines = template.render(
        swarm_agent_socket=mode, swarm_engine_guest=guest, swarm_agent_volumes=False
    ).splitlines()
    assert ("Environment=SWARM_AGENT_TASK_SOCKET=engine" in lines) is opts_out
