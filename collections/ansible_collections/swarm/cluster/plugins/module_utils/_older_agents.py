# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what the modules do themselves because an older swarm does not do it."""

from __future__ import annotations

import base64
import functools
import json
import random
import re
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _change,
    _client,
    _converge,
    _lost_volumes,
    _volumes,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._kept_volumes import (
    PER_SLOT,
    list_kept,
    list_mounts,
)
from ansible_collections.swarm.cluster.plugins.module_utils._port_addresses import LABEL as ADDRESSES_LABEL
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

Json = dict[str, Any]
CURRENT_LEVEL = 12


def is_current(client: Client) -> bool:
    """Return whether all managers plan, prune and retry for their clients."""
    return bool(_client.require_manager(client)["Swarm"].get("FeatureLevel", 1) >= CURRENT_LEVEL)


# --- standbys, before 0.10.0 ------------------------------------------------------------------------------
_STANDBYS = re.compile(rb"""(?m)(^[ {\x80-\xff]*'?|")x-swarm-standbys['"]? *:""")


def check_standbys(answer: Json, contents: Iterable[str | None]) -> None:
    """Refuse the key that an older agent has ignored. ``contents``: the Compose files, in base64."""
    texts = (base64.b64decode(one).replace(b"\0", b"") for one in contents if one)  # also UTF-16
    if "Standbys" not in answer and any(map(_STANDBYS.search, texts)):
        raise Invalid("compose", "x-swarm-standbys needs swarm-agent 0.10.0 or later: upgrade the hosts")


# --- conflicts, before 0.10.0 -----------------------------------------------------------------------------
_MISSING = (
    re.compile(r"(secret|config)s? not found: ([\w.-]+(?:, [\w.-]+)*)"),
    re.compile(r"(network) (\S+) not found"),
    re.compile(r"there is no (secret) (\S+) that the service may use"),
    re.compile(r"(backup target) (\S+) is not in swarm_backup_targets"),
    re.compile(r"(image) (\S+) was not found in the swarm"),
)
_MISSING_VOLUME = re.compile(r"no node has the external volume ([^\s:,]+)")
_TAKEN = (
    ("second_writer", "data", re.compile(r"would be a second writer: (.+?) is already in use by")),
    ("in_use", "port", re.compile(r"port '(\d+)' is already in use by")),
    ("in_use", "route", re.compile(r"route (\S+) is already in use by")),
    ("in_use", "certificate", re.compile(r" for (\S+), and a host name has one certificate")),
)
_HOLDER = re.compile(r"service '([^']+)'")


def parse_conflicts(message: str) -> list[tuple[str, str, str, str]]:
    """Return the reason, kind, name and holder of each conflict that a released agent's message names."""
    lines = message.splitlines()
    volumes = [found[1] for found in map(_MISSING_VOLUME.search, lines) if found]
    if volumes and len(volumes) == len(lines):
        return [("missing", "volume", name, "") for name in volumes]
    for reason, kind, pattern in _TAKEN:
        if found := pattern.search(message):
            holder = _HOLDER.search(message)
            return [(reason, kind, name, holder[1] if holder else "") for name in found[1].split(", ")]
    found = next(filter(None, (pattern.search(message) for pattern in _MISSING)), None)
    return [("missing", found[1], name, "") for name in found[2].split(", ")] if found else []


# --- retries, below feature level 12 ----------------------------------------------------------------------
STEADY_S = 10.0  # as long as the manager needs to report a task as serving
START_TIMEOUT_S = 5.0  # for the leader to begin a resumed update
_PAUSED = "update_failed"
_FAILED = ("failed", "rejected")


def _is_failed_job(progress: Json) -> bool:
    job = progress.get("Job")
    return bool(job and not job["Scheduled"] and progress.get("Reason") == "given_up")


