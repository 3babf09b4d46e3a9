# SPDX-License-Identifier: Apache-2.0
"""Send the migration's code with the module, so that the check needs no agent, and show its progress."""

from __future__ import annotations

import base64
import io
import zipfile
from typing import Any

from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, find_source

# What the program imports from the core.
_SHARED = (
    "__init__.py",
    "objects/__init__.py",
    "objects/labels/__init__.py",
    "objects/labels/handover.py",
    "objects/images.py",
    "objects/json_types.py",
)


def build_program(source: Any) -> bytes:
    """A zip application with the package ``swarm_agent.takeover``."""
    package = (zipfile.Path(source.wheel) if source.wheel else source.path) / "swarm_agent"
    files = {file.name for file in (package / "takeover").iterdir()} - {"guard.py"}  # the leader runs that
    names = [f"takeover/{name}" for name in sorted(files) if name.endswith(".py")]
    names += ["__init__.py", *(f"core/{name}" for name in _SHARED)]
    program = io.BytesIO()
    with zipfile.ZipFile(program, "w", zipfile.ZIP_DEFLATED) as archive:
        for name in names:
            target = "__main__.py" if name.endswith("__main__.py") else f"swarm_agent/{name}"
            archive.writestr(target, (package / name).read_bytes())
    return program.getvalue()


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        program = build_program(Source(self._task.args.get("source") or find_source()))
        extra, shown = {"program": base64.b64encode(program).decode()}, 0
        while True:
            result = dict(self._execute_module(module_args={**self._task.args, **extra}, task_vars=task_vars))
            log = result.pop("log", [])
            for line in log[shown:]:
                self._display.display(line)
            if "job" not in result:
                return result
            extra, shown = {"job": result["job"]}, len(log)
