"""The rules for the labels of a restricted stack's objects.

1. The stack label must name the stack, and Docker's image label is free.
2. Each of our own service labels has a rule in its declaration.
3. Any other label must be in the policy's ``labels``, because proxies and other programs act on labels.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TypeVar, assert_never

from swarm_agent.access.policy import references
from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.labels import http_routes, volume_options
from swarm_agent.core.objects.labels.declarations import OPTIONS
from swarm_agent.core.objects.labels.label_types import LabelRefusal, LabelRule, ServiceLabel
from swarm_agent.core.objects.labels.options import PREFIX, SOCKET_LABEL, find_label, options
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL, STACK_LABEL
from swarm_agent.core.store import Rows

R = TypeVar("R", bound=Record)
ANY = "*"
_OURS = "swarm-agent"
_RESERVED = (_OURS, "com.docker.")
_LISTED = [PREFIX + key for key, label in OPTIONS.items() if label.rule is LabelRule.LISTED]
_LISTABLE = (SOCKET_LABEL, *sorted(_LISTED, key=lambda name: name.startswith(volume_options.PREFIX)))
_HINTS = {volume_options.GROUP_LABEL: " (x-swarm-standbys sets it to the stack's name)"}


def check_labels(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    """For containers, volumes, networks, secrets and configs."""
    for key, value in labels.items():
        if key == STACK_LABEL:
            if value != scope.stack:
                yield f"{key} must be {scope.stack}"
        elif key != IMAGE_LABEL and (key.lower().startswith(_OURS) or not _is_listed(scope, key, value)):
            yield f"the policy's labels do not allow {key} with this value"


def check_service_labels(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    yield from check_labels(scope, {key: value for key, value in labels.items() if not _is_option(key)})
    for key in filter(_is_option, labels):
        label = find_label(key)
        if label is None:
            yield f"no policy can allow the label {key}"
        elif label.rule is not LabelRule.LISTED:
            yield from (f"{key}: {reason}" for reason in _apply_rule(scope, label, labels[key], labels))
        elif not _is_listed(scope, key, labels[key]):
            yield f"the policy's labels do not allow {key} with this value{_HINTS.get(key, '')}"


def explain_unlistable(key: str, value: str) -> str:
    """Why an entry of a policy's ``labels`` would have no effect; "" if it has one."""
    if not key or ANY in key[:-1]:
        return "is not valid: only the end of a key can be *"
    if key == SOCKET_LABEL and value != "discovery":
        return "can only be discovery, because the other sockets give root access"
    if key == http_routes.CERTIFICATE_LABEL:
        return (
            "" if value.startswith("secret:") and ANY not in value else "must name one secret, as secret:NAME"
        )
    if key.startswith(_OURS) and not any(_matches(key, label) for label in _LISTABLE):
        listable = ", ".join((*_LISTABLE, http_routes.CERTIFICATE_LABEL))
        return f"cannot be listed in a policy. The {_OURS} labels that can be listed are {listable}"
    return ""


def _is_option(key: str) -> bool:
    return key.startswith(PREFIX) or find_label(key) is not None


def _is_listed(scope: Scope, key: str, value: str) -> bool:
    return any(
        _matches(listed, key) and wanted in (value, ANY) for listed, wanted in scope.allowed.labels.items()
    )


def _matches(listed: str, key: str) -> bool:
    """A wildcard covers a reserved label only if it spells out the reserved prefix."""
    if not listed.endswith(ANY):
        return listed == key
    return key.startswith(listed[:-1]) and key.lower().startswith(_RESERVED) == listed.startswith(_RESERVED)


def _resolve(scope: Scope, rows: Rows[R], name: str) -> R | None:
    """In a label, a name stands for the stack's own object if there is one, as in ``core.control.names``."""
    found = (row for full in (scope.prefix + name, name) for row in rows.by("name", full.lower()))
    return next(found, None)


def _apply_rule(scope: Scope, label: ServiceLabel, value: str, labels: Mapping[str, str]) -> Iterator[str]:
    """Yield the reasons for which a label's value is refused. The caller checks whether it is listed."""
    match label.rule:
        case LabelRule.FREE | LabelRule.LISTED:
            pass
        case LabelRefusal(reason):
            yield reason
        case LabelRule.SERVICES:
            for named in getattr(options(labels), label.field):
                service = _resolve(scope, scope.view.services, named.service)
                if service is not None and service.spec.labels.get(STACK_LABEL) != scope.stack:
                    yield f"service {named.service} is not in the stack"
        case LabelRule.HOST_PATHS:  # from before the policy; the scheduler creates nothing under one
            for path in label.value.parse(value):
                if path not in scope.allowed.bind_mounts:
                    yield f"host path {path} is not in the policy's bind_mounts"
        case LabelRule.IMAGE:
            yield from references.check_image(scope, value.strip())
        case LabelRule.BACKUP_TARGET:
            if value not in scope.allowed.backup_targets:
                yield f"{value} is not in the policy's backup_targets"
        case LabelRule.HOSTS:
            for host in http_routes.parse_hosts(value):
                if not references.is_host_listed(scope.allowed.hosts, host):
                    yield f"{host} is not in the policy's hosts"
        case LabelRule.SECRET:
            source, _, name = value.partition(":")
            secret = _resolve(scope, scope.view.secrets, name) if source == "secret" else None
            listed = list(scope.allowed.secrets)
            if label.field == "http.certificate":
                listed += references.list_certificates(scope.allowed)
            if secret is not None and not references.is_usable(scope, secret, listed):
                yield f"secret {name} neither belongs to the stack nor is in the policy's secrets"
        case LabelRule.CONFIG:
            name = value.partition(":")[2]
            config = _resolve(scope, scope.view.configs, name)
            if config is not None and not references.is_usable(scope, config, scope.allowed.configs):
                yield f"config {name} neither belongs to the stack nor is in the policy's configs"
        case _:
            assert_never(label.rule)
