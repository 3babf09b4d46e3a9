#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Compare a host with its desired state."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_drift_info
short_description: (Internal) Compare a host with its desired state in one call
version_added: 0.7.0
description:
  - Lists what the roles might change on a member of a swarm. C(site.yml) skips them if there is nothing.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  known:
    description: Differences that the controller has derived from the host's facts.
    type: list
    elements: str
    default: []
  has_extras:
    description: Whether the host has optional features that compare the host themselves.
    type: bool
    default: false
    version_added: 0.11.0
  opens_ports:
    description: Whether the roles manage the host's firewall. If one is active, that counts as O(has_extras).
    type: bool
    default: false
    version_added: 0.12.0
  proxy_files:
    description: The C(path) and C(content) of each file of the reverse proxy.
    type: list
    elements: dict
    default: []
    version_added: 0.11.0
  commands:
    description: Commands that must exist.
    type: list
    elements: str
    default: []
  units:
    description: Units that must be active and enabled, besides those of the agent.
    type: list
    elements: str
    default: []
  files:
    description: Files and links, as for M(swarm.cluster.swarm_files).
    type: list
    elements: dict
    default: []
    suboptions:
      path:
        description: Absolute path.
        type: path
        required: true
      state:
        description: What the path must be.
        type: str
        choices: [file, link, absent, not_empty]
        default: file
      content:
        description: Contents of the file.
        type: str
      target:
        description: Target of the link.
        type: path
      mode:
        description: Permissions, as an octal number in quotes.
        type: str
        default: "0644"
      marker:
        description: A file or link whose contents or target lack this text is the user's, and is kept.
        type: str
        version_added: 0.9.0
  engine_settings:
    description: The settings, as for M(swarm.cluster.swarm_engine_settings).
    type: dict
    default: {}
  engine_certificates:
    description: The certificates, likewise.
    type: list
    elements: dict
    default: []
  environment_line:
    description: A line of C(/etc/environment).
    type: str
    required: true
  environment_line_present:
    description: Whether that file must have the line, or must not.
    type: bool
    default: false
  source:
    description: The agent's source on the controller, as for M(swarm.cluster.swarm_program).
    type: path
    required: true
  python:
    description: The agent's Python, likewise.
    type: str
    default: auto
  directory:
    description: The directory in which versions are installed.
    type: path
    default: /opt/swarm-agent
  own_files:
    description: The unit files and the configuration that belong to a version.
    type: list
    elements: path
    default: []
  node:
    description: The host's node.
    type: dict
    required: true
    suboptions:
      record:
        description: The node as a manager has returned it; empty if it is unknown.
        type: dict
        default: {}
      role:
        description: Its desired role.
        type: str
        required: true
      availability:
        description: Its desired availability. Not compared if omitted.
        type: str
      labels:
        description: Its desired labels. Not compared if omitted.
        type: dict
      keep_labels:
        description: Keys of labels that it may have besides.
        type: list
        elements: str
        default: []
  wanted:
    description: Set by the action plugin.
    type: str
  python_release:
    description: Set by the action plugin.
    type: str
    default: ""
  python_digest:
    description: Set by the action plugin.
    type: str
    default: ""
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Compare the host with a checkout
  swarm.cluster.swarm_drift_info:
    source: /srv/swarm-agent
    environment_line: DOCKER_HOST=unix:///run/swarm-agent/docker.sock
    node:
      role: worker
"""

RETURN = r"""
differences:
  description: The files, units and other parts of the installation that may need a change.
  returned: success
  type: list
  elements: str
has_work:
  description: Whether the host has differences or O(has_extras).
  returned: success
  type: bool
  version_added: 0.11.0
proxy_as_desired:
  description: Whether the reverse proxy has its files and its node's label, and runs.
  returned: success
  type: bool
  version_added: 0.11.0
node_as_desired:
  description: Whether the node is ready, and has its desired role, availability and labels.
  returned: success
  type: bool
