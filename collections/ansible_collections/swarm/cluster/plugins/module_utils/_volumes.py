# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the options and results that the modules for volumes share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import backups, volumes

Json = dict[str, Any]
ARGUMENTS = dict(_client.ARGUMENTS, wait_timeout={"type": "int", "default": 3600})
STACK_ARGUMENTS = {"stack": {"type": "str"}, "partial": {"type": "bool", "default": False}}


class VolumeClient(volumes.VolumeOperations):
    """``changed``: the volumes on which an operation has succeeded, or would start in check mode."""

    def __init__(self, module: AnsibleModule, *, any_release: bool = False) -> None:
        client = _client.Client.of(module)
        super().__init__(client, is_dry_run=module.check_mode, timeout_s=module.params["wait_timeout"])
        _client.require_manager(client, any_release)
        self.module = module
        self.changed: list[str] = []
        self.details: Json = {}  # more keys of the module's result
        self.finished = volumes.FinishedOperation({}, {})  # each volume after its own operation
        for option in ("name", "stack"):
            if module.params.get(option) == "":
                raise ApiError(f"{option} is empty")

    def warn(self, text: str) -> None:
        self.module.warn(text)

    def describe_absence(self, progress: Json, verb: str) -> str:
        cause = f"it {progress['WaitsFor']}" if progress.get("WaitsFor") else progress["Message"]
        return f"{progress['Name']} does not run after the {verb}: {cause or progress['State']}"

    def apply(
        self, label: str, action: Callable[[str], object], wanted: Callable[[Json], bool] = bool
    ) -> Json:
        """Act on the named volume, or on all ``wanted`` ones with backup labels, even if some fail."""
        if self.module.params["name"] is not None:
            return self.conclude(label, self.apply_each([self.module.params["name"]], action))
        chosen = {one["Name"]: one for one in self.list_backed_up() if wanted(one)}
        ordered = backups.put_databases_first(chosen, chosen.values())
        errors = self.apply_each(ordered, action)
        if ordered != list(chosen):  # the result lists them by name
            self.changed.sort()
        return self.conclude(label, errors)

    def apply_each(self, names: list[str], action: Callable[[str], object]) -> list[str]:
        return [f"{name}: {error}" for name, error in volumes.apply_each(names, action, self.changed).items()]

    def conclude(self, label: str, errors: list[str]) -> Json:
        """Return the module's result, or fail with it."""
        result = {"changed": bool(self.changed), "volumes": self.changed, **self.details}
        if errors:
            self.module.fail_json(msg=f"{label} {'; '.join(errors)}", **result)
        return result

    def list_all(self) -> list[Json]:
        """Return the volumes. The backup before an upgrade may meet a swarm that does not track any."""
        try:
            return list(self.client.get(volumes.PATH))
        except ApiError as error:
            if error.status not in (404, 501):
                raise
            return []

    def list_backed_up(self) -> list[Json]:
        """Return the volumes with backup labels, of the whole swarm or of ``stack``."""
        found = [volume for volume in self.list_all() if volume.get("Backup")]
        if (stack := self.module.params.get("stack")) is not None:
            stores = backups.fetch_stores(self.client, stack)
            self.check_coverage(list(backups.describe_uncovered(stores).values()))
            names = backups.list_covered(stack, stores)
            found = [volume for volume in found if volume["Name"] in names]
        return list(filter(None, map(self.wait_for_lookup, found)))

    def check_coverage(self, problems: list[str]) -> None:
        """Fail for data without backups, or only warn of it with the option ``partial``."""
        if problems and not self.module.params["partial"]:
            raise ApiError(f"{'; '.join(problems)}. To continue without that data, set partial=true")
        for problem in problems:
            self.module.warn(problem)

    def wait_until_idle(self, name: str) -> Json:
        """A scheduled backup, or the operation of an interrupted play, may be running."""
        return self.wait_until(name, lambda volume: not volume.get("Operation"))

    def wait_for_failover(self, name: str) -> Json:
        """Other operations are not awaited: they cannot end while the owner is lost."""
        return self.wait_until(name, lambda volume: (volume.get("Operation") or {}).get("Kind") != "failover")

    def wait_for_verification(self, name: str) -> Json:
        """An automatic verification is not awaited, because a requested one replaces it."""
        self.wait_until_idle(name)
        return self.wait_until(name, lambda volume: (volume.get("Verification") or {}).get("Automatic", True))

    def wait_for_lookup(self, volume: Json) -> Json:
        if volume.get("Lookup") != "due":
            return volume
        return self.wait_until(volume["Name"], lambda now: now.get("Lookup") != "due" or not now["Operation"])

    def operate(self, name: str, verb: str, body: Json) -> Json:
        """Start an operation on a volume, and wait for it."""
        started = self.start_backup(name, body) if verb == "backup" else self.start(name, verb, body)
        self.record(verb, started, name)
        return started

    def record(self, verb: str, started: Json, name: str = "") -> None:
        """Wait for an operation that has started, and keep its result."""
        if started["Changed"] and not self.is_dry_run:
            finished = self.finish(name or started["Volumes"][0], verb, started)
            for member, result in finished.results.items():
                self.finished.volumes[member], self.finished.results[member] = (
                    finished.volumes[member],
                    result,
                )
                if paths := ", ".join(result.get("Omitted") or ()):
                    self.warn(f"the {verb} of {member} left out the data in {paths}: see swarmctl doctor")
            if verb != "restore" and finished.has_stopped_tasks(verb):  # a service may need further restores
                self.wait_for_services(finished.list_members(), verb)
        if started["Changed"]:
            self.changed += started["Volumes"]