def _needs_retry(client: Client, progress: Json) -> bool:
    """Return whether a service stays failed, or for minutes, even if the cause has been repaired."""
    if progress.get("Job"):
        return _is_failed_job(progress)
    if progress.get("Reason") != _PAUSED:
        return progress.get("Reason") in ("given_up", "crash_loop")
    service = client.get(f"/services/{progress['Name']}")
    message = (service.get("UpdateStatus") or {}).get("Message") or ""
    # If the task that missed its deadline is still trying to start, the cause is current.
    return not any(
        task["ID"] in message and _is_live(task) and task["Status"]["State"] != "running"
        for task in _fetch_tasks(client, service["ID"], up_to_date=True)
    )


def _list_trials(current: list[Json], every: list[Json]) -> list[Json | None]:
    """Return the running task, or None, of each slot that must work before a paused update goes on.

    ``current``: the tasks of the new revision. A slot does not count if its old task runs and no new one is
    being tried, or if it has neither failed nor found a node.
    """
    serving = {_get_slot(task) for task in every if _is_running(task)}
    tried = {_get_slot(task) for task in current if _is_live(task) and task.get("NodeID")}
    failed = {_get_slot(task) for task in current if task["Status"]["State"] in _FAILED}
    wanted = {_get_slot(task) for task in every if task["DesiredState"] in ("ready", "running")}
    running = {_get_slot(task): task for task in current if _is_running(task)}
    return [running.get(slot) for slot in sorted(tried | (failed & wanted - serving))]


class Recovery:
    """Retries failed services, and resumes a paused update once its failed replicas run.

    It can continue in a later run of the module, and does nothing until ``start`` is called.
    """

    def __init__(self, client: Client, resume: Json | None = None) -> None:
        self._client = client
        saved = json.loads(next(iter((resume or {}).get("retry") or ["{}"])))
        self.names: list[str] = saved.get("names", [])  # of all retried services
        self._paused: dict[str, Json] = saved.get("paused", {})  # by name

    def save(self) -> Json:
        """Return the part of ``resume``. The state is a key, because Ansible masks secrets in values."""
        state = json.dumps({"names": self.names, "paused": self._paused})
        return {"retry": {state: ""}} if self.names else {}

    def start(self, services: Iterable[Json]) -> list[str]:
        """Retry those of the services that need it, by their progress. Return their names."""
        for progress in services:
            if _needs_retry(self._client, progress) and (self._client.check_mode or self._retry(progress)):
                self.names.append(progress["Name"])
        self._advance()
        return self.names

    def wait(self, timeout_s: float) -> str:
        """Wait until each paused update is resumed or has failed again. Return what is still pending."""
        deadline = time.monotonic() + timeout_s
        while self._advance() and time.monotonic() < deadline:
            time.sleep(_change.POLL_S)
        return "; ".join(
            f"the update of {name} stays paused until its failed tasks run: {state['cause']}"
            for name, state in self._paused.items()
        )

    def wait_for_outcomes(self, timeout_s: float) -> tuple[str, dict[str, Json], float]:
        """Also wait for the services. Return what is pending, the failures by name, and the time left."""
        deadline = time.monotonic() + timeout_s
        if pending := self.wait(timeout_s):
            return pending, {}, 0
        failures = {}
        for name in self.names:
            revision = _change.find_revision(self._client, name)
            fetch = functools.partial(self._fetch_outcome, name, revision)
            progress, log = _change.wait(fetch, deadline - time.monotonic())
            if progress is None or (outcome := progress["Outcome"])["State"] == "succeeded":
                continue
            if outcome["State"] == "pending":
                return f"{name} is being retried, {_change.format_state(progress)}", {}, 0
            failures[name] = {**outcome, "Message": outcome["Message"] + log}
        return "", failures, deadline - time.monotonic()

    def _fetch_outcome(self, name: str, revision: int | None, query: Json) -> Json:
        return _change.fetch_progress(self._client, name, revision=revision, **query) if revision else {}

    def _retry(self, progress: Json) -> bool:
        """Return False if the swarm is too old for it."""
        service = self._client.get(f"/services/{progress['Name']}")
        tasks = _fetch_tasks(self._client, service["ID"], up_to_date=True)
        action = "run" if _is_failed_job(progress) else "retry"
        try:
            self._client.call("POST", f"/swarm-agent/services/{service['ID']}/{action}")
        except ApiError as error:
            if error.status != 501:
                raise
            return False
        if progress["Reason"] == _PAUSED:
            self._paused[progress["Name"]] = {
                "status": service.get("UpdateStatus"),
                "failed": [task["ID"] for task in tasks if task["Status"]["State"] in _FAILED],
                "running": [],
                "since": time.monotonic(),
            }
        return True

    def _advance(self) -> bool:
        """Return whether an update is still waiting to be resumed."""
        for name, state in list(self._paused.items()):
            if not _client.undisturbed(lambda name=name, state=state: self._is_waiting(name, state)):
                del self._paused[name]
        return bool(self._paused)

    def _is_waiting(self, name: str, state: Json) -> bool:
        """Resume the update if its failed tasks now run. The caller's wait reports any other end."""
        service = self._client.get(f"/services/{name}")
        current = _fetch_tasks(self._client, service["ID"], up_to_date=True)
        failed = {task["ID"] for task in current if task["Status"]["State"] in _FAILED}
        if service.get("UpdateStatus") != state["status"] or failed.difference(state["failed"]):
            return False
        trials = _list_trials(current, _fetch_tasks(self._client, service["ID"], up_to_date=False))
        running = [task["ID"] for task in trials if task]
        if running != state["running"]:
            state.update(running=running, since=time.monotonic())
        progress = _change.fetch_progress(self._client, service["ID"])
        state["cause"] = "they are being monitored" if all(trials) else progress["Message"]
        hold_s = max(STEADY_S, _converge.monitor_seconds(service["Spec"]))
        is_proven = not trials or (hold_s == STEADY_S and progress.get("Serving"))
        if not all(trials) or not (is_proven or time.monotonic() - state["since"] >= hold_s):
            return True
        self._resume(service)
        return False

    def _resume(self, service: Json) -> None:
        path = f"/services/{service['ID']}"
        self._client.call("POST", f"{path}/update", {"version": service["Version"]["Index"]}, service["Spec"])
        # Until the update has begun, the replicas that work would pass for its success.
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and not self._client.get(path).get("UpdateStatus"):
            if not _change.fetch_progress(self._client, service["ID"])["Outdated"]:
                return
            time.sleep(_change.POLL_S)


