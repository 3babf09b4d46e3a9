# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: check options as they were typed, before Ansible converts them.

The spelling of a number is lost by then, so a value that YAML may have changed causes only a warning.
No message repeats a text, which may be secret.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ansible.module_utils.common.validation import check_type_dict
from ansible_collections.swarm.cluster.plugins.module_utils._units import (
    warn_about_value,
    warn_if_unquoted,
)

Json = dict[str, Any]

_WORD_LISTS = ("args", "argv", "entrypoint")
_SECRET_TEXT = ("data", "password", "stdin")
_NAMES = ("name", "user", "username", "groups", "hostname", "filename", "secret_name", "config_name")
_EXAMPLES = {
    "publish": "{published_port: 8080, target_port: 80}",
    "secrets": "{secret_name: NAME}",
    "configs": "{config_name: NAME, filename: /etc/app.conf}",
    "mounts": "{source: data, target: /data}",
    "ipam_config": "{subnet: 10.1.0.0/24}",
}
_BASE = 60  # of YAML's numbers with a colon
_USUAL_LOW_PORTS = (21, 22, 25, 53)
_USUAL_USERS = (range(1100), range(65532, 65535))


def remove_short_forms(given: Json, spec: Mapping[str, Json]) -> tuple[Json, list[str]]:
    """Return the options without lists of Compose's short forms, and an error for each of those.

    Ansible would refuse them too, but without the option's name or the right form.
    """
    errors = {}
    for name in (name for name in _EXAMPLES if name in spec and given.get(name) is not None):
        value = given[name]
        items = value.split(",") if isinstance(value, str) else value if isinstance(value, list) else [value]
        if not all(map(_is_mapping, items)):
            errors[name] = f"{name}: must be a list of mappings; write it like [{_EXAMPLES[name]}]"
    return {name: value for name, value in given.items() if name not in errors}, list(errors.values())


def _is_mapping(value: Any) -> bool:
    try:
        check_type_dict(value)
    except (TypeError, ValueError):
        return False
    return True


def warn_about_options(given: Mapping[str, Any], spec: Mapping[str, Json], prefix: str = "") -> None:
    """Warn about each option or suboption that may have another value than its author meant."""
    for name, option in spec.items():
        value, path = given.get(name), prefix + name
        if "options" not in option:
            _warn_about_option(name, value, path)
        elif isinstance(value, dict):
            warn_about_options(value, option["options"], f"{path}.")
        elif isinstance(value, list):
            for index, item in enumerate(value):
                if isinstance(item, dict):
                    warn_about_options(item, option["options"], f"{path}[{index}].")


def _warn_about_option(name: str, value: Any, path: str) -> None:
    if name in _SECRET_TEXT and isinstance(value, (dict, list)):
        problem = "a mapping or list would be converted to Python's notation, which is not JSON"
        warn_about_value(path, f"convert the value with to_json or to_yaml: {problem}")
    elif name in (*_WORD_LISTS, *_SECRET_TEXT, *_NAMES):
        warn_if_unquoted(value, path, (bool, float))
    if name in _WORD_LISTS and isinstance(value, str) and "," in value:
        warn_about_value(path, 'write a list, such as ["--queues=a,b"]: Ansible splits text at each comma')
    elif name in _SECRET_TEXT and _is_integer(value):
        warn_about_value(path, "put the value in quotes: YAML reads it as a number, so 012 becomes 10")
    elif name == "user":
        warn_about_user(value, path)
    elif name in ("mode", "tmpfs_mode") and _is_integer(value) and _lacks_leading_zero(value):
        problem = f"without a leading 0, {value} is decimal and gives the permissions 0{value:o}"
        warn_about_value(path, f'put the value in quotes, as in "0440": {problem}')


def warn_about_user(value: Any, path: str) -> None:
    """A usual id, such as 1000, is far more likely than the ``16:40`` that gives the same number."""
    if not _is_integer(value) or value < _BASE:
        return
    user, group = divmod(value, _BASE)
    if user == group or not any(value in usual for usual in _USUAL_USERS):
        warn_about_value(path, "put the value in quotes: YAML reads it as a number, so 33:33 becomes 2013")


def warn_about_ports(ports: Any, path: str) -> None:
    """Warn about each of Compose's ports that is the number which YAML makes of a usual ``22:22``."""
    for index, port in enumerate(ports if isinstance(ports, list) else ()):
        if _is_integer(port) and port >= _BASE and port % _BASE in _USUAL_LOW_PORTS:
            problem = f"YAML reads {port // _BASE}:{port % _BASE} as the number {port}"
            warn_about_value(f"{path}[{index}]", f"put the value in quotes: {problem}")


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _lacks_leading_zero(mode: int) -> bool:
    """Whether the decimal digits are usual permissions. Read as bits, none of these numbers is."""
    return mode in (400, 440, 444, 500) or 540 <= mode <= 777 or 1700 <= mode <= 1777
