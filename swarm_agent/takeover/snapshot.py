"""Reads a swarm's objects, and derives where its tasks run."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import specs
from swarm_agent.takeover.client import SwarmApi, SwarmApiError, TakeoverError, dig

READER = "swarm-agent-secret-reader"
SERVICE_ID = "com.docker.swarm.service.id"
PREDEFINED = ("host", "bridge", "none")
TERMINAL = ("complete", "shutdown", "failed", "rejected", "orphaned", "remove")
_DENIED = re.compile(r"unauthorized|denied|no basic auth|auth\w+ (failed|required)", re.IGNORECASE)


@dataclass
class SwarmListing:
    """Objects by id; ``tasks`` by service id, with plain containers' attachments under ""."""

    swarm: Json = field(default_factory=dict)
    nodes: dict[str, Json] = field(default_factory=dict)
    services: dict[str, Json] = field(default_factory=dict)
    networks: dict[str, Json] = field(default_factory=dict)
    secrets: dict[str, Json] = field(default_factory=dict)
    configs: dict[str, Json] = field(default_factory=dict)
    tasks: dict[str, list[Json]] = field(default_factory=dict)

    def get_hostname(self, node_id: str) -> str:
        return str(dig(self.nodes.get(node_id), "Description", "Hostname") or node_id)

    def is_ready(self, node_id: str) -> bool:
        return bool(self.nodes[node_id]["Status"]["State"] == "ready")

    def is_superseded(self, node_id: str) -> bool:
        """Whether a node is down and a live one has its name, as after its host has left and rejoined."""
        name = self.get_hostname(node_id)
        live = {id_ for id_, node in self.nodes.items() if node["Status"]["State"] != "down"}
        return node_id in self.nodes.keys() - live and name in map(self.get_hostname, live)

    def describe_node(self, node_id: str) -> str:
        name = self.get_hostname(node_id)
        return f"the earlier node {node_id} named {name}" if self.is_superseded(node_id) else name


def get_name(item: Json) -> str:
    return str(item.get("Spec", item)["Name"])


def require_docker_manager(api: SwarmApi) -> None:
    swarm = api.send("GET", "/info")["Swarm"]
    if "FeatureLevel" in swarm:
        raise TakeoverError(
            "the socket given for Docker Swarm belongs to swarm-agent: name the Docker Engine's own socket"
        )
    if not swarm.get("ControlAvailable"):
        state = swarm.get("LocalNodeState")
        raise TakeoverError(
            f"this engine is not a Docker Swarm manager (swarm mode is {state}): use a manager"
        )


def read_swarm(api: SwarmApi) -> SwarmListing:
    def index(kind: str) -> dict[str, Json]:
        return {item["ID"]: item for item in api.get(f"/{kind}")}

    found = SwarmListing(
        swarm=api.get("/swarm"),
        nodes=index("nodes"),
        services={id_: item for id_, item in index("services").items() if get_name(item) != READER},
        networks={item["Id"]: item for item in api.get("/networks") if item["Scope"] == "swarm"},
        secrets=index("secrets"),
        configs=index("configs"),
    )
    for task in api.get("/tasks"):
        found.tasks.setdefault(task.get("ServiceID", ""), []).append(task)
    return found


def read_docker_swarm(api: SwarmApi) -> SwarmListing:
    require_docker_manager(api)
    found = read_swarm(api)
    found.tasks[""] = api.get("/tasks", runtime=["attachment"])
    targets = {n["Target"] for s in found.services.values() for n in specs.list_networks(s["Spec"])}
    for id_ in targets - found.networks.keys():  # the swarm's ids of host and bridge are not listed
        found.networks[id_] = api.get(f"/networks/{id_}")
    return found


def probe_images(api: SwarmApi, old: SwarmListing) -> dict[str, str]:
    """Return "public", "private" or "unknown:REASON" for each image. Docker hides a service's credentials."""

    def probe(image: str) -> str:
        try:
            api.send("GET", f"/distribution/{image.partition('@')[0]}/json")
        except SwarmApiError as err:
            return "private" if err.status in (401, 403) or _DENIED.search(str(err)) else f"unknown:{err}"
        return "public"

    used = {specs.get_container(service["Spec"]).get("Image") for service in old.services.values()}
    images = sorted(image for image in used if image and not image.startswith("sha256:"))
    with ThreadPoolExecutor(8) as pool:
        return dict(zip(images, pool.map(probe, images)))  # noqa: B905 (Python 3.9)


def list_running(tasks: list[Json]) -> list[Json]:
    """A task with a health check reaches this state only once it is healthy."""
    return [t for t in tasks if t["Status"]["State"] == t["DesiredState"] == "running"]


def list_unfinished(tasks: list[Json]) -> list[Json]:
    return [t for t in tasks if t.get("NodeID") and t["Status"]["State"] not in TERMINAL]


def is_updating(service: Json) -> bool:
    """Whether an update or a rollback is in progress or paused."""
    return not (dig(service, "UpdateStatus", "State") or "completed").endswith("completed")


def has_failed_update(service: Json, tasks: list[Json]) -> bool:
    """Whether an update is unfinished, and only tasks of an earlier spec are running."""
    running = {specs.compute_digest(dig(task, "Spec", "ContainerSpec")) for task in list_running(tasks)}
    current = specs.compute_digest(specs.get_container(service["Spec"]))
    return is_updating(service) and bool(running) and current not in running


def locate_slots(spec: Json, tasks: list[Json]) -> dict[int, str]:
    """The node on which each replica runs, or last ran, in slot order."""

    def rank(task: Json) -> tuple[bool, bool, str]:
        return bool(list_running([task])), task["DesiredState"] != "ready", task["CreatedAt"]

    slots: dict[int, str] = {}
    for task in sorted(tasks, key=rank, reverse=True):
        if dig(task, "Status", "ContainerStatus", "ContainerID") and task["DesiredState"] != "remove":
            slots.setdefault(task.get("Slot", 0), task["NodeID"])
    return dict(sorted(list(slots.items())[: specs.get_replicas(specs.restore(spec)) or 0]))


def has_completed(spec: Json, tasks: list[Json]) -> bool:
    """Whether an ordinary service was used as a job: it has exited and will not be restarted."""
    if specs.is_job(spec) or specs.is_parked(spec):
        return False
    condition = dig(spec, "TaskTemplate", "RestartPolicy", "Condition")
    states = {task["Status"]["State"] for task in tasks}
    return condition in ("none", "on-failure") and "complete" in states and states <= set(TERMINAL)
