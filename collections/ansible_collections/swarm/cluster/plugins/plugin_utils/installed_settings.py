# SPDX-License-Identifier: Apache-2.0
"""Derive the variables with which the roles would leave a host's files as they are. Pure.

1. A variable that the inventory defines is not derived, and neither is one that it supersedes.
2. Variables that name files on the controller cannot be derived. The host's copies are kept instead.
3. A setting in agent.toml that no variable can express is an error, because the role would remove it.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable
from typing import Any

Json = dict[str, Any]

# By key of agent.toml.
VARIABLES = {
    "api_addr": "swarm_agent_api_addr",
    "engine_socket": "swarm_engine_socket",
    "feature_level": "swarm_agent_feature_level",
    "forward_ipv6": "swarm_agent_forward_ipv6",
    "front_door_port": "swarm_agent_join_port",
    "generic_resources": "swarm_agent_generic_resources",
    "guest": "swarm_engine_guest",
    "image_cleanup_threshold": "swarm_agent_image_cleanup_threshold",
    "join_port": "swarm_agent_join_port",
    "log_format": "swarm_agent_log_format",
    "log_level": "swarm_agent_log_level",
    "metrics_addr": "swarm_agent_metrics_addr",
    "obey_firewall": "swarm_agent_obey_firewall",
    "raft_port": "swarm_agent_raft_port",
    "rpc_port": "swarm_agent_rpc_port",
    "skip_entries": "swarm_agent_skip_entries",
    "source_guard": "swarm_source_guard",
    "ssh_account": "swarm_agent_ssh_account",
    "timing": "swarm_agent_timing",
    "volume_port": "swarm_agent_volume_port",
    "wireguard_port": "swarm_agent_wireguard_port",
}
_FIXED = {
    "expect_live_restore": False,  # it follows from swarm_engine_settings
    "follow_address": False,  # see ``fixed_address``
    "socket": "/run/swarm-agent/docker.sock",
    "volume_pool": "/var/lib/swarm-volumes",
}
_UNIT_KEYS: dict[str, tuple[str, object]] = {
    "SWARM_AGENT_FOLLOW_ADDRESS=false": ("follow_address", False),
    "SWARM_AGENT_TASK_SOCKET=engine": ("task_socket", "engine"),
}
_SUPERSEDED_BY = {
    "swarm_agent_join_port": ("swarm_agent_front_door_port",),
    "swarm_agent_volume_pool_device": ("swarm_agent_volume_pool_size",),
    "swarm_agent_volume_pool_size": ("swarm_agent_volume_pool_device",),
    "swarm_engine_version": ("swarm_engine_packages_dir",),
}
_ADDRESSES = ("swarm_advertise_addr", "swarm_data_path_addr")


def derive(host: Json, declared: set[str]) -> Json:
    """Return the result of ``swarm_installed_info``. Raises ValueError if a setting would be lost."""
    record = _parse(json.loads, host["engine_record"], "/etc/swarm-agent/engine-before.json")
    variables = {
        **_derive_agent(host),
        **_derive_engine(host, record),
        **_derive_repository(host),
    }
    certificates = [
        {"name": name, "content": content}
        for name, content in sorted(host["registry_certificates"].items())
        if f"/etc/docker/certs.d/{name}/ca.crt" in record.get("files", ())
    ]
    return {
        "variables": {
            name: value
            for name, value in variables.items()
            if declared.isdisjoint((name, *_SUPERSEDED_BY.get(name, ())))
        },
        "registry_certificates": [] if "swarm_engine_registries" in declared else certificates,
        "keep_api_certificates": bool(variables.get("swarm_agent_api_addr"))
        and "swarm_agent_api_certificates" not in declared,
        "fixed_address": _read_config(host).get("follow_address") is False
        and not declared.issuperset(_ADDRESSES),
    }


def _parse(loads: Callable[[str], Any], text: str, path: str) -> Json:
    try:
        return dict(loads(text)) if text.strip() else {}
    except (TypeError, ValueError) as error:
        raise ValueError(f"{path} is invalid ({error})") from None


def _read_config(host: Json) -> Json:
    """Return the keys of agent.toml, with those that an installed unit still sets as variables."""
    config = _parse(tomllib.loads, host["config"], "/etc/swarm-agent/agent.toml")
    return {key: value for line, (key, value) in _UNIT_KEYS.items() if line in host["unit"]} | config


def _derive_agent(host: Json) -> Json:
    config = _read_config(host)
    if not config:
        return {}
    config.pop("advertise_addr", None)  # the template keeps it by itself
    socket = _derive_socket(host, config)
    if socket == "own" and config.get("task_socket") == "engine" and not config.get("guest"):
        del config["task_socket"]  # it follows from swarm_agent_socket
    unknown = [key for key, value in config.items() if key not in VARIABLES and _FIXED.get(key) != value]
    if unknown:
        raise ValueError(f"/etc/swarm-agent/agent.toml sets {', '.join(unknown)}, which no variable can set")
    if config.get("engine_socket") in ("/var/run/docker.sock", "/run/docker-engine.sock"):
        del config["engine_socket"]  # it follows from swarm_agent_socket
    found = {VARIABLES[key]: value for key, value in config.items() if key in VARIABLES}
    found["swarm_agent_socket"] = socket
    if config.get("volume_port"):  # otherwise a backup target may imply it
        found["swarm_agent_volumes"] = True
    if "# The inventory keeps Docker's bypass" in host["unit"]:
        found.setdefault("swarm_agent_obey_firewall", False)
    if host["selinux"] and host["unit"]:
        found["swarm_agent_selinux_policy"] = "SELinuxContext=" in host["unit"]
    return found | (_derive_pool(host) if "volume_pool" in config else {})


def _derive_socket(host: Json, config: Json) -> str:
    if host["socket_unit"]:
        return "replace"
    if config.get("task_socket") == "engine":
        return "own"
    return "context" if host["sets_docker_host"] or _FIXED["socket"] in host["context"] else "own"


def _derive_pool(host: Json) -> Json:
    if host["pool_bytes"]:
        return {"swarm_agent_volume_pool_size": f"{host['pool_bytes'] >> 20}M"}
    if not host["pool_device"]:
        raise ValueError(f"the volume pool {_FIXED['volume_pool']} is neither mounted nor in /etc/fstab")
    return {"swarm_agent_volume_pool_device": host["pool_device"]}


def _derive_engine(host: Json, record: Json) -> Json:
    """Return the role's keys of daemon.json. A key that somebody has changed since is theirs, and stays."""
    present = _parse(json.loads, host["daemon_json"], "/etc/docker/daemon.json")
    notes = record.get("settings", {})
    settings = {key: value for key, value in present.items() if key in notes and notes[key]["set"] == value}
    settings.pop("live-restore", None)
    if host["config"] and present.get("live-restore") is False and "guest = true" not in host["config"]:
        settings["live-restore"] = False
    return {"swarm_engine_settings": settings}


def _derive_repository(host: Json) -> Json:
    text = host["repository"]
    url = re.search(r"(?m)^URIs: (\S+)/\w+$|^baseurl=(\S+)/\w+/[^/]+/\$basearch/stable$", text)
    if not url:
        return {}
    version = re.search(r"(?:Pin: version 5:|,docker-ce-)(\d+(?:\.\d+)*)", text)
    return {
        "swarm_engine_repository_url": url[1] or url[2],
        "swarm_engine_repository_key_sha256": host["repository_key"],
        "swarm_engine_version": version[1] if version else "",
    }
