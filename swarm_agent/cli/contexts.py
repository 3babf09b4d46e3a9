"""Chooses the agent to connect to, from options, variables and Docker contexts."""

from __future__ import annotations

import argparse
import hashlib
import json
import os
from pathlib import Path

from swarm_agent.cli.client import AGENT_SOCKET, CONTEXT, SSH, Failed

AGENT_CONFIG = "/etc/swarm-agent"
_UNIX = "unix://"


def choose_endpoint(arguments: argparse.Namespace) -> str:
    """Return a socket's path, or a URL that ``ApiConnection`` accepts. Raises Failed."""
    if arguments.socket:
        return str(arguments.socket)
    if arguments.context:
        return _read_context(arguments.context)
    if host := arguments.host:
        if "@" in host and "://" not in host:
            return f"{SSH}{host.strip()}"
        if not host.startswith((SSH, _UNIX)):
            raise Failed(
                f"--host {host} is not supported: use an SSH address such as ssh://root@manager-1, or "
                "--context for TCP"
            )
        return str(host.removeprefix(_UNIX))
    if "SWARM_AGENT_SOCKET" in os.environ:
        return os.environ["SWARM_AGENT_SOCKET"]
    # Scripts on a node mean its own agent, whichever context is current.
    if os.environ.get("DOCKER_HOST") or has_local_agent():
        return AGENT_SOCKET
    return _read_context(os.environ.get("DOCKER_CONTEXT") or _read_current_context())


def describe_source(arguments: argparse.Namespace) -> str:
    """Return what ``choose_endpoint`` follows if no option is given. Raises Failed."""
    if arguments.host:
        return "from DOCKER_HOST"
    if "SWARM_AGENT_SOCKET" in os.environ:
        return "from SWARM_AGENT_SOCKET"
    if has_local_agent():
        return "this machine's agent"
    if os.environ.get("DOCKER_HOST"):
        return "the default socket, for a DOCKER_HOST without ssh://"
    if name := os.environ.get("DOCKER_CONTEXT"):
        return f"from DOCKER_CONTEXT={name}"
    name = _read_current_context()
    return "the default socket" if name == "default" else f"from the current Docker context {name}"


def has_local_agent() -> bool:
    return any(map(os.path.exists, (AGENT_CONFIG, AGENT_SOCKET)))


def is_docker_endpoint(path: str) -> bool:
    """Return whether the ``docker`` command connects to the same address."""
    try:
        return path.rstrip("/") == (
            os.environ.get("DOCKER_HOST")
            or _read_context(os.environ.get("DOCKER_CONTEXT") or _read_current_context())
        ).rstrip("/")
    except Failed:
        return False


def find_docker_config() -> Path:
    return Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker")


def _read_current_context() -> str:
    path = find_docker_config() / "config.json"
    try:
        return str(json.loads(path.read_bytes().strip() or b"{}").get("currentContext") or "default")
    except FileNotFoundError:
        return "default"
    except (OSError, ValueError, AttributeError) as err:
        raise Failed(f"cannot read the current Docker context from {path}: {err}") from err


def _read_context(name: str) -> str:
    if name == "default":
        return AGENT_SOCKET
    digest = hashlib.sha256(os.fsencode(name)).hexdigest()
    path = find_docker_config() / "contexts/meta" / digest / "meta.json"
    try:
        host = str(json.loads(path.read_bytes())["Endpoints"]["docker"]["Host"])
    except FileNotFoundError:
        raise Failed(f"Docker context {name!r} not found: see docker context ls") from None
    except (OSError, ValueError, LookupError, TypeError) as err:
        raise Failed(f"cannot read Docker context {name!r} from {path}: {err}") from err
    return host.removeprefix(_UNIX) if host.startswith((SSH, _UNIX)) else CONTEXT + name
