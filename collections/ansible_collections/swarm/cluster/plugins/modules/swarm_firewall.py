#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Open the swarm's ports to its members in ufw and firewalld."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_firewall
short_description: (Internal) Open the swarm's ports to its members in ufw and firewalld
version_added: 0.5.0
description:
  - Adds rules to a firewall that is active. It never enables or reloads one, and never changes other rules.
  - Its rules have the comment C(swarm-agent) in ufw. In firewalld they are rich rules of priority 2377,
    in the zone that handles the source, both in the runtime and in the permanent configuration.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  state:
    description: V(absent) removes all rules of this module, also from a firewall that is not active.
    type: str
    choices: [present, absent]
    default: present
  sources:
    description: The IPv4 addresses of the members.
    type: list
    elements: str
    default: []
  ports:
    description: The ports, such as V(2377/tcp).
    type: list
    elements: str
    default: []
  exclusive:
    description: Remove this module's rules for other sources.
    type: bool
    default: false
  add_only:
    description: With V(present), remove no rule for members.
    type: bool
    default: false
    version_added: 0.9.0
  public_ports:
    description:
      - All ports that this module opens to every address, such as V(443/tcp). Unchanged if omitted.
      - In firewalld they are opened in the zone of the default route's interface.
    type: list
    elements: str
    version_added: 0.6.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Open the join port to one host
  swarm.cluster.swarm_firewall:
    sources: [192.0.2.12]
    ports: [2377/tcp]
"""

RETURN = r"""
added:
  description: The rules that were added, or would be.
  returned: success
  type: list
  elements: str
removed:
  description: The rules that were removed, or would be.
  returned: success
  type: list
  elements: str
