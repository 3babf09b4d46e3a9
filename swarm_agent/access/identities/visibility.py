"""Selects the rows that a viewer or deployer may read, and reduces them. Pure.

Rules:

1. A service, network, secret, config or stack is visible if its stack is one of the identity's.
   A service is also visible if the identity names it.
2. Tasks and revisions follow their service, and contents their secret or config. The tasks of named stacks
   do not name the program that holds a port.
3. A network, secret or config that a visible service uses, or that the stack's policy lists, is *shared*:
   only its name and id are visible.
4. A volume is visible if a visible service mounts it, or if only these stacks can have named it.
5. Nodes are visible without other stacks' volumes and ports, and the cluster without its secrets.
6. A viewer's rows lack what ``redaction`` hides, and all data of secrets and configs.
7. The certificates of a visible service's host names and their issuers are visible without keys.
8. An uploaded image is visible if it is below ``swarm.internal/STACK``, or if the stack's policy lists it.
   So are those in the repositories of a named service.
9. The deployments of named stacks lack the addresses of their clients, and the names of admins.
10. A host path is visible if a visible service uses it.
11. Every other kind of row is invisible.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarm_agent.access.identities import redaction
from swarm_agent.access.policy.references import find_uploading_stack, list_certificates
from swarm_agent.access.policy.release_rules import list_repositories
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.labels.http_routes import list_claims, to_wildcard
from swarm_agent.core.objects.labels.options import ENCRYPTED, RECOMMENDED_DEFAULTS
from swarm_agent.core.objects.labels.volume_options import STATE_SECRET, TARGET_PREFIX
from swarm_agent.core.objects.registries import scopes
from swarm_agent.core.objects.spec.specs import STACK_LABEL, CAConfig, NetworkCreate, TaskDefaults
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings
from swarm_agent.core.objects.stored.departure_records import Departure
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.identity_records import ALL_STACKS, Identity
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import (
    Cluster,
    Config,
    Content,
    JoinTokens,
    Network,
    Node,
    Revision,
    Secret,
    Service,
    Stack,
    Task,
    UnlockKey,
)
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import list_volume_keys
from swarm_agent.core.store import Store
from swarm_agent.core.store.policies import list_namesake_volumes


class ReadScope(NamedTuple):
    """What decides an identity's view. Identities with equal scopes share one."""

    stacks: frozenset[str]
    is_viewer: bool
    services: frozenset[str] = frozenset()

    @classmethod
    def of(cls, identity: Identity) -> ReadScope:
        return cls(frozenset(identity.stacks), identity.role != "deployer", frozenset(identity.services))

    def covers(self, stack: str | None) -> bool:
        return ALL_STACKS in self.stacks or stack in self.stacks

    def owns(self, labels: Mapping[str, str] | None) -> bool:
        return self.covers((labels or {}).get(STACK_LABEL))

    def has_service(self, name: str | None, labels: Mapping[str, str] | None) -> bool:
        return name in self.services or self.owns(labels)


def select_rows(store: Store, scope: ReadScope) -> Iterator[Record]:
    """Yield the visible rows. Those that ``redact_row`` has a rule for still have to pass it."""
    services = [
        service
        for service in store.services.all()
        if scope.has_service(service.spec.name, service.spec.labels)
    ]
    revisions = [r for id_ in _list_service_ids(store, scope, services) for r in _list_history(store, id_)]
    volumes = _find_volumes(store, scope, services)
    ids, names = {s.id for s in services}, {s.spec.name or "" for s in services}
    if store.cluster is not None:
        yield _reduce_cluster(store.cluster, scope, names)
    yield from (_reduce_node(node, scope, volumes, ids) for node in store.nodes.all())
    yield from services
    yield from _select_referenced(store, scope, [row for row in revisions if isinstance(row, Revision)])
    yield from revisions
    yield from _select_certificates(store, services)
    yield from (stack for stack in store.stacks.all() if scope.covers(stack.id))
    policies = [policy for policy in store.tables[StackPolicy].all() if scope.covers(policy.id)]
    yield from policies
    listed = {name for policy in policies for name in policy.spec.images}
    released = {name for one in services if scope.services for name in list_repositories(one.spec)}
    for image in store.images.all():
        is_listed = image.repository in released or listed.intersection(scopes(image.repository))
        if is_listed or scope.covers(find_uploading_stack(image.repository)):
            yield image
    yield from (volume for volume in store.volumes.all() if volume.id in volumes)
    for path in store.tables[HostPath].all():
        if not ids.isdisjoint(store.services.ids("host-path", path.id)):
            yield path
    yield from (
        one for one in store.tables[SlotHostName].all() if one.service in names and one.data in volumes
    )
    for claim in store.volume_claims.all():
        is_removed = not store.services.has("name", claim.service.lower())
        is_own = claim.service in names or (is_removed and _has_prefix(scope, claim.service))
        if is_own and claim.volume in volumes:
            yield claim


