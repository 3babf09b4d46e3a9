"""Finds what cannot come across, and what clients will notice. Pure."""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from swarm_agent.core.objects.images import complete_image
from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import specs
from swarm_agent.takeover.client import TakeoverError, dig
from swarm_agent.takeover.snapshot import (
    SERVICE_ID,
    SwarmListing,
    get_name,
    has_completed,
    has_failed_update,
    is_updating,
    list_running,
    list_unfinished,
    locate_slots,
)

_LEAVE = "or accept the blocker to leave the service in Docker Swarm"
REMEDIES = {
    "registry-credentials": "run swarmctl registry login -u USER REGISTRY, or accept failing pulls",
    "templated-secret": f"create the secret in swarm-agent from its template and import again, {_LEAVE}",
    "secret-driver": f"create an ordinary secret of that name in swarm-agent and import again, {_LEAVE}",
    "cluster-volume": f"use a named volume, {_LEAVE}",
    "unsupported": f"change that in Docker Swarm and import again, {_LEAVE}",
    "dropped-field": "remove the setting and import again, or accept that the service runs without it",
    "anonymous-volume": "copy the data to a named volume, or accept that it is deleted",
    "attached-container": "disconnect the container, or accept that it loses that network's services",
    "slot-placement": "run replicas 1 to N on separate hosts, or accept that one may get another's data",
    "running-job": "wait for the job, or accept that it can no longer reach the group's services",
    "not-running": "repair the service, or accept that it moves without the missing tasks",
    "updating": "complete or roll back the update, or accept that only the current spec is kept",
    "autolock": "run docker swarm update --autolock on swarm-agent, or accept unlocked managers",
    "node-unavailable": "start the host and its agent, or remove its node. Accept only if it runs no task",
    "changed": "run swarmctl migrate import again",
    "running-twice": "run swarmctl migrate back, then import and switch again",
    "changed-here": "accept that the service returns to the spec that Docker Swarm has",
    "only-here": "remove it, or accept that it keeps running in swarm-agent without the group's services",
    "recreated-here": "remove it from swarm-agent, which keeps its volumes",
    "not-switched": "switch its group, or accept that it stops for good",
}
LEFT_BEHIND = ("templated-secret", "secret-driver", "cluster-volume", "unsupported")
_MANDATORY = ("changed", "running-twice", "recreated-here")


class TakeoverBlocker(NamedTuple):
    code: str
    subject: str
    problem: str
    remedy: str = ""  # if it differs from that of the code

    @property
    def id(self) -> str:
        return f"{self.code}:{self.subject}"

    def is_accepted(self, accepted: Sequence[str]) -> bool:
        return self.code in accepted or self.id in accepted

    def show(self, accepted: Sequence[str]) -> Json:
        shown = {"ID": self.id, "Problem": self.problem, "Remedy": self.remedy or REMEDIES[self.code]}
        return {**shown, "Accepted": self.is_accepted(accepted)}


@dataclass
class TakeoverFacts:
    """What is known beyond the old swarm's objects. ``logins`` and ``secrets``: names in swarm-agent."""

    containers: Sequence[Json] = ()
    images: Mapping[str, str] = field(default_factory=dict)
    logins: Sequence[str] = ()
    secrets: Sequence[str] = ()


def check_accepted(accepted: Sequence[str]) -> None:
    known = [code for code in REMEDIES if code not in _MANDATORY]
    for item in accepted:
        if item.partition(":")[0] not in known:
            raise TakeoverError(
                f"cannot accept {item}: use CODE or CODE:NAME, with one of {', '.join(known)}"
            )


def find_blockers(old: SwarmListing, id_: str, facts: TakeoverFacts) -> list[TakeoverBlocker]:
    spec = specs.restore(old.services[id_]["Spec"])
    found = [
        *find_unsupported(old, spec, facts.secrets),
        *find_data_risks(old, id_, facts.containers),
        *find_unsettled(old, id_),
    ]
    image = specs.get_container(spec).get("Image", "")
    if facts.images.get(image) == "private" and not _has_login(image, facts.logins):
        found.append(
            (
                "registry-credentials",
                f"{image.partition('@')[0]} needs a registry login, which Docker does not reveal",
            )
        )
    blockers = [TakeoverBlocker(code, spec["Name"], problem) for code, problem in found]
    for task in list_unfinished(old.tasks.get("", [])):
        container = str(dig(task, "Spec", "NetworkAttachmentSpec", "ContainerID"))[:12]
        for network in (attachment["Network"] for attachment in task.get("NetworksAttachments") or ()):
            if network["ID"] in specs.list_references(spec):
                problem = f"a plain container on {old.get_hostname(task['NodeID'])} uses {get_name(network)}"
                blockers.append(TakeoverBlocker("attached-container", container, problem))
    return blockers


def _has_login(image: str, logins: Sequence[str]) -> bool:
    name = complete_image(image.partition("@")[0]).rpartition(":")[0]
    if not re.match(r"(localhost|[^/]*[.:][^/]*)/", name):
        name = f"docker.io/{name}"
    return any(f"{name}/".startswith(f"{scope}/") for scope in logins)


def is_readable(secret: Json) -> bool:
    return not dig(secret, "Spec", "Templating", "Name") and not dig(secret, "Spec", "Driver", "Name")