def _fetch_tasks(client: Client, service_id: str, *, up_to_date: bool) -> list[Json]:
    filters = {"service": {service_id: True}, **({"_up-to-date": {"true": True}} if up_to_date else {})}
    return client.get("/tasks", {"filters": filters}) or []


def _get_slot(task: Json) -> str:
    return str(task.get("Slot") or task.get("NodeID"))


def _is_live(task: Json) -> bool:
    return task["DesiredState"] in ("ready", "running") and task["Status"]["State"] not in _converge.OVER


def _is_running(task: Json) -> bool:
    return _is_live(task) and task["Status"]["State"] == "running"


# --- waiting for a stack, on agents that report no outcome ------------------------------------------------
SETTLED_S = 5.0  # so long all services must stay as declared before a deployment has succeeded


def wait_for_stack(
    fetch: Callable[[], Json],
    changed: Collection[str],
    deployment: int,
    timeout_s: float,
    *,
    is_rollback: bool,
) -> tuple[str, str, list[Json]]:
    """Return done, failed or waiting, the cause, and the services.

    ``deployment``: the number of one that rolls back on failure, or 0.
    """
    began, steady_since = time.monotonic(), None
    while True:
        stack = fetch()
        services = stack["Services"]
        if deployment:
            state, text = _judge_deployment(stack, deployment)
        elif is_rollback:  # a failed job may remain
            state, text = _judge([one for one in services if one["Name"] in changed], ())
        else:
            state, text = _judge(services, changed)
        now = time.monotonic()
        steady_since = (steady_since or now) if state == "done" else None
        # What was as declared all along need not show that it stays so.
        if state == "done" and changed and not deployment and now - (steady_since or now) < SETTLED_S:
            state = "waiting"
        if state != "waiting" or now - began > timeout_s:
            return state, text, services
        time.sleep(_change.POLL_S)


