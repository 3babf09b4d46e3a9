# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: send a module's options to the agent, which builds and compares the spec."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client, require_manager
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import RunClient
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]
_NOT_UNICODE = re.compile(r"[\ud800-\udfff]")


def select_options(params: Json, names: Iterable[str]) -> Json:
    """Return the stated ones of these options. Refuses a value that JSON cannot carry."""
    options = {name: params[name] for name in names if params.get(name) is not None}
    for name, value in options.items():
        _check_value(value, name)
    return options


def _check_value(value: Any, path: str) -> None:
    if isinstance(value, dict):
        for key, inner in value.items():
            _check_value(key, path)
            _check_value(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            _check_value(inner, f"{path}[{index}]")
    elif isinstance(value, str) and _NOT_UNICODE.search(value):
        raise Invalid(path, "is not UTF-8 text")
    elif isinstance(value, float) and not math.isfinite(value):
        raise Invalid(path, f"put the value in quotes: YAML reads it as {value}")


def ask(module: Any, client: Client, kind: str, body: Json, headers: Mapping[str, str] | None = None) -> Json:
    """Return the agent's response, and pass its warnings on. Raises ``ApiError``."""
    if module.check_mode and not isinstance(client, RunClient):
        raise AssertionError("check mode needs a draft, because the agent would make the change")
    require_manager(client)
    try:
        response: Json = client.call(
            "POST", f"/swarm-agent/declare/{kind}", body={**body, "Check": module.check_mode}, headers=headers
        )
    except ApiError as error:
        # An earlier release passes the unknown route to the engine, or refuses it to other roles.
        if error.status in (403, 404) and not client.is_accepted and "warnings" not in error.body:
            raise ApiError(
                "this module needs swarm-agent 0.14 or later on the manager: run the playbook "
                "swarm.cluster.upgrade",
                error.status,
            ) from error
        _warn(module, error.body.get("warnings") or ())
        raise
    _warn(module, response["Warnings"])
    return response


def _warn(module: Any, warnings: Iterable[str]) -> None:
    for warning in warnings:
        module.warn(warning)
