# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what installing packages has in common for apt and dnf."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ansible_collections.swarm.cluster.plugins.module_utils._platforms import DOCKER_CE, DOCKER_CE_PACKAGES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from ansible_collections.swarm.cluster.plugins.module_utils._platforms import Commands, Platform

# Package lists arrive in pieces, so even a slow connection finishes within this time.
LISTS_TIMEOUT_S = 180
LOCK_TIMEOUT_S = 300
LOCK_INTERVAL_S = 2.0
KERNELS = Path("/lib/modules")
# The errors of apt, dpkg, dnf 5 and rpm for a lock that another process holds. dnf 4 waits for its own locks.
_LOCKED = re.compile(
    r"^E: Could not get lock .*|^dpkg: error: .* locked by .+ process.*"
    r"|Failed to obtain rpm transaction lock.*|can't create transaction lock on .*temporarily unavailable.*",
    re.MULTILINE,
)


class PackageError(Exception):
    """Packages could not be installed; the text has the cause and the next step."""


def choose(missing: list[str], candidates: Commands, known: set[str]) -> tuple[list[str], list[str]]:
    """Returns (packages to install, commands that none of the known packages contains)."""
    chosen = {name: next((one for one in candidates[name] if one in known), "") for name in missing}
    return sorted(set(filter(None, chosen.values()))), [name for name in missing if not chosen[name]]


def call(*words: str, timeout: int = 60) -> tuple[int, str]:
    """Returns (exit code, output). A command that takes too long is killed, with its children.

    It is repeated while another package manager has a lock, as cloud-init does on a new server.
    """
    deadline = time.monotonic() + LOCK_TIMEOUT_S
    while True:
        code, output = _call_once(words, timeout)
        locked = _LOCKED.search(output)
        if not code or not locked:
            return code, output
        if time.monotonic() >= deadline:
            raise PackageError(
                f"another package manager is still running after {LOCK_TIMEOUT_S} s ({locked[0].strip()}). "
                "Run the playbook again when it has finished"
            )
        time.sleep(LOCK_INTERVAL_S)


