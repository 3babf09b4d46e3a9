# SPDX-License-Identifier: Apache-2.0
"""Build swarm-agent on the controller and download the packages it needs, for each host's Python and processor."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path

from ansible import constants
from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.module_utils import _commands
from ansible_collections.swarm.cluster.plugins.plugin_utils._portable_python import digest_lock, gather_python
from ansible_collections.swarm.cluster.plugins.plugin_utils._wheel import build_wheel, digest_sources, read_sources, read_wheel
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import switch

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "swarm-agent" / "wheels"
# How long a package index may be silent, and how long a pip command may take.
SILENCE_S = 15
GATHER_TIMEOUT_S = 600
# pip says "No matching distribution" even if it cannot reach the index. These words tell that case apart.
_NO_INDEX = ("connection broken by", "Could not fetch URL", "Max retries exceeded", "did not end within")
_VERSION = re.compile(r'^version\s*=\s*"([^"]+)"', re.MULTILINE)
_WHEEL = re.compile(r"swarm_agent-([^-]+)-")


class Source:
    """Where the program comes from: a checkout, or a built wheel with the lock file beside it."""

    def __init__(self, path):
        self.path = Path(path).expanduser()
        wheels = [self.path] if self.path.suffix == ".whl" else sorted(self.path.glob("swarm_agent-*.whl"))
        if wheels and wheels[-1].is_file():
            self.wheel, self.lock = wheels[-1], wheels[-1].parent / "requirements.lock"
            match = _WHEEL.match(self.wheel.name)
            self.version = match.group(1) if match else "0"
            files, sources = [self.wheel], {}
        else:
            self.wheel, self.lock = None, self.path / "requirements.lock"
            project = self.path / "pyproject.toml"
            if not project.is_file() or not (self.path / "swarm_agent").is_dir():
                raise AnsibleActionFail(
                    "%s is neither a checkout of swarm-agent nor a directory with its wheel: set "
                    "swarm_agent_source. For a collection that includes the agent, install it from the "
                    "repository's URL without a #/collections fragment, or build it in the repository's "
                    "top directory" % path
                )
            self.version = _VERSION.search(project.read_text()).group(1)
            files, sources = [project], read_sources(self.path)
        if not self.lock.is_file():
            raise AnsibleActionFail("%s is missing: it lists the packages that swarm-agent needs" % self.lock)
        digest = hashlib.sha256()
        for name, data in [*sources.items(), *((file.name, file.read_bytes()) for file in [*files, self.lock])]:
            digest.update(name.encode() + b"\0" + hashlib.sha256(data).digest())
        try:
            build = digest_sources(read_wheel(self.wheel) if self.wheel else sources)
        except zipfile.BadZipFile as error:
            raise AnsibleActionFail("%s is not a wheel: %s" % (self.wheel, error)) from None
        # The agent's own version, then a digest that also covers its dependencies.
        self.name = "%s+%s.%s" % (self.version, build, digest.hexdigest()[:8])


def compute_version(source: str, cache: Path) -> str:
    """Return the source's version. Hashing all its files is slow, so the forks of a run share the result."""
    with (cache / f"swarm-version-{hashlib.sha256(source.encode()).hexdigest()}").open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        if not (version := file.read()):
            version = Source(source).name
            file.write(version)
        return version


def platforms(machine, libc):
    """The wheel platforms that a host with this C library can use, newest first."""
    if not libc.startswith("2."):
        raise AnsibleActionFail("swarm-agent needs a Python that is linked with glibc; this host's is not")
    minor = int(libc.split(".")[1])
    found = ["manylinux_2_%d_%s" % (n, machine) for n in range(minor, 16, -1)]
    return found + ["manylinux2014_" + machine, "manylinux2010_" + machine, "manylinux1_" + machine, "linux_" + machine]


def find_pip(scratch: Path) -> list[str]:
    """The command that runs pip. An ansible-core from uv or a distribution has none in its environment."""
    if importlib.util.find_spec("pip"):
        return [sys.executable, "-m", "pip"]
    if program := shutil.which("pip3") or shutil.which("pip"):
        return [program]
    try:
        created = _commands.run([sys.executable, "-m", "venv", scratch], GATHER_TIMEOUT_S, env=os.environ)
    except _commands.CommandTimeout as error:
        raise AnsibleActionFail("the controller cannot set up pip: %s" % error) from None
    if created.returncode != 0:
        raise AnsibleActionFail(
            "the controller needs pip to collect swarm-agent's packages, and %s has neither pip nor a "
            "working venv module. Install pip (Debian and Ubuntu: apt install python3-pip)" % sys.executable
        )
    return [str(scratch / "bin" / "python"), "-m", "pip"]


def _pip(pip, *words, given, target):
    """Run pip, with a time limit on every wait for an index."""
    command = [*pip, "--disable-pip-version-check", "--timeout=%d" % SILENCE_S, "--retries=1", *words]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=GATHER_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        error = "it did not end within %d s" % GATHER_TIMEOUT_S
        raise AnsibleActionFail(pip_problem(words[0], error, given, target)) from None
    if done.returncode != 0:
        raise AnsibleActionFail(pip_problem(words[0], done.stderr, given, target))


