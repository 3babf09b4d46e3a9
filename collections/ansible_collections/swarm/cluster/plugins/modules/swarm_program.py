#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Install swarm-agent."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_program
short_description: (Internal) Install swarm-agent on a host that cannot reach a package index
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - The controller builds C(swarm-agent), downloads the packages that it needs for the host's Python and processor, checks their
    digests and copies one archive to the host. The host unpacks it into a virtual environment, with Python's standard library alone.
  - Versions are installed side by side; a link named C(current) points to the active one.
  - If the agent's Python has changed, as after a distribution upgrade, the program is installed again.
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
  source:
    description:
      - On the controller, the project's directory, or the wheel of C(swarm-agent) with C(requirements.lock) next to it.
    type: path
    required: true
  wheels:
    description:
      - On the controller, a directory with wheels downloaded earlier. It is used instead of a package index and of conda-forge.
    type: path
  python:
    description:
      - The agent's Python. V(auto) keeps the one in use, or takes the distribution's, or else the portable one. V(portable) is
        conda-forge's, which the controller supplies. Any other value is the path of an interpreter on the host.
    type: str
    default: auto
    version_added: 0.5.0
  directory:
    description:
      - The directory on the host in which versions are installed.
    type: path
    default: /opt/swarm-agent
  keep:
    description:
      - How many versions to keep, including the new one; at least 2, to allow a rollback.
    type: int
    default: 2
  activate:
    description:
      - Whether to make the version the current one. Either way, the task fails if it cannot read the host's state.
    type: bool
    default: true
    version_added: 0.2.0
  files:
    description:
      - The unit files and the configuration to record with the running version, for a rollback by M(swarm.cluster.swarm_unit).
    type: list
    elements: path
    default: []
    version_added: 0.2.0
  source_only:
    description:
      - Whether to check only O(source), without contacting the host.
    type: bool
    default: false
    version_added: 0.9.0
  archive:
    description:
      - Set by the action plugin.
    type: path
  wanted:
    description:
      - Set by the action plugin.
    type: str
  python_archive:
    description:
      - Set by the action plugin.
    type: path
  python_digest:
    description:
      - Set by the action plugin.
    type: str
    default: ""
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Install the agent from a checkout
  swarm.cluster.swarm_program:
    source: /srv/swarm-agent
"""

RETURN = r"""
version:
  description: The version that C(current) points to, with a digest of its sources and the tag of its Python.
  returned: success
  type: str
  sample: 0.2.0+3f2a91c07be4.9c41d07e-cp311
wanted:
  description: The version that it points to, or would point to.
  returned: success
  type: str
  sample: 0.2.0+3f2a91c07be4.9c41d07e-cp311
"""

import configparser
import contextlib
import os
import platform
import re
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _commands, _last_good, _platforms, _python, _upgrade
from ansible_collections.swarm.cluster.plugins.module_utils._versions import find_current, is_installed, name_version

INSTALL_TIMEOUT_S = 900  # for each step, on a slow host
# Compiling these would take as long as all the rest. Only root loads them, and Python then caches their bytecode.
UNCOMPILED_PACKAGES = (
    *("apprise", "click", "markdown", "oauthlib", "requests_oauthlib"),  # for the process that sends a notification
    *("cffi", "markdown_it", "mdurl", "pycparser", "pygments"),  # for unused features of other libraries
)
LAUNCHER = """#!{python}
from {module} import {attribute}
if __name__ == "__main__":
    raise SystemExit({attribute}())
