"""Makes all hosts leave Docker Swarm."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from swarm_agent.takeover import assessment, blockers, journal, specs
from swarm_agent.takeover.blockers import TakeoverBlocker
from swarm_agent.takeover.client import TakeoverError, dig, engine_path
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import SERVICE_ID, get_name


def find_blockers(session: TakeoverSession) -> Iterator[TakeoverBlocker]:
    for id_, service in session.old.services.items():
        state = assessment.get_state(session, [id_])
        if state in (journal.SWITCHING, journal.RETURNING):
            raise TakeoverError(f"{get_name(service)} is still {state}: run swarmctl migrate switch first")
        if state == journal.SWITCHED:
            yield from assessment.find_switch_blockers(session, id_)
            found = dict(blockers.find_unsettled(session.new, id_)) if id_ in session.new.services else {}
            if problem := found.get("not-running"):
                yield TakeoverBlocker("not-running", get_name(service), f"{problem} in swarm-agent")
        else:
            yield TakeoverBlocker("not-switched", get_name(service), "it is still in Docker Swarm")
    for id_, entry in session.journal.services.items():
        ours = None if id_ in session.old.services else session.new.services.get(id_)
        if ours and entry.state == journal.IMPORTED and specs.is_parked(ours["Spec"]):
            yield TakeoverBlocker("changed", get_name(ours), "it was removed from Docker Swarm")
    for id_, item in (session.old.secrets | session.old.configs).items():
        if id_ not in session.journal.copied and (id_ in session.old.configs or blockers.is_readable(item)):
            yield TakeoverBlocker("changed", get_name(item), "this secret or config has not been imported")
    for node in session.pairs.values():
        # Leaving disconnects containers from all attachable networks, even local bridges.
        attachable = {n["Name"] for n in session.query_engine(node, "networks") if n.get("Attachable")}
        for container in session.query_engine(node, "containers"):
            lost = sorted(attachable.intersection(dig(container, "NetworkSettings", "Networks") or ()))
            if lost and not dig(container, "Labels", SERVICE_ID):
                where = f"{container['Names'][0].lstrip('/')} on {session.new.get_hostname(node)}"
                problem = f"leaving disconnects {where} from {', '.join(lost)}"
                yield TakeoverBlocker("attached-container", container["Id"][:12], problem)


def order_hosts(session: TakeoverSession) -> list[str]:
    """Our node ids, with Docker's workers first and its leader last."""

    def rank(id_: str) -> tuple[bool, bool]:
        status = session.old.nodes[id_].get("ManagerStatus")
        return bool(status), bool(dig(status, "Leader"))

    return [session.pairs[id_] for id_ in sorted(session.pairs, key=rank)]


def leave(session: TakeoverSession) -> None:
    """Needs no manager of Docker Swarm, which loses its quorum on the way."""
    agent = session.agent
    names = {node["ID"]: node["Description"]["Hostname"] for node in agent.get("/nodes")}

    def is_member(node: str) -> bool:
        return bool(session.query_engine(node, "info")["Swarm"]["LocalNodeState"] != "inactive")

    def attempt(node: str) -> None:
        if is_member(node):
            agent.send("POST", engine_path(node, "leave"))

    for node in session.journal.leaving:
        if node in names and is_member(node) and session.announce(f"remove {names[node]} from Docker Swarm"):
            session.waiter.retry(partial(attempt, node))
    if session.announce("remove the migration's labels and journal"):
        for service in agent.get("/services"):
            if service["ID"] in session.journal.services:
                session.update_service(agent, service["ID"], partial(specs.set_handover, value=None))
        agent.remove(journal.PATH)
