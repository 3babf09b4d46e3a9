#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The manager's steps in a backup or restore of the state. The action plugin of the same name drives them."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_state
short_description: (Internal) Run one step of a backup or restore, without leaving its key on the host
version_added: 0.13.0
description:
  - Internal to this collection's playbooks.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: none
options:
  step:
    description:
      - V(save) writes a backup to O(path) on the controller. V(identify) is its first part.
      - V(find_key), on the controller, returns the file with the key of the backup O(path).
      - V(fetch) downloads a backup from O(repository) into the host's O(directory), and returns its key. It
        needs C(no_log). V(images) restores the uploaded images from there.
    type: str
    choices: [identify, save, find_key, fetch, images]
    required: true
  path:
    description: The backup.
    type: path
  directory:
    description: The directory of the backups. With V(save), a C(swarm.key) in it stays in use.
    type: path
  key_file:
    description: The key on the controller, if the user has stated it.
    type: path
  repository:
    description: The repository of a backup target.
    type: str
  backup:
    description: The ID of the backup in O(repository).
    type: str
    default: latest
  password_file:
    description: On the controller, the content of the target's C(state_secret).
    type: path
  env_file:
    description: On the controller, the content of the target's C(env_secret).
    type: path
  contents:
    description: Set by the action plugin. The key, or the target's credentials in base64.
    type: dict
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Fetch a backup
  swarm.cluster.swarm_state:
    step: save
    path: backups/swarm.backup
    directory: backups
"""

RETURN = r"""
key_file:
  description: The key's file on the controller.
  returned: by V(save) and V(find_key)
  type: str
is_unavailable:
  description: Whether the manager has failed to make a backup. Otherwise the controller has failed.
  returned: if V(save) fails
  type: bool
key:
  description: The key of the fetched backup.
  returned: by V(fetch)
  type: str
"""

import base64
import contextlib
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]
MEMORY = "/dev/shm"  # noqa: S108 - only for files with random names, or none
IMAGES_TIMEOUT_S = 86400  # a stalled storage ends the command much earlier


def identify(module: PrivateOptionsModule) -> Json:
    swarm = _client.require_manager(_client.Client.of(module), any_release=True)["Swarm"]
    return {"changed": False, "cluster_id": (swarm.get("Cluster") or {}).get("ID", "")}


def save(module: PrivateOptionsModule) -> Json:
    """Write a backup that the connection's user can read. Every release of swarmctl reads a piped key."""
    path = Path(module.params["path"])
    words = ["backup", "--key-file", _swarmctl.STDIN, str(path)]
    _swarmctl.must_run(module, words, data=module.params["contents"]["key"])
    if os.geteuid() == 0:
        os.chown(path, path.parent.stat().st_uid, -1)
    return {"changed": True, "sha256": module.sha256(str(path))}


@contextlib.contextmanager
def open_target(params: Json) -> Iterator[list[str]]:
    """Yield swarmctl's options for the target. The files have no names, so they end with this process."""
    with contextlib.ExitStack() as stack:
        words = ["--repository=" + params["repository"]]
        for name, content in params["contents"].items():
            file = stack.enter_context(tempfile.TemporaryFile(dir=MEMORY))
            file.write(base64.b64decode(content))
            file.flush()
            words.append(f"--{name}-file=/proc/{os.getpid()}/fd/{file.fileno()}")
        yield words


def run_swarmctl(module: PrivateOptionsModule, words: list[str], timeout_s: int | None = None) -> Json:
    code, out, err = _swarmctl.run(module, words, timeout_s=timeout_s, expand=False)
    result = {"rc": code, "stdout": out.strip(), "stderr": err.strip()}
    if code:
        module.fail_json(result["stderr"], changed=bool(out), **result)
    return result


def fetch(module: PrivateOptionsModule) -> Json:
    params = module.params
    for number in (signal.SIGHUP, signal.SIGTERM):  # a lost connection must remove the directory, too
        signal.signal(number, signal.default_int_handler)
    with open_target(params) as target, tempfile.TemporaryDirectory(dir=MEMORY) as folder:
        result = run_swarmctl(module, ["fetch-backup", *target, "--backup=" + params["backup"], folder])
        key = Path(folder, "swarm.key").read_text(encoding="ascii").strip()
        for file in Path(folder).glob("swarm.backup*"):  # also the mark of a backup chosen by default
            shutil.copy(file, params["directory"])
    return {**result, "changed": False, "key": key}


def images(module: PrivateOptionsModule) -> Json:
    with open_target(module.params) as target:
        result = run_swarmctl(module, ["image", "restore", *target], IMAGES_TIMEOUT_S)
    return {**result, "changed": bool(result["stdout"])}


STEPS = {"identify": identify, "save": save, "fetch": fetch, "images": images}


def main() -> None:
    spec = dict(
        _client.ARGUMENTS,
        step={"type": "str", "required": True, "choices": [*STEPS, "find_key"]},
        path={"type": "path"},
        directory={"type": "path"},
        key_file={"type": "path", "no_log": False},
        repository={"type": "str"},
        backup={"type": "str", "default": "latest"},
        password_file={"type": "path", "no_log": False},
        env_file={"type": "path"},
        contents={"type": "dict", "no_log": True},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    try:
        _outcome.finish(module, "swarm_state", lambda: STEPS[module.params["step"]](module))
    except OSError as error:
        module.fail_json(f"swarm_state: {error}")


if __name__ == "__main__":
    main()
