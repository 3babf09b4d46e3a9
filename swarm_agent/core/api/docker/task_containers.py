"""Shows a task's container with its service's settings, without those that the agent added. Pure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from swarm_agent.core.agent.tasks.container import LABEL_CLUSTER, LABEL_TASK
from swarm_agent.core.agent.tasks.tmpfs_files import FOLDER
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.state_files import HOSTS, RESOLV
from swarm_agent.core.objects.labels.secret_env import list_secret_variables
from swarm_agent.shared.hidden_values import HIDDEN


def restore_task_settings(shown: dict[str, Any], view: NetworkView | None) -> None:
    """Rewrite a listed or inspected container in place."""
    _hide_secret_variables(shown.get("Config") or {})
    labels = shown.get("Labels") or (shown.get("Config") or {}).get("Labels") or {}
    task_id = labels.get(LABEL_TASK)
    if not task_id or LABEL_CLUSTER not in labels:
        return
    host = shown.get("HostConfig") or {}
    # Backup tools copy every mount that they find, which would include the secrets.
    for section in (shown, host):
        if section.get("Mounts"):
            section["Mounts"] = [m for m in section["Mounts"] if not _is_internal(m, task_id)]
    if host.get("Mounts") == []:
        del host["Mounts"]
    if host.get("NetworkMode") == "default":
        host["NetworkMode"] = "bridge"
    for task in view.local if view and "Dns" in host else ():
        if task.task_id == task_id and task.networks:
            host["Dns"] = list(task.servers) or None
    for port, bindings in (host.get("PortBindings") or {}).items():
        host["PortBindings"][port] = [{**binding, "HostIp": ""} for binding in bindings or ()]
        if "Config" in shown:
            shown["Config"]["ExposedPorts"] = {**(shown["Config"].get("ExposedPorts") or {}), port: {}}


def _hide_secret_variables(config: dict[str, Any]) -> None:
    if hidden := list_secret_variables(config):
        lines = ((line.partition("=")[0], line) for line in config.get("Env") or ())
        config["Env"] = [f"{name}={HIDDEN}" if name in hidden else line for name, line in lines]


def _is_internal(mount: dict[str, Any], task_id: str) -> bool:
    source = Path(mount.get("Source") or "")
    if mount.get("Destination", mount.get("Target")) in ("/etc/hosts", "/etc/resolv.conf") and (
        source.parts[-2:] in ((HOSTS, task_id), (RESOLV, task_id))
    ):
        return True
    return source.parent == FOLDER / task_id
