"""The user's machine: a checkout's tools, and a shell whose commands can overlap and be interrupted."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from devtools.hosts.hosts import ROOT
from devtools.hosts.packages import CACHE
from devtools.hosts.shell import Failure, run
from tests.getting_started.world import open_terminal

TIMEOUT_S = 900
_CTRL_C_PRESSES = 30  # Ansible can ignore one


class Result(NamedTuple):
    code: int
    output: str


class Laptop:
    """``~/swarm-agent`` is a link to the checkout in use, and ``~/notes`` the project with the inventory."""

    def __init__(self, home, hosts):
        self.home, self.project, self._hosts = home, home / "notes", hosts
        self._groups = set()
        self._is_closed = False

    def install_tools(self):
        """The dependencies are those of this Python, which saves two installations."""
        tools = self.home / "bin"
        tools.mkdir(exist_ok=True)
        main = shlex.quote("import sys; from swarm_agent.cli import main; sys.exit(main())")
        script = f'#!/bin/sh\nPYTHONPATH=~/swarm-agent exec "{sys.executable}" -c {main} "$@"\n'
        (tools / "swarmctl").write_text(script)
        (tools / "swarmctl").chmod(0o755)
        (tools / "ansible-playbook").unlink(missing_ok=True)
        (tools / "ansible-playbook").symlink_to(Path(sys.executable).with_name("ansible-playbook"))
        run(["rm", "-rf", self.home / ".docker", self.home / ".session"])  # of an interrupted set-up
        open_terminal(self.home, self._hosts).run(f"""
            export PATH=~/bin:$PATH XDG_CACHE_HOME={CACHE.parent} PYTHONPYCACHEPREFIX={ROOT}/.cache/pycache
            export ANSIBLE_CONFIG=~/swarm-agent/ansible.cfg ANSIBLE_INVENTORY=~/notes/hosts.ini
            mkdir -p notes
            cd notes""")

    def run(self, command, *, interrupt_after=None):
        """Run it in the project's directory. With ``interrupt_after``, press Ctrl-C after so many seconds."""
        if self._is_closed:
            raise Failure("the run has ended")
        with tempfile.TemporaryFile() as output:
            process = subprocess.Popen(
                ["bash", "-o", "pipefail", "-ec", f". ~/.session\n{command}"],
                env={"HOME": str(self.home)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            self._groups.add(process.pid)
            try:
                has_ended = _wait(process, interrupt_after or TIMEOUT_S)
                for _ in range(_CTRL_C_PRESSES if interrupt_after else 0):
                    if not has_ended:
                        _send(process.pid, signal.SIGINT)
                        has_ended = _wait(process, 1)
            finally:
                _send(process.pid, signal.SIGKILL)
                process.wait()
                self._groups.discard(process.pid)
            output.seek(0)
            text = output.read().decode(errors="replace")
        if not has_ended:
            raise Failure(f"`{command}` did not end:\n{text[-2000:]}")
        return Result(process.returncode, text)

    def disconnect(self):
        """End Ansible's shared SSH connections."""
        for path in Path(f"/run/{self._hosts.prefix}-ssh").glob("*"):
            run(["ssh", "-F", "none", "-S", path, "-O", "exit", "unused"], check=False, timeout=30)

    def close(self):
        self._is_closed = True
        for group in list(self._groups):
            _send(group, signal.SIGKILL)
        self.disconnect()


def _send(group, number):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, number)


def _wait(process, seconds):
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None