def _call_once(words: tuple[str, ...], timeout: int) -> tuple[int, str]:
    done = subprocess.run(  # pylint: disable=ansible-bad-function
        ["timeout", "--kill-after=10", str(timeout), *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        # On Ubuntu, needrestart would restart unrelated services without asking.
        env=dict(os.environ, DEBIAN_FRONTEND="noninteractive", NEEDRESTART_SUSPEND="1", LC_ALL="C"),
        check=False,
    )
    if done.returncode in (124, 137):
        return done.returncode, f"E: it did not end within {timeout} s\n{done.stdout}"
    return done.returncode, done.stdout


def find_missing(params: dict[str, Any]) -> list[str]:
    """The commands and kernel modules that the host lacks. A container has no modules of its own."""
    missing = [name for name in params["commands"] if shutil.which(name) is None]
    if (KERNELS / os.uname().release).is_dir():
        missing += [name for name in params["kernel_modules"] if call("modinfo", name)[0]]
    return sorted(missing)


class PackageManager(ABC):
    """``params`` are the options of the module swarm_packages."""

    suffix: str  # of package files

    def __init__(self, platform: Platform, params: dict[str, Any]) -> None:
        self.platform = platform
        self.params = params
        self.warnings: list[str] = []

    @abstractmethod
    def list_installed(self, names: Iterable[str]) -> dict[str, str]:
        """The versions of those that are installed, completely or not."""

    @abstractmethod
    def list_known(self, names: list[str]) -> set[str]:
        """Those that the mirrors have, as far as the host knows."""

    @abstractmethod
    def list_outdated(self, *, check: bool) -> dict[str, str]:
        """The packages of ``latest`` that have a newer version, each with that version."""

    @abstractmethod
    def install(self, missing: list[str]) -> list[str]:
        """Install packages for these commands from the mirrors. Returns the packages."""

    @abstractmethod
    def install_archives(self) -> list[str]:
        """Install the files in ``archives``, without downgrading anything. Returns the packages."""

    @abstractmethod
    def upgrade(self, names: list[str]) -> None:
        """Upgrade these packages from the mirrors."""

    @abstractmethod
    def list_updates(self) -> dict[str, str]:
        """All packages that have a newer version, each with that version. Fails if a mirror does."""

    @abstractmethod
    def install_updates(self) -> None:
        """Upgrade all packages, except those that the host holds or pins."""

    def list_candidates(self) -> Commands:
        """The packages for each command; Docker's own on a host that has some of them already."""
        candidates: Commands = dict(self.params["commands"])
        if self.list_installed(DOCKER_CE_PACKAGES):
            candidates.update({name: DOCKER_CE[name] for name in DOCKER_CE if name in candidates})
        for name, packages in self.params["kernel_modules"].items():
            candidates[name] = [package.replace("{kernel}", os.uname().release) for package in packages]
        return candidates

    def list_protected(self) -> set[str]:
        """The packages in ``archives`` to skip: they would start, restart or replace a server unasked."""
        protected = {name for names in self.platform.proxy.values() for name in names}
        if self.params["latest"]:
            protected.difference_update(self.list_installed(protected))
        elif shutil.which("dockerd"):
            protected.update(self.platform.engine_packages)
        candidates = self.list_candidates()
        needed = {name for command in find_missing(self.params) for name in candidates[command]}
        return protected - needed.difference(self.list_installed(protected))

    def select(self, missing: list[str]) -> tuple[list[str], list[str]]:
        candidates = self.list_candidates()
        names = sorted({package for name in missing for package in candidates[name]})
        return choose(missing, candidates, self.list_known(names))

    def describe_lacking(self, name: str) -> PackageError:
        tried = self.list_candidates()[name]
        advice = (f". {text}" for key, text in self.platform.advice.items() if tried[0].startswith(key))
        kind = "kernel module" if name in self.params["kernel_modules"] else "command"
        return PackageError(
            f"this host's mirrors have no package for the {kind} {name} (tried {', '.join(tried)}): "
            f"install it by hand, or set swarm_engine_packages_dir to a directory with {self.suffix} "
            f"files on the controller{next(advice, '')}"
        )

    def run(self, missing: list[str], *, check: bool) -> dict[str, Any]:
        newer = self.list_outdated(check=check) if self.params["latest"] else {}
        result = {"changed": bool(missing or newer), "missing": missing, "packages": []}
        if not result["changed"]:
            return result
        if check or (self.params["folder"] and not self.params["archives"]):
            installed = self._predict(missing) if missing else []
        else:
            installed = self._change(missing, sorted(newer))
        lines = [f"install {name}\n" for name in installed]
        lines += [f"upgrade {name} to {version}\n" for name, version in sorted(newer.items())]
        diff = {"before": "", "after": "".join(lines)}
        return {**result, "packages": sorted({*installed, *newer}), "suffix": self.suffix, "diff": diff}

    def _predict(self, missing: list[str]) -> list[str]:
        """A package that the host does not know yet is shown by the name that it has in most releases."""
        chosen, lacking = self.select(missing)
        return sorted({*chosen, *(self.list_candidates()[name][-1] for name in lacking)})

    def _change(self, missing: list[str], outdated: list[str]) -> list[str]:
        if self.params["folder"]:
            installed = self.install_archives()
        else:
            try:
                installed = self.install(missing) if missing else []
            except PackageError as error:
                raise PackageError(f"{error}. This host lacks {', '.join(missing)}") from error
            if outdated:
                self.upgrade(outdated)
        if left := find_missing(self.params):
            packages = ", ".join(installed) or "nothing"
            raise PackageError(f"installed {packages}, but the command {left[0]} is still missing")
        return [name for name in installed if name not in outdated]
