#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Install missing commands from Debian packages."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_packages
short_description: (Internal) Install missing commands from Debian packages, and upgrade packages
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Installs packages for the commands that a host lacks. A host that has them all is left unchanged, whatever its packages are called.
  - The host's package lists are updated only if they lack a package, or the mirror no longer has the version that they name, or if
    there is something to upgrade, in check mode, too.
  - All waits for a mirror have a time limit, and a mirror that does not respond is named.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  commands:
    description:
      - Each command with the packages that may contain it. The first one that the distribution has is installed.
    type: dict
    required: true
  latest:
    description:
      - Names of packages to upgrade to the newest version, where they are installed.
    type: list
    elements: str
    default: []
  folder:
    description:
      - On the controller, a directory with .deb files to install, for a host that cannot reach a mirror.
    type: path
  offered:
    description:
      - Set by the action plugin.
    type: list
    elements: str
    default: []
  archives:
    description:
      - Set by the action plugin.
    type: list
    elements: path
    default: []
  patience:
    description:
      - Timeout for an unresponsive mirror, in seconds.
    type: int
    default: 15
  timeout:
    description:
      - Timeout in seconds for the download, and again for the installation.
    type: int
    default: 900
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Install the docker command
  swarm.cluster.swarm_packages:
    commands:
      docker: [docker-cli, docker.io]
"""

RETURN = r"""
packages:
  description: What was installed or upgraded, or would be.
  returned: success
  type: list
  elements: str
  sample: [docker.io]
