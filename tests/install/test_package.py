"""pip and pipx install working commands."""

import sys

import pytest

from swarm_agent.version import compute_version
from tests.install.downloads import require
from tests.lib.distribution import UserShell


@pytest.fixture(scope="module")
def downloads(tmp_path_factory, repository):
    """A directory with pipx, and with wheels of the project, its dependencies and its build tools."""
    shell = UserShell(tmp_path_factory.mktemp("downloads"), sys.prefix, repository)
    shell.environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(require("packaging"))}
    shell.run("""
        python -m venv venv; venv/bin/pip install pipx
        venv/bin/pip wheel --wheel-dir wheels "git+$REPO" pip setuptools""")
    return shell.home


@pytest.mark.parametrize(
    ("installer", "source"),
    [
        ("python -m venv .local; .local/bin/pip", '"$PIP_FIND_LINKS"/swarm_agent-*.whl'),
        ("python -m venv .local; .local/bin/pip", '"swarm-agent @ git+$REPO"'),
        ("pipx", '"git+$REPO"'),
    ],
    ids=["pip-wheel", "pip-git", "pipx-git"],
)
def test_commands_are_installed(tmp_path, repository, downloads, installer, source):
    shell = UserShell(tmp_path, downloads / "venv", repository)
    shell.environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(downloads / "wheels")}
    shell.run(f"{installer} install {source}")
    assert shell.run(".local/bin/swarmctl --version") == f"swarmctl {compute_version()}\n"
    for command in ("swarm-agent", "swarm-agent-net"):
        assert f"usage: {command} " in shell.run(f".local/bin/{command} --help")
