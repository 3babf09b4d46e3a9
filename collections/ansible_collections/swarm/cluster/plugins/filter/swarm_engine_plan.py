# SPDX-License-Identifier: Apache-2.0
"""Decide what the running Docker Engine needs, so that it has the settings of daemon.json.

The decision depends on what the engine's process has applied, not on what has changed in this run. So an
interrupted run is continued.

1. An engine that does not run, or in guest mode, is neither reloaded nor restarted.
2. It is reloaded if its settings differ from the file's or are unknown, or if the file has changed.
3. It is restarted if its settings are unknown, or a key was removed, or a changed key is not reloadable.
4. It is also restarted to repair the addresses that a reload blanks.
5. The reload turns live-restore on for the restart. A new host without containers needs only the restart.
"""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_engine_plan
short_description: (Internal) Decide whether the Docker Engine needs a reload, a restart or IP forwarding
version_added: 0.12.0
description:
  - Compares the desired settings with those that the engine has applied, without a call to the host.
  - Internal to this collection's roles.
positional: settings, guest, forward_policy
options:
  _input:
    description: The fact C(cluster_host).
    type: dict
    required: true
  settings:
    description: All settings that C(daemon.json) has once the role has written it.
    type: dict
    required: true
  guest:
    description: Whether the engine must stay as it is.
    type: bool
    default: false
  forward_policy:
    description: The value of C(swarm_engine_forward_policy).
    type: str
    choices: [auto, drop, accept]
    default: auto
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
plan: "{{ ansible_facts.cluster_host | swarm.cluster.swarm_engine_plan({'live-restore': true}) }}"
"""

RETURN = r"""
_value:
  description: The plan. The class C(EnginePlan) describes its keys.
  type: dict
