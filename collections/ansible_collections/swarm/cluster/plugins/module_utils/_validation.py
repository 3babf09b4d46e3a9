# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: validate the options of a declaring task, or of an entry of the lists."""

from __future__ import annotations

from collections.abc import Iterator
from difflib import get_close_matches
from typing import Any

from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.module_utils.common.validation import check_type_dict
from ansible.module_utils.errors import UnsupportedError
from ansible_collections.swarm.cluster.plugins.module_utils import _community_options, _typed_values

Json = dict[str, Any]
_FROM_COMPOSE = {"ports": "publish", "environment": "env", "volumes": "mounts", "restart": "restart_config"}


def validate(
    given: Json, validator: ArgumentSpecValidator, foreign: Json
) -> tuple[Json, list[str], frozenset[str]]:
    """Return the converted options, the errors, and the secret values, which an error may quote.

    ``foreign``: the module's table in ``_community_options``.
    """
    spec = validator.argument_spec
    given, errors = _community_options.translate(given, foreign)
    given, misfits = _typed_values.remove_misfits(given, spec)
    checked = validator.validate(given)
    errors += [*misfits, *(_describe_error(error, given, spec) for error in checked.errors.errors)]
    return checked.validated_parameters, errors, frozenset(list_secrets(checked.validated_parameters, spec))


def keep_paths(spec: Json) -> Json:
    """Return the spec with paths as texts, because the host has to expand them."""
    return {
        name: {
            key: "str" if key in ("type", "elements") and one == "path" else one
            for key, one in option.items()
        }
        for name, option in spec.items()
    }


def list_secrets(given: Any, spec: Json) -> Iterator[str]:
    """Yield the values of the options and suboptions with ``no_log``."""
    for name, option in spec.items() if isinstance(given, dict) else ():
        if option.get("no_log"):
            yield from _list_texts(given.get(name))
        elif "options" in option and _typed_values.is_mapping(given.get(name)):
            yield from list_secrets(check_type_dict(given[name]), option["options"])


def _list_texts(value: Any) -> Iterator[str]:
    if isinstance(value, (dict, list)):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _list_texts(inner)
    elif value not in (None, "") and not isinstance(value, bool):
        yield str(value)


def _describe_error(error: Any, item: Json, spec: Json) -> str:
    """Suggest an option instead of listing all, as Ansible does."""
    if not isinstance(error, UnsupportedError):
        return str(error.msg)
    known = {*spec, *(alias for one in spec.values() for alias in one.get("aliases", ()))}
    safe = spec.keys() - {"force", "prune", "recreate"}  # these can remove objects with their data
    problems = []
    for name in sorted(map(str, item.keys() - known)):
        near = [_FROM_COMPOSE[name]] if _FROM_COMPOSE.get(name) in spec else get_close_matches(name, safe, 1)
        problems.append(f"unsupported option {name}" + (f": did you mean {near[0]}?" if near else ""))
    return "; ".join(problems) or f"unsupported option {error.msg}"
