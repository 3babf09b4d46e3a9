#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Apply settings of the Docker Engine, and restore the previous ones."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_engine_settings
short_description: (Internal) Apply settings of the Docker Engine, and restore the previous ones
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Sets keys of C(/etc/docker/daemon.json) and certificate authorities of registries. Other keys stay as they are.
  - Warns if another writer has removed or changed a key that this module had set.
  - The previous values are recorded on the host, so that V(absent) undoes this module's changes and nothing else. Settings that
    somebody else has changed since are kept, and so are those that select the engine's storage.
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
  state:
    description:
      - V(present) applies the settings, V(absent) restores the previous ones.
    type: str
    choices: [present, absent]
    default: present
  settings:
    description:
      - Keys with their values.
    type: dict
    default: {}
  certificates:
    description:
      - Certificate authorities.
    type: list
    elements: dict
    default: []
    suboptions:
      name:
        description: Host and port of the registry.
        type: str
        required: true
      content:
        description: The certificate, in PEM.
        type: str
        required: true
  purge:
    description:
      - With V(present), restore keys and certificates that this module set earlier and that are no longer listed.
      - Keys that select the engine's storage are kept, with a warning.
    type: bool
    default: false
  keep:
    description:
      - With V(absent), keys that are not restored yet.
    type: list
    elements: str
    default: []
  directory:
    description:
      - The directory of the engine's configuration.
    type: path
    default: /etc/docker
  record:
    description:
      - The file in which the previous values are recorded.
    type: path
    default: /etc/swarm-agent/engine-before.json
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Let containers survive a restart of the engine
  swarm.cluster.swarm_engine_settings:
    settings:
      live-restore: true

- name: Restore the previous settings
  swarm.cluster.swarm_engine_settings:
    state: absent
"""

RETURN = r"""
paths:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
ours:
  description: The keys in the file that this module has set.
  returned: success
  type: list
  elements: str
settings:
  description: The keys that changed, or would change.
  returned: success
  type: list
  elements: str
