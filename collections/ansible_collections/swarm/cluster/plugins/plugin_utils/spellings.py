"""Warn about a variable whose number YAML has changed, by finding its spelling in the run's files."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml
from ansible_collections.swarm.cluster.plugins.module_utils._typed_values import warn_about_value

_MAPPINGS = ("env", "environment", "labels", "container_labels")
_VARIABLES = ("group_vars", "host_vars", "vars", "defaults")
_ODD_NUMBER = r"[-+]?(?:0[0-9a-fA-Fx_]+|[1-9]\d*(?:[:_]\d+)+)"


def warn_about_numbers(arguments: Mapping[str, Any], task_path: str, folders: Iterable[Path] = ()) -> None:
    """``task_path``: the file and the line, as the task's ``get_path`` returns them.

    ``folders``: those whose variables are searched too, as of the playbook, the inventory or a role.
    """
    if not (numbers := list(_list_numbers(arguments, ""))):
        return
    files = (path for folder in folders for name in _VARIABLES for path in (folder / name).rglob("*"))
    text = "\n".join(map(_read_text, [Path(task_path.rpartition(":")[0]), *files]))
    for path, key, value in numbers:
        pattern = rf"(?<![\w.-]){re.escape(key)}[\"']?: +({_ODD_NUMBER})(?= *(?:[,}}#]|$))"
        if any(_read(one) == value for one in re.findall(pattern, text, re.MULTILINE)):
            warn_about_value(path, "put the value in quotes: YAML reads it as a number, so 022 becomes 18")


def _read_text(path: Path) -> str:
    """Return "" for what is no text file. An ad hoc task has none."""
    with contextlib.suppress(OSError, ValueError):
        return path.read_text(encoding="utf-8") if path.is_file() else ""
    return ""


def _read(spelling: str) -> object:
    with contextlib.suppress(ValueError):
        return yaml.safe_load(spelling)
    return None


def _list_numbers(value: Any, path: str, *, is_text: bool = False) -> Iterator[tuple[str, str, int]]:
    """Yield the path, the key and the value of each integer that becomes text."""
    if isinstance(value, list):
        for index, inner in enumerate(value):
            yield from _list_numbers(inner, f"{path}[{index}]")
    for key, inner in value.items() if isinstance(value, Mapping) else ():
        inner_path = f"{path}.{key}".removeprefix(".")
        if is_text and isinstance(inner, int) and not isinstance(inner, bool):
            yield inner_path, str(key), inner
        else:
            yield from _list_numbers(inner, inner_path, is_text=key in _MAPPINGS)