def pip_problem(word, said, given, target):
    """What pip's failure means, and what to do about it. ``given``: the directory that is used instead of an index."""
    lines = [line.strip() for line in said.splitlines() if line.startswith("ERROR")] or [said.strip()[-500:]]
    words = " ".join(lines)[:600]
    if given:
        return (
            "the directory %s, set in swarm_agent_wheels, lacks packages that swarm-agent needs for these hosts: %s. Fill it on a machine that "
            "can reach a package index: pip download --no-deps --require-hashes -r requirements.lock --dest DIRECTORY, with --python-version "
            "and --platform of the hosts (%s)" % (given, words, target)
        )
    if any(sign in said for sign in _NO_INDEX):
        return (
            "the controller cannot reach a Python package index to download swarm-agent's packages: %s. Check the connection (pip config list "
            "shows which index is used), or download the packages on another machine and set swarm_agent_wheels to their directory: "
            "pip download --no-deps --require-hashes -r requirements.lock --dest DIRECTORY" % words
        )
    if missing := re.search(r"No matching distribution found for (\S+)", said):
        return (
            "the package index has no wheel of %s for this host (%s), and nothing is compiled on hosts. "
            "Use an x86_64 or aarch64 host; if its Python is newer than the package, set "
            "swarm_agent_python to portable, or to an older one" % (missing[1], target)
        )
    return (
        "on the controller, pip %s failed: %s. If it cannot reach an index, download the packages elsewhere and set swarm_agent_wheels to "
        "their directory" % (word, words)
    )


def gather(source, python, machine, libc, given):
    """The archive for hosts of this kind. It is built once; the other forks of a run wait for it."""
    key = hashlib.sha256(" ".join((source.name, python, machine, libc, given or "")).encode()).hexdigest()[:16]
    archive = CACHE / ("%s-%s-%s-%s.tar" % (source.name, python, machine, key))
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / ".lock").open("w") as lock, contextlib.ExitStack() as stack:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if archive.is_file():
            return archive
        wheels = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=CACHE)))
        choice = ["--only-binary=:all:", "--implementation=cp", "--abi=" + python, "--abi=abi3", "--abi=none"]
        choice += ["--python-version=" + python[2:3] + "." + python[3:]]
        choice += ["--platform=" + name for name in platforms(machine, libc)]
        index = ["--no-index", "--find-links=" + given] if given else []
        download = ["download", "--quiet", "--no-deps", "--require-hashes", "--dest", str(wheels), *choice, *index]
        target = "%s, %s, glibc %s" % (python, machine, libc)
        _pip(find_pip(wheels / "pip"), *download, "-r", str(source.lock), given=given, target=target)
        if source.wheel:
            (wheels / source.wheel.name).write_bytes(source.wheel.read_bytes())
        else:
            build_wheel(source.path, wheels)
        partial = archive.with_suffix(".partial")
        with tarfile.open(partial, "w") as tar:
            for wheel in sorted(wheels.glob("*.whl")):
                tar.add(wheel, arcname=wheel.name)
        partial.rename(archive)
        for old in sorted(CACHE.glob("*.tar"), key=lambda p: p.stat().st_mtime)[:-8]:
            old.unlink()
    return archive


class ActionModule(ActionBase):
    """Asks the host for its version, and builds, copies and installs only if that is not the wanted one."""

    # Create a temporary directory on the host only if there are files to copy. One that Ansible creates in advance would be left there.
    TRANSFERS_FILES = False
    _supports_check_mode = True

    def run(self, tmp=None, task_vars=None):
        result = super().run(tmp, task_vars)
        arguments = dict(self._task.args)
        if not arguments.get("source"):
            raise AnsibleActionFail("missing required arguments: source")
        if switch(arguments, "source_only", False):
            compute_version(arguments["source"], Path(constants.DEFAULT_LOCAL_TMP))
            return {**result, "changed": False}
        source = Source(arguments["source"])
        arguments["wanted"] = source.name
        arguments["python_digest"] = digest_lock()
        seen = self._execute_module(module_args=arguments, task_vars=task_vars)
        if seen.get("failed") or not seen["changed"] or self._task.check_mode:
            result.update(seen)
            return result
        archive = gather(source, seen["python"], seen["machine"], seen["libc"], arguments.get("wheels"))
        python = gather_python(seen["machine"], CACHE.with_name("python"), arguments.get("wheels")) if seen["portable"] else None
        remote = self._make_tmp_path()
        try:
            if python:
                arguments["python_archive"] = self._transfer_file(str(python), self._connection._shell.join_path(remote, "python.tar"))
            arguments["archive"] = self._transfer_file(str(archive), self._connection._shell.join_path(remote, "wheels.tar"))
            result.update(self._execute_module(module_args=arguments, task_vars=task_vars))
        finally:
            self._remove_tmp_path(remote)
        return result
