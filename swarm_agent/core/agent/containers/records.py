"""Remembers which containers are the swarm's, because the engine may forget one whose process still runs.

A cgroup shows only a container's id, and may as well belong to another engine. The records are in memory, so
they last as long as the processes can.
"""

from __future__ import annotations

import contextlib
import json
import logging
from pathlib import Path
from typing import Protocol

from swarm_agent.core.agent.tasks.container import LABEL_CLUSTER, LABEL_NODE, LABEL_TASK
from swarm_agent.core.netd import lease_watchdog
from swarm_agent.core.objects.json_types import Json

log = logging.getLogger(__name__)

FOLDER = Path("/run/swarm-agent/containers")
UNSIGNALLED = "Unsignalled"  # a record's key; true from the container's creation until the agent stops it


class ContainerRecords(Protocol):
    """A record is an entry of the engine's list of containers, with the stop settings in ``Config``."""

    def list_names(self) -> dict[str, str]:
        """Return the names of the recorded containers by id."""

    def read(self, container_id: str) -> Json | None: ...
    def write(self, record: Json) -> None: ...
    def remove(self, container_id: str) -> None: ...


def build_record(inspection: Json) -> Json:
    config = inspection.get("Config") or {}
    labels, mounts = config.get("Labels") or {}, inspection.get("Mounts") or ()
    return {
        "Id": inspection["Id"],
        "Names": [inspection.get("Name", "")],
        "Labels": {key: labels[key] for key in (LABEL_CLUSTER, LABEL_NODE, LABEL_TASK) if key in labels},
        "Mounts": [{key: one.get(key) for key in ("Type", "Name", "Source", "RW")} for one in mounts],
        "Config": {key: config.get(key) for key in ("StopSignal", "StopTimeout")},
    }


class RecordFolder:
    """Has a file ``ID.NAME`` for each container. A record that cannot be written prevents no start."""

    def __init__(self, folder: Path = FOLDER) -> None:
        self._folder = folder

    def list_names(self) -> dict[str, str]:
        try:
            parts = [path.name.partition(".") for path in self._folder.iterdir()]
        except (FileNotFoundError, PermissionError):
            return {}
        return {container_id: name for container_id, _, name in parts if container_id}

    def read(self, container_id: str) -> Json | None:
        for path in self._folder.glob(f"{container_id}.*"):
            with contextlib.suppress(FileNotFoundError, ValueError):
                record: Json = json.loads(path.read_bytes())
                return record
        return None

    def write(self, record: Json) -> None:
        name = record["Names"][0].lstrip("/")[:128]
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            lease_watchdog.put(self._folder / f"{record['Id']}.{name}", json.dumps(record))
        except OSError as err:
            log.warning("cannot record container %s: %s", name, err)

    def remove(self, container_id: str) -> None:
        with contextlib.suppress(OSError):  # the next list of containers tries again
            for path in self._folder.glob(f"{container_id}.*"):
                path.unlink()
