# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: check options as they were typed, before Ansible converts them.

A value whose type suggests that YAML has changed it causes a warning. The actions refuse a number whose file
shows that, with ``plugin_utils/spellings.py``.
No message repeats a text, which may be secret.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from ansible.module_utils.common.validation import check_type_dict
from ansible.module_utils.common.warnings import warn

Json = dict[str, Any]

_WORD_LISTS = ("args", "argv", "entrypoint")
# Their single values become text.
_FREE_TEXT = (
    *("env", "environment", "secret_variables", "labels", "container_labels", "sysctls", "hosts"),
    *("command", "test", "networks", "options", "driver_options", "preferences"),
)
_SECRET_TEXT = ("data", "password", "stdin")
_NAMES = ("name", "user", "username", "groups", "hostname", "filename", "secret_name", "config_name")
TEXT_OPTIONS = (*_WORD_LISTS, *_FREE_TEXT, *_SECRET_TEXT, *_NAMES)
_EXAMPLES = {
    "publish": "{published_port: 8080, target_port: 80}",
    "secrets": "{secret_name: NAME}",
    "configs": "{config_name: NAME, filename: /etc/app.conf}",
    "mounts": "{source: data, target: /data}",
    "ipam_config": "{subnet: 10.1.0.0/24}",
}
_MAPPING_EXAMPLES = {
    "healthcheck": "{test: [NONE]}",
    "limits": "{memory: 512M}",
    "reservations": "{memory: 64M}",
}
_MOST = 1 << 63  # of the API's numbers


def remove_misfits(given: Json, spec: Mapping[str, Json]) -> tuple[Json, list[str]]:
    """Return the options without those of a wrong shape, and an error for each of those.

    Ansible would fail without naming the option, or turn a mapping into text in Python's notation.
    """
    errors = {
        name: problem for name in spec for problem in _list_misfits(name, given.get(name), spec[name], name)
    }
    options = {name: value for name, value in given.items() if name not in errors}
    if isinstance(options.get("env"), str) and is_mapping(options["env"]):  # JSON, or A=1 B=2
        options["env"] = check_type_dict(options["env"])
    return options, list(errors.values())


def _list_misfits(name: str, value: Any, option: Mapping[str, Any], path: str) -> Iterator[str]:
    kind = option.get("type", "str")
    if value is None or kind == "raw" or name in _SECRET_TEXT:
        return
    if kind == "list":
        items = value.split(",") if isinstance(value, str) else value if isinstance(value, list) else [value]
        if name in _EXAMPLES and "options" in option and not all(map(is_mapping, items)):
            yield f"{path}: must be a list of mappings; write it like [{_EXAMPLES[name]}]"
            return
        element = {**option, "type": option.get("elements", "raw")}
        for index, item in enumerate(items):
            yield from _list_misfits("", item, element, f"{path}[{index}]")
    elif kind == "dict" and not is_mapping(value):
        example = _MAPPING_EXAMPLES.get(name)
        yield f"{path}: must be a mapping" + (f"; write it like {example}" if example else "")
    elif kind == "dict":
        for key, inner in option.get("options", {}).items():
            yield from _list_misfits(key, check_type_dict(value).get(key), inner, f"{path}.{key}")
    elif problem := _judge_single(value, kind):
        yield f"{path}: {problem}"


def _judge_single(value: Any, kind: str) -> str:
    if isinstance(value, (dict, list)):
        return f"must be a single value, not a {'mapping' if isinstance(value, dict) else 'list'}"
    if isinstance(value, str) and "\0" in value:
        return "must not contain a NUL character"
    if kind in ("int", "float"):
        try:
            is_usable = abs(float(value)) < _MOST
        except (OverflowError, TypeError, ValueError):
            is_usable = False
        if isinstance(value, bool) or not is_usable:
            return "must be a number of at most 18 digits"
    return ""


def is_mapping(value: Any) -> bool:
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
    elif name in _FREE_TEXT:
        warn_if_unquoted(value, path)
    if name in _WORD_LISTS and isinstance(value, str) and "," in value:
        warn_about_value(path, 'write a list, such as ["--queues=a,b"]: Ansible splits text at each comma')
    elif name in _SECRET_TEXT and _is_integer(value):
        warn_about_value(path, "put the value in quotes: YAML reads it as a number, so 012 becomes 10")
    elif name in ("mode", "tmpfs_mode") and _is_integer(value) and _lacks_leading_zero(value):
        problem = f"without a leading 0, {value} is decimal and gives the permissions 0{value:o}"
        warn_about_value(path, f'put the value in quotes, as in "0440": {problem}')


def warn_if_unquoted(value: Any, path: str, kinds: tuple[type, ...] = (float,)) -> None:
    """Warn about values, also in lists and mappings, that become text without their spelling."""
    if isinstance(value, dict):
        for key, inner in value.items():
            warn_if_unquoted(inner, f"{path}.{key}", kinds)
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            warn_if_unquoted(inner, f"{path}[{index}]", kinds)
    elif isinstance(value, kinds):
        change = (
            "a boolean, so yes becomes True" if isinstance(value, bool) else "a number, so 1.10 becomes 1.1"
        )
        warn_about_value(path, f"put the value in quotes: YAML reads it as {change}")


def warn_about_value(path: str, problem: str) -> None:
    warn(f"{path}: {problem}")


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _lacks_leading_zero(mode: int) -> bool:
    """Whether the decimal digits are usual permissions. Read as bits, none of these numbers is."""
    return mode in (400, 440, 444, 500) or 540 <= mode <= 777 or 1700 <= mode <= 1777