def _judge(services: list[Json], changed: Collection[str]) -> tuple[str, str]:
    """A service that is not in ``changed`` and was rolled back before has not failed now."""
    open_ = [
        one
        for one in services
        if one["State"] != "converged" and (one["State"] != "rolled back" or one["Name"] in changed)
    ]
    if not open_:
        return "done", f"{len(services)} services have converged"
    is_moving = any(one["State"] in ("updating", "rolling back", "starting") for one in open_)
    return "waiting" if is_moving else "failed", _change.format_progress(open_)


def _judge_deployment(stack: Json, number: int) -> tuple[str, str]:
    """The leader decides, and a rollback is awaited."""
    deployments = {one["Number"]: one for one in stack["Deployments"]}
    deployment = deployments.get(number) or {"State": "superseded", "Message": ""}
    result = deployment["State"]
    if result == "succeeded":
        return "done", ""
    if result == "running":
        return "waiting", _judge(stack["Services"], ())[1]
    text = f"deployment {number} {'failed' if result == 'failed' else 'was ' + result}"
    text += ": " + deployment["Message"] if deployment["Message"] else ""
    if result == "rolled back":
        undone = {change.split()[1] for change in deployments[number + 1]["Changes"]}
        services = [s for s in stack["Services"] if s["Name"] in undone or s["State"] == "rolling back"]
        state, rest = _judge(services, ())
        if state != "done":
            return state, f"{text}; {rest}"
    return "failed", text


# --- the plan of several services, below level 12 ---------------------------------------------------------
_HOSTS_LABEL = re.compile(r"swarm-agent\.http\.(?:[^.]+\.)?hosts")
_NO_DATA = re.compile(r"/etc/(localtime|timezone)|/.*\.sock")


def plan_services(request: Json, stored: Mapping[str, Json], refused: Collection[str]) -> Json:
    """Stand in for ``/swarm-agent/services/plan``. No request can replace a service, so obstacles stop first.

    ``stored``: the services' specifications by name. ``refused``: the entries that a dry run has refused.
    """
    declared = {spec["Name"]: spec for entry in request["Entries"] for spec in entry["Services"]}
    leaving = [*request.get("Removed", ()), *request.get("Prunable", ())]
    released = {name: _list_claims(stored[name]) for name in leaving}
    for name in declared.keys() & stored.keys():
        released[name] = _list_claims(stored[name]) - _list_claims(declared[name])
    steps = []
    for entry in request["Entries"]:
        claims: set[tuple[str, str]] = set()
        for spec in entry["Services"]:  # a refused service may need another path of a host name that it has
            present = {} if entry["Name"] in refused else stored.get(spec["Name"], {})
            claims |= _list_claims(spec) - _list_claims(present)
        follows = sorted(name for name in released if claims & released[name])
        steps.append({"Entry": entry["Name"], "Replaces": [], "Follows": follows})
    conflicts = [
        conflict
        for old in dict.fromkeys([*request["Dropped"], *leaving])
        for name, spec in declared.items()
        if name not in stored or name == old
        for conflict in _list_data_conflicts(
            spec, stored[old], declared.values(), old not in [*leaving, name]
        )
    ]
    return {
        "Stops": [name for name in request.get("Prunable", ()) if any(name in s["Follows"] for s in steps)],
        "Steps": sorted(steps, key=lambda step: step["Entry"] in refused),
        "Conflicts": conflicts,
    }


def is_deferred(conflicts: Collection[Any], follows: Collection[str]) -> bool:
    """Return whether only services that make room have refused a dry run, which cannot leave them out."""
    waits = (one.reason in ("in_use", "second_writer") and one.holder in ("", *follows) for one in conflicts)
    return bool(conflicts and follows) and all(waits)


