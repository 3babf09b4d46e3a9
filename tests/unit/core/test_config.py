"""An error in agent.toml names the file and the setting."""

import subprocess
import sys

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from tests.lib.stored_forms import parse_config


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ('sokcet = "/x"', "sokcet"),
        ("rpc_port = 99999", "rpc_port"),
        ("rpc_port = 2377", "must differ"),
        ("raft_port = 2378", "must differ"),
        ('advertise_addr = "10.0.0.1:2377"', "not an IPv4 address"),
        ('timing = "moon"', "timing"),
        ('log_level = "loud"', "loud"),
        ("state_dir = ", "Invalid value"),
    ],
)
def test_bad_setting_is_named(tmp_path, text, named):
    path = tmp_path / "agent.toml"
    with pytest.raises(InvalidSpec, match=f": .*{named}") as caught:
        parse_config(path, text)
    assert str(path) in str(caught.value)


@pytest.mark.slow
def test_agent_exits_with_the_error(tmp_path, pytestconfig):
    path = tmp_path / "agent.toml"
    path.write_text("state_dir = ")
    command = [sys.executable, "-m", "swarm_agent.daemon", "--config", path]
    done = subprocess.run(command, cwd=pytestconfig.rootpath, capture_output=True, text=True, check=False)
    assert done.returncode
    assert f"{path}: Invalid value" in done.stderr
