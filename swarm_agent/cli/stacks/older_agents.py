"""What swarmctl does itself for older agents, which report no outcome and ignore newer keys."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection, Iterable
from datetime import UTC, datetime
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import EXIT_FAILED, Failed
from swarm_agent.cli.progress import (
    MOVING,
    describe_delay,
    list_warnings,
    rows_of,
    step_of,
    wait_for_services,
    watch_and_warn,
)
from swarm_agent.cli.volumes import lost_volumes
from swarm_agent.cli.watching import EXIT_ROLLED_BACK, Sight
from swarm_agent.core.objects.json_types import Json

_STANDBYS = re.compile(rb"""(?m)(^[ {\x80-\xff]*'?|")x-swarm-standbys['"]? *:""")


def check_standbys(answer: Json, contents: Iterable[str | None]) -> None:
    """Refuse the key that an older agent has ignored. ``contents``: the Compose files, in base64."""
    texts = (base64.b64decode(one).replace(b"\0", b"") for one in contents if one)  # also UTF-16
    if "Standbys" not in answer and any(map(_STANDBYS.search, texts)):
        raise Failed("x-swarm-standbys needs swarm-agent 0.10.0 or later: upgrade the hosts")


def explain_rejection(error: str) -> str:
    """Replace the error with which an older agent rejects the field of ``--only`` as unknown."""
    advice = "--only needs swarm-agent 0.12.0 or later: upgrade all managers"
    return advice if error.endswith("`Only`") else error


def wait_for_stack(look: Callable[[], Json], response: Json, done: str, timeout: float) -> None:
    """Wait for a deployment that does not roll back on failure. ``look`` inspects the stack."""
    changed = {change["Name"] for change in response["Changes"] if change["Kind"] == "service"}
    wait_for_services(lambda: look()["Services"], done=done, timeout=timeout, changed=changed)


def wait_for_rollback(look: Callable[[], Json], changed: Collection[str], done: str, timeout: float) -> None:
    """Wait for the services that a rollback changed; a failed job may remain. ``look`` inspects the stack."""

    def list_changed() -> list[Json]:
        return [service for service in look()["Services"] if service["Name"] in changed]

    wait_for_services(list_changed, done=done, timeout=timeout, what="rollback")


def wait_for_deployment(look: Callable[[], Json], number: int, timeout: float) -> None:
    """Show progress until the leader has judged a deployment, and any rollback is over.

    Raises:
        Failed: it did not succeed, or took longer than ``timeout`` seconds.
    """
    warnings: list[str] = []

    def see(elapsed: float) -> Sight:
        stack = look()
        services = stack["Services"]
        warnings[:] = list_warnings(services)
        steps = {service["Name"]: step_of(service) for service in services}
        waiting = [service for service in services if service["State"] in MOVING]
        hint = f"{describe_delay(waiting)}; " if waiting else ""
        hint += "the swarm still rolls the deployment back if it fails"
        return Sight(rows_of(services, elapsed), steps, hint, *judge_deployment(stack, number))

    watch_and_warn(see, timeout, warnings)


def judge_deployment(stack: Json, number: int) -> tuple[str, int]:
    """Return how a deployment has ended, and the exit code; "" and 0 until it has."""
    deployments = {one["Number"]: one for one in stack["Deployments"]}
    deployment = deployments.get(number) or {"State": "superseded"}
    state, subject = deployment["State"], f"deployment {number} of stack {stack['Name']}"
    if state == "running":
        return "", 0
    if state == "succeeded":
        return f"{subject} has succeeded", 0
    if state == "superseded":
        return f"{subject} was superseded by a later one", EXIT_FAILED
    if state == "failed":
        return f"{subject} failed: {deployment['Message']}", EXIT_FAILED
    undone = {change.split()[1] for change in deployments[number + 1]["Changes"]}
    # Services that have rolled themselves back are not among the changes.
    services = [s for s in stack["Services"] if s["Name"] in undone or s["State"] == "rolling back"]
    if any(service["State"] in MOVING for service in services):
        return "", 0
    if stuck := [service["Name"] for service in services if service["State"] in ("paused", "failed")]:
        return (
            f"{subject} failed ({deployment['Message']}), and so did the rollback of {', '.join(stuck)}",
            EXIT_FAILED,
        )
    return f"{subject} was rolled back: {deployment['Message']}", EXIT_ROLLED_BACK


# --- restores, below feature level 13. The results have the form of the leader's responses. ---------------
_VOLUMES = "/swarm-agent/volumes"
_JOINT_LEVEL = 12  # the feature level that restores several groups of volumes in one operation
_LOCATION = {"Repository": "repository", "Secret": "secret", "EnvSecret": "env-secret"}
Request = Callable[..., Any]  # takes a method, a target and perhaps a body


class _PresentData(NamedTuple):
    """The swarm's volumes by name, and the ids of the nodes that are up."""

    volumes: dict[str, Json]
    up: set[str]

    def has_data(self, name: str) -> bool:
        """Return whether there is data to replace, even if it is out of reach."""
        volume = self.volumes.get(name)
        return volume is not None and bool(volume["Epoch"] or volume["Copies"] or volume["Claims"])

    def is_lost(self, name: str) -> bool:
        volume = self.volumes.get(name)
        if volume is None:
            return True
        return volume.get("Lookup") != "none" and lost_volumes.is_lost(volume, self.up)

    def is_healthy(self, name: str) -> bool:
        return self.has_data(name) and not self.is_lost(name)

    def describe_newer_copy(self, name: str) -> str:
        volume = self.volumes.get(name)
        return lost_volumes.describe_newer_copy(volume, self.up) if volume else ""

    def locate(self, name: str) -> str:
        volume = self.volumes[name]
        places = volume["Claims"] or volume["Copies"]
        return str(volume["Owner"]) or ", ".join(sorted({place["Node"] for place in places}))


def _read_present(request: Request) -> _PresentData:
    volumes = {volume["Name"]: volume for volume in request("GET", _VOLUMES)}
    return _PresentData(volumes, lost_volumes.list_up(request("GET", "/nodes")))


def _remark(code: str, name: str, message: str, advice: str = "") -> Json:
    return {"Code": code, "Name": name, "Message": message, "Advice": advice}


def _list_covered(stores: Iterable[Json]) -> list[str]:
    return list(dict.fromkeys(store["Volume"] for store in stores if store["Method"]))


def _is_lost(present: _PresentData, store: Json) -> bool:
    """Of data without backups, only a task's claim shows where it is."""
    volume = present.volumes.get(store["Volume"])
    if store["Method"] and (not store.get("ReadOnly") or (volume and volume["Epoch"])):
        return present.is_lost(store["Volume"])
    claims = volume["Claims"] if volume and not store["Method"] else ()
    return any(claim["Deleted"] or claim["NodeID"] not in present.up for claim in claims)


def select_volumes(request: Request, stores: list[Json], scope: str) -> Json:
    """Return which of a stack's places with data a restore takes."""
    present = _read_present(request)
    lost = [one for one in stores if _is_lost(present, one)]
    written = [one for one in stores if not one.get("ReadOnly")]
    healthy = list(filter(present.is_healthy, _list_covered(written)))
    volumes = filter(None, map(present.volumes.get, _list_covered(lost)))
    has_lost_node = any(volume["Epoch"] and volume["OwnerID"] not in present.up for volume in volumes)
    only_lost = scope == "lost" or (scope == "auto" and has_lost_node and bool(healthy))
    chosen = lost if only_lost else [s for s in stores if s in written or (s["Method"] and s in lost)]

    def remark(code: str, store: Json, text: str, advice: str = "") -> Json:
        return _remark(code, store["Name"], text.format_map(store), advice.format_map(store))

    excluded = (
        "{Name} was on {Host} and is declared to need no backup",
        "if its tasks wait for it, see swarmctl why {Services[0]}",
    )
    read_only = ("{Name} is read-only and stays as it is", "see swarmctl volume restore {Volume}")
    uncovered = "{Kind} {Name} has no backup, because {Problem}"
    waiting = [one | {"Host": present.locate(one["Volume"])} for one in lost if one["Excluded"]]
    skipped = [] if only_lost else [one for one in stores if one["Method"] and one not in chosen]
    return {
        "Volumes": _list_covered(chosen),
        "OnlyLost": only_lost,
        "Lost": _list_covered(lost),
        "Healthy": healthy,
        "Uncovered": [remark("uncovered", one, uncovered) for one in chosen if one["Problem"]],
        "Skipped": [remark("read-only", one, *read_only) for one in skipped],
        "Warnings": [
            *(remark("excluded", one, *excluded) for one in waiting),
            *_warn_of_healthy(present, healthy if lost and not only_lost else []),
        ],
    }


def _warn_of_healthy(present: _PresentData, names: list[str]) -> list[Json]:
    text = "{} is healthy on {}, and the restore undoes its later writes"
    return [_remark("healthy", n, text.format(n, present.locate(n))) for n in names if present.is_healthy(n)]


def plan_restore(request: Request, name: str, body: Json, *, only_lost: bool) -> Json:
    """Return what the restore of a volume would replace, and with what. Raises Failed."""
    present = _read_present(request)
    if only_lost:
        _check_no_newer_copy(present, name)
    plan = request("POST", f"{_VOLUMES}/{quote(name, safe='')}/restore", {**body, "DryRun": True})
    names, wanted = plan["Volumes"], body.get("Backup") or ""
    if only_lost:
        _check_companions(present, name, names)
    volumes, warnings, problem = [_describe_present(present, one) for one in names], [], None
    for volume in volumes:
        if wanted.startswith("copy:"):
            volume.update(_find_copy_times(present, name, wanted.removeprefix("copy:"), plan["Node"]))
            continue
        backup, cause = _read_backup(request, volume["Name"], name, body, plan)
        volume.update(Backup=backup or None, SavedAt=backup.get("At"))
        if cause and volume["Name"] == name:
            if present.volumes.get(name, {}).get("Lookup") == "unmounted":
                cause += f"; the backup directory is not mounted on {present.locate(name)}"
            problem = _remark("no-backup", name, cause)
        if newer := present.describe_newer_copy(volume["Name"]):
            text = f"{volume['Name']}: the restore takes the backup, although {newer}"
            warnings.append(_remark("newer-copy", volume["Name"], text))
    warnings += _warn_of_healthy(present, names if body["Force"] or any(map(present.is_lost, names)) else [])
    return {"Volumes": volumes, "Node": plan["Node"], "Warnings": warnings, "BackupProblem": problem}


def _describe_present(present: _PresentData, name: str) -> Json:
    if not present.has_data(name):
        return {"Name": name, "Present": "none"}
    state = "lost" if present.is_lost(name) else "healthy"
    return {"Name": name, "Present": state, "Host": present.locate(name)}


def _read_backup(request: Request, member: str, name: str, body: Json, plan: Json) -> tuple[Json, str]:
    """Return the backup of a volume that is restored with ``name``, or else why none was found."""
    source = quote((member == name and body.get("BackupOf")) or member, safe="")
    query = urlencode({key: body[field] for field, key in _LOCATION.items() if body.get(field)})
    try:
        listed = request("GET", f"{_VOLUMES}/{source}/backups?{query}")
    except Failed as error:
        return {}, str(error)
    found = _find_backup(listed, plan.get("Backups", {}).get(member) or body.get("Backup"))
    return found, "" if found else _explain_no_default(member, listed)


def _find_backup(listed: list[Json], wanted: str | None) -> Json:
    """Return the backup with this id, or else the one that a restore takes by default; empty if none."""
    if wanted and wanted != "latest":
        return next((one for one in listed if one["ID"].startswith(wanted[:8])), {})
    return next((one for one in listed if one.get("Latest")), {})


def _explain_no_default(name: str, listed: list[Json]) -> str:
    if not listed:
        return "it has no backup yet"
    cause = "several swarms have made backups"
    if normal := listed[-1].get("ShrunkFrom"):
        cause = f"the latest backup is much smaller than the earlier backup {normal}"
    elif listed[-1].get("Empty"):
        cause = f"the latest backup is a dump of only {listed[-1]['Size']} bytes"
    return f"{cause}: choose one from swarmctl volume backups {name}, and restore it with --backup"


def _find_copy_times(present: _PresentData, name: str, id_: str, node: str) -> Json:
    if id_.isdecimal() and id_ != name:  # a snapshot, whose number is its time
        return {"SavedAt": datetime.fromtimestamp(int(id_) // 10**9, UTC).isoformat()}
    kept = (c for c in present.volumes[name]["Kept"] if (c["ID"], c["Node"]) == (id_, node))
    at = next((c.get("KeptAt") for c in kept if c["NodeID"] in present.up), None)
    return {"SavedAt": None, "KeptAt": at}


def _check_no_newer_copy(present: _PresentData, name: str) -> None:
    if newer := present.describe_newer_copy(name):
        advice = present.volumes[name].get("NewerCopy", {}).get("BackupAdvice")  # released agents send none
        advice = advice or f"make sure that its host is off, and run swarmctl volume restore {name} --force"
        raise Failed(f"{newer}; to continue from the last backup, {advice}")


def _check_companions(present: _PresentData, name: str, names: list[str]) -> None:
    if healthy := ", ".join(filter(present.is_healthy, names)):
        raise Failed(
            f"it is backed up together with {healthy}, which is not lost. To restore only the lost volume, "
            f"run swarmctl volume restore {name} --alone. Without --alone, the available data is replaced "
            "too"
        )
    for other in filter(present.describe_newer_copy, names):
        raise Failed(f"it is backed up together with {other}, which may have a newer copy")


def check_still_lost(request: Request, names: Iterable[str]) -> None:
    if back := ", ".join(filter(_read_present(request).is_healthy, names)):
        raise Failed(f"nothing was restored: the data of {back} is available again")


def can_restore_jointly(request: Request) -> bool:
    return bool(request("GET", "/info")["Swarm"].get("FeatureLevel", 1) >= _JOINT_LEVEL)


def judge_failed_restore(result: Json) -> str:
    """Return the ``Outcome`` of a restore that has an error."""
    return "failed" if result["Step"] == "activate" else "abandoned"
