# SPDX-License-Identifier: Apache-2.0
"""Use the controller's own Docker Engine, and build the image of test hosts with it."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import tempfile
import tomllib
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _commands

_SOURCE = Path(__file__).resolve().parents[2] / "playbooks/files/test_host"
BRIDGE_FILTER = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")  # exists once br_netfilter is loaded
_OUTPUT_CHARACTERS = 2000  # of a failed command, in the error


class ContainerHostError(OSError):
    """A step has failed. The message names the cause."""


def run(*words: object, timeout_s: float = 120, data: str = "", with_stderr: bool = False) -> str:
    """Run a command and return its output. Errors omit the options, which may hold a proxy's password."""
    name = " ".join(map(str, words[:2]))
    try:
        done = _commands.run(words, timeout_s, data=data, env=os.environ, name=name)
    except FileNotFoundError:
        raise ContainerHostError(f"test hosts need the command {words[0]} on the controller") from None
    if done.returncode:
        output = (done.stdout + done.stderr).strip()[-_OUTPUT_CHARACTERS:]
        raise ContainerHostError(f"`{name}` exited with {done.returncode}: {output}")
    return (done.stdout + (done.stderr if with_stderr else "")).strip()


def check_engine() -> None:
    """Refuse an engine whose containers are not on this machine's network, such as a production host's."""
    endpoint = run("docker", "context", "inspect", "--format={{.Endpoints.docker.Host}}")
    if not endpoint.startswith("unix://"):
        raise ContainerHostError(
            f"test hosts need this machine's Docker Engine, but docker uses {endpoint}: "
            "unset DOCKER_HOST, and set DOCKER_CONTEXT=default"
        )
    info = json.loads(run("docker", "info", "--format={{json .}}"))
    if problem := find_engine_problem(info, os.uname().release):
        raise ContainerHostError(f"the Docker Engine at {endpoint} cannot run test hosts: {problem}")


def find_engine_problem(info: Mapping[str, Any], kernel: str) -> str:
    if info.get("ServerErrors"):
        return "; ".join(info["ServerErrors"])
    if "name=rootless" in (info.get("SecurityOptions") or ()):
        return "it is rootless"
    if info.get("KernelVersion") != kernel or "Docker Desktop" in info.get("OperatingSystem", ""):
        return "it runs on another machine or in a virtual machine. Run the test there"
    return ""


def load_bridge_filter(docker: Sequence[str] = ("docker",)) -> bool:
    """Load br_netfilter, and return whether that was necessary.

    Hosts cannot load modules, and the kernel loads all that they need on demand, except this one.
    The engine loads it for a network whose containers are isolated, so the caller need not be root.
    """
    if BRIDGE_FILTER.exists():
        return False
    name, cause = f"load-br-netfilter-{uuid.uuid4().hex[:8]}", ""
    try:
        run(*docker, "network", "create", "--opt=com.docker.network.bridge.enable_icc=false", name)
    except OSError as error:
        cause = f" ({error})"
        with contextlib.suppress(OSError):  # it may exist after a timeout
            run(*docker, "network", "rm", name)
    else:
        run(*docker, "network", "rm", name)
    if not BRIDGE_FILTER.exists():
        raise ContainerHostError(
            f"the hosts need the kernel module br_netfilter, and the Docker Engine did not load it{cause}. "
            "Run `sudo modprobe br_netfilter` on this machine"
        )
    return True


def read_definition() -> dict[str, Any]:
    return tomllib.loads((_SOURCE / "host.toml").read_text())


def list_run_options(engine_version: str) -> list[str]:
    """Return the options of ``docker run`` for a host."""
    container = read_definition()["container"]
    last = int(Path("/proc/sys/kernel/cap_last_cap").read_text())
    newer = [name for name, number in container["newer_capabilities"].items() if number <= last]
    if engine_version.startswith("20."):  # Debian's build rejects their names; SYS_ADMIN includes them
        newer = []
    return [*container["options"], *(f"--cap-add={name}" for name in container["capabilities"] + newer)]


def read_build_context() -> dict[str, str]:
    """Return the files of the image's build, by their relative paths."""
    host = read_definition()
    paths = [_SOURCE / "Dockerfile", *sorted(path for path in _SOURCE.glob("rootfs/**/*") if path.is_file())]
    files = {str(path.relative_to(_SOURCE)): path.read_text() for path in paths}
    files["lists/masked"] = "\n".join(host["units"]["masked"] + host["confinement"]["masked"])
    common = [name for group in ("base", "engine", "proxy", "volumes") for name in host["packages"][group]]
    for release, added in host["packages"]["releases"].items():
        files[f"lists/packages-{release}"] = "\n".join(common + added)
    return files


def write_build_context(files: Mapping[str, str], directory: Path) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    # The modes go into the image, so they must not depend on a umask.
    for path in directory.rglob("*"):
        path.chmod(0o755 if path.is_dir() or path.parent.name == "sbin" else 0o644)


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]


def ensure_image(base: str, options: Sequence[str], timeout_s: float) -> str:
    """Return the name of the hosts' image, which is built unless it exists."""
    files = read_build_context()
    image = f"localhost/swarm-agent-test-host:{digest([base, list(options), files])}"
    if run("docker", "images", "--quiet", image):
        return image
    with tempfile.TemporaryDirectory() as context:
        write_build_context(files, Path(context))
        arguments = ["--force-rm", f"--tag={image}", f"--build-arg=BASE_IMAGE={base}", *options]
        run("docker", "build", *arguments, context, timeout_s=timeout_s)
    return image
