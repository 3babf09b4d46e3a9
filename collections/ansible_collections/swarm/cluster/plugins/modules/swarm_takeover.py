#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001
"""Run a step of the migration from Docker Swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_takeover
short_description: Move a running Docker Swarm to swarm-agent, or back
version_added: 0.3.0
description:
  - Runs a step of C(swarmctl migrate) and shows its progress. Secrets never reach the controller.
  - Must run on a manager of both swarms, with Python 3.9 or later. The step V(check) needs no agent.
  - If the playbook is interrupted, the step continues on the host until it ends or another one takes over.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  step:
    description: The step. V(finish) cannot be undone.
    type: str
    required: true
    choices: [check, import, switch, back, finish]
  groups:
    description: For V(switch) and V(back), the groups, or any of their stacks or services, or V(all).
    type: list
    elements: str
    default: []
  accept:
    description: Blockers to accept, as C(CODE) or C(CODE:NAME).
    type: list
    elements: str
    default: []
  overlap:
    description: Stateless services whose single replica may briefly run in both swarms.
    type: list
    elements: str
    default: []
  stop_first:
    description: Further services that must never run in both swarms at once.
    type: list
    elements: str
    default: []
  drain:
    description: Seconds for open connections to finish.
    type: int
    default: 30
  timeout:
    description: Limit of each wait, as for healthy tasks, in seconds.
    type: int
    default: 300
  socket:
    description: The agent's socket.
    type: path
    default: /run/swarm-agent/docker.sock
  engine_socket:
    description: The Docker Engine's socket.
    type: path
    default: /var/run/docker.sock
  source:
    description: A checkout or wheel of swarm-agent on the controller. By default, the collection's own.
    type: str
  program:
    description: Set by the action plugin.
    type: str
  job:
    description: Set by the action plugin.
    type: path
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Move the shop and everything that shares its networks
  swarm.cluster.swarm_takeover:
    step: switch
    groups: [shop]
    overlap: [shop_proxy]
  run_once: true
"""

RETURN = r"""
report:
  description: The result as from C(swarmctl migrate --json).
  returned: success
  type: dict
summary:
  description: The groups and their blockers, as lines of text.
  returned: when the step has run
  type: list
  elements: str
"""

import base64
import fcntl
import json
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._background import start_detached
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

LISTS = ("groups", "accept", "overlap", "stop_first")
PREFIX = "swarm-takeover-"
POLL_S = 5
MIN_PYTHON = (3, 9)


def find_problem(params: dict[str, Any]) -> str:
    if sys.version_info < MIN_PYTHON:
        return "the migration needs Python 3.9 or later on the manager"
    if (params["step"] in ("switch", "back")) != bool(params["groups"]):
        return (
            "the steps switch and back need the option groups, with names or all. The other steps do not "
            "take it"
        )
    if min(params["timeout"], params["drain"]) <= 0:
        return "timeout and drain must be positive"
    if params["job"] and not Path(params["job"]).name.startswith(PREFIX):
        return "job is reserved for the action plugin"
    return ""


def start(params: dict[str, Any], *, check: bool) -> Path:
    """The process inherits a lock on its output, which shows whether it still runs."""
    options = {key: [name.strip() for name in params[key]] for key in LISTS}
    if options["groups"] == ["all"]:
        options["groups"] = []
    given = {key: params[key] for key in ("step", "timeout", "socket", "engine_socket")}
    given["options"] = {**options, "drain": params["drain"], "check": check}
    job = Path(tempfile.mkdtemp(prefix=PREFIX))
    (job / "program.zip").write_bytes(base64.b64decode(params["program"]))
    with (job / "output").open("w") as output, (job / "errors").open("w") as errors:
        fcntl.flock(output, fcntl.LOCK_EX)
        start_detached([sys.executable, "-I", str(job / "program.zip"), json.dumps(given)], output, errors)
    return job


def poll(job: Path) -> dict[str, Any]:
    deadline, running = time.monotonic() + POLL_S, True
    with (job / "output").open() as output:
        while running and time.monotonic() < deadline:
            try:
                fcntl.flock(output, fcntl.LOCK_EX | fcntl.LOCK_NB)
                running = False
            except BlockingIOError:
                time.sleep(0.1)
        lines = [json.loads(line) for line in output.read().split("\n")[:-1]]
    result: dict[str, Any] = {"log": [line["log"] for line in lines if "log" in line]}
    if running:
        return {**result, "job": str(job)}
    errors = (job / "errors").read_text()
    shutil.rmtree(job)
    if not lines or "result" not in lines[-1]:
        return {**result, "msg": f"the step was interrupted: run it again. {errors}".strip()}
    report = lines[-1]["result"]
    result.update(changed=report["Changed"], summary=lines[-1]["summary"])
    return {**result, "msg": report["Error"]} if "Error" in report else {**result, "report": report}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            "step": {"required": True, "choices": ["check", "import", "switch", "back", "finish"]},
            **{key: {"type": "list", "elements": "str", "default": []} for key in LISTS},
            "drain": {"type": "int", "default": 30},
            "timeout": {"type": "int", "default": 300},
            "socket": {"type": "path", "default": "/run/swarm-agent/docker.sock"},
            "engine_socket": {"type": "path", "default": "/var/run/docker.sock"},
            "source": {"type": "str"},
            "program": {"type": "str", "no_log": True},
            "job": {"type": "path"},
        },
        supports_check_mode=True,
    )
    if problem := find_problem(module.params):
        module.fail_json(msg=problem)
    result = poll(Path(module.params["job"] or start(module.params, check=module.check_mode)))
    if "msg" in result:
        module.fail_json(**result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