"""

from collections.abc import Mapping
from typing import Any, TypedDict

from ansible.errors import AnsibleFilterError

Json = Mapping[str, Any]
# The keys that the engine applies on a reload, if they are present.
RELOADABLE = (
    "debug",
    "insecure-registries",
    "labels",
    "live-restore",
    "max-concurrent-downloads",
    "max-concurrent-uploads",
    "registry-mirrors",
    "shutdown-timeout",
)
ADDRESS_KEYS = ("dns", "host-gateway-ip", "host-gateway-ips")
BACKEND = "firewall-backend"
DEFAULT_ROOT = "/var/lib/docker"
SNAPSHOTTER = "containerd-snapshotter"
SYSCTLS = {"ipv4": "ipv4/ip_forward", "ipv6": "ipv6/conf/all/forwarding"}


class EnginePlan(TypedDict):
    """What the role does to the engine, and what it refuses or warns about."""

    reload: bool
    restart: bool
    reloadable: list[str]  # the keys that count as applied after the reload
    is_unused: bool  # the host is new and has no containers, so a restart interrupts nothing
    switching: list[str]  # the settings with which the restart would lose track of running containers
    store_is_elsewhere: bool  # the containerd store ignores the data-root that is set
    forwarding: list[str]  # the paths below /proc/sys/net that must be 1 before the engine starts
    dropping: list[str]  # the address families in which packets are forwarded only for containers
    forwarding_state: str  # for swarm_files, the state of the file that turns forwarding on
    dropping_state: str  # and that of the file with the rules


def plan_engine(host: Json, settings: Json, guest: bool = False, forward_policy: str = "auto") -> EnginePlan:
    """Return the plan for a host with these facts, whose daemon.json will have ``settings``."""
    engine, stored = host["engine"], host["daemon_json"]["settings"]
    taken_up = None if guest else engine["taken_up"]
    applied = taken_up["settings"] if taken_up else None
    differing = _list_differing(applied or {}, settings)
    reload = restart = repair = False
    if taken_up:
        reload = applied is None or bool(differing) or not taken_up["current"]
        repair = _needs_repair(engine, settings, reload=reload)
        restart = applied is None or repair or not differing <= settings.keys() & RELOADABLE
    is_unused = engine.get("containers") == 0 and not host["units"]["swarm-agent.service"]["there"]
    families = _list_forwarded_families(settings)
    dropping = _select_dropping(families, host, forward_policy)
    has_backend = not guest and BACKEND in {*settings, *stored, *differing}  # now, or until now
    return {
        "reload": reload and not (restart and is_unused),
        "restart": restart,
        # Without them in the record, a run that is interrupted before the repair restarts the next time.
        "reloadable": [] if repair else list(RELOADABLE),
        "is_unused": is_unused,
        "switching": _list_switching(engine, stored, settings) if restart and engine.get("running") else [],
        "store_is_elsewhere": bool(engine.get("containerd_store"))
        and settings.get("data-root", DEFAULT_ROOT) != DEFAULT_ROOT,
        "forwarding": [SYSCTLS[family] for family in families],
        "dropping": dropping,
        "forwarding_state": _choose_state(is_needed=bool(families), is_managed=has_backend),
        "dropping_state": _choose_state(is_needed=bool(dropping), is_managed=has_backend),
    }


def _list_differing(before: Json, after: Json) -> set[str]:
    return {key for key in {*before, *after} if before.get(key, ...) != after.get(key, ...)}


def _parse_major(engine: Json) -> int:
    major = engine.get("version", "").partition(".")[0]
    return int(major) if major.isdecimal() else 0


def _needs_repair(engine: Json, settings: Json, *, reload: bool) -> bool:
    """Return whether a reload has blanked the addresses in the engine's settings, or will.

    That happens from Engine 27 on, and CLI 29 then cannot parse /info. Only a restart repairs it, which needs
    live-restore to keep the containers.
    """
    has_live_restore = settings.get("live-restore", "live-restore" in engine.get("flags", ())) is True
    if _parse_major(engine) < 27 or not has_live_restore:
        return False
    has_addresses = bool(engine["pools"]) or any(key in settings for key in ADDRESS_KEYS)
    return bool(engine["pools_lost"]) or (reload and has_addresses)


def _list_switching(engine: Json, stored: Json, after: Json) -> list[str]:
    """Return the settings with which the engine would restart on other storage."""
    applied, major = engine["taken_up"]["settings"], _parse_major(engine)
    before = stored if applied is None else applied
    # Without a setting, even Engine 29 returns to any classic storage driver that the host has once used.
    was_stated = (before.get("features") or {}).get(SNAPSHOTTER) is True
    stated = (after.get("features") or {}).get(SNAPSHOTTER)
    store = engine["containerd_store"] and not was_stated if stated is None else stated
    if engine["containerd_store"]:
        is_driver_found = stated is True and engine["driver"] == "overlayfs"
    else:
        is_driver_found = engine["driver"] != "vfs"  # the only one that the engine does not look for
    is_driver_lost = before.get("storage-driver") and not after.get("storage-driver") and not is_driver_found
    is_moved = after.get("data-root", "") != before.get("data-root", "")
    switches = {
        f"features.{SNAPSHOTTER}": major >= 24 and store != engine["containerd_store"],
        "storage-driver": after.get("storage-driver", "") not in ("", engine["driver"]) or is_driver_lost,
        "data-root": (is_moved and after.get("data-root", DEFAULT_ROOT) != engine["root"])
        or (applied is None and engine["root_pending"]),
        "userns-remap": after.get("userns-remap", "") != before.get("userns-remap", ""),
    }
    return [name for name, is_switched in switches.items() if is_switched]


def _list_forwarded_families(settings: Json) -> list[str]:
    """Return the families whose forwarding the nftables backend needs for its start, but does not turn on.

    The iptables backend drops forwarded packets by default only if it has turned forwarding on itself.
    """
    if settings.get(BACKEND) != "nftables" or settings.get("ip-forward") is False:
        return []
    return ["ipv4", "ipv6"] if settings.get("ipv6") else ["ipv4"]


def _select_dropping(families: list[str], host: Json, policy: str) -> list[str]:
    dropped = {"auto": host.get("unrouted", ()), "drop": families, "accept": ()}
    if families and policy not in dropped:
        raise AnsibleFilterError(f"swarm_engine_forward_policy is {policy}: set it to auto, drop or accept")
    return [family for family in families if family in dropped[policy]]


def _choose_state(*, is_needed: bool, is_managed: bool) -> str:
    if not is_managed:
        return "not_empty"  # leaves a file as it is
    return "file" if is_needed else "absent"


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_engine_plan": plan_engine}