"""

import os
import shutil
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _drift, _files, _firewalls, _process
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

PROXY_UNIT = "swarm-agent-proxy.service"
PROXY_PATHS = (
    "/usr/sbin/haproxy",
    "/run/swarm-agent-proxy/certificates",
    "/run/swarm-agent-proxy/haproxy.cfg",
)
ARGUMENTS = {
    "known": {"type": "list", "elements": "str", "default": []},
    "has_extras": {"type": "bool", "default": False},
    "opens_ports": {"type": "bool", "default": False},
    "proxy_files": {"type": "list", "elements": "dict", "default": []},
    "commands": {"type": "list", "elements": "str", "default": []},
    "units": {"type": "list", "elements": "str", "default": []},
    "files": {**_files.ARGUMENT, "default": []},
    "engine_settings": {"type": "dict", "default": {}},
    "engine_certificates": {"type": "list", "elements": "dict", "default": []},
    "environment_line": {"type": "str", "required": True},
    "environment_line_present": {"type": "bool", "default": False},
    "source": {"type": "path", "required": True},
    "python": {"type": "str", "default": "auto"},
    "directory": {"type": "path", "default": "/opt/swarm-agent"},
    "own_files": {"type": "list", "elements": "path", "default": []},
    "node": {
        "type": "dict",
        "required": True,
        "options": {
            "record": {"type": "dict", "default": {}},
            "role": {"type": "str", "required": True},
            "availability": {"type": "str"},
            "labels": {"type": "dict"},
            "keep_labels": {"type": "list", "elements": "str", "default": [], "no_log": False},
        },
    },
    "wanted": {"type": "str"},
    "python_digest": {"type": "str", "default": ""},
    "python_release": {"type": "str", "default": ""},
}


def list_differences(params: dict[str, Any]) -> list[str]:
    path = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    units = _process.units([*params["units"], *_drift.AGENT_UNITS])
    return [
        *(f"the command {name}" for name in params["commands"] if not shutil.which(name, path=path)),
        *(item["path"] for item in params["files"] if _files.compare(item)),
        *_drift.compare_engine(params["engine_settings"], params["engine_certificates"]),
        *_drift.compare_environment(params["environment_line"], present=params["environment_line_present"]),
        *_drift.compare_units(units),
        *_drift.compare_processes(params["files"], units),
        *_drift.compare_program(params, units),
    ]


def is_proxy_as_desired(files: list[dict[str, Any]], node: dict[str, Any]) -> bool:
    """Whether the role's ``proxy.yml`` would change nothing on a proxy host."""
    options: Any = _files.ARGUMENT["options"]
    defaults = {name: option.get("default") for name, option in options.items()}
    return (
        bool(files)
        and (node.get("Spec", {}).get("Labels") or {}).get("swarm-agent.proxy") == "true"
        and all(map(os.path.exists, PROXY_PATHS))
        and not any(_files.compare({**defaults, **item}) for item in files)
        and _process.units([PROXY_UNIT])[PROXY_UNIT]["state"] == "active"
    )


def main() -> None:
    module = PrivateOptionsModule(argument_spec=ARGUMENTS, supports_check_mode=True)
    has_proxy, has_firewall = False, True
    try:
        found = list_differences(module.params)
        # swarm_firewall compares its rules itself.
        has_firewall = module.params["opens_ports"] and _firewalls.is_any_active()
        has_proxy = is_proxy_as_desired(module.params["proxy_files"], module.params["node"]["record"])
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        found = [f"cannot compare: {error}"]  # the role that owns the damaged file reports it
    module.exit_json(
        changed=False,
        differences=[*module.params["known"], *found],
        has_work=bool(module.params["known"] or found or module.params["has_extras"] or has_firewall),
        proxy_as_desired=has_proxy and not has_firewall,
        node_as_desired=_drift.is_node_as_desired(module.params["node"]),
    )


if __name__ == "__main__":
    main()