def redact_row(row: Record, scope: ReadScope) -> Record:
    """Remove secrets from a selected row. The result depends on nothing else, so it can be cached."""
    if isinstance(row, Service):
        row = replace(row, registry_auth="", former_logins={})
    if isinstance(row, Stack) and ALL_STACKS not in scope.stacks:
        row = redaction.hide_holders_in_stack(redaction.hide_clients(row))
    if isinstance(row, Task) and ALL_STACKS not in scope.stacks:
        row = redaction.hide_port_holders(row)
    if not scope.is_viewer:
        return row
    match row:
        case Task():
            row = redaction.hide_in_task(row)
        case Service():
            row = redaction.hide_in_service(row)
        case Revision():
            row = redaction.hide_in_revision(row)
        case Stack():
            row = redaction.hide_in_stack(row)
        case Secret():
            row = replace(row, spec=redaction.hide_in_secret(row.spec))
        case Content():
            row = replace(row, data=b"")
        case ManagedVolume():
            row = redaction.hide_in_volume(row)
    return row


def _list_service_ids(store: Store, scope: ReadScope, services: list[Service]) -> Iterator[str]:
    """Include removed services whose tasks still stop: ``docker stack rm`` waits for these."""
    yield from (service.id for service in services)
    for id_ in store.tasks.keys("service"):
        if store.services.get(id_) is None and all(
            scope.has_service(task.service_name, task.service_labels)
            for task in store.tasks.by("service", id_)
        ):
            yield id_


def _list_history(store: Store, service_id: str) -> Iterator[Revision | Task]:
    yield from store.revisions.by("service", service_id)
    yield from store.tasks.by("service", service_id)


def _select_referenced(store: Store, scope: ReadScope, revisions: list[Revision]) -> Iterator[Record]:
    """Networks, secrets and configs, with their contents."""
    used = {id_ for r in revisions for id_ in (*r.networks, *(content.owner for content in r.contents))}
    policies = [row.spec for row in store.tables[StackPolicy].all() if scope.covers(row.id)]
    listed: dict[type[Any], set[str]] = {
        Network: {name for policy in policies for name in policy.networks},
        Secret: {name for policy in policies for name in (*policy.secrets, *list_certificates(policy))},
        Config: {name for policy in policies for name in policy.configs},
    }
    for kind, names in listed.items():
        for row in store.tables[kind].all():
            if scope.owns(row.spec.labels):
                yield row
                yield from store.contents.by("owner", row.id)
            elif row.id in used or row.spec.name in names or (kind is Network and row.spec.ingress):
                yield _reduce_shared(row)
                yield from (replace(content, data=b"") for content in store.contents.by("owner", row.id))


def _select_certificates(store: Store, services: list[Service]) -> Iterator[Record]:
    hosts = {host: None for service in services for host, _ in list_claims(service.spec.labels)}
    for record in filter(None, map(store.certificates.get, hosts)):
        current = record.current and replace(record.current, key=b"")
        yield replace(record, current=current, issuance=replace(record.issuance, order_key=b""))
    if (issuers := store.issuers) is not None:
        acme, root = issuers.acme, issuers.private
        if acme is not None:
            covering = {*hosts, *map(to_wildcard, hosts)}
            names = tuple(name for name in acme.settings.dns_names if name in covering)
            settings = AcmeSettings(directory=acme.settings.directory, dns_names=names)
            acme = replace(acme, key=b"", settings=settings)
        yield replace(issuers, acme=acme, private=root and replace(root, key=b""))


