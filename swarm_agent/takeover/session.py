"""What the steps of one command share: both swarms, the journal and the progress output."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import groups
from swarm_agent.takeover.blockers import TakeoverBlocker, TakeoverFacts, describe_unavailable
from swarm_agent.takeover.client import (
    StepTimeoutError,
    SwarmApi,
    SwarmApiError,
    TakeoverError,
    engine_path,
)
from swarm_agent.takeover.journal import IMPORTED, JournalEntry, TakeoverJournal
from swarm_agent.takeover.snapshot import SwarmListing, get_name, read_docker_swarm, read_swarm

_RECONNECT_SHARE = 0.1  # of the timeout, for nodes to reconnect after an election


class TakeoverSession:
    def __init__(
        self, docker: SwarmApi, agent: SwarmApi, options: groups.TakeoverOptions, log: Callable[[str], None]
    ) -> None:
        self.docker, self.agent, self.options, self.log = docker, agent, options, log
        self.waiter = agent.waiter
        self.journal = TakeoverJournal(agent)
        self.old, self.new = SwarmListing(), SwarmListing()
        self.facts = TakeoverFacts()
        self.pairs: dict[str, str] = {}  # our node id by Docker's, for the hosts that respond
        self.reachable: set[str] = set()  # our nodes whose engines respond
        self.node_blockers: list[TakeoverBlocker] = []
        self.result: Json = {"Changed": False, "Actions": [], "Groups": [], "Blockers": [], "Notices": []}

    @property
    def accepted(self) -> list[str]:
        return [*self.journal.accepted, *self.options.accept]

    def announce(self, action: str) -> bool:
        """Report a change. Returns whether to make it."""
        if not self.options.check:
            self.journal.check_owner()
        self.result["Changed"] = True
        self.result["Actions"].append(action)
        self.log(f"would {action}" if self.options.check else action)
        return not self.options.check

    def save(self) -> None:
        if not self.options.check:
            self.journal.save()

    def update_service(
        self, api: SwarmApi, id_: str, change: Callable[[Json], Json], *, force: bool = False
    ) -> None:
        def change_as_owner(spec: Json) -> Json:
            self.journal.check_owner()  # after the version was read, so a successor's write invalidates ours
            return change(spec)

        api.update(f"/services/{id_}", change_as_owner, force=force)

    def query_engine(self, node_id: str, what: str) -> Any:
        return self.agent.get(engine_path(node_id, what))

    def refresh(self) -> None:
        with contextlib.suppress(StepTimeoutError):
            self.waiter.wait(self._pair_nodes, self.waiter.timeout * _RECONNECT_SHARE)
        self.old, self.new = read_docker_swarm(self.docker), read_swarm(self.agent)
        if not self.pairs or self.journal.cluster not in ("", self.old.swarm["ID"]):
            raise TakeoverError("swarm-agent does not run on the hosts of this Docker Swarm")
        self.facts = TakeoverFacts(
            containers=[c for node in self.pairs.values() for c in self.query_engine(node, "containers")],
            images=self.journal.images,
            logins=[login["Server"] for login in self.agent.get("/swarm-agent/logins")],
            secrets=[get_name(secret) for secret in self.new.secrets.values()],
        )

    def _pair_nodes(self) -> str:
        """Each engine knows its id in Docker Swarm. Host names need not be unique."""
        old, new = (
            SwarmListing(nodes={node["ID"]: node for node in api.get("/nodes")})
            for api in (self.docker, self.agent)
        )
        self.pairs, self.reachable = {}, set()
        for ours in filter(new.is_ready, new.nodes):
            with contextlib.suppress(SwarmApiError):
                id_ = self.agent.send("GET", engine_path(ours, "info"))["Swarm"]["NodeID"]
                self.reachable.add(ours)
                if id_ in old.nodes and old.is_ready(id_):
                    self.pairs[id_] = ours
        found = {describe_unavailable(old, i, self.docker.name) for i in old.nodes.keys() - self.pairs.keys()}
        found |= {describe_unavailable(new, i, self.agent.name) for i in new.nodes.keys() - self.reachable}
        self.node_blockers = sorted(found)
        superseded = {id_ for side in (old, new) for id_ in side.nodes if side.is_superseded(id_)}
        awaited = (b for b in self.node_blockers if b.subject not in superseded)
        return ", ".join(b.id for b in awaited if not b.is_accepted(self.accepted))

    def choose_method(self, id_: str) -> tuple[str, str]:
        entry = self.journal.services.get(id_) or JournalEntry()
        if entry.state == IMPORTED:
            return groups.choose_method(self.old, id_, self.options, entry.marked)
        if entry.method != groups.JOB:
            for side in (self.old, self.new):  # either spec may have gained a mount since the switch
                service = side.services.get(id_)
                if service and (conflict := groups.find_conflict(service["Spec"], side.networks)):
                    return groups.STOP_FIRST, conflict
            if marked := groups.get_mark(get_name(self.old.services[id_]), self.options):
                return marked, "as requested"
        return entry.method, entry.reason
