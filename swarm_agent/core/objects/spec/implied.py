"""Values in a task template that Docker shows although the client left them out.

Clients send back what they read. A revision id depends on whether these values are stated, so an update
keeps the stored form wherever the meaning is unchanged.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from swarm_agent.core.objects.spec.specs import FileTarget, Mount, RestartPolicy, TaskTemplate

FILE_MODE = 0o444
_IMPLIED: dict[type, dict[str, Any]] = {
    RestartPolicy: {"condition": "any", "max_attempts": 0},
    Mount: {"type": "bind"},
    FileTarget: {"mode": FILE_MODE},
}
_SECTIONS = ("restart_policy", "container_spec", "mounts", "secrets", "configs", "file")


def fill(template: TaskTemplate) -> TaskTemplate:
    """Return the template with all implied values stated."""
    return keep_stored(template, None)


def keep_stored(template: TaskTemplate, stored: TaskTemplate | None) -> TaskTemplate:
    """Return the template with each implied value in the form that ``stored`` has, or else stated."""
    result: TaskTemplate = _rewrite(template, stored)
    return result


def _rewrite(value: Any, stored: Any) -> Any:
    if isinstance(value, tuple):
        before = dict(enumerate(stored or ()))
        return tuple(_rewrite(item, before.get(index)) for index, item in enumerate(value))
    changes = {
        name: _rewrite(section, getattr(stored, name, None))
        for name in _SECTIONS
        if (section := getattr(value, name, None))
    }
    for name, default in _IMPLIED.get(type(value), {}).items():
        forms, old = (None, "", default), getattr(stored, name, default)
        if getattr(value, name) in forms:
            changes[name] = old if old in forms else default
    return replace(value, **changes) if changes else value
