"""Copies the old swarm's objects, with their ids. Services arrive parked."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.handover import COMPLETED, DOCKER_NODE_ID
from swarm_agent.takeover import assessment, blockers, groups, specs
from swarm_agent.takeover.client import SwarmApiError, TakeoverError, dig
from swarm_agent.takeover.journal import IMPORTED, SWITCHED, SWITCHING, JournalEntry
from swarm_agent.takeover.secret_reader import read_secrets
from swarm_agent.takeover.session import TakeoverSession
from swarm_agent.takeover.snapshot import PREDEFINED, get_name, has_completed, list_running, locate_slots

_VNI = "com.docker.network.driver.overlay.vxlanid_list"
_KINDS = ("networks", "configs", "secrets")


def convert_network(network: Json) -> Json:
    spec = {key: network.get(key) for key in ("Name", "Driver", "Scope", "Attachable", "Ingress", "Labels")}
    if dig(network, "ConfigFrom", "Network"):
        return spec | {"ConfigFrom": network["ConfigFrom"]}
    options = {key: value for key, value in (network.get("Options") or {}).items() if key != _VNI}
    return spec | {key: network.get(key) for key in ("IPAM", "Internal", "EnableIPv6")} | {"Options": options}


def select_settings(spec: Json) -> Json:
    settings = {key: spec.get(key) or {} for key in ("Labels", "Orchestration", "Dispatcher", "TaskDefaults")}
    expiry = dig(spec, "CAConfig", "NodeCertExpiry")
    return settings | ({"CAConfig": {"NodeCertExpiry": expiry}} if expiry else {})


def _merge(changes: Json, spec: Json) -> Json:
    return spec | {k: (spec.get(k) or {}) | v if isinstance(v, dict) else v for k, v in changes.items()}


def _copy_node(node: Json, spec: Json) -> Json:
    old = node["Spec"]
    own = {key: value for key, value in (spec.get("Labels") or {}).items() if key.startswith("swarm-agent.")}
    own[DOCKER_NODE_ID] = node["ID"]
    return spec | {"Labels": own | (old.get("Labels") or {}), "Availability": old["Availability"]}


def _list_settings(session: TakeoverSession) -> Iterator[tuple[str, str, str, Callable[[Json], Json]]]:
    """Each key in the journal, with a description, the path here, and the change that copies it."""
    yield (
        "swarm",
        "the swarm's settings",
        "/swarm",
        partial(_merge, select_settings(session.old.swarm["Spec"])),
    )
    for id_, ours in session.pairs.items():
        what = f"the labels and availability of {session.old.get_hostname(id_)}"
        yield id_, what, f"/nodes/{ours}", partial(_copy_node, session.old.nodes[id_])


def find_changed_settings(session: TakeoverSession) -> Iterator[blockers.TakeoverBlocker]:
    for key, what, _, change in _list_settings(session) if session.journal.cluster else ():
        if session.journal.copied.get(key) != specs.compute_digest(change({})):
            problem = f"{what} were changed in Docker Swarm after the import"
            yield blockers.TakeoverBlocker("changed", session.old.get_hostname(key), problem)


class SwarmImporter:
    def __init__(self, session: TakeoverSession) -> None:
        self._session = session
        self._agent, self._journal = session.agent, session.journal
        self._old, self._new = session.old, session.new
        self._ids = dict(session.pairs)
        self._errors: dict[str, str] = {}  # by the id of a network that was rejected

    def run(self) -> None:
        recover_entries(self._session, self._match_existing())
        self._copy_settings()
        self._remove_outdated_services()
        self._remove_replaced_objects()
        self._copy_networks()
        self._copy_contents("configs")
        self._copy_contents("secrets")
        self._session.save()
        for id_, service in sorted(self._old.services.items(), key=lambda pair: get_name(pair[1])):
            entry = self._journal.services.setdefault(id_, JournalEntry())
            if id_ not in self._new.services and entry.state == IMPORTED:
                entry.digest = specs.digest_spec(service["Spec"])
                entry.rejected = self._copy_service(service, entry)
        self._session.save()

    def _match_existing(self) -> dict[str, str]:
        """Our id by Docker's, for nodes and for the objects that have a namesake here."""
        ids = self._ids | {i: get_name(n) for i, n in self._old.networks.items() if get_name(n) in PREDEFINED}
        for kind in _KINDS:
            ours = {get_name(item): id_ for id_, item in getattr(self._new, kind).items()}
            ids |= {i: ours[get_name(o)] for i, o in getattr(self._old, kind).items() if get_name(o) in ours}
        return ids

    def _copy_settings(self) -> None:
        """Only what has changed in Docker Swarm, so that a second import keeps changes made here."""
        for key, what, path, change in _list_settings(self._session):
            digest, spec = specs.compute_digest(change({})), self._agent.get(path)["Spec"]
            differs = specs.compute_digest(change(spec)) != specs.compute_digest(spec)
            if self._journal.copied.get(key) != digest and differs and self._session.announce(f"copy {what}"):
                self._agent.update(path, change)
            self._journal.copied[key] = digest

    def _remove_outdated_services(self) -> None:
        for id_, ours in list(self._new.services.items()):
            entry, theirs = self._journal.services.get(id_), self._old.services.get(id_)
            if entry is None or entry.state != IMPORTED:
                continue
            current = theirs and entry.digest == specs.digest_spec(theirs["Spec"])
            spec, tasks = ours["Spec"], self._new.tasks.get(id_, [])
            completed = has_completed(spec, tasks) or spec["Labels"].get(specs.LABEL) == COMPLETED
            if theirs and completed != has_completed(theirs["Spec"], self._old.tasks.get(id_, [])):
                current = False
            if current or not (specs.is_parked(spec) or specs.is_job(spec) or completed):
                continue
            if self._session.announce(f"remove the outdated copy of service {get_name(ours)}"):
                self._agent.remove(f"/services/{id_}")
            del self._new.services[id_]
        for id_ in self._old.services.keys() - self._new.services.keys():
            entry = self._journal.services.setdefault(id_, JournalEntry())
            if entry.state == IMPORTED:
                entry.digest = ""  # a copy is incomplete until its digest is stored

    def _remove_replaced_objects(self) -> None:
        """Remove a copy whose name or subnet Docker Swarm has given to a new object."""
        for kind in _KINDS:
            theirs, ours = getattr(self._old, kind), getattr(self._new, kind)
            names = set(map(get_name, theirs.values()))
            subnets = {subnet for item in theirs.values() for subnet in blockers.list_subnets(item)}
            for id_ in sorted((ours.keys() & self._journal.copied.keys()) - theirs.keys()):
                name = get_name(ours[id_])
                if name in names or subnets.intersection(blockers.list_subnets(ours[id_])):
                    if self._session.announce(f"remove the outdated copy of {kind[:-1]} {name}"):
                        self._agent.remove(f"/{kind}/{id_}")
                    del ours[id_]

    def _copy_networks(self) -> None:
        existing = {get_name(network): id_ for id_, network in self._new.networks.items()}
        for id_, network in sorted(self._old.networks.items(), key=lambda pair: not pair[1].get("Ingress")):
            name = get_name(network)
            if network.get("Ingress"):
                self._copy_ingress(id_, network)
            elif name in PREDEFINED or name in existing:
                self._ids[id_] = existing.get(name, name)
            elif self._session.announce(f"create network {name}"):
                try:
                    self._agent.create("networks", convert_network(network), id_)
                except SwarmApiError as err:
                    if err.transient:
                        raise
                    self._errors[id_] = f"network {name} was rejected by {err}"
                    self._session.result["Notices"].append(self._errors[id_])
            self._journal.copied[id_] = ""

    def _copy_ingress(self, id_: str, network: Json) -> None:
        """A customised ingress network may be encrypted, and our default's subnet may belong to another."""

        def summarise(item: Json) -> object:
            return item["Name"], blockers.list_subnets(item), "encrypted" in (item.get("Options") or {})

        ours = next((item for item in self._new.networks.values() if item.get("Ingress")), None)
        if ours and (id_ in self._journal.copied or summarise(ours) == summarise(network)):
            return
        if ours and any(specs.list_ports(service["Spec"]) for service in self._new.services.values()):
            self._session.result["Notices"].append("the ingress network is in use here, and is not replaced")
        elif self._session.announce("replace the ingress network"):
            if ours:
                self._agent.remove(f"/networks/{ours['Id']}")
            self._agent.create("networks", convert_network(network), id_)

    def _copy_contents(self, kind: str) -> None:
        existing = {get_name(item): id_ for id_, item in getattr(self._new, kind).items()}
        pending = []
        for id_, item in getattr(self._old, kind).items():
            name = get_name(item)
            self._ids[id_] = existing.get(name, id_)
            verified = name in existing and id_ in self._journal.copied
            readable = kind == "configs" or blockers.is_readable(item)
            if readable and not verified and self._session.announce(f"copy {kind[:-1]} {name}"):
                pending.append(item)
        secrets = read_secrets(self._session, pending) if pending and kind == "secrets" else {}
        for item in pending:
            data = secrets[item["ID"]] if secrets else base64.b64decode(item["Spec"]["Data"])
            ours = self._ids[item["ID"]]
            self._agent.create(kind, item["Spec"] | {"Data": base64.b64encode(data).decode()}, ours)
            stored = next(v for v in self._agent.get(f"/swarm-agent/{kind}/{ours}/versions") if v["Current"])
            if stored["Digest"] != f"sha256:{hashlib.sha256(data).hexdigest()}":
                raise TakeoverError(
                    f"{kind[:-1]} {get_name(item)} differs in swarm-agent: remove it and import again"
                )
            self._journal.copied[item["ID"]] = ""

    def _copy_service(self, service: Json, entry: JournalEntry) -> str:
        """Returns why the service cannot be imported, or ""."""
        id_, original = service["ID"], service["Spec"]
        problems = [p for _, p in blockers.find_unsupported(self._old, original, self._session.facts.secrets)]
        problems += [self._errors[ref] for ref in specs.list_references(original) if ref in self._errors]
        if problems or not self._session.announce(f"create service {get_name(service)}, without tasks"):
            return "; ".join(problems)
        spec = specs.set_handover(specs.translate(original, self._ids), "none")
        completed = has_completed(original, self._old.tasks.get(id_, []))
        if completed:
            spec["Labels"][specs.LABEL] = COMPLETED
        elif not specs.is_job(spec):
            spec = specs.park(spec, self._journal.run)
        fixed = spec if completed else specs.fix_ports(spec, dig(service, "Endpoint", "Ports") or [])
        try:
            self._agent.create("services", fixed, id_)
        except SwarmApiError as err:
            if err.transient:
                raise
            return f"rejected by {err}"
        path = f"/services/{id_}"
        if fixed != spec:  # an allocated port is kept, and the spec must match the stack file again
            obstacle = f"the ports of {get_name(service)} are not allocated"
            self._session.waiter.wait(
                lambda: "" if dig(self._agent.get(path), "Endpoint", "Ports") else obstacle
            )
            self._session.update_service(self._agent, id_, lambda _: spec)
        stored = self._agent.get(path)["Spec"]
        entry.dropped, entry.digest_here = specs.list_dropped(spec, stored), specs.digest_spec(stored)
        if completed:
            self._session.waiter.wait(partial(self._find_unrecorded, service))
            self._session.update_service(self._agent, id_, specs.restore)
        return ""

    def _find_unrecorded(self, service: Json) -> str:
        """Completed tasks keep a later deployment of the same spec from running the service again."""
        tasks = self._agent.get("/tasks", service=[service["ID"]])
        done = len(tasks) >= (specs.get_replicas(service["Spec"]) or 1)
        return "" if done else f"the completed tasks of {get_name(service)} are not recorded"


