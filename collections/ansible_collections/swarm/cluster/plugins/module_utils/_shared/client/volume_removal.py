# SPDX-License-Identifier: Apache-2.0
"""Delete the volumes of a stack once it has been removed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]
POLL_S = 0.5
_ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")


class VolumeRemovalError(Exception):
    """The message is for the user."""


class VolumeRemoval:
    """Reads which volumes a stack owns, so create it before the stack is removed.

    ``send`` takes a method, a target and a body, and raises ``refusal``, which has a ``status``.
    """

    def __init__(
        self,
        send: Callable[..., Any],
        refusal: type[Exception],
        stack: str,
        clock: Callable[[], float],
        sleep: Callable[[float], None],
    ) -> None:
        self._send, self._refusal, self._clock, self._sleep = send, refusal, clock, sleep
        self._survey = send("GET", f"/swarm-agent/stacks/{quote(stack, safe='')}/volumes")
        self._deadline = 0.0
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

    def delete(self, timeout_s: float) -> Iterator[str]:
        """Yield each volume's name once no node has it. A failure does not spare the other volumes."""
        self._deadline, errors = self._clock() + timeout_s, []
        for name in (one["Name"] for one in self.volumes):
            try:
                self._delete_copies(name)
            except (VolumeRemovalError, self._refusal) as error:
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

    def _delete_copies(self, name: str) -> None:
        """One operation deletes a node's copy with its standbys, but several nodes may have their own."""
        target, started = f"/swarm-agent/volumes/{quote(name, safe='')}", ""
        while (volume := self._find(target)) and (volume["Copies"] or volume["OwnerID"]):
            result = next((one for one in volume["Results"] if one["ID"] == started), None)
            if result and result["Error"]:
                raise VolumeRemovalError(result["Error"])
            awaited = "the swarm still lists it" if result else self._describe_use(volume)
            if self._clock() > self._deadline:
                raise VolumeRemovalError(f"timed out: {awaited or 'a node still has it'}")
            if not awaited:
                started = self._start(target, volume) or started
            self._sleep(POLL_S)

    def _start(self, target: str, volume: Json) -> str:
        """Return the operation's id; "" if the volume has changed since it was read."""
        source = {} if volume["OwnerID"] else {"From": volume["Copies"][0]["NodeID"]}
        try:
            return str(self._send("POST", f"{target}/remove", {"Force": True, **source})["ID"])
        except self._refusal:
            now = self._find(target)
            if now and all(now[key] == volume[key] for key in ("Copies", "OwnerID", "Operation")):
                raise
            return ""

    def _describe_use(self, volume: Json) -> str:
        if operation := volume["Operation"]:
            return f"its {operation['Kind']} operation has not ended"
        nodes = {volume["OwnerID"], *(copy["NodeID"] for copy in volume["Copies"])}
        services = set(self._survey["ServiceIDs"])
        for task in self._send("GET", "/tasks"):
            is_own = task.get("ServiceID") in services and task.get("NodeID") in nodes
            if is_own and task["Status"]["State"] not in _ENDED:
                return f"task {task['ID']} has not stopped"
        return ""

    def _find(self, target: str) -> Json | None:
        try:
            return dict(self._send("GET", target))
        except self._refusal as error:
            if getattr(error, "status", 0) != 404:
                raise
            return None
