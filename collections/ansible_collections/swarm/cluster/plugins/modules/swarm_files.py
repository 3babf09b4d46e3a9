#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Create, update or remove a set of files."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_files
short_description: (Internal) Create, update or remove a set of small files
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Handles files and links, with the directories that they need, in one call to the host.
  - Unlike M(ansible.builtin.copy), it also works in check mode on a host where the directories are missing.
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
  files:
    description:
      - The files.
    type: list
    elements: dict
    required: true
    suboptions:
      path:
        description: Absolute path.
        type: path
        required: true
      state:
        description:
          - V(absent) also removes directories, with all their contents. A mount point is emptied.
            The last part of its path may be a pattern with C(*).
          - V(not_empty) removes a directory if it is empty.
          - V(line) adds O(files[].content) as a line of somebody else's file, and V(no_line) removes it.
        type: str
        choices: [file, link, absent, not_empty, line, no_line]
        default: file
      content:
        description: Contents of the file.
        type: str
      target:
        description: Target of the link.
        type: path
      mode:
        description: Permissions, as an octal number in quotes.
        type: str
        default: "0644"
      marker:
        description: A file or link whose contents or target lack this text is the user's, and is kept.
        type: str
        version_added: 0.9.0
      apply:
        description: A command that runs after the files have been written, if this one has changed.
        type: list
        elements: str
        version_added: 0.14.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Write a configuration file
  swarm.cluster.swarm_files:
    files:
      - path: /etc/swarm-agent/agent.toml
        content: |
          log_level = "info"
"""

RETURN = r"""
paths:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
"""

import errno
import os
import shutil
import tempfile

from ansible_collections.swarm.cluster.plugins.module_utils import _commands, _files
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def remove_directory(path):
    try:
        shutil.rmtree(path)
    except OSError as error:
        if error.errno != errno.EBUSY or os.listdir(path):  # a mount point can only be emptied
            raise


def put_lines(item: dict) -> None:
    """The file keeps its owner, permissions and SELinux label."""
    path = os.path.realpath(item["path"])
    content, new = _files.edit_lines(item), path + ".swarm-new"
    with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(content)
    if os.path.exists(path):
        shutil.copystat(path, new)
        os.chown(new, os.stat(path).st_uid, os.stat(path).st_gid)
        os.utime(new)
    else:
        os.chmod(new, int(item["mode"], 8))
    os.rename(new, path)


def apply(command: list[str]) -> None:
    done = _commands.run(command)
    if done.returncode:
        raise OSError("%s failed: %s" % (command[0], done.stderr.strip()))


def put(item):
    path, state = item["path"], item["state"]
    if state in ("line", "no_line"):
        put_lines(item)
        return
    if state == "not_empty":
        os.rmdir(path)
        return
    if state == "absent":
        if os.path.isdir(path) and not os.path.islink(path):
            remove_directory(path)
        else:
            os.unlink(path)
        return
    directory = os.path.dirname(path)
    os.makedirs(directory, exist_ok=True)
    if os.path.isdir(path) and not os.path.islink(path):
        raise OSError("%s is a directory" % path)
    # Write a temporary file and rename it, so that readers see either the old file or the new one.
    if state == "link":
        new = path + ".swarm-new"
        if os.path.lexists(new):
            os.unlink(new)
        os.symlink(item["target"], new)
    else:
        handle, new = tempfile.mkstemp(dir=directory, prefix=".swarm-")
        with os.fdopen(handle, "w", encoding="utf-8") as file:
            file.write(item["content"])
        os.chmod(new, int(item["mode"], 8))
    os.rename(new, path)


def main():
    module = PrivateOptionsModule(argument_spec={"files": dict(_files.ARGUMENT, required=True)}, supports_check_mode=True)
    os.umask(0o022)  # for new directories: a file's own mode decides who can read it
    changed, diffs = [], []
    try:
        for item in [match for given in module.params["files"] for match in _files.expand(given)]:
            if item["state"] != "absent" and _files.is_foreign(item):
                advice = "To replace it, remove it and run the playbook swarm.cluster.site again"
                module.warn("%s does not belong to swarm-agent and was kept. %s" % (item["path"], advice))
            found = _files.compare(item)
            if found is None:
                continue
            changed.append(item["path"])
            diffs.append({"before_header": item["path"], "after_header": item["path"], "before": found[0], "after": found[1]})
            if not module.check_mode:
                put(item)
        for item in () if module.check_mode else module.params["files"]:
            if item["apply"] and item["path"] in changed:
                apply(item["apply"])
    except (OSError, ValueError) as error:
        module.fail_json(msg="swarm_files: %s" % error, paths=changed)
    module.exit_json(changed=bool(changed), paths=changed, diff=diffs)


if __name__ == "__main__":
    main()
