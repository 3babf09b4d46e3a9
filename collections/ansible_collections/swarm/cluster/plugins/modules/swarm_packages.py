#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Install missing commands with apt or dnf."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_packages
short_description: (Internal) Install missing commands with apt or dnf, and upgrade packages
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Installs packages for the commands that a host lacks. A host that has them all is left unchanged, whatever its packages are called.
  - With apt, the host's package lists are updated only if they lack a package, or the mirror no longer has the version that they name, or if
    there is something to upgrade, in check mode, too.
  - Waits up to five minutes for the locks of another package manager. Fails if apt would remove a package.
  - Fails if a command's release is too old for C(swarm-agent).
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
  kernel_modules:
    description:
      - Like O(commands), for modules of the running kernel. V({kernel}) in a package's name stands for its release.
    type: dict
    default: {}
    version_added: 0.5.0
  latest:
    description:
      - Names of packages to upgrade to the newest version, where they are installed.
    type: list
    elements: str
    default: []
  folder:
    description:
      - On the controller, a directory with .deb or .rpm files to install, for a host that cannot reach a mirror.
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

from ansible_collections.swarm.cluster.plugins.module_utils import _apt, _dnf, _packages, _platforms, _programs
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

MANAGERS = {"apt": _apt.Apt, "dnf": _dnf.Dnf}


def run(module):
    platform, missing = _platforms.detect(), _packages.find_missing(module.params)
    if not missing and not module.params["latest"]:
        return {"changed": False, "missing": [], "packages": []}
    if platform.package_manager not in MANAGERS:
        step = "install the commands " + ", ".join(missing) if missing else "upgrade its engine"
        raise _packages.PackageError("this host has neither apt nor dnf: %s by hand" % step)
    manager = MANAGERS[platform.package_manager](platform, module.params)
    try:
        return manager.run(missing, check=module.check_mode)
    finally:
        for warning in manager.warnings:
            module.warn(warning)


def check_versions(module):
    versions = _programs.read_versions(module.params["commands"])
    for warning in _programs.list_warnings(versions):
        module.warn("%s: %s" % (os.uname().nodename, warning))
    if problems := _programs.list_problems(versions):
        raise _packages.PackageError("; ".join(problems))


def main():
    module = PrivateOptionsModule(
        argument_spec={
            "commands": {"type": "dict", "required": True},
            "kernel_modules": {"type": "dict", "default": {}},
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
        result = run(module)
        check_versions(module)
        module.exit_json(**result)
    except (_packages.PackageError, OSError) as error:
        module.fail_json(msg="swarm_packages: %s" % error)


if __name__ == "__main__":
    main()
