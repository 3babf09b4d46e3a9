"""The stored policy of a restricted stack."""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.base import Record, Spec


class PolicySpec(Spec, frozen=True, kw_only=True):
    """What a stack may use besides its own objects. A maximum of 0 means no limit."""

    images: tuple[str, ...] = ()  # registries or repositories, with everything below them
    ports: tuple[str, ...] = ()  # "8080/tcp", "9000-9010/udp"
    hosts: tuple[str, ...] = ()  # HTTP host names; "*.example.com" covers all names below it
    networks: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    bind_mounts: tuple[str, ...] = ()  # host paths, read-only
    backup_targets: tuple[str, ...] = ()
    labels: dict[str, str] = {}  # a key may end with "*", and the value "*" allows any
    constraints: tuple[str, ...] = ()  # that every service must have
    max_tasks: int = 0
    max_memory_bytes: int = 0
    max_nano_cpus: int = msgspec.field(default=0, name="MaxNanoCPUs")
    allow: tuple[str, ...] = ()  # see ``access.policy.permissions``
    max_pids: int = 0
    max_networks: int = 0
    max_addresses: int = 0  # on shared networks
    max_routes: int = 0
    max_certificates: int = 0  # new ones in seven days; 0 means the default


class CertificateOrder(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    host: str  # "" once the name has needed another order
    at: int  # nanoseconds, by the leader's wall clock


class StackPolicy(Record, frozen=True, kw_only=True, tag="stackpolicy"):
    """Restricts the stack whose name is ``id``.

    Each change of the stack also writes this row, so that concurrent changes cannot exceed a quota together.
    """

    spec: PolicySpec
    orders: tuple[CertificateOrder, ...] = ()  # that count against max_certificates
