# SPDX-License-Identifier: Apache-2.0
"""The options of all modules that call the swarm's API."""

from __future__ import annotations


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  socket:
    description:
      - Path of the Unix socket at which the host's C(swarm-agent) serves Docker's HTTP API.
      - If E(SWARM_AGENT_SOCKET) is set on the host, it is the default.
    type: path
    default: /run/swarm-agent/docker.sock
  context:
    description:
      - Name of a Docker context to connect with instead of O(socket), such as one of C(swarmctl identity issue).
      - The context may use SSH, TLS or a socket.
      - The host of the task, usually C(localhost), needs the docker CLI and this context.
    type: str
    version_added: 0.6.0
  timeout:
    description:
      - Request timeout in seconds.
    type: int
    default: 60
requirements:
  - Python 3.9 or newer on the host, and nothing else
"""