def find_unsupported(old: SwarmListing, spec: Json, secrets: Sequence[str]) -> Iterator[tuple[str, str]]:
    container = specs.get_container(spec)
    for secret in (old.secrets[ref["SecretID"]] for ref in container.get("Secrets") or ()):
        if not is_readable(secret) and get_name(secret) not in secrets:
            code = "secret-driver" if dig(secret, "Spec", "Driver", "Name") else "templated-secret"
            yield code, f"the source of secret {get_name(secret)} cannot be read"
    for mount in specs.list_mounts(spec):
        if mount.get("Type") == "cluster":
            yield "cluster-volume", f"{mount.get('Source')} is a cluster volume"
    features = {
        "plugin services": not container,
        "credential specs": dig(container, "Privileges", "CredentialSpec"),
        "Windows isolation modes": container.get("Isolation") not in (None, "", "default"),
        "named pipes": any(mount.get("Type") == "npipe" for mount in specs.list_mounts(spec)),
    }
    yield from (("unsupported", f"{name} are not supported") for name, used in features.items() if used)


def find_data_risks(side: SwarmListing, id_: str, containers: Sequence[Json]) -> Iterator[tuple[str, str]]:
    spec = side.services[id_]["Spec"]
    mounts = specs.list_mounts(spec)
    named = {mount["Target"].rstrip("/") for mount in mounts if mount.get("Source")}
    paths = {mount["Target"].rstrip("/") for mount in mounts if mount.get("Type") == "volume"}
    for container in containers:  # shows the volumes that the image declares
        if dig(container, "Labels", SERVICE_ID) == id_:
            paths |= {m["Destination"] for m in container.get("Mounts") or () if m["Type"] == "volume"}
    if anonymous := sorted(paths - named):
        yield "anonymous-volume", f"the data in {', '.join(anonymous)} is deleted with its task"
    slots = locate_slots(spec, side.tasks.get(id_, []))
    if specs.is_writer(spec) and ".Task.Slot" in json.dumps(specs.get_container(spec)):
        consecutive = list(slots) == list(range(1, len(slots) + 1))
        if not consecutive or len(set(slots.values())) not in (1, len(slots)):
            layout = ", ".join(f"{slot} on {side.get_hostname(node)}" for slot, node in slots.items())
            yield (
                "slot-placement",
                (
                    "its data belongs to particular replicas, and that assignment cannot be reproduced: "
                    f"{layout}"
                ),
            )


def find_unsettled(old: SwarmListing, id_: str) -> Iterator[tuple[str, str]]:
    spec, tasks = old.services[id_]["Spec"], old.tasks.get(id_, [])
    if specs.is_job(spec):
        if list_unfinished(tasks):
            yield "running-job", "the job has not completed"
    elif not has_completed(spec, tasks):
        desired = specs.get_replicas(spec) or sum(t["DesiredState"] in ("ready", "running") for t in tasks)
        if (running := len(list_running(tasks))) < desired:
            yield "not-running", f"{running} of {desired} tasks are running"
        if is_updating(service := old.services[id_]):
            hint = ", and no task runs with the current spec" if has_failed_update(service, tasks) else ""
            yield "updating", f"its update has the state {service['UpdateStatus']['State']}{hint}"


def describe_unavailable(side: SwarmListing, id_: str, swarm: str) -> TakeoverBlocker:
    """A superseded node goes by its id, so that accepting it does not cover an outage of the live host."""
    name = side.get_hostname(id_)
    if not side.is_superseded(id_):
        return TakeoverBlocker("node-unavailable", name, "the host is not ready in both swarms")
    problem = f"this node of {swarm} is down, and a live one is also named {name}"
    remedy = f"if the host has rejoined, run docker node rm {id_} on {swarm}; otherwise start it"
    return TakeoverBlocker("node-unavailable", id_, problem, remedy)


def find_swarm_blockers(old: SwarmListing, new: SwarmListing) -> list[TakeoverBlocker]:
    there, here = (dig(side.swarm, "Spec", "EncryptionConfig", "AutoLockManagers") for side in (old, new))
    return (
        [TakeoverBlocker("autolock", "swarm", "the unlock key is not copied")] if there and not here else []
    )


def list_notices(spec: Json, facts: TakeoverFacts) -> Iterator[str]:
    name, ports = spec["Name"], specs.list_ports(spec)
    if any(port.get("PublishMode") != "host" for port in ports):
        yield f"{name} will see its clients' real addresses, not the ingress network's"
    if any(port.get("PublishMode") == "host" and not port.get("PublishedPort") for port in ports):
        yield f"{name} gets new automatic host-mode ports, as at any restart"
    if any(mount.get("Source", "").endswith("/docker.sock") for mount in specs.list_mounts(spec)):
        yield f"{name} mounts the Docker socket, and sees only the tasks of the swarm that runs it"
    if specs.is_writer(spec):
        yield f"{name} gets a second writer if you deploy it to Docker Swarm after the switch"
    access, _, reason = facts.images.get(specs.get_container(spec).get("Image", ""), "").partition(":")
    if access == "unknown":
        failure = f"the image lookup failed ({reason})" if reason else "the image lookup failed"
        yield f"{name}: {failure}; if it needs a login, run swarmctl registry login -u USER REGISTRY"


def list_subnets(network: Json) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    configs = dig(network, "IPAM", "Config") or ()
    return [
        ipaddress.ip_network(config["Subnet"], strict=False) for config in configs if config.get("Subnet")
    ]
