"""Count the SSH calls of Ansible, with programs that record each call and then run OpenSSH's."""

from __future__ import annotations

import os
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

# ssh's last two arguments are the host and the command. Of the commands that name Python, only the search
# for an interpreter runs no module.
_SCRIPT = """#!/bin/sh
for word; do host=$command; command=$word; done
case $command in *ENDFOUND*) kind=other;; *python*) kind=module;; *) kind=other;; esac
{choose_host}
echo "$kind $host" >>{log}
exec {program} "$@"
"""


class SshCall(NamedTuple):
    host: str
    runs_module: bool


@dataclass(frozen=True)
class SshRecorder:
    """Records the calls of programs that have ``directory`` first in their ``PATH``."""

    directory: Path

    def install(self, *options: str) -> None:
        """``options``: further ones for each program."""
        self.directory.mkdir(parents=True, exist_ok=True)
        self.clear()
        for name in ("ssh", "sftp", "scp"):
            script = _SCRIPT.format(
                choose_host="" if name == "ssh" else "kind=other; host=${command#*[}; host=${host%%]*}",
                log=shlex.quote(str(self.directory / "calls")),
                program=shlex.join([shutil.which(name, path=os.defpath) or name, *options]),
            )
            (self.directory / name).write_text(script)
            (self.directory / name).chmod(0o755)

    def clear(self) -> None:
        (self.directory / "calls").write_text("")

    def list_calls(self) -> list[SshCall]:
        lines = (line.partition(" ") for line in (self.directory / "calls").read_text().splitlines())
        return [SshCall(host, kind == "module") for kind, _, host in lines]
