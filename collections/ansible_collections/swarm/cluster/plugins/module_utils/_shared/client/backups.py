# SPDX-License-Identifier: Apache-2.0
"""Choose the volumes of a backup or a restore, and plan and start the restore."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from .requests import AgentClient, ApiError, Json, build_path


def fetch_stores(client: AgentClient, stack: str) -> list[Json]:
    """Return the volumes and host paths of a stack, each with its method of backup."""
    return list(client.get(build_path("stacks", stack)).get("Backups") or ())


def describe_uncovered(stores: Iterable[Json]) -> dict[str, str]:
    """Return a sentence for each store that lacks a backup, by its name."""
    text = "{Kind} {Name} has no backup, because {Problem}"
    return {store["Name"]: text.format_map(store) for store in stores if store["Problem"]}


def list_covered(stack: str, stores: Iterable[Json]) -> list[str]:
    """Return the volumes that have backups. Raises ``ApiError`` if there is none."""
    if names := list(dict.fromkeys(store["Volume"] for store in stores if store["Method"])):
        return names
    raise ApiError(f"stack {stack} has no data with backups: add x-swarm-backup: TARGET to its file")


def put_databases_first(names: Iterable[str], volumes: Iterable[Json]) -> list[str]:
    """Order the backups, so that a later one of files has the uploads that a database's rows refer to."""
    databases = {one["Name"] for one in volumes if (one.get("Backup") or {}).get("Database")}
    return sorted(names, key=lambda name: name not in databases)


def describe_damage(volume: Json) -> Iterator[str]:
    """Yield a warning for each fault that a verification has found in the volume's backups."""
    name, health = volume["Name"], volume.get("BackupHealth") or {}
    if health.get("Damage"):
        yield f"{name}: {health['Damage']}"
    if ids := ", ".join(health.get("DamagedBackups", ())):
        yield f"{name}: these backups lack data: {ids}"
    yield from describe_failed_load(name, health)


def describe_failed_load(name: str, health: Json) -> Iterator[str]:
    if failed := health.get("FailedLoad"):
        yield (
            f"{name}: retention is suspended, because backup {failed['Backup']} does not load: "
            f"{failed['Detail']}; swarmctl doctor shows how to resume it"
        )


def fetch_selection(client: AgentClient, stack: str, scope: str) -> Json:
    """Return which data of a stack, or with "" of the swarm, a restore takes."""
    return dict(client.get("/swarm-agent/restore-selection", {"stack": stack, "scope": scope}))


def plan_restore(client: AgentClient, name: str, body: Json) -> Json:
    """Return the leader's plan for a volume and for those that are restored with it."""
    return dict(client.call("POST", build_path("volumes", name, "restore-plan"), body=body))


def start_joint_restore(client: AgentClient, stack: str, backups: dict[str, str], body: Json) -> Json:
    """Restore volumes in one operation, which replaces none unless it has fetched all.

    ``backups``: the backup for each volume. Returns the response for each group, by its first volume.
    """
    groups = client.call("POST", build_path("stacks", stack, "restore"), body={**body, "Volumes": backups})
    return {one["Volumes"][0]: one for one in groups}
