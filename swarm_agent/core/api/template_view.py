"""A task template as Docker's JSON."""

from __future__ import annotations

from typing import Any

import msgspec

from swarm_agent.core.objects.spec import go_types, implied, name_servers
from swarm_agent.core.objects.spec.specs import TaskTemplate

# Fields that Go encodes even when they are empty. None of these values changes a revision id.
_ALWAYS: dict[str, dict[str, Any]] = {
    "ContainerSpec": {"Isolation": "default"},
    "Privileges": {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False},
    "SELinuxContext": {"User": "", "Role": "", "Type": "", "Level": ""},
    "Ulimits": {"Soft": 0, "Hard": 0},
    "Secrets": {},
    "Configs": {},
    "File": {"UID": "", "GID": ""},
}


def render_template(template: TaskTemplate) -> dict[str, Any]:
    template = implied.fill(template)
    shown: dict[str, Any] = go_types.hide_invalid(msgspec.to_builtins(name_servers.hide_invalid(template)))
    _add_empty_fields(shown)
    return shown


def _add_empty_fields(parent: dict[str, Any]) -> None:
    for name in _ALWAYS.keys() & parent.keys():
        for section in [parent[name]] if isinstance(parent[name], dict) else parent[name]:
            _add_empty_fields(section)
            for key, value in _ALWAYS[name].items():
                section.setdefault(key, value)
