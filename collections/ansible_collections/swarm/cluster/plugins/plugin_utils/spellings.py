# SPDX-License-Identifier: Apache-2.0
"""Refuse a number that becomes another text than the one in its YAML file, as ``022`` becomes ``18``.

Ansible has no public way to ask where a value was written. So the value's key is looked up in the run's
files, and so are the variables of a template there. A number that no file has is taken as it is.
No message repeats a value, which may be secret.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml
from ansible import context
from ansible.errors import AnsibleError
from ansible.plugins.action import normal
from ansible_collections.swarm.cluster.plugins.module_utils._typed_values import TEXT_OPTIONS
from ansible_collections.swarm.cluster.plugins.plugin_utils import workload_variables

Json = dict[str, Any]
_TEXT_KEYS = frozenset(
    (*TEXT_OPTIONS, "aliases", "content", "driver_opts", "image", "ports")
)  # and Compose's
_FOLDERS = ("group_vars", "host_vars", "vars", "defaults", "tasks")
_NUMBER_TAGS = ("tag:yaml.org,2002:int", "tag:yaml.org,2002:float")
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class SpellingAction(normal.ActionModule):
    """Runs the module of the same name, unless YAML has changed a value of its arguments."""

    reads_environment = False  # Ansible's keyword

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        keyword = {"environment": self._task.environment} if self.reads_environment else {}
        refusal = check_task(self._task, {**keyword, **self._task.args}, self._loader, task_vars or {})
        return refusal or dict(super().run(tmp, task_vars))


def check_task(task: Any, arguments: Mapping[str, Any], loader: Any, variables: Mapping[str, Any]) -> Json:
    """Return the result of a refused task, or {}."""
    changed = find_changed(arguments, _read_files(_list_files(task, variables), loader))
    problem = "YAML reads it as a number and changes it, as 022 becomes 18 and 1.10 becomes 1.1"
    errors = (f"{path}: put the value in quotes in {place}: {problem}" for path, place in changed.items())
    return {"failed": True, "msg": "; ".join(errors), "path": next(iter(changed))} if changed else {}


def find_changed(arguments: Mapping[str, Any], files: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the file and line of each changed number by its path. ``files``: names with their texts."""
    if not (numbers := list(_list_numbers(arguments))):
        return {}
    sources = _Sources(dict(files))
    places = ((path, sources.find_changed(key, value, set())) for path, key, value in numbers)
    return {path: place for path, place in places if place}


def _list_numbers(
    value: Any, path: str = "", keys: tuple[str, ...] = ()
) -> Iterator[tuple[str, str, int | float]]:
    """Yield the path, the key and the value of each number in a text option, or in its list or mapping."""
    if isinstance(value, Mapping):
        has_names = path.endswith(".services")  # of a Compose file, whose service may be named like an option
        for key, inner in value.items():
            own = (*keys, "" if has_names else str(key))
            yield from _list_numbers(inner, f"{path}.{key}".removeprefix("."), own)
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from _list_numbers(inner, f"{path}[{index}]", keys)
    elif isinstance(value, (int, float)) and not isinstance(value, bool) and _TEXT_KEYS & {*keys[-2:]}:
        yield path, keys[-1], value


class _Sources:
    """The texts of YAML files, by name. A file is parsed once a key may be in it."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = texts
        self._parsed: dict[str, dict[str, list[yaml.ScalarNode]]] = {}

    def find_changed(self, key: str, value: float, seen: set[str]) -> str:
        """Return where this key, or a variable of its template, has the value in another spelling; or ""."""
        seen.add(key)
        for name, node in self._list_scalars(key):
            if node.tag in _NUMBER_TAGS and node.value != str(value) == _convert(node.value):
                return f"{name}:{node.start_mark.line + 1}"
            for variable in re.findall(r"\w+", " ".join(re.findall(r"\{\{(.*?)\}\}", node.value))):
                if variable not in seen and (place := self.find_changed(variable, value, seen)):
                    return place
        return ""

    def _list_scalars(self, key: str) -> Iterator[tuple[str, yaml.ScalarNode]]:
        for name in (name for name, text in self._texts.items() if key in text):
            if name not in self._parsed:
                self._parsed[name] = _index_scalars(self._texts[name])
            yield from ((name, node) for node in self._parsed[name].get(key, ()))


def _convert(spelling: str) -> str:
    """Return the text that a number becomes."""
    try:
        return str(yaml.safe_load(spelling))
    except (ValueError, yaml.YAMLError):
        return ""


def _index_scalars(text: str) -> dict[str, list[yaml.ScalarNode]]:
    """Return the single values of a file, also those in lists, by their keys."""
    try:
        waiting = [("", yaml.compose(text, _LOADER))]
    except (ValueError, yaml.YAMLError):  # such as an inventory in INI's format
        return {}
    found: dict[str, list[yaml.ScalarNode]] = {}
    seen = set()  # an alias repeats a node
    while waiting:
        key, node = waiting.pop()
        if (key, id(node)) in seen:
            continue
        seen.add((key, id(node)))
        if isinstance(node, yaml.MappingNode):
            waiting += ((str(name.value), inner) for name, inner in node.value)
        elif isinstance(node, yaml.SequenceNode):
            waiting += ((key, inner) for inner in node.value)
        elif isinstance(node, yaml.ScalarNode):
            found.setdefault(key, []).append(node)
    return found


def _list_files(task: Any, variables: Mapping[str, Any]) -> Iterator[Path]:
    """Yield the files from which a task's values usually come."""
    folders = [*workload_variables.list_directories(variables), *map(Path, task.get_search_path())]
    extras = (one[1:] for one in context.CLIARGS.get("extra_vars") or () if one.startswith("@"))
    yield from (Path(one.get_path().rpartition(":")[0]) for one in (task, task.get_play()))
    yield from map(Path, (*extras, *variables.get("ansible_inventory_sources", ())))
    for folder in dict.fromkeys(folders):
        yield from (folder / one for one in task.get_play().get_vars_files() if isinstance(one, str))
        yield from folder.glob("*.y*ml")
        yield from (path for name in _FOLDERS for path in (folder / name).rglob("*"))


def _read_files(paths: Iterable[Path], loader: Any) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each file. Ansible's loader decrypts those of Vault."""
    for path in dict.fromkeys(one.absolute() for one in paths):
        try:
            text = path.read_text(encoding="utf-8") if path.is_file() else ""
            is_encrypted = text.startswith("$ANSIBLE_VAULT")
            yield str(path), str(loader.get_text_file_contents(str(path))) if is_encrypted else text
        except (AnsibleError, OSError, ValueError):  # the run cannot have used it either
            continue
