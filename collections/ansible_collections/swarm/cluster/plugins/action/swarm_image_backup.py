# SPDX-License-Identifier: Apache-2.0
"""Transfers blobs between the controller and a manager. Unlike ``fetch``, it never holds one in memory."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display
from ansible_collections.swarm.cluster.plugins.plugin_utils.blob_directory import BlobDirectory, plan_packs

Json = dict[str, Any]
Blobs = dict[str, int]  # sizes by digest
REPAIR = "Push or build it again, or restore it from a directory that has it"


class ActionModule(ActionBase):
    TRANSFERS_FILES = True
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result: Json = super().run(tmp, task_vars)
        self._variables = task_vars
        restores = self._task.args.get("state") == "restored"
        try:
            survey = self._run_step(step="survey", lost=restores)
            images: dict[str, Blobs] = survey["images"]
            directory = BlobDirectory(Path(self._task.args["path"]).expanduser())
            blobs = {digest: size for one in images.values() for digest, size in one.items()}
            # A backup needs what the directory lacks, and a restore can use only what it has.
            wanted = {digest: size for digest, size in blobs.items() if directory.has(digest) == restores}
            if restores:
                errors = dict.fromkeys(blobs.keys() - wanted.keys(), f"{directory.path} has no intact copy")
                self._restore(directory, wanted, images)
            else:
                errors = self._save(directory, wanted)
        except OSError as error:
            raise AnsibleActionFail(f"swarm_image_backup: on the controller: {error}") from error
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)
        incomplete = []
        for name, own in sorted(images.items()):
            if lacking := sorted(own.keys() & errors.keys()):
                incomplete.append(name)
                Display().warning(f"image {name} lacks blob {lacking[0]}: {errors[lacking[0]]}. {REPAIR}")
        copied = [size for digest, size in wanted.items() if digest not in errors]
        result.update(changed=bool(copied), transferred=sum(copied), incomplete=incomplete)
        return {**result, "missing": [name for name in incomplete if name in survey["current"]]}

    def _run_step(self, **job: Any) -> Json:
        arguments = {**self._task.args, "job": job}
        result: Json = self._execute_module(module_args=arguments, task_vars=self._variables)
        if result.get("failed"):
            raise AnsibleActionFail(result["msg"])
        return result

    def _locate_remote(self) -> str:
        shell = self._connection._shell
        return str(shell.join_path(shell.tmpdir, "blobs"))

    def _save(self, directory: BlobDirectory, wanted: Blobs) -> dict[str, str]:
        """Return the errors by digest."""
        errors: dict[str, str] = {}
        if not wanted or self._task.check_mode:
            return errors
        directory.create()
        remote = self._locate_remote()
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=directory.path) as scratch:
            pack = Path(scratch, "pack")
            for ranges in plan_packs(wanted):
                errors |= self._run_step(step="pack", file=remote, ranges=[list(r) for r in ranges])["errors"]
                self._connection.fetch_file(remote, str(pack))
                self._low_level_execute_command(self._connection._shell.remove(remote), sudoable=False)
                for digest in directory.read_pack(ranges, pack):
                    errors.setdefault(digest, "the received data does not match its digest")
        return errors

    def _restore(self, directory: BlobDirectory, wanted: Blobs, images: dict[str, Blobs]) -> None:
        if not wanted or self._task.check_mode:
            return
        remote = self._locate_remote()
        with tempfile.TemporaryDirectory() as scratch:
            pack = Path(scratch, "pack")
            for ranges in plan_packs(wanted):
                directory.write_pack(ranges, pack)
                self._transfer_file(str(pack), remote)
                self._fixup_perms2((self._connection._shell.tmpdir, remote), execute=False)
                self._run_step(step="unpack", file=remote, ranges=[list(one) for one in ranges])
        complete = [name for name, lost in images.items() if lost and lost.keys() <= wanted.keys()]
        self._run_step(step="finish", images=complete)
