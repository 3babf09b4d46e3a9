# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: dnf and rpm, with a time limit on every wait.

Only commands and options that dnf 4 and dnf 5 share are used.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from ansible_collections.swarm.cluster.plugins.module_utils._packages import (
    LISTS_TIMEOUT_S,
    PackageError,
    PackageManager,
    call,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

# The prefix separates results from the messages in between.
_FORMAT = "--queryformat=package: %{name} %{version}-%{release} %{arch}\n"
_ERROR = re.compile(r"^\s*(E: |>>> |Errors?\b|Failed|Problem|Public key|The GPG keys)", re.MULTILINE)
_FILE_NAME = re.compile(r"(.+)-([\w.+~^]+-[\w.+~^]+)\.\w+\.rpm")


def parse_packages(text: str) -> list[list[str]]:
    """The name, version and architecture of each package in the output of a query."""
    return [line.split()[1:] for line in text.splitlines() if line.startswith("package: ")]


def parse_file_name(name: str) -> tuple[str, str]:
    """Returns (package, VERSION-RELEASE)."""
    found = _FILE_NAME.fullmatch(name)
    if not found:
        raise PackageError(f"{name} in swarm_engine_packages_dir is not named NAME-VERSION-RELEASE.ARCH.rpm")
    return found[1], found[2]


def summarize_errors(text: str) -> str:
    """dnf's output from its first error on, in one line."""
    first = _ERROR.search(text)
    lines = (text[first.start() :] if first else text[-300:]).splitlines()
    return " ".join(dict.fromkeys(filter(None, map(str.strip, lines))))[:600] or "no reason was given"


def is_newer(version: str, installed: str) -> bool:
    return call("rpm", "--eval", f'%{{lua:print(rpm.vercmp("{version}", "{installed}"))}}')[1].strip() == "1"


class Dnf(PackageManager):
    suffix = ".rpm"

    def list_installed(self, names: Iterable[str]) -> dict[str, str]:
        found = parse_packages(call("rpm", "--query", _FORMAT, *names)[1])
        return {name: version for name, version, _arch in found}

    def list_known(self, names: list[str]) -> set[str]:
        if self.params["folder"]:
            return set(self._list_offered())
        found = self._query(*names)[0]
        return {one for name, version, arch in found for one in (name, f"{name}-{version}.{arch}")}

    def list_outdated(self, *, check: bool) -> dict[str, str]:  # noqa: ARG002
        present = self.list_installed(self.params["latest"])
        if not present:
            return {}
        if self.params["folder"]:
            offered = self._list_offered().items()
            return {name: new for name, new in offered if name in present and is_newer(new, present[name])}
        found, error = self._query("--refresh", "--upgrades", "--latest-limit=1", *sorted(present))
        if error:
            self.warnings.append(f"newer packages of the engine may be missed: {error}")
        return {name: version for name, version, _arch in found}

    def install(self, missing: list[str]) -> list[str]:
        chosen, lacking = self.select(missing)
        if lacking:
            # The cached metadata may be older than the mirror's contents.
            error = self._query("--refresh", *self.list_candidates()[lacking[0]])[1]
            chosen, lacking = self.select(missing)
            if lacking:
                raise error or self.describe_lacking(lacking[0])
        self._transact("install", "--refresh", *chosen, failure=f"{', '.join(chosen)} could not be installed")
        return chosen

    def install_archives(self) -> list[str]:
        archives = {path: parse_file_name(Path(path).name) for path in self.params["archives"]}
        present = self.list_installed(name for name, _version in archives.values())
        protected = self.list_protected()
        # Given an older file, dnf would downgrade.
        wanted = {
            path: name
            for path, (name, version) in archives.items()
            if name not in protected and (name not in present or is_newer(version, present[name]))
        }
        if wanted:
            failure = f"the packages in {self.params['folder']} could not be installed"
            self._transact("install", "--disablerepo=*", *wanted, failure=failure)
        return sorted(wanted.values())

    def upgrade(self, names: list[str]) -> None:
        self._transact("upgrade", *names, failure=f"{', '.join(names)} could not be upgraded")

    def list_updates(self) -> dict[str, str]:
        found, error = self._query("--refresh", "--upgrades", "--latest-limit=1")
        if error:
            raise error
        return {name: version for name, version, _arch in found}

    def install_updates(self) -> None:
        self._transact("upgrade", failure="dnf cannot install the updates")

    def _list_offered(self) -> dict[str, str]:
        return dict(parse_file_name(name) for name in self.params["offered"] if name.endswith(self.suffix))

    def _call_dnf(self, *words: str, timeout: int) -> tuple[int, str]:
        options = (f"timeout={self.params['patience']}", "retries=1", "install_weak_deps=False")
        return call("dnf", "--assumeyes", *(f"--setopt={one}" for one in options), *words, timeout=timeout)

    def _query(self, *words: str) -> tuple[list[list[str]], PackageError | None]:
        """Returns the packages, and an error if dnf has skipped a repository (``skip_if_unavailable``)."""
        code, output = self._call_dnf("repoquery", _FORMAT, *words, timeout=LISTS_TIMEOUT_S)
        error = PackageError(
            f"could not download packages from this host's mirror: {summarize_errors(output)}. "
            "Check that the host can reach it (addresses in /etc/yum.repos.d, a proxy in "
            "/etc/dnf/dnf.conf), or set swarm_engine_packages_dir to a directory with .rpm files on the "
            "controller"
        )
        if code:
            raise error
        return parse_packages(output), error if _ERROR.search(output) else None

    def _transact(self, *words: str, failure: str) -> None:
        code, output = self._call_dnf(*words, timeout=self.params["timeout"])
        if code:
            raise PackageError(f"{failure}: {summarize_errors(output)}")
