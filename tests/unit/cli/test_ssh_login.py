"""The real ssh against a server that holds logins, as one that waits for a person's approval does."""

import contextlib
import shutil

import pytest

from swarm_agent.cli import client
from swarm_agent.cli.links import link, ssh_options
from swarm_agent.cli.manager_choice import choose_manager
from tests.lib.ssh_managers import SshManager, install_ssh

pytestmark = pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh")


@pytest.fixture
def server(tmp_path, monkeypatch):
    with contextlib.closing(SshManager()) as server:
        install_ssh(tmp_path, monkeypatch, {"server": server})
        yield server
        client.close_links()


def test_login_has_as_long_as_sshd_allows_by_default():
    assert ssh_options.compute_login_timeout({"controlmaster": "no"}) == 120


def test_approval_may_take_longer_than_the_detection_of_a_dead_connection(server, monkeypatch):
    monkeypatch.setattr(link, "HEARTBEAT_S", 0.1)
    monkeypatch.setattr(link, "SILENCE_S", 1)
    server.approval_s = 1.5
    assert client.call("ssh://ann@server", "GET", "/nodes") == {}
    server.approval_s = 0
    with pytest.raises(client.ConnectionLost, match="no response for 1 s"):
        client.call("ssh://ann@server", "POST", "/silent", patience_s=15)
    with pytest.raises(client.ConnectionLost, match="no response for 1 s"):  # the next login is monitored too
        client.call("ssh://ann@server", "POST", "/silent", patience_s=15)
    assert server.link.logins >= 2


def test_login_that_hangs_falls_over_to_the_next_manager(server, monkeypatch, capsys):
    monkeypatch.setattr(ssh_options, "KEEP_ALIVE", {"ServerAliveInterval": "1", "ServerAliveCountMax": "3"})
    assert choose_manager(["ssh://held@server", "ssh://ann@server"]) == "ssh://ann@server"
    assert "the login was not completed within 3 s" in capsys.readouterr().err
