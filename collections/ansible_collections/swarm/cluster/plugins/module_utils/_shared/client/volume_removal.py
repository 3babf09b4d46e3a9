# SPDX-License-Identifier: Apache-2.0
"""Delete the volumes of a stack once it has been removed."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from .polling import tick
from .requests import AgentClient, ApiError, Json, build_path

_ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


class VolumeRemovalError(ApiError):
    """Volumes cannot be deleted, or have not been."""


class VolumeRemoval:
    """Reads which volumes a stack owns, so create it before the stack is removed."""

    def __init__(self, client: AgentClient, stack: str, timeout_s: float) -> None:
        self._client, self._timeout_s = client, timeout_s
        self._survey = self._get(build_path("stacks", stack, "volumes"))
        self.volumes: list[Json] = self._survey["Volumes"]

    def describe_kept(self) -> list[str]:
        return [f"{one['Name']} is kept: {one['Reason']}" for one in self._survey["Kept"]]

    def describe_backups(self) -> str:
        names = ", ".join(one["Name"] for one in self.volumes if one["LastBackup"])
        return names and (
            f"the backups of {names} are kept. A new deployment finds them, and waits until you restore "
            "them or choose to start empty"
        )

    def check(self) -> None:
        """Raise if a volume could not be deleted. Once the stack is gone, nothing shows that it owned one."""
        for one in self.volumes:
            if one["Obstacle"]:
                raise VolumeRemovalError(
                    f"nothing was changed, because volume {one['Name']} cannot be deleted: {one['Obstacle']}"
                )

    def delete(self) -> Iterator[str]:
        """Yield each volume's name once no node has it. A failure does not spare the other volumes."""
        deadline, errors = time.monotonic() + self._timeout_s, []
        for name in (one["Name"] for one in self.volumes):
            try:
                self._delete_copies(name, deadline - time.monotonic())
            except ApiError as error:
                errors.append(f"{name}: {error}")
            else:
                yield name
        if errors:
            raise VolumeRemovalError(
                (
                    "the stack is removed, but these volumes remain; delete each with swarmctl volume rm "
                    "--force NAME\n"
                )
                + "\n".join(errors)
            )

    def _delete_copies(self, name: str, timeout_s: float) -> None:
        """One operation deletes a node's copy with its standbys, but several nodes may have their own."""
        target, started = build_path("volumes", name), ""
        for elapsed in tick(timeout_s):
            volume = self._find(target)
            if not (volume and (volume["Copies"] or volume["OwnerID"])):
                return
            result = next((one for one in volume["Results"] if one["ID"] == started), None)
            if result and result["Error"]:
                raise VolumeRemovalError(result["Error"])
            awaited = "the swarm still lists it" if result else self._describe_use(volume)
            if not awaited and elapsed < timeout_s:
                started = self._start(target, volume) or started
        raise VolumeRemovalError(f"timed out: {awaited or 'a node still has it'}")

    def _start(self, target: str, volume: Json) -> str:
        """Return the operation's id; "" if the volume has changed since it was read."""
        source = {} if volume["OwnerID"] else {"From": volume["Copies"][0]["NodeID"]}
        try:
            return str(self._client.call("POST", f"{target}/remove", body={"Force": True, **source})["ID"])
        except ApiError:
            now = self._find(target)
            if now and all(now[key] == volume[key] for key in ("Copies", "OwnerID", "Operation")):
                raise
            return ""

    def _describe_use(self, volume: Json) -> str:
        if operation := volume["Operation"]:
            return f"its {operation['Kind']} operation has not ended"
        nodes = {volume["OwnerID"], *(copy["NodeID"] for copy in volume["Copies"])}
        services = set(self._survey["ServiceIDs"])
        for task in self._get("/tasks"):
            is_own = task.get("ServiceID") in services and task.get("NodeID") in nodes
            if is_own and task["Status"]["State"] not in _ENDED:
                return f"task {task['ID']} has not stopped"
        return ""

    def _get(self, target: str) -> Any:
        return self._client.poll(lambda: self._client.get(target), self._timeout_s)

    def _find(self, target: str) -> Json:
        return self._client.poll(lambda: self._client.find(target), self._timeout_s)
