# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: switch the standby groups of a node to their standbys before its maintenance.

The daemon decides which volumes switch, and to which node. Each round reads that again, so a run that was
interrupted continues, and a second one changes nothing.
"""

from __future__ import annotations

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._volumes import Json

LEVEL = 12
ADVICE = (
    "See swarmctl doctor. To stop the tasks during maintenance instead, "
    "label their services swarm-agent.volume.on-drain=wait"
)


class StandbySwitcher:
    def __init__(self, module: AnsibleModule, node: Json) -> None:
        self._module = module
        self._node_id = node["ID"]
        self._hostname = node["Description"]["Hostname"]
        self._volumes = _volumes.VolumeClient(module)

    def run(self) -> list[str]:
        """Return the volumes that have moved, once every group has a current standby again."""
        if self._volumes.level < LEVEL:
            return []
        if self._module.check_mode:
            return self._predict()
        while owned := self._list_owned(self._wait_for_standbys()):
            self._switch(owned[0])
        return self._volumes.changed

    def _predict(self) -> list[str]:
        volumes = self._list_volumes()
        for obstacle in filter(None, map(self._find_obstacle, volumes)):
            self._module.warn(f"Before the maintenance of {self._hostname}, a run would wait: {obstacle}")
        return [volume["Name"] for volume in self._list_owned(volumes)]

    def _list_volumes(self) -> list[Json]:
        return [volume for volume in self._volumes.client.get(_volumes.PATH) if volume.get("Switchover")]

    def _list_owned(self, volumes: list[Json]) -> list[Json]:
        return [volume for volume in volumes if volume["OwnerID"] == self._node_id]

    def _wait_for_standbys(self) -> list[Json]:
        deadline = time.monotonic() + self._module.params["wait_timeout"]
        while True:
            volumes = self._list_volumes()
            obstacles = list(filter(None, map(self._find_obstacle, volumes)))
            if not obstacles:
                return volumes
            if time.monotonic() > deadline:
                raise self._refuse("; ".join(obstacles))
            time.sleep(_volumes.POLL_S)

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