"""


def unpack(wheel, environment, site):
    """Install a wheel without an installer, because bare hosts have none."""
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
        for name in names:
            parts = name.split("/")
            target = site
            if parts[0].endswith(".data") and len(parts) > 2:
                kind = parts[1]
                parts = parts[2:]
                if kind == "scripts":
                    target = os.path.join(environment, "bin")
                elif kind == "data":
                    target = environment
                elif kind not in ("purelib", "platlib"):
                    continue
            path = os.path.normpath(os.path.join(target, *parts))
            if not path.startswith(target + os.sep):
                raise ValueError("%s contains a path outside of its directory: %s" % (wheel, name))
            if name.endswith("/"):
                os.makedirs(path, exist_ok=True)
                continue
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with archive.open(name) as source, open(path, "wb") as out:
                shutil.copyfileobj(source, out)
            if (archive.getinfo(name).external_attr >> 16) & 0o111 or target.endswith("/bin"):
                os.chmod(path, 0o755)
        for name in names:
            if name.endswith(".dist-info/entry_points.txt"):
                launchers(archive.read(name).decode(), environment)


def launchers(entry_points, environment):
    parser = configparser.ConfigParser(delimiters=("=",))
    parser.optionxform = str
    parser.read_string(entry_points)
    if not parser.has_section("console_scripts"):
        return
    for name, target in parser.items("console_scripts"):
        module, _colon, attribute = target.partition(":")
        path = os.path.join(environment, "bin", name)
        python = os.path.join(environment, "bin", "python3")
        with open(path, "w") as file:
            file.write(LAUNCHER.format(python=python, module=module.strip(), attribute=attribute.strip()))
        os.chmod(path, 0o755)


def install(archive, directory, wanted, chosen, python_archive):
    final = os.path.join(directory, wanted)
    shutil.rmtree(final, ignore_errors=True)
    os.makedirs(final, mode=0o755)
    wheels = os.path.join(final, "wheels")
    with tarfile.open(archive) as tar:
        for member in tar.getmembers():
            if not member.isfile() or os.path.basename(member.name) != member.name:
                raise ValueError("the archive contains something other than wheels: %s" % member.name)
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.12 warns without one
        tar.extractall(wheels)
    interpreter = chosen.path or _python.install_portable(python_archive, Path(final, "python"), _platforms.detect().ca_bundle)
    created = _commands.run([interpreter, "-m", "venv", "--without-pip", final], INSTALL_TIMEOUT_S, env=os.environ)
    if created.returncode != 0:
        raise ValueError("%s cannot create a virtual environment: %s" % (interpreter, (created.stdout + created.stderr).strip()[-500:]))
    site = os.path.join(final, "lib", "python%d.%d" % chosen.release, "site-packages")
    for wheel in sorted(os.listdir(wheels)):
        unpack(os.path.join(wheels, wheel), final, site)
    shutil.rmtree(wheels)
    python = os.path.join(final, "bin", "python3")
    uncompiled = "^%s/(%s)/" % (re.escape(site), "|".join(UNCOMPILED_PACKAGES))
    _commands.run([python, "-m", "compileall", "-q", "-j0", "-x", uncompiled, site], INSTALL_TIMEOUT_S, env=os.environ)
    tried = _commands.run([python, "-c", "import swarm_agent"], INSTALL_TIMEOUT_S, env=os.environ)
    if tried.returncode != 0:
        raise ValueError("the unpacked program does not load: %s" % tried.stderr.strip()[-500:])
    with open(os.path.join(final, ".complete"), "w") as file:
        file.write(wanted + "\n")
    return final


def prune(directory, current, keep):
    """Remove the oldest versions, but never the one to go back to if this one does not start."""
    last_good = (_last_good.LastGood(directory, []).recorded() or {}).get("version")
    versions = [v for v in os.listdir(directory) if os.path.isfile(os.path.join(directory, v, ".complete"))]
    old = sorted((v for v in versions if v not in (current, "current")), key=lambda v: (v == last_good, os.stat(os.path.join(directory, v)).st_mtime))
    for version in old[: max(0, len(old) - max(1, keep - 1))]:
        shutil.rmtree(os.path.join(directory, version))


def prepare_switch(module, directory, wanted):
    """Fail unless the version can take over the host's state, and record what a rollback returns to."""
    if not _upgrade.read_membership():
        return
    if module.params["activate"] and _upgrade.has_format_1():
        if (_upgrade.STATE / _upgrade.MIGRATION).exists():
            return  # the migration has done both
        module.fail_json(
            msg="this host has state format 1, so all agents must be upgraded together: "
            "run the playbook swarm.cluster.upgrade. The installed version is unchanged"
        )
    agent = _upgrade.connect()
    working = _last_good.standing(agent)[0] == "member"
    reason = _upgrade.find_incompatibility(
        Path(directory, wanted), Path(directory, "current"), _upgrade.fetch_unlock_key(agent), working=working
    )
    if reason:
        module.fail_json(
            msg="swarm-agent %s cannot use this host's state: %s. The installed version is unchanged; "
            "see docs/upgrading.md" % (wanted, reason)
        )
    last_good = _last_good.LastGood(directory, module.params["files"])
    if working and module.params["files"] and last_good.recorded() is None:
        last_good.record()


def main():
    module = AnsibleModule(
        argument_spec={
            "source": {"type": "path", "required": True},
            "wheels": {"type": "path"},
            "directory": {"type": "path", "default": "/opt/swarm-agent"},
            "keep": {"type": "int", "default": 2},
            "activate": {"type": "bool", "default": True},
            "files": {"type": "list", "elements": "path", "default": []},
            "source_only": {"type": "bool", "default": False},
            "archive": {"type": "path"},
            "wanted": {"type": "str"},
            "python": {"type": "str", "default": "auto"},
            "python_archive": {"type": "path"},
            "python_digest": {"type": "str", "default": ""},
        },
        supports_check_mode=True,
    )
    directory, wanted, archive = module.params["directory"], module.params["wanted"], module.params["archive"]
    try:
        python = _python.choose(module.params["python"], _platforms.detect(), Path(directory))
    except _python.PythonError as error:
        module.fail_json(msg=str(error))
    if python.package and not module.check_mode:
        module.fail_json(msg="the agent needs the package %s: install it, or set swarm_agent_python to portable" % python.package)
    if wanted:
        wanted = name_version(wanted, python, module.params["python_digest"])
    try:
        before = find_current(directory)
    except _commands.CommandTimeout as error:
        module.fail_json(msg="cannot inspect the installed version: %s" % error)
    result = {
        "changed": bool(wanted) and before != wanted,
        "version": before,
        "wanted": wanted or before,
        "python": python.tag,
        "portable": not python.path,
        "machine": platform.machine(),
        "libc": platform.libc_ver()[1],
        "diff": {"before": before + "\n", "after": (wanted or before) + "\n"},
    }
    if archive and result["changed"] and not module.check_mode:
        try:
            if not is_installed(directory, wanted):
                install(archive, directory, wanted, python, module.params["python_archive"])
            prepare_switch(module, directory, wanted)
            if module.params["activate"]:
                _last_good.switch(directory, wanted)
                prune(directory, wanted, module.params["keep"])
                result["version"] = wanted
        except (OSError, ValueError, subprocess.SubprocessError, tarfile.TarError, zipfile.BadZipFile) as error:
            with contextlib.suppress(_commands.CommandTimeout):
                if not is_installed(directory, wanted):
                    shutil.rmtree(os.path.join(directory, wanted), ignore_errors=True)
            module.fail_json(msg="swarm-agent %s could not be installed in %s: %s" % (wanted, directory, error))
    module.exit_json(**result)


if __name__ == "__main__":
    main()