"""

import os
import shutil
import subprocess
import urllib.parse

from ansible.module_utils.basic import AnsibleModule

# Package lists arrive in pieces, so even a slow connection makes progress within this time.
LISTS_TIMEOUT_S = 180
# dpkg's states of a package whose installation was interrupted.
_HALFWAY = ("half-configured", "half-installed", "triggers-awaited", "triggers-pending", "unpacked")
# The distribution's packages conflict with Docker's own: apt would remove one kind to install the other.
_DOCKER_CE = {"docker.io": "docker-ce", "docker-cli": "docker-ce-cli"}


class Failed(Exception):
    """Packages could not be installed; the text says why and what to do."""


def parse_policy(text):
    """The packages that ``apt-cache policy`` has a candidate for."""
    found, name = set(), ""
    for line in text.splitlines():
        if line and not line.startswith(" "):
            name = line.rstrip(":")
        elif line.strip().startswith("Candidate:") and line.partition(":")[2].strip() != "(none)":
            found.add(name)
    return found


def choose(missing, commands, known):
    """Returns (packages to install, commands that none of the known packages contains)."""
    chosen, lacking = [], []
    for command in missing:
        package = next((p for p in commands[command] if p in known), None)
        if package is None:
            lacking.append(command)
        elif package not in chosen:
            chosen.append(package)
    return sorted(chosen), lacking


def failed(text):
    """Whether apt complains. It says so and exits with 0 if a mirror does not answer and there are older lists."""
    return any(line.startswith(("E:", "W:", "Err:")) for line in text.splitlines())


def complaint(text):
    """The errors in the output of apt or dpkg, each reported once."""
    found = []
    for line in text.splitlines():
        line = line.strip()
        if line.startswith(("W: Failed to fetch", "E: Failed to fetch")):
            # Two spaces separate the location from the reason.
            line = line.partition("  ")[2].strip()
        elif line.startswith(("E: ", "dpkg: ")):
            line = line.partition(": ")[2]
        else:
            continue
        if line not in found:
            found.append(line)
    return "; ".join(found[:3])[:600] or text.strip()[-300:] or "no reason was given"


def mirrors(text):
    """The sites that ``apt-get update --print-uris`` names."""
    found = []
    for line in text.splitlines():
        uri = line.split("'")[1] if line.startswith("'") else ""
        site = "/".join(uri.split("/")[:3])
        if site and site not in found:
            found.append(site)
    return found


def parse_upgrades(text):
    """The packages, each with its new version, that ``apt-get --simulate`` would upgrade or add."""
    found = {}
    for line in text.splitlines():
        words = line.split()
        if words[:1] == ["Inst"]:
            found[words[1]] = line.partition("(")[2].split(" ")[0]
    return found


def parse_file_name(name):
    """Returns (package, version), as Debian's tools name a package's file: NAME_VERSION_ARCHITECTURE.deb, without a colon."""
    package, _found, rest = name.partition("_")
    return package, urllib.parse.unquote(rest.rpartition("_")[0])


class Packages:
    """apt, with a time limit on every wait."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        seconds = str(module.params["patience"])
        self.options = []
        for option in (
            "Acquire::http::Timeout=" + seconds,
            "Acquire::https::Timeout=" + seconds,
            "Acquire::http::ConnectionAttemptDelayMsec=250",
            "Acquire::Retries=0",
            "DPkg::Lock::Timeout=300",
        ):
            self.options += ["-o", option]

    def call(self, *words, timeout=60):
        """Returns (exit code, output). A command that takes too long is killed, with its children."""
        done = subprocess.run(
            ["timeout", "--kill-after=10", str(timeout)] + list(words),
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
            return done.returncode, "E: it did not end within %d s\n%s" % (timeout, done.stdout)
        return done.returncode, done.stdout

    def known(self, names):
        return parse_policy(self.call("apt-cache", "policy", *names)[1])

    def unreached(self, said):
        where = ", ".join(mirrors(self.call("apt-get", "update", "--print-uris")[1])) or "none is configured"
        return Failed(
            "could not download packages from this host's mirror (%s): %s. Check that the host can reach it (addresses in /etc/apt/sources.list.d, "
            "a proxy in /etc/apt/apt.conf.d), or set swarm_engine_packages_dir to a directory with .deb files on the controller" % (where, complaint(said))
        )

    def refresh(self):
        return self.call("apt-get", "update", *self.options, timeout=LISTS_TIMEOUT_S)

    def list_candidates(self):
        """The packages for each command; Docker's own on a host that has some of them already."""
        commands = self.params["commands"]
        if not self.installed(["containerd.io", *_DOCKER_CE.values()]):
            return commands
        return {command: [_DOCKER_CE.get(one, one) for one in names] for command, names in commands.items()}

    def install(self, missing):
        commands = self.list_candidates()
        names = sorted({name for command in missing for name in commands[command]})
        fresh = False
        chosen, lacking = choose(missing, commands, self.known(names))
        said = ""
        if lacking:
            said = self.refresh()[1]
            fresh = True
            chosen, lacking = choose(missing, commands, self.known(names))
        if lacking:
            if failed(said):
                raise self.unreached(said)
            raise Failed(
                "this host's mirrors have no package for the command %s (tried %s): install it by hand, or set swarm_engine_packages_dir to a "
                "directory with .deb files on the controller" % (lacking[0], ", ".join(commands[lacking[0]]))
            )
        self.mend()
        words = ["apt-get", "install", "--yes", "--no-install-recommends"] + self.options
        code, said = self.call(*(words + ["--download-only"] + chosen), timeout=self.params["timeout"])
        if code != 0 and not fresh:
            # The package lists may be older than the mirror's contents.
            refused, told = self.refresh()
            if refused != 0:
                raise self.unreached(told)
            code, said = self.call(*(words + ["--download-only"] + chosen), timeout=self.params["timeout"])
        if code != 0:
            raise self.unreached(said)
        code, said = self.call(*(words + chosen), timeout=self.params["timeout"])
        if code != 0:
            raise Failed("%s could not be installed: %s" % (", ".join(chosen), complaint(said)))
        return chosen

    def install_archives(self):
        self.mend()
        words = ["dpkg", "--install", "--skip-same-version", "--refuse-downgrade", "--force-confdef", "--force-confold"]
        code, said = self.call(*(words + self.params["archives"]), timeout=self.params["timeout"])
        if code != 0:
            raise Failed("the packages in %s could not be installed: %s" % (self.params["folder"], complaint(said)))
        return sorted(parse_file_name(os.path.basename(path))[0] for path in self.params["archives"])

    def installed(self, names, states=("installed",)):
        """The versions of those that are installed, or in another of dpkg's states."""
        said = self.call("dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status} ${Version}\n", *names)[1]
        lines = [line.split() for line in said.splitlines()]
        return {words[0]: words[2] for words in lines if len(words) == 3 and words[1] in states}

    def outdated(self):
        """The packages of ``latest`` with a newer version, and what these need, each with its new version. Those of an upgrade that was cut short
        are among them."""
        halfway = self.installed(self.params["latest"], _HALFWAY)
        if halfway and not self.module.check_mode:
            self.mend()
        present = self.installed(self.params["latest"])
        return dict(halfway, **self.newer(present)) if present else halfway

    def newer(self, present):
        if self.params["folder"]:
            offered = dict(parse_file_name(name) for name in self.params["offered"])
            newer = [p for p in present if p in offered and not self.call("dpkg", "--compare-versions", offered[p], "gt", present[p])[0]]
            return {package: offered[package] for package in newer}
        refused, told = self.refresh()
        if refused:
            raise self.unreached(told)
        if failed(told):  # apt goes on with the lists that it has
            self.module.warn("newer packages of the engine may be missed: %s" % self.unreached(told))
        code, said = self.call("apt-get", "install", "--simulate", "--only-upgrade", *sorted(present))
        if code != 0:
            raise Failed("apt cannot upgrade the engine: %s" % complaint(said))
        return parse_upgrades(said)

    def upgrade(self, wanted):
        self.mend()
        # Configuration files that were changed on the host stay.
        words = ["apt-get", "install", "--yes", "--only-upgrade", "--option=Dpkg::Options::=--force-confdef", "--option=Dpkg::Options::=--force-confold"]
        words += self.options
        code, said = self.call(*(words + ["--download-only"] + wanted), timeout=self.params["timeout"])
        if code != 0:
            raise self.unreached(said)
        code, said = self.call(*(words + wanted), timeout=self.params["timeout"])
        if code != 0:
            raise Failed("%s could not be upgraded: %s" % (", ".join(wanted), complaint(said)))

    def mend(self):
        """Finish an installation that was interrupted."""
        if self.call("dpkg", "--audit")[1].strip():
            self.call("dpkg", "--configure", "-a", timeout=self.params["timeout"])

    def change(self, missing, outdated):
        """Install what is missing, and upgrade what is outdated. Returns the packages that were installed."""
        if self.params["folder"]:
            installed = self.install_archives()
        else:
            installed = self.install(missing) if missing else []
            if outdated:
                self.upgrade(outdated)
        left = [command for command in missing if shutil.which(command) is None]
        if left:
            raise Failed("installed %s, but the command %s is still missing" % (", ".join(installed), left[0]))
        return [name for name in installed if name not in outdated]

    def foretell(self, missing):
        """The packages that would be installed. One that the lists do not have yet is shown by the name that it has in most releases."""
        commands = self.list_candidates()
        chosen, lacking = choose(missing, commands, self.known(sorted({name for command in missing for name in commands[command]})))
        return sorted(set(chosen) | {commands[command][-1] for command in lacking})

    def run(self):
        missing = [command for command in sorted(self.params["commands"]) if shutil.which(command) is None]
        if (missing or self.params["latest"]) and shutil.which("apt-get") is None:
            raise Failed("this host has no apt: %s by hand" % ("install the commands " + ", ".join(missing) if missing else "upgrade its engine"))
        newer = self.outdated() if self.params["latest"] else {}
        result = {"changed": bool(missing or newer), "missing": missing, "packages": []}
        if not result["changed"]:
            return result
        if self.module.check_mode or (self.params["folder"] and not self.params["archives"]):
            installed = self.foretell(missing) if missing else []
        else:
            installed = self.change(missing, sorted(newer))
        lines = ["install %s\n" % name for name in installed] + ["upgrade %s to %s\n" % pair for pair in sorted(newer.items())]
        result["packages"] = sorted({*installed, *newer})
        result["diff"] = {"before": "", "after": "".join(lines)}
        return result


def main():
    module = AnsibleModule(
        argument_spec={
            "commands": {"type": "dict", "required": True},
            "latest": {"type": "list", "elements": "str", "default": []},
            "folder": {"type": "path"},
            "offered": {"type": "list", "elements": "str", "default": []},
            "archives": {"type": "list", "elements": "path", "default": []},
            "patience": {"type": "int", "default": 15},
            "timeout": {"type": "int", "default": 900},
        },
        supports_check_mode=True,
    )
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    try:
        module.exit_json(**Packages(module).run())
    except Failed as error:
        module.fail_json(msg="swarm_packages: %s" % error)


if __name__ == "__main__":
    main()
