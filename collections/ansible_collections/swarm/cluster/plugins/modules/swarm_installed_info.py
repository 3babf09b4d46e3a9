#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Read the files that the roles have written. The action plugin derives the variables from them."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_installed_info
short_description: (Internal) Get the variables with which a host was installed
version_added: 0.9.0
description:
  - Derives the roles' variables from the host's files, and leaves out those that the inventory defines.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
options:
  ignore:
    description: Further variables to leave out.
    type: list
    elements: str
    default: []
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Read the host's settings
  swarm.cluster.swarm_installed_info:
"""

RETURN = r"""
variables:
  description: The values, by variable.
  returned: success
  type: dict
registry_certificates:
  description: The certificate authorities of registries to keep, each with C(name) and C(content).
  returned: success
  type: list
  elements: dict
keep_api_certificates:
  description: Whether the certificates of the API are to be kept.
  returned: success
  type: bool
fixed_address:
  description: Whether the host's address is to stay fixed.
  returned: success
  type: bool
"""

import hashlib
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _files, _platforms
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

FILES = {
    "config": "/etc/swarm-agent/agent.toml",
    "unit": "/etc/systemd/system/swarm-agent.service",
    "socket_unit": "/etc/systemd/system/docker.socket.d/swarm-agent.conf",
    "context": f"/root/.docker/contexts/meta/{hashlib.sha256(b'swarm').hexdigest()}/meta.json",
    "daemon_json": "/etc/docker/daemon.json",
    "engine_record": "/etc/swarm-agent/engine-before.json",
}
POOL = "/var/lib/swarm-volumes"


def inspect(root: Path, repository: _platforms.RepositoryLayout | None) -> dict[str, Any]:
    def locate(path: str) -> Path:
        return root / path.lstrip("/")

    def read(path: str) -> str:
        return _files.read(locate(path)) or ""

    image = locate(f"{POOL}.img")
    mounts = [line.split() for path in ("/proc/mounts", "/etc/fstab") for line in read(path).splitlines()]
    sources = [one[0] for one in mounts if one[1:2] == [POOL] and not one[0].startswith("#")]
    key = read(repository.key) if repository else ""
    return {
        **{name: read(path) for name, path in FILES.items()},
        "sets_docker_host": "DOCKER_HOST=unix:///run/swarm-agent/docker.sock"
        in read("/etc/environment").splitlines(),
        "selinux": locate("/sys/fs/selinux/enforce").exists(),
        "pool_bytes": image.stat().st_size if f"{POOL}.img" in sources else 0,
        "pool_device": sources[0].replace("UUID=", "/dev/disk/by-uuid/") if sources else "",
        "registry_certificates": {
            path.parent.name: _files.read(path) for path in locate("/etc/docker/certs.d").glob("*/ca.crt")
        },
        "repository": read(repository.source) + read(repository.pin) if repository else "",
        "repository_key": hashlib.sha256(locate(repository.key).read_bytes()).hexdigest()
        if repository and key
        else "",
    }


def main() -> None:
    spec = {"ignore": {"type": "list", "elements": "str", "default": []}}
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    try:
        found = inspect(Path("/"), _platforms.detect().repository)
    except PermissionError as error:
        module.fail_json(msg=f"cannot read {error.filename}: connect as root or set ansible_become to true")
    except OSError as error:
        module.fail_json(msg=f"cannot read the host's settings: {error}")
    module.exit_json(changed=False, host=found)


if __name__ == "__main__":
    main()