def _reduce_shared(row: Network | Secret | Config) -> Record:
    if isinstance(row, Network):
        spec = NetworkCreate(name=row.spec.name, driver=row.spec.driver, ingress=row.spec.ingress)
        return replace(row, spec=spec)
    return replace(row, spec=type(row.spec)(name=row.spec.name))


def _find_volumes(store: Store, scope: ReadScope, services: list[Service]) -> set[str]:
    known = {*store.volumes.rows, *store.volume_claims.keys("volume")}
    for node in store.nodes.all():
        known.update(node.description.volumes, node.description.volume_details or ())
    if ALL_STACKS in scope.stacks:
        return known
    mounted = {name for service in services for name in list_volume_keys(service)}
    mounted |= {
        c.volume for service in services for c in store.volume_claims.by("service", service.spec.name)
    }
    others = [service for service in store.services.all() if not scope.owns(service.spec.labels)]
    foreign = {name for service in others for name in list_volume_keys(service)}
    foreign.update(name for stack in scope.stacks for name in list_namesake_volumes(store, stack))
    # "shop_eu_data" has the prefix of the stack shop, but may belong to shop_eu.
    stacks = {*store.stacks.rows, *(service.spec.labels.get(STACK_LABEL, "") for service in others)}
    longer = tuple(f"{stack}_" for stack in stacks - scope.stacks if _has_prefix(scope, stack))
    return {
        name
        for name in known
        if name in mounted
        or (_has_prefix(scope, name) and name not in foreign and not name.startswith(longer))
    }


def _has_prefix(scope: ReadScope, name: str) -> bool:
    return ALL_STACKS in scope.stacks or any(name.startswith(f"{stack}_") for stack in scope.stacks)


def _reduce_node(node: Node, scope: ReadScope, volumes: set[str], service_ids: set[str]) -> Node:
    if ALL_STACKS in scope.stacks:
        return node
    host, details = node.description, node.description.volume_details
    description = replace(
        host,
        volumes=tuple(name for name in host.volumes if name in volumes),
        volume_details=details and {name: one for name, one in details.items() if name in volumes},
        empty_volumes=tuple(name for name in host.empty_volumes if name in volumes),
        compose_replicas=(),
        held_ports=tuple(replace(port, holder="") for port in host.held_ports),
        port_handover={id_: one for id_, one in host.port_handover.items() if id_ in service_ids},
    )
    departure = node.departure and Departure(mode=node.departure.mode, since=node.departure.since)
    return replace(node, description=description, departure=departure)


def _reduce_cluster(cluster: Cluster, scope: ReadScope, service_names: set[str]) -> Cluster:
    # Volumes show the repository of their backup target, which may not contain a password.
    labels = {
        key: value
        for key, value in cluster.spec.labels.items()
        if key in (ENCRYPTED, RECOMMENDED_DEFAULTS)
        or (key.startswith(TARGET_PREFIX) and not key.endswith(STATE_SECRET))
    }
    return Cluster(
        id=cluster.id,
        version=cluster.version,
        created_at=cluster.created_at,
        updated_at=cluster.updated_at,
        spec=replace(cluster.spec, labels=labels, ca_config=CAConfig(), task_defaults=TaskDefaults()),
        root_ca=replace(cluster.root_ca, key=b""),
        next_root=cluster.next_root and replace(cluster.next_root, key=b""),
        join_tokens=JoinTokens(worker="", manager=""),
        unlock=UnlockKey(),
        default_addr_pool=cluster.default_addr_pool,
        subnet_size=cluster.subnet_size,
        underlay=cluster.underlay,
        feature_level=cluster.feature_level,
        encrypted=cluster.encrypted,
        mutes={
            key: mute
            for key, mute in cluster.mutes.items()
            if ALL_STACKS in scope.stacks or mute.service in service_names
        },
    )
