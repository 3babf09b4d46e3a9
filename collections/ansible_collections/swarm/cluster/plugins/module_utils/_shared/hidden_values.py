# SPDX-License-Identifier: Apache-2.0
"""Hides the values of a spec in Docker's JSON that may be secret, and keeps its keys and lists. Pure.

1. Variables keep their names. Commands, health checks and the options of drivers are hidden whole.
2. So are labels that are declared as secret, or whose name suggests a credential.
3. Other texts lose the credentials of URLs, and options such as ``password=``.
4. In a comparison, a hidden value that differs becomes ``OLD`` or ``NEW``, and any other ``HIDDEN``.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

HIDDEN = "***"
OLD = "(old value)"
NEW = "(new value)"

_BACKUP = "swarm-agent.volume.backup."
_PER_VOLUME = f"{_BACKUP}per-volume"
# A test keeps these equal to the labels that objects/labels/declarations.py declares as secret.
SECRET_LABELS = ("swarm-agent.pre-start", f"{_BACKUP}command", f"{_BACKUP}restore-command", _PER_VOLUME)

_ONLY_NAMES = ("Constraints", "Labels.swarm-agent.secret-env")  # their KEY=TEXT is no credential
_SECRET_PATH = re.compile(
    r"ContainerSpec\.(?:Command|Args|Healthcheck\.Test)$"
    r"|(?:(?:LogDriver|DriverConfig)\.Options|DriverOpts)\."
    r"|Labels\.(?!swarm-agent\.|com\.docker\.).*(?i:pass|secret|token|auth|credential|key)"
)
_URL_CREDENTIALS = re.compile(
    r"(?<=://)[^/\s]{1,500}@"
    r"|(?<=://)[^/:\s]{0,100}:(?!\d+/)[^@\s]{1,200}@"  # a password with a slash, which is not a port
    r"|(?<=:)[^@:\s]{1,200}@(?=(?:tcp|unix)\()"  # as Go's MySQL driver takes them
)
_OPTION = re.compile(r"(pass(?:word|wd)?\d?|secret|token|key|signature|credential)=[^\s,&]+", re.IGNORECASE)
_INVALID_VARIABLE = re.compile(r"(invalid environment variable).*", re.DOTALL)
# The runtime quotes a whole command line that was given as the name of a program.
_PROGRAM = re.compile(r'exec: \\?"[^\s"]+ ')
_NOT_FOUND = re.compile(r": (?:executable file not found|no such file)")
_AFTER_NAME = re.compile(r"[^\w.-].*", re.DOTALL)


def hide_credentials(text: str, marker: str = HIDDEN) -> str:
    return _OPTION.sub(rf"\1={marker}", _URL_CREDENTIALS.sub(f"{marker}@", text))


def hide_in_error(text: str) -> str:
    """Hide what the engine's and the runtime's errors quote of a spec."""
    if not text:  # as in nearly every status of a task
        return text
    program = _PROGRAM.search(text)
    if program and (cause := _NOT_FOUND.search(text, program.end())):
        text = f'{text[: program.end()]}{HIDDEN}"{text[cause.start() :]}'
    return _INVALID_VARIABLE.sub(r"\1", hide_credentials(text))


def hide_values(value: Any) -> Any:
    """Return a copy of a spec, or of an object that contains specs."""
    return _hide("", value, value, HIDDEN)


def hide_change(path: str, before: Any, after: Any) -> tuple[Any, Any]:
    """Return copies of both sides of a change. ``path`` is "" for whole specs."""
    return _hide(path, before, after, OLD), _hide(path, after, before, NEW)


def hide_fields(fields: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return copies of the API's changed fields, which have ``Path``, ``Before`` and ``After``."""
    hidden = []
    for field in fields:
        before, after = hide_change(field["Path"], field["Before"], field["After"])
        hidden.append({**field, "Before": before, "After": after})
    return hidden


def hide_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of an object's labels. Ours stay valid, so only ``SECRET_LABELS`` change among them."""
    return {
        name: value
        if name.startswith("swarm-agent") and name not in SECRET_LABELS
        else _hide(f"Labels.{name}", value, value, HIDDEN)
        for name, value in labels.items()
    }


def is_environment(path: str) -> bool:
    return path.endswith("ContainerSpec.Env")


def compare_variables(
    before: Iterable[str] | None, after: Iterable[str] | None
) -> list[tuple[str, str | None, str | None]]:
    """Return the name and both values of each variable that differs. None: it is absent, or has no value."""
    old, new = _parse_variables(before), _parse_variables(after)
    return [
        (name, old.get(name), new.get(name))
        for name in sorted({*old, *new})
        if name not in old or name not in new or old[name] != new[name]
    ]


def _parse_variables(entries: Iterable[str] | None) -> dict[str, str | None]:
    parts = (entry.partition("=") for entry in entries or ())
    return {
        name if equals else _hide_after_name(name): text if equals else None for name, equals, text in parts
    }


def _hide_after_name(entry: str) -> str:
    """An entry without an equals sign may be a mistyped one, such as ``PASSWORD:text``."""
    return _AFTER_NAME.sub(HIDDEN, entry)


def _hide(path: str, value: Any, other: Any, marker: str) -> Any:
    """``other``: the value at the same path on the other side of the comparison."""
    if value is None:
        return None
    if isinstance(value, dict):
        others = other if isinstance(other, dict) else {}
        return {key: _hide(f"{path}.{key}", one, others.get(key), marker) for key, one in value.items()}
    if isinstance(value, list):
        return _hide_list(path, value, other if isinstance(other, list) else [], marker)
    if (label := path.rpartition("Labels.")[2]) in SECRET_LABELS:
        return _hide_label(label, value, other, marker)
    if _SECRET_PATH.search(path):
        return HIDDEN if value == other else marker
    if not isinstance(value, str) or path.endswith(_ONLY_NAMES):
        return value
    is_only_difference = (
        isinstance(other, str) and value != other and hide_credentials(value) == hide_credentials(other)
    )
    return hide_credentials(value, marker if is_only_difference else HIDDEN)


def _hide_label(name: str, value: Any, other: Any, marker: str) -> str:
    """The settings of single volumes are values of backup labels, so only the secret ones are hidden."""
    volumes = _parse_volumes(value) if name == _PER_VOLUME else None
    if volumes is None:
        return HIDDEN if value == other else marker
    others = _parse_volumes(other) or {}
    for volume, settings in volumes.items():
        for key, text in settings.items():
            if _BACKUP + key in SECRET_LABELS:
                settings[key] = HIDDEN if text == others.get(volume, {}).get(key) else marker
    return json.dumps(volumes)


def _parse_volumes(value: Any) -> dict[str, dict[str, Any]] | None:
    try:
        found = json.loads(value)
    except (TypeError, ValueError, RecursionError):
        return None
    return found if isinstance(found, dict) and all(isinstance(one, dict) for one in found.values()) else None


def _hide_list(path: str, items: list[Any], others: list[Any], marker: str) -> list[Any]:
    if is_environment(path):
        unchanged = set(others)
        return [_hide_variable(entry, HIDDEN if entry in unchanged else marker) for entry in items]
    if items in ([], ["NONE"]):  # the latter disables a health check
        return list(items)
    if _SECRET_PATH.search(path):
        return [HIDDEN if items == others else marker]
    replaced = iter([one for one in others if one not in items])
    return [_hide(path, one, one if one in others else next(replaced, None), marker) for one in items]


def _hide_variable(entry: str, marker: str) -> str:
    name, equals, _value = entry.partition("=")
    return f"{name}={marker}" if equals else _hide_after_name(entry)
