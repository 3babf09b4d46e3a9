# SPDX-License-Identifier: Apache-2.0
"""Send the new version's rules with the module, if the swarm's agents do not have them yet."""

from __future__ import annotations

import base64
import io
import zipfile
from typing import Any

from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, find_source
from ansible_collections.swarm.cluster.plugins.plugin_utils._wheel import read_sources, read_wheel

_PREVIEW = "swarm_agent/diagnostics/upgrade/actions.py"
_PACKAGES = tuple(f"swarm_agent/{name}/" for name in ("core", "data", "diagnostics/upgrade", "shared"))
_MAIN = """
import json, sys
from swarm_agent.diagnostics.upgrade.actions import build_report
json.dump(build_report(json.load(sys.stdin)), sys.stdout)
"""


def build_program(source: Any) -> bytes:
    """Return a zip application with the preview and its rules, or nothing if the source has no preview."""
    files = read_wheel(source.wheel) if source.wheel else read_sources(source.path)
    if _PREVIEW not in files:
        return b""
    program = io.BytesIO()
    with zipfile.ZipFile(program, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("__main__.py", _MAIN)
        for name, content in files.items():
            if name.endswith(".py") and (name.startswith(_PACKAGES) or name.endswith("/__init__.py")):
                archive.writestr(name, content)
    return program.getvalue()


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        arguments = dict(self._task.args)
        result = dict(self._execute_module(module_args=arguments, task_vars=task_vars))
        if not result.pop("needs_program", False):
            return result
        program = build_program(Source(arguments.get("source") or find_source()))
        if not program:  # a downgrade has no required actions
            return result
        arguments["program"] = base64.b64encode(program).decode()
        return dict(self._execute_module(module_args=arguments, task_vars=task_vars))