def recover_entries(session: TakeoverSession, ids: dict[str, str]) -> None:
    """Add the services that an earlier import has copied. ``ids``: ours, by Docker's.

    Rebuilds the entries of a lost journal from what both swarms show.
    """
    entries, lost = session.journal.services, []
    for members in groups.find_groups(session.old).values():
        stopped = [id_ for id_ in members if assessment.is_unrecorded(session, id_)]
        for id_ in members:
            unknown = id_ not in entries or (bool(stopped) and not entries[id_].digest)
            if id_ in stopped or (unknown and id_ in session.new.services):
                entry = _build_entry(session, id_, stopped, ids)
                name = get_name(session.old.services[id_])
                if id_ in stopped and _lacks_hosts(session, id_, entry):
                    lost.append(name)
                else:
                    session.announce(f"recover the state of service {name}")
                    entries[id_] = entry
    session.save()
    if lost:
        raise TakeoverError(
            f"the journal was lost, and no task shows where the data of {', '.join(lost)} is. Start the "
            "service on those hosts in swarm-agent, or remove it from Docker Swarm, and import again"
        )


def _build_entry(
    session: TakeoverSession, id_: str, stopped: Sequence[str], ids: dict[str, str]
) -> JournalEntry:
    """``stopped``: the services of its group that are parked in Docker Swarm."""
    theirs, ours = session.old.services[id_]["Spec"], session.new.services.get(id_, {}).get("Spec")
    parked = ours is not None and specs.is_parked(ours)
    if parked and not stopped:
        return JournalEntry()  # without a digest, the import replaces the idle copy
    entry = JournalEntry(digest=specs.digest_spec(theirs))
    entry.digest_here = specs.digest_spec(specs.translate(theirs, ids))
    entry.method, entry.reason = groups.choose_method(session.old, id_, session.options)
    if stopped:
        settled = id_ in stopped and not (ours and specs.is_restricted(ours))
        entry.state = SWITCHED if settled or entry.method == groups.JOB else SWITCHING
        side = session.new if id_ in stopped else session.old
        tasks = side.tasks.get(id_, [])
        slots = locate_slots(side.services[id_]["Spec"], tasks) if id_ in side.services else {}
        entry.hosts = [session.pairs.get(node, node) for node in slots.values()]
        entry.running = len(list_running(tasks))
    return entry


def _lacks_hosts(session: TakeoverSession, id_: str, entry: JournalEntry) -> bool:
    """Whether a replica could start without its data."""
    spec = specs.restore(session.old.services[id_]["Spec"])
    return specs.is_writer(spec) and len(entry.hosts) < (specs.get_replicas(spec) or 0)
