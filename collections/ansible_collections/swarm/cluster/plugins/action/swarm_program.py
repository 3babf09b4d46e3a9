# SPDX-License-Identifier: Apache-2.0
"""Build swarm-agent on the controller, and upload it with the packages that a host neither has nor can fetch."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from collections.abc import Callable
from pathlib import Path

from ansible import constants
from ansible.errors import AnsibleActionFail, AnsibleConnectionFailure
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.module_utils import _commands, _pip_settings, _wheels
from ansible_collections.swarm.cluster.plugins.module_utils._programs import parse_release
from ansible_collections.swarm.cluster.plugins.plugin_utils import _dependencies, version_pin
from ansible_collections.swarm.cluster.plugins.plugin_utils._portable_python import describe_lock, find_lock, gather_python
from ansible_collections.swarm.cluster.plugins.plugin_utils._wheel import build_wheel, digest_installation, digest_sources, read_sources, read_wheel
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import switch

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "swarm-agent" / "wheels"
CACHE_ENTRIES = 16
# How long a package index may be silent, and how long a pip command may take.
SILENCE_S = 15
GATHER_TIMEOUT_S = 600
# pip says "No matching distribution" even if it cannot reach the index. These words tell that case apart.
_NO_INDEX = ("connection broken by", "Could not fetch URL", "Max retries exceeded", "did not end within")
_VERSION = re.compile(r'^version\s*=\s*"([^"]+)"', re.MULTILINE)
_WHEEL = re.compile(r"swarm_agent-([^-]+)-")


def _rank_wheel(wheel: Path) -> tuple[tuple[int, ...], str]:
    """As text, 0.10.0 would sort before 0.9.0."""
    return parse_release(wheel.name.partition("-")[2]), wheel.name


class Source:
    """Where the program comes from: a checkout, or a built wheel with the lock file beside it."""

    def __init__(self, path):
        self.path = Path(path).expanduser()
        wheels = [self.path] if self.path.suffix == ".whl" else sorted(self.path.glob("swarm_agent-*.whl"), key=_rank_wheel)
        if wheels and wheels[-1].is_file():
            self.wheel, self.lock = wheels[-1], wheels[-1].parent / "requirements.lock"
            match = _WHEEL.match(self.wheel.name)
            self.version = match.group(1) if match else "0"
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
        if not self.lock.is_file():
            raise AnsibleActionFail("%s is missing: it lists the packages that swarm-agent needs" % self.lock)
        try:
            files = read_wheel(self.wheel) if self.wheel else read_sources(self.path)
        except zipfile.BadZipFile as error:
            raise AnsibleActionFail("%s is not a wheel: %s" % (self.wheel, error)) from None
        # The agent's own version, then a digest that also covers its dependencies.
        self.name = "%s+%s.%s" % (self.version, digest_sources(files), digest_installation(files, self.lock.read_bytes()))


def find_source() -> Path:
    """Return the source that the collection includes, as the role swarm_agent finds it."""
    collection = Path(__file__).resolve().parents[2]
    bundled = collection / "roles/swarm_agent/files/dist"
    return bundled if bundled.is_dir() else (collection / "../../../..").resolve()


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
    return _wheels.list_platforms(machine, libc)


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
            "can reach a package index: pip download --no-deps --require-hashes -r requirements.lock -r roles/swarm_agent/files/pip.lock "
            "--dest DIRECTORY, with --python-version and --platform of the hosts (%s)" % (given, words, target)
        )
    if any(sign in said for sign in _NO_INDEX):
        return (
            "the controller cannot reach a Python package index to download swarm-agent's packages: %s. Check the connection (pip config list "
            "shows which index is used), or download the packages on another machine and set swarm_agent_wheels to their directory: "
            "pip download --no-deps --require-hashes -r requirements.lock -r roles/swarm_agent/files/pip.lock --dest DIRECTORY" % words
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


def build_once(name: str, build: Callable[[Path], object]) -> list[Path]:
    """Return the wheels of a cache entry, which ``build`` fills on first use. The other forks of a run wait for it."""
    entry = CACHE / name
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.is_dir():
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
                partial = Path(scratch, "wheels")
                partial.mkdir()
                build(partial)
                partial.rename(entry)
        os.utime(entry)
        for old in sorted(CACHE.glob("[!.]*"), key=lambda path: path.stat().st_mtime)[:-CACHE_ENTRIES]:
            if old.is_dir():
                shutil.rmtree(old)
            else:
                old.unlink()
        return sorted(entry.glob("*.whl"))


def gather(source, python, machine, libc, given):
    """The wheels of the installer and the agent's dependencies for hosts of this kind. Versions with the same lock file share them."""
    choice = ["--only-binary=:all:", "--implementation=cp", "--abi=" + python, "--abi=abi3", "--abi=none"]
    choice += ["--python-version=" + python[2:3] + "." + python[3:]]
    choice += ["--platform=" + name for name in platforms(machine, libc)]
    index = ["--no-index", "--find-links=" + given] if given else []
    target = "%s, %s, glibc %s" % (python, machine, libc)
    locks = (source.lock, _dependencies.PIP_LOCK)

    def download(wheels):
        words = ["download", "--quiet", "--no-deps", "--require-hashes", "--dest", str(wheels), *choice, *index]
        _pip(find_pip(wheels.with_name("pip")), *words, *("--requirement=%s" % lock for lock in locks), given=given, target=target)

    key = hashlib.sha256(b"".join(map(Path.read_bytes, locks)) + " ".join((libc, given or "")).encode()).hexdigest()[:16]
    return build_once("%s-%s-%s" % (python, machine, key), download)


