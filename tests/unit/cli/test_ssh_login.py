"""The real ssh against a server that holds logins, as one that waits for a person's approval does."""

import contextlib
import shutil
import socket
import threading

import paramiko
import pytest

from swarm_agent.cli import client
from swarm_agent.cli.links import link, ssh_options
from swarm_agent.cli.projects.failover import choose_manager
from tests.lib.loopback_sshd import write_script
from tests.lib.slow_link import SlowLink

pytestmark = pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh")


class ApprovingServer(paramiko.ServerInterface):
    """Never approves the user ``held``. Each command responds to HTTP requests, except for /silent."""

    def __init__(self):
        self.key, self.closed = paramiko.ECDSAKey.generate(), threading.Event()
        self.listener, self.transports = socket.create_server(("127.0.0.1", 0)), []
        self.link = SlowLink(self.listener.getsockname(), rtt_s=0)
        self.approval_s = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                self.transports.append(transport := paramiko.Transport(self.listener.accept()[0]))
                transport.add_server_key(self.key)
                transport.start_server(threading.Event(), self)

    def check_auth_none(self, username):
        self.closed.wait(None if username == "held" else self.approval_s)
        return paramiko.AUTH_SUCCESSFUL

    def check_channel_request(self, *_):
        return paramiko.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel, _command):
        threading.Thread(target=self.respond, args=(channel,), daemon=True).start()
        return True

    def respond(self, channel):
        with contextlib.suppress(OSError, EOFError):
            while request := channel.recv(65536):
                if b"/silent" in request:
                    self.link.silence()
                channel.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")

    def close(self):
        self.closed.set()
        self.link.close()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        for transport in self.transports:
            transport.close()


@pytest.fixture
def server(tmp_path, monkeypatch):
    with contextlib.closing(ApprovingServer()) as server:
        (tmp_path / "known").write_text(f"server {server.key.get_name()} {server.key.get_base64()}\n")
        (tmp_path / "config").write_text(
            f"HostName 127.0.0.1\nPort {server.link.port}\nHostKeyAlias server\n"
            f"UserKnownHostsFile {tmp_path}/known\nIdentityFile none\nIdentityAgent none\n"
        )
        write_script(tmp_path / "ssh", f'exec {shutil.which("ssh")} -F {tmp_path}/config "$@"')
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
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
