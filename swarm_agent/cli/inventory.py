"""``swarmctl init``: writes a new swarm's Ansible inventory, and the project file. It contacts no host."""

from __future__ import annotations

import argparse
import glob
import os
import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from swarm_agent.cli.client import SSH, Failed, add_command
from swarm_agent.cli.links.ssh_options import KEEP_ALIVE
from swarm_agent.cli.projects.commands import add_stack_option, choose_stack, report_project
from swarm_agent.cli.projects.project_file import NAME, USER, ProjectFile, write_project
from swarm_agent.cli.terminal import wrap

_LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
_KEEP_ALIVE = " ".join(f"-o {key}={value}" for key, value in KEEP_ALIVE.items())
_TERMS = "https://letsencrypt.org/repository/"
_VARS_PLUGINS = "vars_plugins_enabled = host_group_vars,swarm.cluster.playbook_vars"
_ANSIBLE_CONFIGS = ("ansible.cfg", "~/.ansible.cfg", "/etc/ansible/ansible.cfg")
_LOGIN = re.compile(rf"(?:{SSH})?({USER})@({NAME})(?::(\d{{1,5}}))?/?", re.ASCII)
_TWO_MANAGERS = """\
A swarm needs a majority of its managers, and the majority of two is both. If either server fails, running
containers keep running, but crashed ones are not replaced, and nothing can be deployed. With one manager and
one worker, that happens only if the manager fails. Three managers survive the loss of any one."""


class SshLogin(NamedTuple):
    user: str
    host: str
    port: int | None

    @property
    def url(self) -> str:
        return f"{SSH}{self.user}@{self.host}" + (f":{self.port}" if self.port else "")


def parse_logins(words: Sequence[str]) -> list[SshLogin]:
    """Raises Failed, without repeating an invalid word, which may contain a password."""
    logins: dict[str, SshLogin] = {}
    for number, word in enumerate(words, 1):
        found = _LOGIN.fullmatch(word.strip())
        if found is None:
            raise Failed(
                f"server {number} must have the form USER@HOST or USER@HOST:PORT, such as root@192.0.2.11. "
                "HOST is an IPv4 address, or a name from DNS or ~/.ssh/config"
            )
        user, host, port = found.groups()
        if port and not 0 < int(port) < 65536:
            raise Failed(f"{host}: the port {port} is not between 1 and 65535")
        if host.lower() in logins:
            raise Failed(f"{host} is named twice: each server needs its own name")
        logins[host.lower()] = SshLogin(user, host, int(port) if port else None)
    return list(logins.values())


def _format_host(login: SshLogin) -> str:
    user, host, port = login
    words = [host, f"ansible_user={user}"]
    words += ["ansible_become=true"] if user != "root" else []
    words += [f"ansible_port={port}"] if port else []
    return " ".join(words)


def format_inventory(logins: Sequence[SshLogin], *, lets_encrypt: bool, workers: int = 0) -> str:
    """``workers``: how many of the last servers are workers."""
    from swarm_agent.version import compute_version  # noqa: PLC0415 - not for every command

    hosts, managers = list(map(_format_host, logins)), len(logins) - workers
    lines = [
        "[managers]",
        *hosts[:managers],
        "[workers]",
        *hosts[managers:],
        "[swarm_proxies:children]",
        "managers",
        *(["workers"] if workers else []),
        "[all:vars]",
        "ansible_python_interpreter=auto_silent",
        "ansible_pipelining=true",
        f"ansible_ssh_extra_args={_KEEP_ALIVE}",
        "swarm_agent_open_ports=true",
        "# A Compose file means what it means to docker compose. For files of Docker Swarm, write docker.",
        "swarm_defaults=recommended",
    ]
    if lets_encrypt:
        lines += [f"swarm_acme_directory={_LETS_ENCRYPT}", "swarm_acme_agree_to_terms=true"]
    lines += [
        "# To stop runs that would install another version of the agent, uncomment the next line.",
        f"# swarm_agent_version={compute_version()}",
    ]
    return "".join(f"{line}\n" for line in lines)


def _count_workers(logins: Sequence[SshLogin], given: int | None) -> int:
    """Explain why two managers are a poor choice. Only a person at a terminal is asked."""
    if given is not None:
        if not 0 <= given < len(logins):
            raise Failed(
                f"--workers must be between 0 and {len(logins) - 1}, because a swarm needs a manager"
            )
        return given
    if len(logins) != 2:
        return 0
    print(wrap(_TWO_MANAGERS), file=sys.stderr)
    if sys.stdin and sys.stdin.isatty() and sys.stdout.isatty() and sys.stderr.isatty():
        return int(_confirm(f"Make {logins[1].host} a worker? [Y/n] "))
    print(
        wrap("Both servers become managers. To make the second a worker, use --workers 1."), file=sys.stderr
    )
    return 0