def pack(source: Source, wheels: list[Path], archive: Path) -> None:
    """Write an archive with the agent's own wheel and ``wheels``."""
    own = [source.wheel] if source.wheel else build_once(source.name, lambda folder: build_wheel(source.path, folder))
    with tarfile.open(archive, "w", dereference=True) as tar:
        for wheel in [*own, *wheels]:
            tar.add(wheel, arcname=wheel.name)


def prepare(given: dict) -> tuple[dict, dict]:
    """Check a task's arguments. Returns those of the module, and the package indexes to offer."""
    arguments = dict(given)
    if not arguments.get("source"):
        raise AnsibleActionFail("missing required arguments: source")
    # The URL may hold a password, so the host gets it only within the plan, which is not logged.
    setting = str(arguments.pop("index", None) or "none")
    index = _dependencies.offer_index(setting, _pip_settings.read(), is_offline=bool(arguments.get("wheels")))
    version = compute_version(arguments["source"], Path(constants.DEFAULT_LOCAL_TMP))
    if mismatch := version_pin.describe_mismatch(arguments.pop("pin", None), version):
        raise AnsibleActionFail(mismatch)
    return {**arguments, "wanted": version, **describe_lock(find_lock(arguments["source"]))}, index


class ActionModule(LaunchingAction):
    """Runs the module once to compare versions and collect packages on the host, and again to install after the upload."""

    module = "swarm_program"
    # Create a temporary directory on the host only if there are files to copy. One that Ansible creates in advance would be left there.
    TRANSFERS_FILES = False
    _supports_async = False

    def run(self, tmp=None, task_vars=None):
        result = ActionBase.run(self, tmp, task_vars)
        arguments, index = prepare(self._task.args)
        if switch(arguments, "source_only", False):
            return {**result, "changed": False}
        source = Source(arguments["source"])
        pins = _dependencies.read_pins(source.lock)
        if not self._task.check_mode:
            # With become, the module's user is not the one who uploads.
            remote_tmp = "" if self._connection.become else self.get_shell_option("remote_tmp")
            arguments["plan"] = json.dumps({"pins": pins or [], "index": index, "remote_tmp": remote_tmp})
        seen = self._execute_module(module_args=arguments, task_vars=task_vars)
        if "collected" not in seen:
            return {**result, **seen}
        inbox, done = seen["collected"]["inbox"], {}
        try:
            done = self._install(source, pins, arguments, seen, task_vars)
        finally:
            if inbox and "version" not in done:  # otherwise the module has removed it
                with contextlib.suppress(AnsibleConnectionFailure):
                    self._low_level_execute_command(self._connection._shell.remove(inbox, recurse=True), sudoable=False)
            self._remove_tmp_path(self._connection._shell.tmpdir)
        return {**result, **done}

    def _install(self, source, pins, arguments, seen, task_vars):
        """Upload what the host lacks, and install. ``seen`` is the result of the module's first run."""
        collected, offline = seen["collected"], arguments.get("wheels")
        kept, lacking = collected["kept"], []
        if collected["problems"]:
            self._display.display(
                "upload: [%s] could not fetch %d of %d packages, so the controller sends them: %s"
                % (task_vars["inventory_hostname"], len(pins) - len(kept), len(pins), "; ".join(collected["problems"][:3]))
            )
        if pins is None or len(kept) < len(pins):
            present = set(map(_wheels.get_project, kept))
            wheels = gather(source, seen["python"], seen["machine"], seen["libc"], offline)
            lacking = [wheel for wheel in wheels if _wheels.get_project(wheel.name) not in present]
        arguments = {**arguments, "plan": json.dumps({"kept": kept, "inbox": collected["inbox"]})}
        with tempfile.NamedTemporaryFile(dir=constants.DEFAULT_LOCAL_TMP) as archive:
            uploads = {"archive": Path(archive.name)}
            pack(source, lacking, uploads["archive"])
            if seen["portable"]:
                python = gather_python(seen["machine"], find_lock(arguments["source"]), CACHE.with_name("python"), offline)
                arguments["python_archive"] = collected["portable"].get(_wheels.hash_file(python))
                if not arguments["python_archive"]:
                    uploads["python_archive"] = python
            shell = self._connection._shell
            remote = collected["inbox"] or shell.tmpdir or self._make_tmp_path()
            for option, path in uploads.items():
                arguments[option] = self._transfer_file(str(path), shell.join_path(remote, option + ".tar"))
            size = sum(path.stat().st_size for path in uploads.values())
        packages = {"reused": len(kept) - collected["fetched"], "fetched": collected["fetched"], "uploaded": len(lacking)}
        return {**self._execute_module(module_args=arguments, task_vars=task_vars), "packages": packages, "uploaded_bytes": size}