"""

import ipaddress
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.port_probe.routes import (
    find_route,
    list_addresses,
    read_routes,
)

COMMENT = "swarm-agent"
# Rich rules have no comment. A positive priority also puts them after the user's rules.
PRIORITY = 2377
TIMEOUT_S = 120
RULES_PER_COMMAND = 100
# ufw replaces a rule that differs from a new one only in its action, so all actions count as present.
UFW_ACTION = r"^ufw (?:allow|deny|reject|limit)(?: log| log-all)?"
UFW_RULE = re.compile(
    rf"{UFW_ACTION} from (\S+) to any port ([\d,]+) proto (tcp|udp)(?: comment '(.*)')?$", re.MULTILINE
)
UFW_PUBLIC_RULE = re.compile(rf"{UFW_ACTION} ()([\d,]+)/(tcp|udp)(?: comment '(.*)')?$", re.MULTILINE)
ANYONE = ""  # the source of a public port's rule
OUTSIDE = "192.0.2.1"  # reserved for documentation, so only the default route matches it
RICH_RULE = re.compile(
    rf'rule priority="{PRIORITY}" (?:family="ipv4" source address="(\S+)" )?'
    r'port port="(\d+)" protocol="(tcp|udp)" accept'
)


class FirewallRule(NamedTuple):
    source: str
    ports: str
    protocol: str
    zone: str = ""


class FirewallChange(NamedTuple):
    """A command, and the rules that it adds or removes."""

    adds: bool
    rules: list[str]
    command: list[str]


def run(*command: str, check: bool = True) -> str:
    environment = {**os.environ, "LC_ALL": "C"}
    done = subprocess.run(  # pylint: disable=ansible-bad-function
        command, capture_output=True, text=True, timeout=TIMEOUT_S, env=environment, check=False
    )
    if check and done.returncode:
        raise OSError(f"{' '.join(command)[:200]} failed: {(done.stderr or done.stdout).strip()}")
    return done.stdout


def find_obsolete(
    ours: set[FirewallRule], desired: set[FirewallRule], params: dict[str, Any]
) -> list[FirewallRule]:
    everything = params["exclusive"] or params["state"] == "absent"

    def is_managed(source: str) -> bool:
        if source == ANYONE:
            return params["public_ports"] is not None or params["state"] == "absent"
        if params["add_only"] and params["state"] == "present":
            return False
        return everything or source in params["sources"]

    return sorted(rule for rule in ours - desired if is_managed(rule.source))


def list_openings(params: dict[str, Any]) -> dict[str, list[str]]:
    """Return the desired ports by source."""
    openings = dict.fromkeys(params["sources"], params["ports"])
    if params["public_ports"] and params["state"] == "present":
        openings[ANYONE] = params["public_ports"]
    return openings


def plan_ufw(params: dict[str, Any]) -> Iterator[FirewallChange]:
    if not shutil.which("ufw"):
        return
    if params["state"] == "present" and "Status: active" not in run("ufw", "status"):
        return
    # Without working iptables, ufw fails at everything and has no rule in force.
    added = run("ufw", "show", "added", check=params["state"] == "present")
    listed = UFW_RULE.findall(added) + UFW_PUBLIC_RULE.findall(added)
    present = {FirewallRule(*fields[:3]): fields[3] for fields in listed}
    desired = set()
    for source, ports in list_openings(params).items():
        for protocol in ("tcp", "udp"):
            if numbers := sorted({int(port.partition("/")[0]) for port in ports if port.endswith(protocol)}):
                desired.add(FirewallRule(source, ",".join(map(str, numbers)), protocol))
    ours = {rule for rule, comment in present.items() if comment == COMMENT}
    for adds, rules in (
        (True, sorted(desired - set(present))),
        (False, find_obsolete(ours, desired, params)),
    ):
        for rule in rules:
            text = f"allow from {rule.source} to any port {rule.ports} proto {rule.protocol}"
            if rule.source == ANYONE:
                text = f"allow {rule.ports}/{rule.protocol}"
            words = [*text.split(), "comment", COMMENT] if adds else ["delete", *text.split()]
            yield FirewallChange(adds, [f"ufw {text}"], ["ufw", *words])


def parse_zones(text: str) -> dict[str, str]:
    """Split the output of ``--list-all-zones``."""
    return dict(re.findall(r"^(\S+).*\n((?:[ \t].*\n?)*)", text, re.MULTILINE))


def find_zone(source: str, zones: dict[str, str], routes: list[list[str]], default: str) -> str:
    """Return the zone that handles packets from an address: by source, else by interface."""

    def list_field(zone: str, name: str) -> list[str]:
        return " ".join(re.findall(rf"^ *{name}:(.*)", zones[zone], re.MULTILINE)).split()

    address, interface = ipaddress.IPv4Address(source), find_route(routes, source)[1]
    for zone in sorted(zones):
        networks = [one for one in list_field(zone, "sources") if re.fullmatch(r"[\d./]+", one)]
        if any(address in ipaddress.IPv4Network(network, strict=False) for network in networks):
            return zone
    return next((zone for zone in zones if interface in list_field(zone, "interfaces")), default)


def plan_firewalld(params: dict[str, Any]) -> Iterator[FirewallChange]:
    if not shutil.which("firewall-cmd"):
        return
    desired: set[FirewallRule] = set()
    if run("firewall-cmd", "--state", check=False).strip() == "running":
        programs = [["firewall-cmd"], ["firewall-cmd", "--permanent"]]
    else:
        programs = [["firewall-offline-cmd"]] if params["state"] == "absent" else []
    for program in programs:
        # A stopped firewalld that does not work must not stop a reset.
        zones = parse_zones(run(*program, "--list-all-zones", check=program != ["firewall-offline-cmd"]))
        if program == ["firewall-cmd"] and list_openings(params):
            routes, default = read_routes(), run(*program, "--get-default-zone").strip()
            for source, ports in list_openings(params).items():
                zone = find_zone(source or OUTSIDE, zones, routes, default)
                desired |= {FirewallRule._make((source, *port.split("/"), zone)) for port in ports}
        ours = {
            FirewallRule._make((*rule, zone)) for zone in zones for rule in RICH_RULE.findall(zones[zone])
        }
        yield from batch_rich_rules(program, sorted(desired - ours), adds=True)
        yield from batch_rich_rules(program, find_obsolete(ours, desired, params), adds=False)


def batch_rich_rules(
    program: list[str], rules: list[FirewallRule], *, adds: bool
) -> Iterator[FirewallChange]:
    option = "--add-rich-rule" if adds else "--remove-rich-rule"
    for zone in sorted({rule.zone for rule in rules}):
        texts = [
            f'rule priority="{PRIORITY}" '
            + (f'family="ipv4" source address="{rule.source}" ' if rule.source else "")
            + f'port port="{rule.ports}" protocol="{rule.protocol}" accept'
            for rule in rules
            if rule.zone == zone
        ]
        for first in range(0, len(texts), RULES_PER_COMMAND):
            batch = texts[first : first + RULES_PER_COMMAND]
            command = [*program, f"--zone={zone}", *(f"{option}={text}" for text in batch)]
            yield FirewallChange(adds, [f"firewalld {zone} {text}" for text in batch], command)


def validate(params: dict[str, Any]) -> dict[str, Any]:
    """Return the parameters without the host's own addresses. Raises ValueError."""
    for port in (*params["ports"], *(params["public_ports"] or ())):
        if not re.fullmatch(r"[1-9]\d{0,4}/(tcp|udp)", port) or int(port.partition("/")[0]) >= 1 << 16:
            raise ValueError(f"{port!r} is not a port such as 2377/tcp")
    sources = {str(ipaddress.IPv4Address(source)) for source in params["sources"]}
    own = set(list_addresses().values())
    return {**params, "sources": sources - own if params["state"] == "present" else set()}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            "state": {"choices": ["present", "absent"], "default": "present"},
            "sources": {"type": "list", "elements": "str", "default": []},
            "ports": {"type": "list", "elements": "str", "default": []},
            "exclusive": {"type": "bool", "default": False},
            "add_only": {"type": "bool", "default": False},
            "public_ports": {"type": "list", "elements": "str"},
        },
        supports_check_mode=True,
    )
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    try:
        params = validate(module.params)
        changes = [*plan_ufw(params), *plan_firewalld(params)]
        for change in () if module.check_mode else changes:
            run(*change.command)
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        module.fail_json(msg=f"cannot change the firewall's rules: {error}")
    added, removed = (
        sorted({rule for change in changes if change.adds == adds for rule in change.rules})
        for adds in (True, False)
    )
    diff = {
        "before": "".join(f"{rule}\n" for rule in removed),
        "after": "".join(f"{rule}\n" for rule in added),
    }
    module.exit_json(changed=bool(changes), added=added, removed=removed, diff=diff)


if __name__ == "__main__":
    main()
