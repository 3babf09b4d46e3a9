#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Run a command in a task."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_exec
short_description: Run a command in a running or one-off task of a service, on any node
version_added: 0.1.0
description:
  - Works like M(ansible.builtin.command), in a container that may be on another host.
  - Unless O(one_off=true), remote exec must be enabled (C(swarm_allow_exec) in the inventory, or C(swarmctl exec --allow)).
  - Must run on a manager.
notes:
  - Other users of the task's host can see O(argv) and O(env) in its list of processes. Pass a password in a secret or in O(stdin).
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: none
  diff_mode:
    support: none
  idempotent:
    support: none
    details:
      - The command runs every time.
options:
  task:
    description:
      - The task, as C(web.2) for a slot of service C(web), or C(web) for any of its tasks.
    type: str
    required: true
  one_off:
    description:
      - Run the command in a new task, as C(swarmctl run) does. It has the service's image, entrypoint, variables, secrets, configs, networks and
        mounts, and is removed afterwards. The service may be down, scaled to 0 or a job.
      - O(task) names the service. V(db.2) selects the data of its second replica.
      - The command is never repeated.
    type: bool
    default: false
    version_added: 0.9.0
  entrypoint:
    description:
      - Replaces the entrypoint of a one-off task. An empty list removes it.
    type: list
    elements: str
    version_added: 0.9.0
  argv:
    description:
      - The command and its arguments.
    type: list
    elements: str
    required: true
  env:
    description:
      - Additional environment variables.
    type: dict
    default: {}
  expand_argument_vars:
    description:
      - Replace C($NAME) and a leading C(~) in the options with their values on the manager, as M(ansible.builtin.command) does.
      - With V(false), O(argv) and O(env) reach the container as they are written. Use that for passwords and for shell scripts.
      - The default is V(true) for a running task, and V(false) with O(one_off=true).
    type: bool
    version_added: 0.10.0
  user:
    description:
      - The user to run it as.
    type: str
  chdir:
    description:
      - Working directory in the container.
    type: str
  stdin:
    description:
      - Standard input for the command.
    type: str
  wait_timeout:
    description:
      - Timeout in seconds. A one-off task is then stopped and removed. A command in a running task continues.
    type: int
    default: 86400
    version_added: 0.9.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Reload the web server's configuration
  swarm.cluster.swarm_exec:
    task: web.1
    argv: [nginx, -s, reload]

- name: Use a variable of the container
  swarm.cluster.swarm_exec:
    task: web.1
    argv: [sh, -c, 'ls "$HOME"']
    expand_argument_vars: false

- name: Clear the sessions in a one-off task
  swarm.cluster.swarm_exec:
    task: shop_web
    one_off: true
    argv: [python, manage.py, clearsessions]
    wait_timeout: 600
"""

RETURN = r"""
rc:
  description: Exit code of the command. The module fails if it is not 0. It is 125 if a one-off task did not start, or its result was lost.
  returned: unless it times out
  type: int
stdout:
  description: Its standard output.
  returned: unless it times out
  type: str
stderr:
  description: Its standard error, and any warnings about the start of a one-off task.
  returned: unless it times out
  type: str
"""

import shlex

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, text_map

EXIT_NO_RESULT = 125  # of swarmctl run
NOT_STARTED = "swarmctl: the command was not started: "  # as swarmctl exec prints it


def check_options(params):
    if not params["task"] or params["task"].startswith("-"):
        raise Invalid("task", "%r is not the name of a service or task" % params["task"])
    if params["entrypoint"] is not None and not params["one_off"]:
        raise Invalid("entrypoint", "needs one_off: true")
    if not params["argv"] and not params["entrypoint"]:
        raise Invalid("argv", "must not be empty")
    if params["wait_timeout"] < 1:
        raise Invalid("wait_timeout", "must be at least 1")


def build_words(params):
    words = ["run" if params["one_off"] else "exec", "--no-tty"]
    for name, value in sorted(text_map(params["env"], "env").items()):
        words += ["--env", "%s=%s" % (name, value)]
    for option, value in (("--user", params["user"]), ("--workdir", params["chdir"])):
        words += [option, value] if value else []
    if params["entrypoint"] is not None:
        words.append("--entrypoint=" + shlex.join(params["entrypoint"]))
    return [*words, params["task"], "--", *params["argv"]]


def run(module):
    params = module.params
    check_options(params)
    expand = not params["one_off"] if params["expand_argument_vars"] is None else params["expand_argument_vars"]
    code, out, err = _swarmctl.run(module, build_words(params), params["stdin"] or "", params["wait_timeout"], expand=expand)
    result = {"changed": True, "rc": code, "stdout": out, "stderr": err}
    if code:
        cause = "the command exited with %d: %s" % (code, err.strip() or out.strip())
        if params["one_off"] and code == EXIT_NO_RESULT and "swarmctl: " in err:
            cause = err.rpartition("swarmctl: ")[2].strip()
        elif code == 2 and not out and NOT_STARTED in err:
            cause, result["changed"] = err.rpartition("swarmctl: ")[2].strip(), False
        module.fail_json(msg="swarm_exec %s: %s" % (params["task"], cause), **result)
    return result


def main():
    spec = dict(
        _client.ARGUMENTS,
        task={"type": "str", "required": True},
        one_off={"type": "bool", "default": False},
        entrypoint={"type": "list", "elements": "str"},
        argv={"type": "list", "elements": "str", "required": True},
        env={"type": "dict", "default": {}},
        expand_argument_vars={"type": "bool"},
        user={"type": "str"},
        chdir={"type": "str"},
        stdin={"type": "str"},
        wait_timeout={"type": "int", "default": 86400},
    )
    module = PrivateOptionsModule(argument_spec=spec)
    _outcome.finish(module, "swarm_exec " + module.params["task"], lambda: run(module))


if __name__ == "__main__":
    main()
