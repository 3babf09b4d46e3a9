"""Stand-ins for managers on the loopback address, which the real ssh reaches through a ``SlowLink``."""

import contextlib
import json
import shutil
import socket
import threading

import paramiko

from tests.lib.loopback_sshd import write_script
from tests.lib.slow_link import SlowLink

PASSWORD = "secret"


class SshManager(paramiko.ServerInterface):
    """Never approves the user ``held``, and asks ``typist`` for a password.

    Each session responds to HTTP requests. /silent silences the open connections, and /fatal cuts the power.
    ``requests``: their methods and paths. ``routes``: raw responses by path.
    """

    def __init__(self):
        self.key, self.closed = paramiko.ECDSAKey.generate(), threading.Event()
        self.listener, self.transports = socket.create_server(("127.0.0.1", 0)), []
        self.link = SlowLink(self.listener.getsockname(), rtt_s=0)
        self.approval_s = 0
        self.requests = []
        self.routes = {"/swarm": format_response({"ID": "swarm"})}
        self.fatal = "/fatal"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                self.transports.append(transport := paramiko.Transport(self.listener.accept()[0]))
                transport.add_server_key(self.key)
                transport.start_server(threading.Event(), self)

    def check_auth_none(self, username):
        self.closed.wait(None if username == "held" else self.approval_s)
        return paramiko.AUTH_FAILED if username == "typist" else paramiko.AUTH_SUCCESSFUL

    def check_auth_password(self, _username, password):
        return paramiko.AUTH_SUCCESSFUL if password == PASSWORD else paramiko.AUTH_FAILED

    def check_channel_request(self, *_):
        return paramiko.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel, _command):
        threading.Thread(target=self.respond, args=(channel,), daemon=True).start()
        return True

    def respond(self, channel):
        with contextlib.suppress(OSError, EOFError):
            while request := channel.recv(65536):
                method, target = request.decode().split()[:2]
                path = target.partition("?")[0]
                self.requests.append(f"{method} {path}")
                if path == "/silent":
                    self.link.silence()
                if path == self.fatal:
                    self.link.cut_power()
                channel.sendall(self.routes.get(path) or format_response({}))

    def close(self):
        self.closed.set()
        self.link.close()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        for transport in self.transports:
            transport.close()


def format_response(value, status=200, header=""):
    body = json.dumps(value)
    head = [f"HTTP/1.1 {status} -", f"Content-Length: {len(body)}", *filter(None, [header])]
    return "\r\n".join([*head, "", body]).encode()


def install_ssh(folder, monkeypatch, servers):
    """Put an ssh on the path that knows only ``servers``, by their names."""
    keys = (f"{name} {one.key.get_name()} {one.key.get_base64()}\n" for name, one in servers.items())
    (folder / "known").write_text("".join(keys))
    hosts = (f"Host {name}\nPort {one.link.port}\nHostKeyAlias {name}\n" for name, one in servers.items())
    (folder / "config").write_text(
        f"HostName 127.0.0.1\nUserKnownHostsFile {folder}/known\nIdentityFile none\nIdentityAgent none\n"
        + "".join(hosts)
    )
    write_script(folder / "ssh", f'exec {shutil.which("ssh")} -F {folder}/config "$@"')
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder))
