#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Create or remove container hosts for tests."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_test_hosts
short_description: Create or remove container hosts for Molecule
version_added: 0.9.0
description:
  - Creates containers that stand in for servers, with systemd, sshd and a Docker Engine, and writes an
    inventory of them. In it, each host has the variable C(is_test_host).
  - Runs on the controller, which needs the commands C(docker) and C(ssh-keygen) and a local Docker Engine for
    Linux. A remote engine, a rootless one and Docker Desktop are refused.
  - Builds the hosts' image on first use, and keeps it for later runs.
  - The hosts share the controller's kernel, and are not a security boundary.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  action_group:
    support: none
    membership: []
  check_mode:
    support: none
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the set of hosts and of its Docker network. The name of each host begins with it.
    type: str
    required: true
  directory:
    description:
      - Directory on the controller for the SSH key and for the inventory, which is C(inventory/NAME.json).
      - Only containers and networks that were created with the same name and directory are used or removed.
    type: path
    required: true
  state:
    description:
      - V(absent) removes the hosts with their volumes, their network and their files.
    type: str
    choices: [present, absent]
    default: present
  hosts:
    description:
      - The hosts. Required for O(state=present), which removes those that are no longer listed.
    type: list
    elements: dict
    suboptions:
      name:
        description:
          - End of the host's name. The host V(a) of the set V(shop) is called V(shop-a).
        type: str
        required: true
      groups:
        description:
          - Its inventory groups.
        type: list
        elements: str
        required: true
      vars:
        description:
          - Its inventory variables. They cannot change how Ansible connects.
        type: dict
        default: {}
  base_image:
    description:
      - The Debian 12 or 13 image on which the hosts' image is built, with packages from its apt sources.
    type: str
    default: docker.io/library/debian:12
  subnet:
    description:
      - IPv4 subnet of the hosts' network. By default, Docker chooses a free one.
    type: str
  network:
    description:
      - An existing Docker bridge network to use instead of creating one. It is never removed.
    type: str
  build_options:
    description:
      - Additional arguments of C(docker build), such as V(--network=host).
    type: list
    elements: str
    default: []
  run_options:
    description:
      - Additional arguments of C(docker run), such as V(--memory=2g).
    type: list
    elements: str
    default: []
  build_timeout:
    description:
      - Timeout for building the image, in seconds.
    type: int
    default: 1800
  boot_timeout:
    description:
      - Timeout for each host to accept SSH connections, in seconds.
    type: int
    default: 180
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a manager and a worker
  swarm.cluster.swarm_test_hosts:
    name: shop
    directory: "{{ molecule_ephemeral_directory }}"
    hosts:
      - name: manager
        groups: [managers]
      - name: worker
        groups: [workers]
        vars:
          swarm_node_labels: {disk: ssd}

- name: Remove them
  swarm.cluster.swarm_test_hosts:
    name: shop
    directory: "{{ molecule_ephemeral_directory }}"
    state: absent
"""

RETURN = r"""
addresses:
  description: The address of each host, by its name.
  returned: if O(state=present)
  type: dict
inventory:
  description: Path of the inventory file.
  returned: if O(state=present)
  type: str
"""
