# SPDX-License-Identifier: Apache-2.0
"""Read and write the controller's files for a backup or restore. Keys reach the host only as options."""

from __future__ import annotations

import base64
import hashlib
import os
import tempfile
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.module_utils._shared.own_files import read_cluster_id
from ansible_collections.swarm.cluster.plugins.module_utils._shared.text_files import decode_text
from ansible_collections.swarm.cluster.plugins.plugin_utils import backup_keys
from ansible_collections.swarm.cluster.plugins.plugin_utils.secret_arguments import run_with_secrets
from ansible_collections.swarm.cluster.plugins.plugin_utils.terminal import show_on_terminal

Json = dict[str, Any]


class BackupUnavailable(Exception):
    """The manager cannot make a backup."""


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result: Json = super().run(tmp, task_vars)
        self._variables, arguments = task_vars, self._task.args
        try:
            if arguments["step"] == "find_key":
                backup = Path(arguments["path"]).expanduser()
                key = backup_keys.find_for_backup(arguments.get("key_file"), backup)
                return {**result, "changed": False, "key_file": str(key)}
            return {**result, **(self._save() if arguments["step"] == "save" else self._use_target())}
        except BackupUnavailable as error:
            return {**result, "failed": True, "msg": str(error), "is_unavailable": True}
        except OSError as error:
            raise AnsibleActionFail(f"on the controller: {error}") from None
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)

    def _read(self, path: str | Path) -> bytes:
        """Return the content of a file, which Ansible Vault may have encrypted."""
        content: bytes = self._loader._get_file_contents(str(Path(path).expanduser().resolve()))[0]
        return content

    def _use_target(self) -> Json:
        if self._task.check_mode:
            return {"skipped": True, "msg": "check mode does not read the backup target"}
        files = {name: self._task.args.get(f"{name}_file") for name in ("password", "env")}
        contents = {name: base64.b64encode(self._read(file)).decode() for name, file in files.items() if file}
        return run_with_secrets(self, {**self._task.args, "contents": contents}, self._variables)

    def _save(self) -> Json:
        target = Path(self._task.args["path"]).expanduser()
        cluster_id = self._identify()
        # The inventory may name the only backup of a lost swarm.
        if target.exists() and target.stat().st_size and read_cluster_id(target) != cluster_id:
            raise AnsibleActionFail(
                f"{target} is not a backup of this swarm and was kept. Move it, or set cluster_backup to "
                "another file"
            )
        key = self._choose_key(cluster_id)
        if key.resolve() == target.resolve():
            raise AnsibleActionFail(
                "the backup would replace its key: set cluster_backup_key to another file"
            )
        if not self._task.check_mode:
            backup_keys.create_directory(target.parent)
            if not os.path.lexists(key):
                backup_keys.create_key(key)
                self._display.warning(f"created the backups' key {key}. Keep a copy: a restore needs it")
            try:
                text = decode_text(self._read(key))
            except UnicodeError as error:
                raise AnsibleActionFail(f"{key} is not a key file: {error}") from error
            self._download(text.strip(), target)
        return {"changed": True, "key_file": str(key)}

    def _identify(self) -> str:
        found = self._execute_module(module_args=self._build_options("identify"), task_vars=self._variables)
        if found.get("failed"):
            raise BackupUnavailable(found["msg"])
        if found["cluster_id"] or self._task.check_mode:
            return str(found["cluster_id"] or "unknown")
        # Without a leader, only a backup has the ID.
        with tempfile.TemporaryDirectory() as folder:
            self._download(backup_keys.generate_key(), Path(folder, "backup"))
            return read_cluster_id(Path(folder, "backup"))

    def _choose_key(self, cluster_id: str) -> Path:
        stated = self._task.args.get("key_file")
        key = backup_keys.find_existing(stated, Path(self._task.args["directory"]).expanduser())
        if key and not stated:
            self._display.warning(
                f"the key {key} lies beside the backups that it opens. Move it to "
                f"{backup_keys.locate_default(cluster_id)}, or elsewhere with cluster_backup_key"
            )
        if key:
            return key
        key = backup_keys.locate_default(cluster_id)
        if not os.path.lexists(key) and not show_on_terminal(f"This swarm has no backup key in {key} yet."):
            raise AnsibleActionFail(
                "no backup was made, because it needs a new key, and a run without a terminal may discard "
                "its home directory. Set cluster_backup_key to a file that is kept, outside the project"
            )
        return key

    def _build_options(self, step: str, **options: Any) -> Json:
        return {**self._task.args, "step": step, **options}

    def _download(self, key: str, target: Path) -> None:
        """Make a backup, and replace the target once all of it has arrived."""
        if not backup_keys.is_key(key):
            raise AnsibleActionFail("the key's file holds no backup key: set cluster_backup_key to another")
        shell = self._connection._shell
        remote = shell.join_path(shell.tmpdir or self._make_tmp_path(), "backup")
        options = self._build_options("save", path=remote, contents={"key": key})
        written = run_with_secrets(self, options, self._variables)
        if written.get("failed"):
            raise BackupUnavailable(written["msg"])
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=target.parent) as folder:
            partial = Path(folder, "backup")
            self._connection.fetch_file(remote, str(partial))
            with partial.open("rb") as file:
                digest = hashlib.file_digest(file, "sha256").hexdigest()
            if digest != written["sha256"]:
                raise AnsibleActionFail("the backup was damaged in transit: run the playbook again")
            partial.chmod(0o600)
            backup_keys.sync_path(partial)
            partial.replace(target)
        backup_keys.sync_path(target.parent)