def _list_claims(spec: Json) -> set[tuple[str, str]]:
    """Return the published ports, host names and writable data."""
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    claims = {("port", str(port["PublishedPort"])) for port in ports if port.get("PublishedPort")}
    for label, value in (spec.get("Labels") or {}).items():
        if _HOSTS_LABEL.fullmatch(label):
            claims |= {("host", host.lower()) for host in re.findall(r"[^,\s]+", value)}
    sources = (one.get("Source") for one in list_mounts(spec) if not one.get("ReadOnly"))
    return claims | {("data", _get_first(one)) for one in sources if one and not _NO_DATA.fullmatch(one)}


def _get_first(source: str) -> str:
    """Return the name of the volume that the first replica mounts."""
    return source.replace(PER_SLOT, "_1")


def _list_data_conflicts(new: Json, old: Json, declared: Iterable[Json], stays: bool) -> Iterator[Json]:
    pair = {"Service": new["Name"], "Holder": old["Name"]}
    for kind, name in sorted(_list_claims(new) & _list_claims(old)):
        if kind == "data" and stays:
            yield {**pair, "Reason": "second_writer", "Name": name}
    needed = set(list_kept(new))
    images = (one["TaskTemplate"]["ContainerSpec"]["Image"] for one in (new, old))
    repositories = {re.sub(r"(:[^/@]*)?(@.*)?$", "", image) for image in images}
    if "swarm-agent.unread-image" in (new.get("Labels") or {}) and len(repositories) == 1:
        needed |= list_kept(old).keys() - {one["Target"] for one in list_mounts(new)}
    mounted = {_get_first(one.get("Source") or "") for spec in declared for one in list_mounts(spec)}
    for path, source in list_kept(old).items():
        if path in needed and _get_first(source) not in mounted:
            volume = _get_first(source) if "Global" in new.get("Mode", ()) else source
            yield {**pair, "Reason": "empty_start", "Name": path, "Volume": volume}


def check_replacement(spec: Json, replaced: Json, send: Callable[[str, Json | None, Json], Any]) -> None:
    """Raise what the swarm would raise for ``spec`` once the service ``replaced`` is removed.

    Its name, ports and routes are still taken. So a stand-in without them is checked, and the new routes are
    checked as an update of the old service.
    """
    before = replaced["Spec"]
    alone = dict(_release_ports(spec), Name=f"check-{random.getrandbits(128):032x}")
    old, new = (
        {key: value for key, value in one["Labels"].items() if key.startswith("swarm-agent.http.")}
        for one in (before, spec)
    )
    if old and new:
        shared = {key for key in new if key.endswith((".redirect-from", ".certificate"))}
        prefixes = [key.removesuffix("hosts") for key in new if key.endswith(".hosts")]
        paths = {f"{prefix}path": f"/{alone['Name']}-{number}" for number, prefix in enumerate(prefixes)}
        alone["Labels"] = {key: value for key, value in alone["Labels"].items() if key not in shared} | paths
        labels = {key: value for key, value in before["Labels"].items() if key not in old}
        version = {"version": replaced["Version"]["Index"]}
        send(
            f"{_client.DRY_RUN}/services/{replaced['ID']}/update", version, dict(before, Labels=labels | new)
        )
    send(f"{_client.DRY_RUN}/services/create", None, alone)


def _release_ports(spec: dict[str, Any]) -> dict[str, Any]:
    """Return a spec that can be checked while its ports are taken, and that still has its addresses."""
    labels, ports = dict(spec["Labels"]), []
    if ADDRESSES_LABEL in labels:
        addresses = {
            entry.strip().rpartition(":")[0].rstrip(":") for entry in labels[ADDRESSES_LABEL].split(",")
        }
        labels[ADDRESSES_LABEL] = ", ".join(f"{address}::1" for address in sorted(addresses))
        ports.append({"TargetPort": 1, "PublishMode": "host"})
    return dict(spec, Labels=labels, EndpointSpec=dict(spec["EndpointSpec"], Ports=ports))


