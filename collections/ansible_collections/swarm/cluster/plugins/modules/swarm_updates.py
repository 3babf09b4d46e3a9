#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Install the system's updates, and find out whether the host needs a reboot."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_updates
short_description: (Internal) Install the system's updates, and find out whether the host needs a reboot
version_added: 0.11.0
description:
  - A host needs a reboot if it has C(/run/reboot-required), if a kernel was installed since its boot, or if a
    process outside containers uses a program or library that has been replaced.
  - Internal to this collection's playbooks.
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
  install:
    description: Install the updates with apt or dnf. This refreshes the package lists, also in check mode.
    type: bool
    default: false
  patience:
    description: Timeout for an unresponsive mirror, in seconds.
    type: int
    default: 15
  timeout:
    description: Timeout in seconds for the download, and again for the installation.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Install the system's updates
  swarm.cluster.swarm_updates:
    install: true
"""

RETURN = r"""
packages:
  description: The packages that were upgraded or added, or would be.
  returned: success
  type: list
  elements: str
reboot_reasons:
  description: Why the host needs a reboot. In check mode, the updates do not count.
  returned: success
  type: list
  elements: str
"""

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _apt, _dnf, _packages, _platforms
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

# An executable mapping, in /proc/PID/maps, of a system file that has been replaced or removed.
_REPLACED = re.compile(r"^\S+ ..x. \S+ \S+ \d+ +(/(?:usr|lib\w*|s?bin)/.*) \(deleted\)$", re.MULTILINE)


def list_reboot_reasons(root: Path = Path("/")) -> list[str]:
    """Debian creates the marker only if certain packages are installed, and other families never do."""
    found = ["/run/reboot-required exists"] if (root / "run/reboot-required").exists() else []
    booted_at = int((root / "proc/stat").read_text().partition("\nbtime ")[2].split()[0])
    # Packages keep the modification time of their build.
    kernels = (path for path in sorted(root.glob("boot/vmlinu[xz]-*")) if path.lstat().st_ctime > booted_at)
    found += [f"{path.name} was installed since the boot" for path in kernels]
    return found + [
        f"a process still uses the old version of {path}" for path in sorted(set(_list_replaced(root)))
    ]


def _list_replaced(root: Path) -> Iterator[str]:
    for process in root.glob("proc/[0-9]*"):
        # The process may have ended, or belong to another user namespace.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if (process / "root").samefile(root):
                yield from _REPLACED.findall((process / "maps").read_text(errors="replace"))


def update(manager: _packages.PackageManager, warn: Callable[[str], None], *, check: bool) -> dict[str, str]:
    """Return the new version of each package."""
    wanted = manager.list_updates()
    if check:
        return wanted
    manager.install_updates()  # also finishes an interrupted installation
    if left := manager.list_updates():
        warn(f"these updates were not installed: {', '.join(sorted(left))}")
    return {name: version for name, version in wanted.items() if left.get(name) != version}


def open_manager(module: AnsibleModule) -> _packages.PackageManager:
    platform = _platforms.detect()
    if platform.package_manager == "apt":
        return _apt.Apt(platform, module.params)
    if platform.package_manager == "dnf":
        return _dnf.Dnf(platform, module.params)
    raise _packages.PackageError("this host has neither apt nor dnf: install its updates by hand")


def main() -> None:
    spec = {
        "install": {"type": "bool", "default": False},
        "patience": {"type": "int", "default": 15},
        "timeout": {"type": "int", "default": 3600},
    }
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    versions = {}
    try:
        if module.params["install"]:
            versions = update(open_manager(module), module.warn, check=module.check_mode)
        reasons = list_reboot_reasons()
    except (_packages.PackageError, OSError) as error:
        module.fail_json(msg=f"swarm_updates: {error}")
    lines = "".join(f"upgrade {name} to {version}\n" for name, version in sorted(versions.items()))
    diff = {"before": "", "after": lines}
    module.exit_json(changed=bool(versions), packages=sorted(versions), reboot_reasons=reasons, diff=diff)


if __name__ == "__main__":
    main()
