"""The rules for the labels of a restricted stack's objects.

1. The stack label must name the stack, and Docker's image label is free.
2. Each of our own service labels has a rule in ``OPTION_RULES``.
3. Any other label must be in the policy's ``labels``, because proxies and other programs act on labels.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TypeVar

from swarm_agent.objects.base import Record
from swarm_agent.objects.labels import http_routes
from swarm_agent.objects.labels.options import PREFIX, SOCKET_LABEL, options
from swarm_agent.objects.spec.specs import IMAGE_LABEL, STACK_LABEL
from swarm_agent.policy import references
from swarm_agent.policy.walk import Rule, Scope, allow, refuse
from swarm_agent.store import Rows

R = TypeVar("R", bound=Record)
ANY = "*"
_OURS = "swarm-agent"
_RESERVED = (_OURS, "com.docker.")


def check_labels(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    """For containers, volumes, networks, secrets and configs."""
    for key, value in labels.items():
        if key == STACK_LABEL:
            if value != scope.stack:
                yield f"{key} must be {scope.stack}"
        elif key != IMAGE_LABEL and (key.lower().startswith(_OURS) or not _is_listed(scope, key, value)):
            yield f"{key} is not in the policy's labels with this value"


def check_service_labels(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    yield from check_labels(scope, {key: value for key, value in labels.items() if not _is_option(key)})
    for key in filter(_is_option, labels):
        rule = _find_rule(key)
        if rule is not _if_listed:
            yield from (f"{key}: {reason}" for reason in rule(scope, labels))
        elif not _is_listed(scope, key, labels[key]):
            yield f"{key} is not in the policy's labels with this value"


def explain_unlistable(key: str, value: str) -> str:
    """Why an entry of a policy's ``labels`` would have no effect; "" if it has one."""
    if not key or ANY in key[:-1]:
        return "is not valid: only the end of a key can be *"
    if key == SOCKET_LABEL and value != "discovery":
        return "can only be discovery, because the other sockets give root access"
    if key.startswith(_OURS) and not any(_matches(key, label) for label in _LISTABLE):
        return f"cannot be listed. Those of {_OURS} that can are {', '.join(_LISTABLE)}"
    return ""


def _is_option(key: str) -> bool:
    return key.startswith(PREFIX) or key == SOCKET_LABEL


def _find_rule(key: str) -> Rule:
    if key.startswith((f"{PREFIX}secret.", f"{PREFIX}config.")):  # the version of one reference
        return allow
    return OPTION_RULES.get(key, refuse("there is no rule that allows it"))


def _is_listed(scope: Scope, key: str, value: str) -> bool:
    return any(
        _matches(listed, key) and wanted in (value, ANY) for listed, wanted in scope.allowed.labels.items()
    )


def _matches(listed: str, key: str) -> bool:
    """A wildcard covers a reserved label only if it spells out the reserved prefix."""
    if not listed.endswith(ANY):
        return listed == key
    return key.startswith(listed[:-1]) and key.lower().startswith(_RESERVED) == listed.startswith(_RESERVED)


def _if_listed(scope: Scope, labels: Mapping[str, str]) -> Iterable[str]:  # noqa: ARG001
    """Marks a label that affects hosts or other stacks, so that the policy must list it."""
    return ()


def _resolve(scope: Scope, rows: Rows[R], name: str) -> R | None:
    """In a label, a name stands for the stack's own object if there is one, as in ``control.names``."""
    found = (row for full in (scope.prefix + name, name) for row in rows.by("name", full.lower()))
    return next(found, None)


def _check_own_services(scope: Scope, names: Iterable[str]) -> Iterator[str]:
    for name in names:
        service = _resolve(scope, scope.view.services, name)
        if service is not None and service.spec.labels.get(STACK_LABEL) != scope.stack:
            yield f"service {name} is not in the stack"


def _check_dependencies(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    return _check_own_services(scope, (one.service for one in options(labels).depends_on))


def _check_affinities(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    return _check_own_services(scope, (one.service for one in options(labels).affinities))


def _check_pre_start_image(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    return references.check_image(scope, labels[f"{PREFIX}pre-start.image"].strip())


def _check_backup_target(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    if (name := labels[f"{PREFIX}volume.backup.target"]) not in scope.allowed.backup_targets:
        yield f"{name} is not in the policy's backup_targets"


def _check_hosts(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    for host in http_routes.parse_hosts(labels[http_routes.HOSTS_LABEL]):
        if not references.is_host_listed(scope.allowed.hosts, host):
            yield f"{host} is not in the policy's hosts"


def _check_certificate(scope: Scope, labels: Mapping[str, str]) -> Iterator[str]:
    source, _, name = labels[http_routes.CERTIFICATE_LABEL].partition(":")
    secret = _resolve(scope, scope.view.secrets, name) if source == "secret" else None
    if secret is not None and not references.is_usable(scope, secret, scope.allowed.secrets):
        yield f"secret {name} neither belongs to the stack nor is in the policy's secrets"


def _assign(rule: Rule, keys: str) -> dict[str, Rule]:
    return {PREFIX + key: rule for key in keys.split()}


OPTION_RULES: dict[str, Rule] = {
    **_assign(allow, "schedule schedule.timezone schedule.overlap drain update.progress-deadline"),
    **_assign(allow, "restart.max-delay placement.strategy volume-affinity singleton balance rebalance"),
    **_assign(allow, "publish.tasks publish.addresses pre-start pre-start.timeout secrets configs"),
    **_assign(_check_dependencies, "depends-on"),
    **_assign(_check_affinities, "placement.affinity"),
    **_assign(_check_pre_start_image, "pre-start.image"),
    **_assign(refuse("only a migration sets it"), "publish.handover"),
    **_assign(_check_hosts, "http.hosts"),
    **_assign(_check_certificate, "http.certificate"),
    **_assign(allow, "http.port http.path http.hold"),
    **_assign(allow, "autoscale.min autoscale.max autoscale.cpu autoscale.requests autoscale.mode"),
    SOCKET_LABEL: _if_listed,
    **_assign(_if_listed, "min-healthy volume.on-drain volume.standbys volume.replication-interval"),
    **_assign(_if_listed, "volume.failover volume.failover.max-loss volume.failover.grace-period"),
    **_assign(_if_listed, "volume.backup.keep"),  # it deletes backups
    **_assign(_check_backup_target, "volume.backup.target"),
    **_assign(allow, "volume.backup.schedule volume.backup.timezone volume.backup.timeout"),
    **_assign(allow, "volume.backup.verify"),
    **_assign(allow, "volume.backup.consistency volume.backup.volumes"),
    **_assign(allow, "volume.backup.command volume.backup.restore-command"),  # they run in containers
    **_assign(
        refuse("restic runs as root with these settings: use a target from the policy's backup_targets"),
        "volume.backup.repository volume.backup.secret volume.backup.env-secret",
    ),
}
"""A rule receives all labels of the service."""
_LISTABLE = tuple(label for label, rule in OPTION_RULES.items() if rule is _if_listed)
