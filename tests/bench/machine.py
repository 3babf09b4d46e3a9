"""Describes what a benchmark ran on."""

import os
import platform
import re
from pathlib import Path

from devtools.hosts import releases
from swarm_agent import __version__
from swarm_agent.core.network.kernel.wireguard import kernel_has_it


def describe_engine(release=None):
    """Name the exact version of an engine release, by default of the one that a lab's hosts run."""
    if release is None or releases.find_own_engine():
        release = releases.get_default_engine()
    return f"Docker Engine {releases.read_version(releases.build_search_path(release))}"


def describe_machine(*, engine=True):
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    docker = f", {describe_engine()}" if engine else ""
    return (
        f"{os.cpu_count()} cores ({model[1] if model else platform.machine()}), Linux {platform.release()},\n"
        f"swarm-agent {__version__}, Python {platform.python_version()}{docker}"
    )


def describe_encryption():
    text = "Both swarms have their default settings, so only ours encrypts the traffic of tasks."
    if kernel_has_it():
        return text
    return f"{text}\nThe kernel has no WireGuard, so our CPU time and memory include `wireguard-go`."
