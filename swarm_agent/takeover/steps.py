"""The five steps. Each fills in ``session.result``, also if it then fails."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import assessment, blockers, finish, groups, report
from swarm_agent.takeover.client import StepTimeoutError, SwarmApiError, TakeoverError
from swarm_agent.takeover.importer import SwarmImporter, find_changed_settings
from swarm_agent.takeover.journal import IMPORTED, SWITCHED
from swarm_agent.takeover.mover import GroupMover, SwitchAbortedError
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import get_name, probe_images, read_docker_swarm

_ASKED_EACH_TIME = (
    "node-unavailable",
    "changed-here",
    "not-switched",
    "not-running",
    "running-job",
    "updating",
)


def run_step(session: TakeoverSession, step: str) -> Json:
    """The result has ``Error`` if the step failed."""
    try:
        blockers.check_accepted(session.options.accept)
        if step in ("switch", "back"):
            _move(session, forward=step == "switch")
        else:
            {"check": _check, "import": _import, "finish": _finish}[step](session)
    except TakeoverError as err:
        session.result["Error"] = str(err)
    return session.result


def _require_agent(session: TakeoverSession) -> None:
    try:
        swarm = session.agent.send("GET", "/info")["Swarm"]
    except SwarmApiError as err:
        raise TakeoverError(
            f"{err}. Start it, or run the playbook swarm.cluster.migrate with -e cluster_step=install"
        ) from err
    if not swarm.get("ControlAvailable"):
        raise TakeoverError("this host is not a manager of swarm-agent: use a manager of both swarms")


def _begin(session: TakeoverSession, *, imported: bool = True) -> None:
    journal = session.journal
    _require_agent(session)
    if not journal.load() and imported:
        raise TakeoverError("no migration is in progress: run swarmctl migrate import first")
    if not journal.leaving:
        # A mistyped command must not interrupt one that is running.
        old = read_docker_swarm(session.docker)
        groups.check_marks(old, session.options)
        groups.select_groups(old, session.options.groups)
        if not session.options.check:
            journal.acquire()
    if journal.leaving:
        raise TakeoverError("hosts have begun to leave Docker Swarm: run swarmctl migrate finish")
    session.refresh()


def _remember_choices(session: TakeoverSession) -> None:
    journal = session.journal
    # By name: a bare code must not also accept the blockers of other groups later.
    shown = [blocker for part in (session.result, *session.result["Groups"]) for blocker in part["Blockers"]]
    accepted = {*journal.accepted, *(blocker["ID"] for blocker in shown if blocker["Accepted"])}
    journal.accepted = sorted(item for item in accepted if not item.startswith(_ASKED_EACH_TIME))
    for id_, entry in journal.services.items():
        if service := session.old.services.get(id_):
            entry.marked = groups.get_mark(get_name(service), session.options) or entry.marked
    session.save()


def _describe(session: TakeoverSession, *, forward: bool = True) -> None:
    selected = groups.select_groups(session.old, session.options.groups)
    found = list(session.node_blockers)
    if forward:
        found += [*blockers.find_swarm_blockers(session.old, session.new), *find_changed_settings(session)]
    session.result["Blockers"] = report.show_blockers(found, session.accepted)
    session.result["Groups"] = [
        assessment.describe(session, *item, forward=forward) for item in selected.items()
    ]


def _list_open(*sections: Json) -> list[str]:
    return [
        blocker["ID"] for section in sections for blocker in section["Blockers"] if not blocker["Accepted"]
    ]


def _require_unblocked(*sections: Json) -> None:
    if ids := _list_open(*sections):
        raise TakeoverError(f"blocked by {', '.join(dict.fromkeys(ids))}")


def _log_accepted(session: TakeoverSession, section: Json) -> None:
    for blocker in section["Blockers"]:
        session.log(f"accepted {blocker['ID']}: {blocker['Problem']}")


def _check(session: TakeoverSession) -> None:
    session.old = read_docker_swarm(session.docker)
    groups.check_marks(session.old, session.options)
    try:
        _require_agent(session)
    except TakeoverError:
        session.facts.containers = session.docker.get("/containers/json")
        down = [id_ for id_ in session.old.nodes if not session.old.is_ready(id_)]
        session.node_blockers = [
            blockers.describe_unavailable(session.old, id_, session.docker.name) for id_ in down
        ]
        notice = (
            "swarm-agent is not installed yet, so the volumes that images declare are checked only on this "
            "host"
        )
        session.result["Notices"].append(notice)
    else:
        session.journal.load()
        session.refresh()
    session.log("looking up images, to find those that need a login")
    session.facts.images = probe_images(session.docker, session.old)
    _describe(session)
    session.result["Notices"] += report.list_swarm_notices(session.old)
    session.result["Inventory"] = report.build_inventory(session.old)


def _import(session: TakeoverSession) -> None:
    _begin(session, imported=False)
    found = session.node_blockers + blockers.find_swarm_blockers(session.old, session.new)
    session.result["Blockers"] = report.show_blockers(found, session.accepted)
    _require_unblocked(session.result)
    session.journal.cluster = session.old.swarm["ID"]
    session.journal.images = probe_images(session.docker, session.old)
    SwarmImporter(session).run()
    if not session.options.check:
        session.refresh()
        _describe(session)
        _remember_choices(session)


def _move(session: TakeoverSession, *, forward: bool) -> None:
    _begin(session)
    _describe(session, forward=forward)
    _remember_choices(session)
    goal, shown = SWITCHED if forward else IMPORTED, session.result["Groups"]
    for group in shown:
        if session.result["Changed"] and not session.options.check:
            session.refresh()  # the previous group may have taken minutes
            session.result["Blockers"] = report.show_blockers(session.node_blockers, session.accepted)
        _require_unblocked(session.result)
        members = groups.find_groups(session.old).get(group["Name"])
        if members is None:
            raise TakeoverError(f"group {group['Name']} has changed in Docker Swarm: import again")
        group.update(assessment.describe(session, group["Name"], members, forward=forward))
        ids = assessment.list_movable(session, members)
        done = group["State"] == goal and not any(assessment.runs_unexpectedly(session, id_) for id_ in ids)
        # A superseded switch may have stopped a service that the return had left alone.
        done &= forward or not any(assessment.is_stopped_in_docker(session, id_) for id_ in ids)
        if done or not ids or _list_open(group):
            continue
        _log_accepted(session, session.result)
        _log_accepted(session, group)
        if session.announce(f"move {group['Name']} to {(session.agent if forward else session.docker).name}"):
            try:
                _move_group(session, group["Name"], ids, forward=forward)
            finally:
                group["State"] = assessment.get_state(session, ids)
    _require_unblocked(*shown)


def _move_group(session: TakeoverSession, name: str, ids: Sequence[str], *, forward: bool) -> None:
    # Services that have long run here, perhaps with a newer spec, return only on request.
    fresh = [id_ for id_ in ids if session.journal.services[id_].state != SWITCHED]
    ids = fresh if forward else ids
    mover = GroupMover(session, ids, forward=forward)
    try:
        mover.activate()
    except (StepTimeoutError, SwitchAbortedError, SwarmApiError) as err:
        if not forward:
            raise TakeoverError(
                f"{err}. Repeat the step back, or run the step switch to keep {name} in swarm-agent"
            ) from err
        session.log(f"  {err}")
        try:
            session.announce(f"move {name} back to {session.docker.name}")
            _move_group(session, name, ids, forward=False)
        except TakeoverError as second:
            raise TakeoverError(f"{name}: {err}. Switching back failed too: {second}") from err
        raise TakeoverError(f"{name} was switched back: {err}") from err
    mover.complete()


def _finish(session: TakeoverSession) -> None:
    journal = session.journal
    _require_agent(session)
    if not journal.load():
        swarm = session.docker.send("GET", "/info")["Swarm"]
        if swarm["LocalNodeState"] == "inactive" or "FeatureLevel" in swarm:
            return
    if not journal.leaving:
        _begin(session)
        found = [
            *session.node_blockers,
            *finish.find_blockers(session),
            *find_changed_settings(session),
        ]
        session.result["Blockers"] = report.show_blockers(found, session.accepted)
        _require_unblocked(session.result)
        _log_accepted(session, session.result)
        journal.leaving = finish.order_hosts(session)
        session.save()
    elif not session.options.check:
        journal.acquire()
    finish.leave(session)
