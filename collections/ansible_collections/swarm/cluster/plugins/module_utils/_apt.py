# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: apt and dpkg, with a time limit on every wait."""

from __future__ import annotations

import re
import urllib.parse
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

# dpkg's states of a package whose installation was interrupted.
_HALFWAY = ("half-configured", "half-installed", "triggers-awaited", "triggers-pending", "unpacked")
# Configuration files that were changed on the host stay.
_KEEP_CONFIGURATION = ("--force-confdef", "--force-confold")


def parse_policy(text: str) -> set[str]:
    """The packages that ``apt-cache policy`` has a candidate for."""
    found, name = set(), ""
    for line in text.splitlines():
        if line and not line.startswith(" "):
            name = line.rstrip(":")
        elif line.strip().startswith("Candidate:") and line.partition(":")[2].strip() != "(none)":
            found.add(name)
    return found


def has_errors(text: str) -> bool:
    """apt prints errors but exits with 0 if a mirror does not respond and there are older lists."""
    return any(line.startswith(("E:", "W:", "Err:")) for line in text.splitlines())


def summarize_errors(text: str) -> str:
    """The errors in the output of apt or dpkg, each reported once."""
    found = []
    for line in map(str.strip, text.splitlines()):
        if line.startswith(("W: Failed to fetch", "E: Failed to fetch")):
            found.append(line.partition("  ")[2].strip())  # two spaces separate the location from the reason
        elif line.startswith(("E: ", "dpkg: ")):
            found.append(line.partition(": ")[2])
    return "; ".join(list(dict.fromkeys(found))[:3])[:600] or text.strip()[-300:] or "no reason was given"


def parse_mirrors(text: str) -> list[str]:
    """The sites that ``apt-get update --print-uris`` names."""
    uris = [line.split("'")[1] for line in text.splitlines() if line.startswith("'")]
    return list(dict.fromkeys("/".join(uri.split("/")[:3]) for uri in uris))


def parse_upgrades(text: str) -> dict[str, str]:
    """The packages, each with its new version, that ``apt-get --simulate`` would upgrade or add."""
    lines = [line for line in text.splitlines() if line.startswith("Inst ")]
    return {line.split()[1]: line.partition("(")[2].split(" ")[0] for line in lines}


def refuse_removals(text: str) -> None:
    """Fail if apt plans to resolve a conflict by removing packages, which the host may be using."""
    if found := re.search(
        r"^(?:The following packages will be REMOVED|REMOVING):\n((?: .*\n)+)", text, re.MULTILINE
    ):
        raise PackageError(
            f"apt would remove {', '.join(found[1].split())} because of a conflict, so nothing changed. "
            "Remove these packages yourself if the host does not need them, and run the playbook again"
        )


def parse_file_name(name: str) -> tuple[str, str]:
    """Returns (package, version) of NAME_VERSION_ARCHITECTURE.deb, in which a colon is escaped."""
    package, _found, rest = name.partition("_")
    return package, urllib.parse.unquote(rest.rpartition("_")[0])


