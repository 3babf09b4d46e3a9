"""The entry points of released versions run under their released names; see ``swarm_agent/aliases``."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from swarm_agent.core.objects import features
from swarm_agent.core.store import Store
from swarm_agent.diagnostics.findings.what_if import Paper

ROOT = Path(__file__).parents[2]


def run_python(*arguments, stdin=b""):
    return subprocess.check_output([sys.executable, *arguments], input=stdin, cwd=ROOT).decode()


@pytest.mark.parametrize(
    ("module", "program"),
    [
        ("cli", "swarmctl"),
        ("daemon", "swarm-agent"),
        ("netd.process", "swarm-agent-net"),
        ("network.netd", "swarm-agent-net"),
    ],
)
def test_program_runs_as_script_and_as_module(module, program):
    script = f"from swarm_agent.{module} import main; main()"
    assert f"usage: {program} " in run_python("-c", script, "--help").lower()
    assert f"usage: {program} " in run_python("-m", f"swarm_agent.{module}", "--help").lower()


def test_standby_dns_serves(tmp_path):
    assert run_python("-m", "swarm_agent.netd.standby_dns", tmp_path) == "ready\n"


@pytest.mark.parametrize("module", ["control.what_if", "control.diagnostics.what_if"])
def test_forecast_reads_its_request(module):
    paper = Paper(tuple(Store().snapshot()), index=0, level=features.latest(), now=0, silence=5, questions=())
    assert run_python("-m", f"swarm_agent.{module}", stdin=msgspec.msgpack.encode(paper)) == "[]"


def test_view_of_a_backup_runs_under_its_released_name():
    """Without arguments, the program ends before it touches any mount."""
    command = [sys.executable, "-m", "swarm_agent.backups.node.live.view"]
    result = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False)
    assert "main() missing 2 required positional arguments: 'action' and 'work'" in result.stderr


def test_released_collection_reads_the_feature_level():
    script = "from swarm_agent.objects import features as f; print(getattr(f, 'latest', int)())"
    assert int(run_python("-c", script)) == features.latest()
