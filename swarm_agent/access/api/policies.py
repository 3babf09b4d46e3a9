"""``/swarm-agent/policies``. A policy is written and shown with the keys that it has in the inventory."""

from __future__ import annotations

import difflib
import math
from typing import Any

import msgspec

from swarm_agent.access.policy import quota, settings
from swarm_agent.access.policy.certificate_orders import list_recent_orders
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import SetPolicies
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.shared.sizes import parse_size

PolicyDocument = dict[str, Any]
_COUNTS = ("max_tasks", "max_pids", "max_networks", "max_addresses", "max_routes", "max_certificates")
_QUOTAS = {"max_memory": "max_memory_bytes", "max_cpus": "max_nano_cpus", **{key: key for key in _COUNTS}}
_LISTS = tuple(name for name in PolicySpec.__struct_fields__ if name not in ("labels", *_QUOTAS.values()))
_KEYS = (*_LISTS, "labels", *_QUOTAS)


class PoliciesRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Policies by stack. One that is null is removed; with Replace, so are all that are not listed."""

    policies: dict[str, PolicyDocument | None] = {}
    replace: bool = False


class PolicyView(msgspec.Struct, frozen=True, rename="pascal"):
    """A policy, and how much of its quota the stack's desired tasks use.

    Addresses are those on shared networks, and Certificates the new ones ordered in the last seven days.
    """

    stack: str
    policy: PolicyDocument
    tasks: int
    memory_bytes: int
    nano_cpus: int = msgspec.field(name="NanoCPUs")
    pids: int = 0
    networks: int = 0
    addresses: int = 0
    routes: int = 0
    certificates: int = 0


class PoliciesChangedView(msgspec.Struct, frozen=True, rename="pascal"):
    changes: list[str]
    warnings: list[str]


async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    views = []
    for policy in sorted(backend.store.tables[StackPolicy].all(), key=lambda policy: policy.id):
        usage = quota.measure_usage(backend.store, policy.id)
        view = PolicyView(
            stack=policy.id,
            policy=format_document(policy.spec),
            tasks=usage.tasks,
            memory_bytes=usage.memory_bytes,
            nano_cpus=usage.nano_cpus,
            pids=usage.pids,
            networks=usage.networks,
            addresses=usage.addresses,
            routes=usage.routes,
            certificates=len(list_recent_orders(policy, backend.now())),
        )
        views.append(view)
    return json_response(views)


async def parse_set(backend: Reader, request: Request) -> SetPolicies:  # noqa: ARG001
    try:
        given = msgspec.convert(parse_json(await request.body()), PoliciesRequest)
    except msgspec.ValidationError as error:
        raise HttpError(400, f"invalid policies: {error}") from None
    policies: dict[str, PolicySpec | None] = {}
    for stack, document in given.policies.items():
        settings.check_stack_name(stack)
        try:
            policies[stack] = None if document is None else settings.normalise(parse_document(document))
        except (ValueError, InvalidSpec) as error:
            raise InvalidSpec(f"policy of stack {stack}: {error}") from error
    return SetPolicies(policies, given.replace)


def parse_document(document: PolicyDocument) -> PolicySpec:
    """Raises ValueError with the key. A single value stands for a list of one."""
    fields: dict[str, Any] = {}
    for key, value in document.items():
        if key not in _KEYS:
            close = difflib.get_close_matches(key, _KEYS, n=1)
            hint = f"did you mean {close[0]}?" if close else f"the keys are {', '.join(_KEYS)}"
            raise ValueError(f"unknown key {key}; {hint}")
        try:
            if value is not None:
                fields[_QUOTAS.get(key, key)] = _parse_value(key, value)
        except ValueError as error:
            raise ValueError(f"{key}: {error}") from error
    return PolicySpec(**fields)


def format_document(spec: PolicySpec) -> PolicyDocument:
    document: PolicyDocument = {key: getattr(spec, key) for key in (*_LISTS, "labels", *_COUNTS)}
    document["max_memory"] = _format_size(spec.max_memory_bytes)
    document["max_cpus"] = spec.max_nano_cpus / 1e9
    return {key: value for key, value in document.items() if value}


def _parse_value(key: str, value: object) -> object:
    if key in _LISTS:
        return tuple(map(_parse_text, value if isinstance(value, list) else [value]))
    if key == "labels":
        if not isinstance(value, dict):
            raise ValueError("must map each label to its value, or to *")
        return {label: _parse_text(wanted) for label, wanted in value.items()}
    text = _parse_text(value)
    try:
        number = parse_size(text) if key == "max_memory" else float(text) * (1e9 if key == "max_cpus" else 1)
    except (ValueError, OverflowError):
        number = math.nan
    if not 1 <= number < 1 << 63 or (key in _COUNTS and number % 1):
        example = {"max_memory": "size, such as 4G", "max_cpus": "number"}.get(key, "whole number")
        without = "the default" if key == "max_certificates" else "no limit"
        raise ValueError(f"{text!r} is not a positive {example}; leave the key out for {without}")
    return round(number)


def _parse_text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if not isinstance(value, str | int | float):
        raise ValueError("each entry must be a string or a number")  # noqa: TRY004 - the user's mistake
    return str(value)


def _format_size(size: int) -> str | int:
    units = (("G", 1 << 30), ("M", 1 << 20))
    return next((f"{size // factor}{unit}" for unit, factor in units if size and not size % factor), size)
