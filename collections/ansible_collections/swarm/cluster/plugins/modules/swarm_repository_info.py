#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001
"""Plan the configuration of Docker's package repository."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_repository_info
short_description: (Internal) Plan the configuration of Docker's package repository
version_added: 0.5.0
description:
  - Internal to this collection's roles and playbooks.
  - Returns the key and the files that apt or dnf needs, or fails if the options cannot take effect.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
options:
  repository:
    description: Where the engine comes from.
    type: str
    choices: [auto, distribution, docker]
    default: auto
  version:
    description: The release of docker-ce to pin, such as V(29) or V(29.7.2).
    type: str
    default: ""
  url:
    description: The directory that has Docker's repository for each distribution.
    type: str
    default: https://download.docker.com/linux
  key_sha256:
    description: The SHA-256 of the key file. Defaults to that of Docker's key.
    type: str
    default: ""
  offline:
    description: Whether packages come from files on the controller.
    type: bool
    default: false
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Plan Docker's repository
  swarm.cluster.swarm_repository_info:
    version: "29.7.2"
"""

RETURN = r"""
managed:
  description: Whether the engine comes from the repository that the role configures.
  returned: success
  type: bool
files:
  description: What to write or remove, for M(swarm.cluster.swarm_files).
  returned: success
  type: list
  elements: dict
pending:
  description: Whether the installed engine is older than the pinned release.
  returned: success
  type: bool
version:
  description: The pinned release.
  returned: if managed
  type: str
key:
  description: The C(url), C(path) and C(sha256) of the key file.
  returned: if managed
  type: dict
"""

import os
import shutil
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _apt, _dnf, _platforms, _repository
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def find_other_sources(layout: _platforms.RepositoryLayout, url: str) -> list[str]:
    """The files, apart from the role's, that name Docker's repository, a usual mirror of it, or ``url``."""
    signs = ("download.docker.com/", "/docker-ce/linux/", url.partition("://")[2].rstrip("/") + "/")
    found = []
    for path in sorted(path for pattern in layout.sources for path in Path("/").glob(pattern.lstrip("/"))):
        if path.is_file() and path != Path(layout.source):
            lines = [line.partition("#")[0] for line in path.read_text(errors="replace").splitlines()]
            if any(sign in line for line in lines for sign in signs):
                found.append(str(path))
    return found


def inspect_host(url: str) -> _repository.EngineHost:
    platform = _platforms.detect()
    layout = platform.repository
    manager = _apt.Apt if platform.package_manager == "apt" else _dnf.Dnf
    return _repository.EngineHost(
        platform,
        _platforms.read_os_release(),
        has_engine=shutil.which("dockerd") is not None,
        docker_ce=manager(platform, {}).list_installed(["docker-ce"]).get("docker-ce", "") if layout else "",
        has_repository=layout is not None and Path(layout.source).exists(),
        other_sources=find_other_sources(layout, url) if layout else [],
    )


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            "repository": {"choices": ["auto", "distribution", "docker"], "default": "auto"},
            "version": {"type": "str", "default": ""},
            "url": {"type": "str", "default": "https://download.docker.com/linux"},
            "key_sha256": {"type": "str", "default": "", "no_log": False},
            "offline": {"type": "bool", "default": False},
        },
        supports_check_mode=True,
    )
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    request = _repository.RepositoryRequest(**module.params)
    try:
        module.exit_json(changed=False, **_repository.plan(request, inspect_host(request.url)))
    except (_repository.RepositoryError, OSError) as error:
        module.fail_json(msg=str(error))


if __name__ == "__main__":
    main()