class Apt(PackageManager):
    suffix = ".deb"

    def list_installed(
        self, names: Iterable[str], states: tuple[str, ...] = ("installed", *_HALFWAY)
    ) -> dict[str, str]:
        fields = "--showformat=${Package} ${db:Status-Status} ${Version}\n"
        lines = [line.split() for line in call("dpkg-query", "--show", fields, *names)[1].splitlines()]
        return {words[0]: words[2] for words in lines if len(words) == 3 and words[1] in states}

    def list_known(self, names: list[str]) -> set[str]:
        return parse_policy(call("apt-cache", "policy", *names)[1])

    def list_outdated(self, *, check: bool) -> dict[str, str]:
        """Includes what the packages need, and those of an interrupted upgrade."""
        halfway = self.list_installed(self.params["latest"], _HALFWAY)
        if halfway and not check:
            self._finish_interrupted()
        present = self.list_installed(self.params["latest"], ("installed",))
        return {**halfway, **self._list_newer(present)} if present else halfway

    def install(self, missing: list[str]) -> list[str]:
        chosen, lacking = self.select(missing)
        refreshed = bool(lacking)
        if lacking:
            output = self._update()[1]
            chosen, lacking = self.select(missing)
            if lacking:
                failed = has_errors(output)
                raise self._describe_unreachable(output) if failed else self.describe_lacking(lacking[0])
        self._finish_interrupted()
        words = ("--no-install-recommends", *chosen)
        code, output = self._install("--download-only", *words)
        if code and not refreshed:
            self._refresh()  # the package lists may be older than the mirror's contents
            code, output = self._install("--download-only", *words)
        if code:
            raise self._describe_unreachable(output)
        code, output = self._install(*words)
        if code:
            raise PackageError(f"{', '.join(chosen)} could not be installed: {summarize_errors(output)}")
        return chosen

    def install_archives(self) -> list[str]:
        self._finish_interrupted()
        protected = self.list_protected()
        if self.list_installed(self.platform.engine_packages, _HALFWAY):
            protected -= set(self.platform.engine_packages)  # an interrupted installation needs the rest
        names = {path: parse_file_name(Path(path).name)[0] for path in self.params["archives"]}
        wanted = {path: name for path, name in names.items() if name not in protected}
        if not wanted:
            return []
        words = ("dpkg", "--install", "--skip-same-version", "--refuse-downgrade", *_KEEP_CONFIGURATION)
        code, output = call(*words, *wanted, timeout=self.params["timeout"])
        if code:
            folder = self.params["folder"]
            raise PackageError(f"the packages in {folder} could not be installed: {summarize_errors(output)}")
        self._finish_interrupted()  # dpkg has skipped what was unpacked and waited for these packages
        return sorted(wanted.values())

    def upgrade(self, names: list[str]) -> None:
        self._finish_interrupted()
        words = ("--only-upgrade", *names)
        code, output = self._install("--download-only", *words)
        if code:
            raise self._describe_unreachable(output)
        code, output = self._install(*words)
        if code:
            raise PackageError(f"{', '.join(names)} could not be upgraded: {summarize_errors(output)}")

    def list_updates(self) -> dict[str, str]:
        output = self._refresh()
        if "Failed to fetch" in output:
            raise self._describe_unreachable(output)
        return parse_upgrades(self._upgrade_all("--simulate"))

    def install_updates(self) -> None:
        self._finish_interrupted()
        self._upgrade_all("--download-only")
        self._upgrade_all()

    def _upgrade_all(self, *options: str) -> str:
        """A new kernel is a new package. Unlike ``dist-upgrade``, this removes none."""
        words = ("upgrade", "--yes", "--with-new-pkgs", *options)
        code, output = self._call_apt(*words, timeout=self.params["timeout"])
        if code:
            raise PackageError(f"apt cannot install the updates: {summarize_errors(output)}")
        return output

    def _list_newer(self, present: dict[str, str]) -> dict[str, str]:
        if self.params["folder"]:
            offered = dict(parse_file_name(name) for name in self.params["offered"] if name.endswith(".deb"))
            return {
                name: version
                for name, version in offered.items()
                if name in present and not call("dpkg", "--compare-versions", version, "gt", present[name])[0]
            }
        output = self._refresh()
        if has_errors(output):
            self.warnings.append(
                f"newer packages of the engine may be missed: {self._describe_unreachable(output)}"
            )
        code, output = call("apt-get", "install", "--simulate", "--only-upgrade", *sorted(present))
        if code:
            pinned = "docker-ce" in present and "no installation candidate" in output
            advice = f". {self.platform.advice['docker-ce']}" if pinned else ""
            raise PackageError(f"apt cannot upgrade the engine: {summarize_errors(output)}{advice}")
        refuse_removals(output)
        return parse_upgrades(output)

    def _call_apt(self, *words: str, timeout: int) -> tuple[int, str]:
        options = (
            f"Acquire::http::Timeout={self.params['patience']}",
            f"Acquire::https::Timeout={self.params['patience']}",
            "Acquire::http::ConnectionAttemptDelayMsec=250",
            "Acquire::Retries=0",
            "DPkg::Lock::Timeout=0",  # it covers only some of apt's locks, and call() waits for all
            *(f"Dpkg::Options::={one}" for one in _KEEP_CONFIGURATION),
        )
        return call("apt-get", *words, *(f"--option={option}" for option in options), timeout=timeout)

    def _install(self, *words: str) -> tuple[int, str]:
        code, output = self._call_apt(
            "install", "--yes", "--no-remove", *words, timeout=self.params["timeout"]
        )
        if code:
            refuse_removals(output)
        return code, output

    def _update(self) -> tuple[int, str]:
        return self._call_apt("update", timeout=LISTS_TIMEOUT_S)

    def _refresh(self) -> str:
        code, output = self._update()
        if code:
            raise self._describe_unreachable(output)
        return output

    def _finish_interrupted(self) -> None:
        if call("dpkg", "--audit")[1].strip():
            call("dpkg", "--configure", "-a", timeout=self.params["timeout"])

    def _describe_unreachable(self, output: str) -> PackageError:
        sites = ", ".join(parse_mirrors(call("apt-get", "update", "--print-uris")[1])) or "none is configured"
        return PackageError(
            f"could not download packages from this host's mirror ({sites}): {summarize_errors(output)}. "
            "Check that the host can reach it (addresses in /etc/apt/sources.list.d, a proxy in "
            "/etc/apt/apt.conf.d), or set swarm_engine_packages_dir to a directory with .deb files on the "
            "controller"
        )
