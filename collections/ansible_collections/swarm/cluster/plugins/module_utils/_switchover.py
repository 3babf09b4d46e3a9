# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: switch the standby groups of a node to their standbys before its maintenance.

The daemon decides which volumes switch, and to which node. Each round reads that again, so a run that was
interrupted continues, and a second one changes nothing.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._maintenance import AVAILABILITY_LABEL
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.polling import POLL_S
from ansible_collections.swarm.cluster.plugins.module_utils._volumes import Json

ABANDONED_S = 60  # a run that is still active takes its drained host down sooner
ADVICE = (
    "See swarmctl doctor. To stop the tasks during maintenance instead, "
    "label their services swarm-agent.volume.on-drain=wait"
)


class StandbySwitcher:
    """``activate`` gets the id of a standby that an interrupted run has left drained."""

    def __init__(self, module: AnsibleModule, node: Json, activate: Callable[[str], None]) -> None:
        self._module = module
        self._activate = activate
        self._node_id = node["ID"]
        self._hostname = node["Description"]["Hostname"]
        self._volumes = _volumes.VolumeClient(module)

    def run(self) -> list[str]:
        """Return the volumes that have moved, once every group has a current standby again."""
        if self._module.check_mode:
            return self._predict()
        while owned := self._list_owned(self._wait_for_standbys()):
            self._switch(owned[0])
        return self._volumes.changed

    def _predict(self) -> list[str]:
        volumes = self._list_volumes()
        for obstacle in filter(None, map(self._find_obstacle, volumes)):
            self._module.warn(f"The maintenance of {self._hostname} would have to wait: {obstacle}")
        return [volume["Name"] for volume in self._list_owned(volumes)]

    def _list_volumes(self) -> list[Json]:
        return [volume for volume in self._volumes.list_all() if volume.get("Switchover")]

    def _list_owned(self, volumes: list[Json]) -> list[Json]:
        return [volume for volume in volumes if volume["OwnerID"] == self._node_id]

    def _wait_for_standbys(self) -> list[Json]:
        began, timeout_s = time.monotonic(), self._module.params["wait_timeout"]
        drained_since: dict[str, float] = {}
        while True:
            volumes = self._list_volumes()
            obstacles = list(filter(None, map(self._find_obstacle, volumes)))
            if not obstacles:
                return volumes
            now = time.monotonic()
            if now > began + timeout_s:
                raise self._refuse("; ".join(obstacles))
            drained_since = {id_: drained_since.get(id_, now) for id_ in self._list_drained(volumes)}
            for node_id, since in drained_since.items():
                if now > since + min(ABANDONED_S, timeout_s / 2):
                    self._activate(node_id)
            time.sleep(POLL_S)

    def _list_drained(self, volumes: list[Json]) -> list[str]:
        """Return the awaited standbys that are up, but that another run has drained."""
        awaited = {one["NodeID"] for v in volumes if self._find_obstacle(v) for one in v["Standbys"]}
        return [
            node["ID"]
            for node in self._volumes.client.get("/nodes")
            if node["ID"] in awaited - {self._node_id}
            and (node["Status"]["State"], node["Spec"]["Availability"]) == ("ready", "drain")
            and (node["Spec"].get("Labels") or {}).get(AVAILABILITY_LABEL) == "active"
        ]

    def _find_obstacle(self, volume: Json) -> str:
        kind = (volume["Operation"] or {}).get("Kind")
        if kind == "move" or (kind and volume["OwnerID"] == self._node_id):
            return f"the {kind} of volume {volume['Name']} has not ended"
        # The maintenance of a standby may be what repairs it.
        is_standby = any(standby["NodeID"] == self._node_id for standby in volume["Standbys"])
        was_switched = volume["Name"] in self._volumes.changed
        obstacle = volume["Switchover"]["Obstacle"]
        if not obstacle or (is_standby and not was_switched):
            return ""
        return f"volume {volume['Name']} has no current standby: {obstacle}"

    def _switch(self, volume: Json) -> None:
        name, target = volume["Name"], volume["Switchover"]
        if name in self._volumes.changed:
            raise self._refuse(f"another client has moved volume {name} back")
        try:
            self._volumes.operate(name, "move", {"Node": target["NodeID"]})
        except ApiError as error:
            # A scheduled backup may have begun since the last round.
            is_refused = 400 <= error.status < 500
            if not is_refused or not any(one["Operation"] for one in self._list_owned(self._list_volumes())):
                raise self._refuse(f"volume {name} did not switch to {target['Node']}: {error}") from error

    def _refuse(self, cause: str) -> ApiError:
        return ApiError(f"the maintenance of {self._hostname} has not begun: {cause}. {ADVICE}")