# --- restores, below feature level 13 ---------------------------------------------------------------------
_SEVERAL_SWARMS = "several swarms have made backups"


def select_restored(volumes: _volumes.VolumeClient) -> list[str]:
    """Return the volumes that may have backups. Read-only paths are restored only if they are lost."""

    def is_selected(store: Json) -> bool:
        if not store.get("ReadOnly"):
            return True
        volume = volumes.find(store["Volume"]) if store["Method"] else {}
        return bool(volume.get("Epoch")) and not volume["OwnerAvailable"]

    return [one["Name"] for one in volumes.list_backed_up(is_selected) if one.get("Lookup") != "none"]


def plan_restore(volumes: _volumes.VolumeClient, name: str, body: Json) -> list[Json] | None:
    """Return the warnings of a volume's restore, or None if the volume stays as it is. Raises ApiError."""
    params, volume = volumes.module.params, volumes.find(name)
    if not (params["replace"] or not volume or _needs_restore(volumes, volume)):
        return None
    if volumes.module.check_mode:
        _check_backup(volumes, name)
    plan = volumes.client.call("POST", f"{_volumes.build_path(name)}/restore", body={**body, "DryRun": True})
    if not params["replace"]:
        _check_companions(volumes, name, plan)
    warnings = []
    for one in filter(None, map(volumes.find, plan["Volumes"])):
        if params["replace"] and params["force"] and one["Epoch"] and one["OwnerAvailable"]:
            text = f"{one['Name']} is healthy on {one['Owner']}, and the restore undoes its later writes"
            warnings.append({"Code": "healthy", "Message": text})
        if one.get("NewerCopy"):
            text = f"{one['Name']}: {one['NewerCopy']['Message'].partition(': ')[0]}"
            warnings.append({"Code": "newer-copy", "Message": text})
    return warnings


def _needs_restore(volumes: _volumes.VolumeClient, volume: Json) -> bool:
    up = _lost_volumes.list_up(volumes.client.get("/nodes"))
    if not _lost_volumes.is_lost(volume, up):
        return False
    # Plays rely on a restore in spite of a kept volume, so that only causes a warning.
    newer = _lost_volumes.describe_newer_copy(volume, up)
    if newer and _lost_volumes.guess_newer_copy(volume, up):
        is_mixed = "--alone" in volume.get("NewerCopy", {}).get("BackupAdvice", "")
        options = "force=true, alone=true" if is_mixed else "force=true"
        raise ApiError(
            f"{newer}; to restore the backup instead, make sure that {volume['Owner']} does not use the "
            f"volume, and set {options}, name={volume['Name']} and replace=true"
        )
    return True


def _check_backup(volumes: _volumes.VolumeClient, name: str) -> None:
    params = volumes.module.params
    keys = ("repository", "secret", "env_secret")
    query = {key.replace("_", "-"): params[key] for key in keys if params[key]}
    backups = volumes.client.get(f"{_volumes.build_path(params['backup_of'] or name)}/backups", query)
    wanted = params["backup"] or "latest"
    if not any(wanted == "latest" or backup["ID"].startswith(wanted[:8]) for backup in backups):
        raise ApiError(f"the repository has no backup {wanted!r}")
    if wanted == "latest" and not any(backup.get("Latest", True) for backup in backups):
        normal = backups[-1].get("ShrunkFrom")
        cause = (
            f"the latest backup is much smaller than the earlier backup {normal}"
            if normal
            else _SEVERAL_SWARMS
        )
        if backups[-1].get("Empty"):
            cause = f"the latest backup is a dump of only {backups[-1]['Size']} bytes"
        raise ApiError(f"{cause}: set backup to an id from swarmctl volume backups")


def _check_companions(volumes: _volumes.VolumeClient, name: str, plan: Json) -> None:
    for other in plan["Volumes"]:
        if other != name and (volume := volumes.find(other)) and not _needs_restore(volumes, volume):
            raise ApiError(
                f"it is backed up together with {other}, which is available: set "
                f"name={name} and replace=true to restore both, or alone=true to restore only the missing one"
            )
