# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: start an operation on a volume, and wait for its result."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import restart_wait

Json = dict[str, Any]
PATH = "/swarm-agent/volumes"
ARGUMENTS = dict(_client.ARGUMENTS, wait_timeout={"type": "int", "default": 3600})
STACK_ARGUMENTS = {"stack": {"type": "str"}, "partial": {"type": "bool", "default": False}}
POLL_S = 0.5


def build_path(name: str) -> str:
    return f"{PATH}/{quote(name, safe='')}"


class VolumeClient:
    """``changed``: the volumes on which an operation has succeeded, or would start in check mode."""

    def __init__(self, module: AnsibleModule, *, any_release: bool = False) -> None:
        self.module = module
        self.client = _client.Client.of(module)
        _client.require_manager(self.client, any_release)
        self.changed: list[str] = []
        self.details: Json = {}  # more keys of the module's result
        self.results: Json = {}  # of the finished operations, by volume
        for option in ("name", "stack"):
            if module.params.get(option) == "":
                raise ApiError(f"{option} is empty")

    def apply(
        self, label: str, action: Callable[[str], object], wanted: Callable[[Json], bool] = bool
    ) -> Json:
        """Act on the named volume, or on all ``wanted`` ones with backup labels, even if some fail.

        Databases come first, so that a later backup of files has the uploads that their rows refer to.
        """
        if self.module.params["name"] is not None:
            return self.conclude(label, self.apply_each([self.module.params["name"]], action))
        volumes = list(filter(wanted, self.list_backed_up()))
        ordered = sorted(volumes, key=lambda one: not (one.get("Backup") or {}).get("Database"))
        errors = self.apply_each([one["Name"] for one in ordered], action)
        if ordered != volumes:  # the result lists them by name
            self.changed.sort()
        return self.conclude(label, errors)

    def apply_each(self, names: list[str], action: Callable[[str], object]) -> list[str]:
        """Act on each volume that has not changed with an earlier one, and return the errors."""
        errors = []
        for name in names:
            try:
                if name not in self.changed:
                    action(name)
            except ApiError as error:
                errors.append(f"{name}: {error}")
        return errors

    def conclude(self, label: str, errors: list[str]) -> Json:
        """Return the module's result, or fail with it."""
        result = {"changed": bool(self.changed), "volumes": self.changed, **self.details}
        if errors:
            self.module.fail_json(msg=f"{label} {'; '.join(errors)}", **result)
        return result

    def list_all(self) -> list[Json]:
        """Return the volumes. The backup before an upgrade may meet a swarm that does not track any."""
        try:
            return list(self.client.get(PATH))
        except ApiError as error:
            if error.status not in (404, 501):
                raise
            return []

    def list_backed_up(self) -> list[Json]:
        """Return the volumes with backup labels, of the whole swarm or of ``stack``."""
        volumes = [volume for volume in self.list_all() if volume.get("Backup")]
        if (stack := self.module.params.get("stack")) is not None:
            stores = self.client.get(f"/swarm-agent/stacks/{quote(stack, safe='')}").get("Backups") or ()
            text = "{Kind} {Name} has no backup, because {Problem}"
            self.check_coverage([text.format_map(one) for one in stores if one["Problem"]])
            if not any(one["Method"] for one in stores):
                raise ApiError(
                    f"stack {stack} has no data with backups: add x-swarm-backup: TARGET to its file"
                )
            names = {one["Volume"] for one in stores if one["Method"]}
            volumes = [volume for volume in volumes if volume["Name"] in names]
        return list(filter(None, map(self.wait_for_lookup, volumes)))

    def check_coverage(self, problems: list[str]) -> None:
        """Fail for data without backups, or only warn of it with the option ``partial``."""
        if problems and not self.module.params["partial"]:
            raise ApiError(f"{'; '.join(problems)}. To continue without that data, set partial=true")
        for problem in problems:
            self.module.warn(problem)

    def find(self, name: str) -> Json:
        """The volume, or an empty dict."""
        try:
            return dict(self.client.get(build_path(name)))
        except ApiError as error:
            if error.status != 404:
                raise
            return {}

    def wait_until_idle(self, name: str) -> Json:
        """A scheduled backup, or the operation of an interrupted play, may be running."""
        return self._wait(name, lambda volume: not volume.get("Operation"))

    def wait_for_failover(self, name: str) -> Json:
        """Other operations are not awaited: they cannot end while the owner is lost."""
        return self._wait(name, lambda volume: (volume.get("Operation") or {}).get("Kind") != "failover")

    def wait_for_verification(self, name: str) -> Json:
        """An automatic verification is not awaited, because a requested one replaces it."""
        self.wait_until_idle(name)
        return self._wait(name, lambda volume: (volume.get("Verification") or {}).get("Automatic", True))

    def wait_for_lookup(self, volume: Json) -> Json:
        if volume.get("Lookup") != "due":
            return volume
        return self._wait(volume["Name"], lambda now: now.get("Lookup") != "due" or not now["Operation"])

    def wait_for_service(self, name: str) -> str:
        """Wait until a service runs again. Return why it does not, or an empty string."""
        began = time.monotonic()
        while True:
            (progress,) = self.client.get("/swarm-agent/progress", {"services": name})
            if restart_wait.is_running(progress):
                return ""
            if restart_wait.is_overdue(progress, time.monotonic() - began):
                waits_for = progress["WaitsFor"]
                return f"it {waits_for}" if waits_for else progress["Message"] or progress["State"]
            time.sleep(POLL_S)

    def operate(self, name: str, verb: str, body: Json, path: str = "") -> Json:
        """Act on a volume, or with ``path`` on those of a stack."""
        body = {key: value for key, value in body.items() if value is not None}
        body["DryRun"] = self.module.check_mode
        started: Json = self.client.call("POST", f"{path or build_path(name)}/{verb}", body=body)
        return self.finish(name, verb, started)

    def finish(self, name: str, verb: str, started: Json) -> Json:
        """Wait for an operation that has started, and record its result."""
        if started["Changed"] and not self.module.check_mode:
            name = name or started["Volumes"][0]
            key = "Verification" if verb == "verify" else "Operation"
            volume = self._wait(name, lambda now: (now.get(key) or {}).get("ID") != started["ID"])
            errors = [one["Error"] for one in volume.get("Results", ()) if one["ID"] == started["ID"]]
            if errors != [""]:
                raise ApiError(errors[0] if errors else f"the result of the {verb} is no longer known")
            self._read_results(verb, started)
        if started["Changed"]:
            self.changed += started["Volumes"]
        return started

    def _read_results(self, verb: str, started: Json) -> None:
        for name in started["Volumes"]:
            for result in self.find(name).get("Results", ()):
                if result["ID"] != started["ID"]:
                    continue
                self.results[name] = result
                if result.get("Omitted"):
                    paths = ", ".join(result["Omitted"])
                    self.module.warn(
                        f"the {verb} of {name} left out the data in {paths}: see swarmctl doctor"
                    )

    def _wait(self, name: str, condition: Callable[[Json], bool]) -> Json:
        deadline = time.monotonic() + self.module.params["wait_timeout"]
        while True:
            volume = self.find(name)
            if condition(volume):
                return volume
            if time.monotonic() >= deadline:
                operation = volume["Operation"] or volume["Verification"]
                raise ApiError(
                    f"timed out: the {operation['Kind']} continues at step {operation['Step']}. Run the task "
                    f"again to wait for it, or run swarmctl volume cancel {name}"
                )
            time.sleep(POLL_S)
