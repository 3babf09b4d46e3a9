"""Finds the managers' addresses in an INI inventory.

Ansible would take a second to start, and would run the plugins and templates of a cloned repository. Only the
host, the user and the port are read here, so the inventory's options for ssh have no effect.

1. A group holds managers if it has a host whose ``swarm_managers_group`` names it. That variable may also be
   in ``group_vars`` or ``host_vars``, and may insert other variables, as in ``{{ env }}_managers``.
2. If there are several such groups, ``managers`` is chosen. Without it, the inventory is refused.
3. A host whose variable needs Jinja counts as having the default, with a warning.
4. A host whose ``swarm_node_state`` is ``absent`` or ``lost`` is left out.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import sys
from pathlib import Path

from swarm_agent.cli.client import Failed
from swarm_agent.cli.projects.ini_inventory import IniInventory, InventoryValue, Variables
from swarm_agent.cli.projects.project_file import FILE, parse_address, read_small_file
from swarm_agent.cli.terminal import plain

_VARIABLE = "swarm_managers_group"
_STATE = "swarm_node_state"
_DEFAULT = InventoryValue("managers", "")
_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")
_ADVICE = f"correct it, or list the managers in {FILE} with swarmctl use --force USER@HOST"
_SUFFIXES = ("", ".yml", ".yaml", ".json")


def list_managers(name: str) -> tuple[str, ...]:
    """Return the URLs of the managers, in their order. Raises Failed."""
    try:
        inventory = IniInventory(read_small_file(name), name)
        group = _choose_group(inventory, name)
        states = _read_variable(inventory, Path(name).parent, _STATE, InventoryValue("present", ""))
        hosts = [host for host in inventory.list_hosts(group) if states[host].text not in ("absent", "lost")]
        if not hosts:
            raise Failed(f"{name} has only managers whose {_STATE} is absent or lost")
        return tuple(_build_url(inventory, group, host) for host in hosts)
    except Failed as err:
        raise Failed(f"{plain(str(err))}: {_ADVICE}") from err


def _choose_group(inventory: IniInventory, name: str) -> str:
    """Return a group that has hosts. Raises Failed."""
    named = _read_variable(inventory, Path(name).parent, _VARIABLE, _DEFAULT)
    if unknown := next((value for value in named.values() if _is_template(value)), None):
        text = f"{unknown.place}: swarmctl cannot evaluate the template in {_VARIABLE}"
        print(f"warning: {plain(text)}, and assumes {_DEFAULT.text}", file=sys.stderr)
        named = {host: _DEFAULT if _is_template(value) else value for host, value in named.items()}
    wanted = {value.text: value for value in named.values()}
    groups = [one for one in wanted if any(named[host].text == one for host in inventory.list_hosts(one))]
    if _DEFAULT.text in groups:
        return _DEFAULT.text
    if len(groups) > 1:
        raise Failed(f"{name} has the managers of several swarms, in {' and '.join(groups)}")
    if not groups:
        value = next((one for one in wanted.values() if one.place), _DEFAULT)
        source = f", which {_VARIABLE} names at {value.place}" if value.place else ""
        hint = "" if value.place else " (swarmctl reads only inventories in the INI format)"
        raise Failed(f"{name} has no host under [{value.text}]{source}{hint}")
    return groups[0]


def _read_variable(inventory: IniInventory, folder: Path, name: str, default: InventoryValue) -> Variables:
    """Return each host's value of a variable."""
    read = functools.cache(read_variable_files)
    found = {}
    for host, own in inventory.host_variables.items():
        groups = inventory.list_groups(host)
        in_ini = [inventory.group_variables[group] for group in groups]
        of_groups = [file for group in groups for file in read(folder / "group_vars", group).items()]
        of_host = list(read(folder / "host_vars", host).items())
        is_in_files = any(name in text for _, text in (*of_groups, *of_host))
        variables: Variables = {}
        if is_in_files or any(name in layer for layer in (*in_ini, own)):  # only then is YAML parsed
            layers = [*in_ini, *(parse_variable_file(*file) for file in of_groups)]
            layers += [own, *(parse_variable_file(*file) for file in of_host)]
            variables = {key: value for layer in layers for key, value in layer.items()}
        found[host] = _insert_variables(variables.get(name, default), variables)
    return found


def _insert_variables(value: InventoryValue, variables: Variables) -> InventoryValue:
    text = _REFERENCE.sub(lambda one: variables[one[1]].text if one[1] in variables else one[0], value.text)
    return value._replace(text=text)


def _is_template(value: InventoryValue) -> bool:
    return "{{" in value.text or "{%" in value.text


def _build_url(inventory: IniInventory, managers: str, host: str) -> str:
    """Other groups than ``all`` and the managers' own leave the login to the user's SSH configuration."""
    counted = {"all", *inventory.list_descendants(managers)}
    groups = (inventory.group_variables[group] for group in inventory.list_groups(host) if group in counted)
    variables = {
        key: value for layer in (*groups, inventory.host_variables[host]) for key, value in layer.items()
    }
    address, place = variables.get("ansible_host", InventoryValue(host, inventory.host_places[host]))
    address = f"[{address}]" if ":" in address else address
    url = parse_address(address, f"{place}: the address of a manager")
    if (user := variables.get("ansible_user")) and user.text:
        address = f"{user.text}@{address}"
        url = parse_address(address, f"{user.place}: the login with this ansible_user")
    if (port := variables.get("ansible_port")) and port.text:
        url = parse_address(f"{address}:{port.text}", f"{port.place}: the login with this port")
    return url


def read_variable_files(folder: Path, name: str) -> dict[str, str]:
    """Return the readable ``group_vars`` or ``host_vars`` of a group or host by path, in Ansible's order."""
    paths = (folder / f"{name}{suffix}" for suffix in _SUFFIXES)
    found = None if "/" in name or name.startswith(".") else next(filter(os.path.exists, paths), None)
    if found is None:
        return {}
    inside = (one for one in found.rglob("[!.]*") if one.suffix in _SUFFIXES and one.name[-1] != "~")
    texts = {}
    for path in map(str, sorted(inside) if found.is_dir() else [found]):
        with contextlib.suppress(Failed):
            texts[path] = read_small_file(path)
    return texts


@functools.cache
def parse_variable_file(path: str, text: str) -> Variables:
    """Return the variables whose values are scalars. An encrypted or invalid file has none."""
    import yaml  # noqa: PLC0415 - slow to import, and few inventories need it

    from swarm_agent.stacks.compose.nodes import YAML_ERRORS  # noqa: PLC0415

    try:
        root = yaml.compose(text, yaml.BaseLoader)
    except YAML_ERRORS:
        return {}
    return {
        key.value: InventoryValue(value.value, f"{path}:{key.start_mark.line + 1}")
        for key, value in (root.value if isinstance(root, yaml.MappingNode) else ())
        if isinstance(key, yaml.ScalarNode) and isinstance(value, yaml.ScalarNode)
    }