def _confirm(question: str) -> bool:
    try:
        while (reply := input(question).strip().lower()) not in ("", "y", "yes", "n", "no"):
            print("Enter y or n.")
    except EOFError:
        return False
    return not reply.startswith("n")


def _remember(project: ProjectFile, path: str, arguments: argparse.Namespace) -> bool:
    """Return whether the project file was written. The inventory is useful without it."""
    try:
        write_project(project)
    except Failed as err:
        print(f"warning: {err}", file=sys.stderr)
        return False
    report_project(project, path, arguments)
    return True


def _write_ansible_config() -> None:
    """Make the variables beside a playbook apply, but only in a new project.

    Ansible reads one configuration, so a new file would hide the user's. Existing variables may be stale.
    """
    patterns = ("group_vars", "host_vars", "*/group_vars", "*/host_vars")
    has_config = any(os.path.lexists(Path(name).expanduser()) for name in _ANSIBLE_CONFIGS)
    if has_config or os.environ.get("ANSIBLE_CONFIG") or any(map(glob.glob, patterns)):
        return
    try:
        with Path("ansible.cfg").open("x") as file:
            file.write(
                f"[defaults]\n# Use the group_vars and host_vars beside your playbook.\n{_VARS_PLUGINS}\n"
            )
    except OSError as err:
        print(f"warning: cannot write ansible.cfg: {err.strerror}", file=sys.stderr)
    else:
        print(wrap("Wrote ansible.cfg, so that the variables beside your own playbooks apply."))


def write_inventory(path: str, arguments: argparse.Namespace) -> None:
    logins, target = parse_logins(arguments.servers), Path(arguments.output)
    if target.suffix in (".yml", ".yaml", ".json", ".toml"):
        raise Failed(f"the inventory has the INI format: name it {target.with_suffix('.ini')}")
    project = ProjectFile(choose_stack(arguments.stack), inventory=os.path.relpath(target))
    workers = 0 if target.exists() else _count_workers(logins, arguments.workers)
    try:
        with target.open("x") as file:
            file.write(format_inventory(logins, lets_encrypt=arguments.letsencrypt, workers=workers))
    except FileExistsError:
        raise Failed(f"{target} exists and was not changed: edit it, or use --output") from None
    except OSError as err:
        raise Failed(f"cannot write {target}: {err.strerror}") from err
    print(wrap(f"Wrote {target}, an Ansible inventory for you to keep and edit."))
    if arguments.letsencrypt:
        print(wrap(f"It agrees to the terms of Let's Encrypt: {_TERMS}"))
    else:
        print(
            wrap("Without --letsencrypt, certificates come from a private CA, which browsers do not trust.")
        )
    _write_ansible_config()
    first, is_remembered = logins[0], _remember(project, path, arguments)
    quoted_url = shlex.quote(first.url)
    print("\n" + wrap("Install the swarm, and deploy the Compose project of the current directory:"))
    print(f"  ansible-playbook swarm.cluster.site -i {shlex.quote(str(target))}")
    if first.user != "root":
        print(f"  ssh -t {quoted_url} sudo usermod -aG docker {shlex.quote(first.user)}")
    print("  swarmctl stack deploy" if is_remembered else f"  swarmctl -H {quoted_url} stack deploy NAME")
    if first.user != "root":
        print(wrap(f"If ssh shares logins (ControlPersist), run ssh -O exit {quoted_url} after usermod."))
    if any(login.user != "root" for login in logins):
        print(wrap("If sudo needs a password, add --ask-become-pass to the first command."))


def register(commands: Any) -> None:
    command = add_command(commands, "init", "write the inventory of a new swarm", write_inventory)
    command.add_argument(
        "servers",
        metavar="USER@HOST[:PORT]",
        nargs="+",
        help="the SSH login of root or a user with sudo; each server serves HTTPS",
    )
    command.add_argument(
        "--workers",
        type=int,
        metavar="NUMBER",
        help="make the last NUMBER servers workers instead of managers "
        "(default: 0; with two servers, a terminal asks)",
    )
    add_stack_option(command)
    command.add_argument(
        "--letsencrypt",
        action="store_true",
        help="get certificates from Let's Encrypt, and agree to its terms of service",
    )
    command.add_argument(
        "-o", "--output", metavar="FILE", default="hosts.ini", help="the file to create (default hosts.ini)"
    )
