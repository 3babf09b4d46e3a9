"""A real sshd on the loopback address with an agent's socket behind it, and a laptop that uses it."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import threading
from pathlib import Path

from tests.lib.slow_link import SlowLink

SSHD = "/usr/sbin/sshd"
HOST = "MyVPS"  # an alias, whose spelling matters


class LoopbackSshd:
    """Runs sshd for each connection, so that changes to ``folder/sshd_config`` apply to the next login."""

    def __init__(self, folder: Path, agent_socket: str) -> None:
        self.folder = folder
        for name in ("host_key", "key"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / name], check=True)
        shutil.copy(folder / "key.pub", folder / "authorized_keys")
        self.dial = f"{shutil.which('docker')} --host unix://{agent_socket} system dial-stdio"
        write_script(folder / "remote/docker", f"exec {self.dial}")
        (folder / "sshd_config").write_text(
            f"HostKey {folder}/host_key\nAuthorizedKeysFile {folder}/authorized_keys\nStrictModes no\n"
            "AuthenticationMethods publickey\nPermitUserRC no\n"
            f"SetEnv PATH={folder}/remote:/usr/bin:/bin HOME={folder}/remote\n"
        )
        Path("/run/sshd").mkdir(exist_ok=True)
        self._servers: list[subprocess.Popen[bytes]] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address: tuple[str, int] = self._listener.getsockname()
        threading.Thread(target=self._accept, daemon=True).start()

    def configure(self, line: str) -> None:
        with (self.folder / "sshd_config").open("a") as file:
            print(line, file=file)

    def _accept(self) -> None:
        command = [SSHD, "-i", "-f", f"{self.folder}/sshd_config", "-E", f"{self.folder}/sshd.log"]
        while True:
            try:
                client = self._listener.accept()[0]
            except OSError:
                return
            with client:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._servers.append(subprocess.Popen(command, stdin=client.fileno(), stdout=client.fileno()))

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for server in self._servers:
            server.terminate()
            server.wait()


class SshLaptop:
    """Runs swarmctl with an ``ssh`` whose only configuration leads through ``link``."""

    def __init__(self, folder: Path, link: SlowLink) -> None:
        self.folder, self.link = folder, link
        self._started: list[subprocess.Popen[str]] = []
        self.configure()
        write_script(folder / "local/ssh", f'exec {shutil.which("ssh")} -F {folder}/ssh_config "$@"')
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("DOCKER_")}
        self.environment["PATH"] = f"{folder}/local:{os.environ['PATH']}"
        self.environment["PYTHONPATH"] = str(Path(__file__).resolve().parents[2])
        self.environment.pop("SSH_AUTH_SOCK", None)

    def configure(self, *lines: str) -> None:
        """Set the user's options for ``HOST``. The alias ``jump`` is the same server."""
        key = (self.folder / "host_key.pub").read_text()
        (self.folder / "known_hosts").write_text(f"server {key}")
        common = (
            f"HostName 127.0.0.1\nPort {self.link.port}\nIdentityFile {self.folder}/key\n"
            "HostKeyAlias server\n"
            f"IdentitiesOnly yes\nUserKnownHostsFile {self.folder}/known_hosts\nStrictHostKeyChecking yes\n"
        )
        (self.folder / "ssh_config").write_text(
            "\n".join([f"Host {HOST}", *lines, f"Host {HOST} jump", common])
        )

    def add_host(self, alias: str, server: LoopbackSshd, link: SlowLink) -> None:
        """Make another server known, until the next ``configure``."""
        (server.folder / "known_hosts").write_text(f"{alias} {(server.folder / 'host_key.pub').read_text()}")
        with (self.folder / "ssh_config").open("a") as file:
            file.write(
                f"Host {alias}\nHostName 127.0.0.1\nPort {link.port}\nHostKeyAlias {alias}\n"
                f"IdentityFile {server.folder}/key\nIdentitiesOnly yes\n"
                f"UserKnownHostsFile {server.folder}/known_hosts\nStrictHostKeyChecking yes\n"
            )

    def start(self, *words: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, "-m", "swarm_agent.cli", "-H", f"root@{HOST}", *words],
            env=self.environment,
            cwd=self.folder,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        self._started.append(process)
        return process

    def run(self, *words: str) -> tuple[int, str, str]:
        """Return the exit code, the output and the errors, once nothing holds either pipe."""
        process = self.start(*words)
        output, errors = process.communicate(timeout=120)
        return process.returncode, output, errors

    def list_ssh_processes(self) -> list[str]:
        listed = subprocess.run(["ps", "-Aww", "-o", "args="], capture_output=True, text=True, check=True)
        marks = (f"{self.folder}/ssh_config", f"{self.environment.get('TMPDIR', self.folder)}/swarmctl-")
        return [line for line in listed.stdout.splitlines() if any(mark in line for mark in marks)]

    def close(self) -> None:
        for process in self._started:
            with process:
                process.kill()


def write_script(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
