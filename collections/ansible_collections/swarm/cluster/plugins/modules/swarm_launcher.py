#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Run the host's part of a declaring task, or the roles' modules.

This is one of Ansible's JSONARGS modules. Ansible puts the arguments into its text and ships no library with
it, which saves most of a module's time.
"""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_launcher
short_description: (Internal) Send a task's options to the agent
version_added: 0.14.0
description:
  - Internal to the actions of M(swarm.cluster.swarm_service), M(swarm.cluster.swarm_secret),
    M(swarm.cluster.swarm_config) and M(swarm.cluster.swarm_network).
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
  sources:
    description: The collection's files that the task needs, packed by the action.
    type: str
    required: true
  request:
    description: The task's validated options, packed by the action.
    type: str
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Run a task that an action has packed
  swarm.cluster.swarm_launcher:
    sources: "{{ packed_sources }}"
    request: "{{ packed_request }}"
"""

RETURN = r"""
"""

import sys

if __name__ == "__main__" and not sys.flags.isolated and not getattr(sys.flags, "safe_path", False):
    del sys.path[0]  # the working directory, whose files must not replace the standard library

import binascii
import importlib
import json
import zlib
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

ARGUMENTS = r"""<<INCLUDE_ANSIBLE_MODULE_JSON_ARGS>>"""


class SourceImporter:
    """Imports modules from their texts."""

    def __init__(self, sources: dict[str, str]) -> None:
        self._sources = sources

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        is_package = any(one.startswith(f"{name}.") for one in self._sources)
        loader: Any = self
        return (
            ModuleSpec(name, loader, is_package=is_package) if is_package or name in self._sources else None
        )

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        source = self._sources.get(module.__name__, "")
        exec(compile(source, module.__name__, "exec", dont_inherit=True), module.__dict__)  # noqa: S102


def unpack(text: str) -> Any:
    return json.loads(zlib.decompress(binascii.a2b_base64(text)))


def launch() -> None:
    arguments = json.loads(ARGUMENTS)
    sources = unpack(arguments["sources"])
    sys.meta_path.insert(0, SourceImporter(sources))
    entry = importlib.import_module(next(iter(sources)))
    sys.stdout.write("\n" + json.dumps(entry.run(unpack(arguments["request"]))) + "\n")


if __name__ == "__main__":
    launch()
