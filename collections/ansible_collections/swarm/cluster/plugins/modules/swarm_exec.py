#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Run a command in a task."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_exec
short_description: Run a command in a service's task on any node
version_added: 0.1.0
description:
  - Works like M(ansible.builtin.command), in a container that may be on another host.
  - Remote exec must be enabled (C(swarmctl exec --allow)).
  - Must run on a manager.
  - Fails if the command has not ended after 24 hours. Ansible's task keyword C(timeout) sets a shorter limit.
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
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Reload the web server's configuration
  swarm.cluster.swarm_exec:
    task: web.1
    argv: [nginx, -s, reload]
"""

RETURN = r"""
rc:
  description: Exit code of the command. The module fails if it is not 0.
  returned: always
  type: int
stdout:
  description: Its standard output.
  returned: always
  type: str
stderr:
  description: Its standard error.
  returned: always
  type: str
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._units import text_map

COMMAND_TIMEOUT_S = 24 * 3600


def run(module):
    params = module.params
    words = ["exec", "--no-tty"]
    for name, value in sorted(text_map(params["env"], "env").items()):
        words += ["--env", "%s=%s" % (name, value)]
    for option, value in (("--user", params["user"]), ("--workdir", params["chdir"])):
        words += [option, value] if value else []
    code, out, err = _swarmctl.run(module, [*words, params["task"], "--", *params["argv"]], data=params["stdin"] or "", timeout_s=COMMAND_TIMEOUT_S)
    result = {"changed": True, "rc": code, "stdout": out, "stderr": err}
    if code:
        module.fail_json(msg="swarm_exec %s: the command exited with %d: %s" % (params["task"], code, err.strip() or out.strip()), **result)
    return result


def main():
    spec = dict(
        _client.ARGUMENTS,
        task={"type": "str", "required": True},
        argv={"type": "list", "elements": "str", "required": True},
        env={"type": "dict", "default": {}},
        user={"type": "str"},
        chdir={"type": "str"},
        stdin={"type": "str"},
    )
    module = PrivateOptionsModule(["env", "stdin"], argument_spec=spec)
    _outcome.finish(module, "swarm_exec " + module.params["task"], lambda: run(module))


if __name__ == "__main__":
    main()
