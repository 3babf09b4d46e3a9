# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: run C(swarmctl), which is installed with the agent, for what takes more than a call to the API."""

from __future__ import annotations

import os

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _commands
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError

STDIN = "/dev/stdin"  # in place of a file that must not exist on the host
TIMEOUT_S = 3600
STOP_TIMEOUT_S = 10  # for swarmctl to remove a one-off task


def run(module, words, data="", timeout_s=None, expand=True):
    """``(exit code, standard output, standard error)``."""
    program = module.get_bin_path("swarmctl", opt_dirs=["/opt/swarm-agent/current/bin", "/usr/local/bin", "/opt/swarm-agent/bin"])
    if program is None:
        raise ApiError("swarmctl is not installed on this host; swarm.cluster.site installs it with the agent")
    path, context = _client.Client.of(module).path, module.params.get("context")
    where = ["--context", context] if context else ["--socket", path]
    argv = [program, *where, *words]
    if expand:  # as ansible.builtin.command does
        argv = [os.path.expanduser(os.path.expandvars(word)) for word in argv]
    try:
        done = _commands.run(argv, timeout_s or TIMEOUT_S, data=data, env=os.environ, name="swarmctl " + words[0], grace_s=STOP_TIMEOUT_S)
    except OSError as error:
        raise ApiError(str(error)) from error
    return done.returncode, done.stdout, done.stderr


def must_run(module, words, timeout_s=None, data=""):
    code, out, err = run(module, words, data, timeout_s)
    if code:
        raise ApiError((err.strip() or out.strip()).replace("swarmctl: ", "", 1))