"""

import json
import os
import re
import socket
import tempfile

from ansible_collections.swarm.cluster.plugins.module_utils import _process
from ansible_collections.swarm.cluster.plugins.module_utils._engine_record import PATH, list_storage_keys, take_back
from ansible_collections.swarm.cluster.plugins.module_utils._shared import hidden_values
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def nothing():
    """The record of a host on which this module has not changed anything yet."""
    return {"settings": {}, "files": {}, "directories": []}


def put(settings, wanted, record):
    """Returns (the settings with the wanted values, the record with the previous values)."""
    result, noted = dict(settings), dict(record["settings"])
    for key, value in wanted.items():
        if key in settings and settings[key] == value:
            # It was set by this module earlier, or by the user to the same value.
            if key in noted:
                noted[key] = dict(noted[key], set=value)
            continue
        if key not in noted:
            noted[key] = {"was": settings[key]} if key in settings else {}
        noted[key] = dict(noted[key], set=value)
        result[key] = value
    return result, dict(record, settings=noted)


def describe_overwritten(settings: dict, wanted: dict, record: dict) -> str:
    """Describe the wanted keys that this module wrote and another writer has removed or changed. Values other than switches may be secret."""
    lost = sorted(
        key for key, value in wanted.items() if key in record["settings"] and settings.get(key) not in (value, record["settings"][key]["set"])
    )
    if not lost:
        return ""
    needed = [
        "%s: %s" % (key, json.dumps(wanted[key])) if isinstance(wanted[key], bool) else "%s with its value from swarm_engine_settings" % key
        for key in lost
    ]
    return (
        "another role or program has removed or changed %s, and this role now sets it again. If both keep writing the "
        "file, each run restarts the engine, which stops all containers unless live-restore is on. Add this to the other "
        "role's variables, such as docker_daemon_options of geerlingguy.docker: %s" % (", ".join(lost), "; ".join(needed))
    )


def text_of(settings):
    return json.dumps(settings, indent=2, sort_keys=True) + "\n"


def read(path):
    """The contents of the file; None if there is no file."""
    try:
        with open(path, encoding="utf-8", errors="surrogateescape") as file:
            return file.read()
    except FileNotFoundError:
        return None


def write(path, content, mode=0o644):
    """Write a temporary file and rename it, so that readers see either the old file or the new one."""
    directory = os.path.dirname(path)
    os.makedirs(directory, exist_ok=True)
    handle, new = tempfile.mkstemp(dir=directory, prefix=".swarm-")
    with os.fdopen(handle, "w", encoding="utf-8", errors="surrogateescape") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    try:
        mode = os.stat(path).st_mode & 0o7777
    except FileNotFoundError:
        pass
    os.chmod(new, mode)
    os.rename(new, path)


class SettingsModule:
    """Determines the new contents of the files. Writes the record first, so that the changes of an interrupted run are known."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.settings_path = os.path.join(self.params["directory"], "daemon.json")
        self.changes, self.made = [], []

    def record(self):
        text = read(self.params["record"])
        return dict(nothing(), **(json.loads(text) if text else {}))

    def run(self):
        record = self.record()
        file = _process.settings_file(self.settings_path)
        if file["error"]:
            raise ValueError("%s: repair or remove it" % file["error"])
        before = file["settings"]
        step = self.present if self.params["state"] == "present" else self.absent
        after, noted = step(before, record)
        if before != after:
            self.change(self.settings_path, self.text(after, record))
        if not self.module.check_mode:
            self.apply(record, noted)
        keys = sorted(key for key in set(before) | set(after) if before.get(key) != after.get(key))
        return {
            "changed": bool(self.changes),
            "paths": [path for path, _was, _content in self.changes],
            "settings": keys,
            "ours": sorted(key for key, note in noted["settings"].items() if key in after and after[key] == note["set"]),
            "diff": [
                {"before_header": path, "after_header": path, "before": self.show(path, was), "after": self.show(path, content)}
                for path, was, content in self.changes
            ],
        }

    def show(self, path, text):
        """A file's text for the diff, without the passwords of proxies and the tokens of log drivers."""
        if path != self.settings_path:
            return text or ""
        text = re.sub(r'("[^"]*(?:token|password|secret|key)"\s*:\s*)"(?:[^"\\]|\\.)*"', r'\1"%s"' % hidden_values.HIDDEN, text or "")
        return hidden_values.hide_credentials(text)

    def text(self, settings, record):
        """The new text of the settings file: the original text if the settings are the original ones, None if there was no file."""
        note = record["files"].get(self.settings_path)
        if self.params["state"] == "present" or note is None:
            return text_of(settings)
        if note["was"] is None:
            return text_of(settings) if settings else None
        same = note["was"].strip() and json.loads(note["was"]) == settings
        return note["was"] if same or not settings else text_of(settings)

    def change(self, path, content):
        was = read(path)
        if was != content:
            self.changes.append((path, was, content))

    def certificate_path(self, certificate):
        return os.path.join(self.params["directory"], "certs.d", certificate["name"], "ca.crt")

    def purge(self, settings, record):
        """Restore what is no longer listed. Returns (the settings, the record without those entries)."""
        keep = set(self.params["settings"])
        for key in list_storage_keys(settings, record):
            if key not in keep:
                keep.add(key)
                self.module.warn(
                    "%s is no longer in swarm_engine_settings, but stays in %s because it selects the engine's "
                    "storage. List it again, or remove it from the file" % (key, self.settings_path)
                )
        listed = {self.settings_path, *map(self.certificate_path, self.params["certificates"])}
        for path, note in record["files"].items():
            if path not in listed and read(path) == note["set"]:
                self.change(path, note["was"])
        files = {path: note for path, note in record["files"].items() if path in listed}
        return take_back(settings, dict(record, files=files), keep)

    def present(self, before, record):
        overwritten = describe_overwritten(before, self.params["settings"], record)
        if overwritten:
            # Ansible shows equal warnings of several hosts only once.
            self.module.warn("%s on %s: %s" % (self.settings_path, socket.gethostname(), overwritten))
        after, noted = put(before, self.params["settings"], record)
        if self.params["purge"]:
            after, noted = self.purge(after, noted)
        noted = dict(noted, files=dict(noted["files"]), directories=list(noted["directories"]))
        if before != after:
            noted["files"].setdefault(self.settings_path, {"was": read(self.settings_path)})
        for certificate in self.params["certificates"]:
            path = self.certificate_path(certificate)
            if read(path) != certificate["content"]:
                note = noted["files"].get(path) or {"was": read(path)}
                noted["files"][path] = dict(note, set=certificate["content"])
                self.change(path, certificate["content"])
        for path in [self.settings_path] * (before != after) + [path for path, _was, _content in self.changes]:
            directory = os.path.dirname(path)
            while not os.path.isdir(directory):
                if directory not in noted["directories"]:
                    noted["directories"].append(directory)
                directory = os.path.dirname(directory)
        return after, noted

    def absent(self, before, record):
        storage = list_storage_keys(before, record)
        after, noted = take_back(before, record, [*self.params["keep"], *storage])
        if self.params["keep"]:
            return after, noted
        for key in storage:
            self.module.warn("%s stays in %s, because the engine needs it to find its containers, images and volumes" % (key, self.settings_path))
        for path, note in sorted(record["files"].items()):
            if path != self.settings_path and read(path) == note["set"]:
                self.change(path, note["was"])
        return after, nothing()

    def apply(self, record, noted):
        # Purged entries leave the record last, so that an interrupted run still has them.
        both = dict(noted, **{part: {**record[part], **noted[part]} for part in ("settings", "files")})
        if self.params["state"] == "present" and both != record:
            write(self.params["record"], json.dumps(both, indent=2) + "\n", 0o600)
        for path, _was, content in self.changes:
            if content is None:
                os.unlink(path)
            else:
                write(path, content)
        if self.params["state"] == "present" and noted != both:
            write(self.params["record"], json.dumps(noted, indent=2) + "\n", 0o600)
        if self.params["state"] == "absent" and not self.params["keep"]:
            for directory in sorted(record["directories"], key=len, reverse=True):
                if os.path.isdir(directory) and not os.listdir(directory):
                    os.rmdir(directory)
            if read(self.params["record"]) is not None:
                os.unlink(self.params["record"])


def main():
    module = PrivateOptionsModule(
        argument_spec={
            "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
            "settings": {"type": "dict", "default": {}},
            "certificates": {
                "type": "list",
                "elements": "dict",
                "default": [],
                "options": {"name": {"type": "str", "required": True}, "content": {"type": "str", "required": True}},
            },
            "purge": {"type": "bool", "default": False},
            "keep": {"type": "list", "elements": "str", "default": [], "no_log": False},
            "directory": {"type": "path", "default": "/etc/docker"},
            "record": {"type": "path", "default": PATH},
        },
        supports_check_mode=True,
    )
    try:
        module.exit_json(**SettingsModule(module).run())
    except (OSError, ValueError) as error:
        module.fail_json(msg="swarm_engine_settings: %s" % error)


if __name__ == "__main__":
    main()
