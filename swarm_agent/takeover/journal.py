"""The migration's progress, in the labels of one config, so that any manager can resume it."""

from __future__ import annotations

import json
import uuid
from dataclasses import asdict, dataclass, field

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.handover import MIGRATION
from swarm_agent.takeover.client import SwarmApi, TakeoverError, dig

PATH = f"/configs/{MIGRATION}"
IMPORTED, SWITCHING, SWITCHED, RETURNING = "imported", "switching", "switched", "returning"


@dataclass
class JournalEntry:
    """One service. ``hosts``: each replica's node, by its id in swarm-agent."""

    state: str = IMPORTED
    digest: str = ""  # of Docker's spec at the import
    digest_here: str = ""
    rejected: str = ""  # why it could not be imported
    dropped: list[str] = field(default_factory=list)
    marked: str = ""
    method: str = ""
    reason: str = ""
    hosts: list[str] = field(default_factory=list)
    running: int = 0  # tasks in Docker Swarm before the switch


class TakeoverJournal:
    """The latest command owns the journal. An earlier one, as of a killed playbook, stops writing."""

    def __init__(self, api: SwarmApi) -> None:
        self._api = api
        self.run = uuid.uuid4().hex
        self._parse({})

    def _parse(self, stored: Json) -> None:
        self.services = {id_: JournalEntry(**entry) for id_, entry in stored.get("services", {}).items()}
        self.cluster: str = stored.get("cluster", "")
        self.accepted: list[str] = stored.get("accepted", [])
        self.images: dict[str, str] = stored.get("images", {})
        self.copied: dict[str, str] = stored.get("copied", {})  # digests of other objects, by Docker's id
        self.leaving: list[str] = stored.get("leaving", [])  # nodes, once the last step has begun

    def load(self) -> bool:
        config = self._api.find(PATH)
        self._parse(json.loads(dig(config, "Spec", "Labels", "state") or "{}"))
        return config is not None

    def acquire(self) -> None:
        self._api.create("configs", {"Name": MIGRATION, "Data": "Cg==", "Labels": {}})
        self._api.update(PATH, lambda spec: spec | {"Labels": spec["Labels"] | {"owner": self.run}})
        self.load()

    def check_owner(self) -> None:
        if dig(self._api.find(PATH), "Spec", "Labels", "owner") != self.run:
            raise TakeoverError("another run of swarmctl migrate has taken over")

    def save(self) -> None:
        state = {key: getattr(self, key) for key in ("cluster", "accepted", "images", "copied", "leaving")}
        state["services"] = {id_: asdict(entry) for id_, entry in self.services.items()}

        def change(spec: Json) -> Json:
            self.check_owner()
            return spec | {"Labels": {"owner": self.run, "state": json.dumps(state, sort_keys=True)}}

        self._api.update(PATH, change)
