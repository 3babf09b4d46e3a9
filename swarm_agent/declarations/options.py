"""The options of the declaring modules, under the modules' names. None means that an option is omitted.

``Any`` marks a value that has several forms, or that YAML may have read as a number.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec

TextMap = dict[str, Any]
ServiceMode = Literal["replicated", "global", "replicated-job", "global-job"]


class ModuleOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An unknown option is refused, so that an older agent never ignores one of a newer collection."""


class EnvFileOption(ModuleOptions, frozen=True, kw_only=True):
    """The client reads the file. ``path`` is only for messages."""

    path: str
    text: str


class PortOption(ModuleOptions, frozen=True, kw_only=True):
    target_port: int
    published_port: int | None = None
    protocol: Literal["tcp", "udp", "sctp"] = "tcp"
    mode: Literal["ingress", "host"] = "ingress"
    host_ip: str | None = None


class FileOption(ModuleOptions, frozen=True, kw_only=True):
    """A service's reference to a secret or config."""

    name: str
    id: str | None = None
    filename: str | None = None
    uid: str | None = None
    gid: str | None = None
    mode: Any = None


class SecretOption(FileOption, frozen=True, kw_only=True):
    name: str = msgspec.field(name="secret_name")
    id: str | None = msgspec.field(default=None, name="secret_id")


class ConfigOption(FileOption, frozen=True, kw_only=True):
    name: str = msgspec.field(name="config_name")
    id: str | None = msgspec.field(default=None, name="config_id")


class VolumeDriverOption(ModuleOptions, frozen=True, kw_only=True):
    name: str | None = None
    options: TextMap | None = None


class MountOption(ModuleOptions, frozen=True, kw_only=True):
    target: str
    type: Literal["bind", "volume", "tmpfs"] | None = None
    source: str | None = None
    readonly: bool | None = False
    propagation: str | None = None
    labels: TextMap | None = None
    no_copy: bool | None = None
    driver_config: VolumeDriverOption | None = None
    tmpfs_size: str | None = None
    tmpfs_mode: Any = None


class PlacementOption(ModuleOptions, frozen=True, kw_only=True):
    constraints: list[str] | None = None
    preferences: list[TextMap] | None = None
    replicas_max_per_node: int | None = None


class ResourcesOption(ModuleOptions, frozen=True, kw_only=True):
    cpus: float | None = None
    memory: str | None = None
    pids: int | None = None


class RestartOption(ModuleOptions, frozen=True, kw_only=True):
    condition: str | None = None
    delay: str | None = None
    max_attempts: int | None = None
    window: str | None = None


class RolloutOption(ModuleOptions, frozen=True, kw_only=True):
    parallelism: int | None = None
    delay: str | None = None
    failure_action: str | None = None
    monitor: str | None = None
    max_failure_ratio: float | None = None
    order: str | None = None


class HealthOption(ModuleOptions, frozen=True, kw_only=True):
    test: Any = None
    interval: str | None = None
    timeout: str | None = None
    start_period: str | None = None
    retries: int | None = None


class LoggingOption(ModuleOptions, frozen=True, kw_only=True):
    driver: str | None = None
    options: TextMap | None = None


class ServiceSettings(ModuleOptions, frozen=True, kw_only=True):
    """The options of ``swarm_service`` that become part of the spec."""

    image: str | None = None
    command: Any = None
    args: list[str] | None = None
    env: Any = None
    env_files: list[EnvFileOption] | None = None
    secret_env: TextMap | None = None
    labels: TextMap | None = None
    container_labels: TextMap | None = None
    mode: ServiceMode | None = None
    replicas: int | None = None
    max_concurrent: int | None = None
    publish: list[PortOption] | None = None
    endpoint_mode: str | None = None
    networks: list[Any] | None = None
    secrets: list[SecretOption] | None = None
    configs: list[ConfigOption] | None = None
    mounts: list[MountOption] | None = None
    placement: PlacementOption | None = None
    limits: ResourcesOption | None = None
    reservations: ResourcesOption | None = None
    restart_config: RestartOption | None = None
    update_config: RolloutOption | None = None
    rollback_config: RolloutOption | None = None
    healthcheck: HealthOption | None = None
    logging: LoggingOption | None = None
    stop_grace_period: str | None = None
    stop_signal: str | None = None
    user: str | None = None
    working_dir: str | None = None
    hostname: str | None = None
    hosts: TextMap | None = None
    groups: list[str] | None = None
    dns: list[str] | None = None
    dns_search: list[str] | None = None
    dns_options: list[str] | None = None
    init: bool | None = None
    read_only: bool | None = None
    tty: bool | None = None
    cap_add: list[str] | None = None
    cap_drop: list[str] | None = None
    sysctls: TextMap | None = None
    ulimits: list[str] | None = None


class ServiceOptions(ServiceSettings, frozen=True, kw_only=True):
    name: str
    state: Literal["present", "absent", "rolled_back"] = "present"
    revision: int | None = None
    exclusive: bool | None = None
    recreate: bool = False
    resolve_image: Literal["always", "changed", "never"] = "changed"
    force: bool = False
    force_update: bool = False
    show_values: bool = False


class ContentOptions(ModuleOptions, frozen=True, kw_only=True):
    """The options of ``swarm_secret`` and ``swarm_config``. The client reads ``data_src`` into ``data``."""

    name: str
    state: Literal["present", "absent"] = "present"
    data: bytes | None = None
    labels: TextMap | None = None
    force: bool = False
    rolling_versions: bool = False
    versions_to_keep: int = 5
    template_driver: str | None = None


class SubnetOption(ModuleOptions, frozen=True, kw_only=True):
    subnet: str
    iprange: str | None = None
    gateway: str | None = None
    aux_addresses: TextMap | None = None


class NetworkOptions(ModuleOptions, frozen=True, kw_only=True):
    name: str
    state: Literal["present", "absent"] = "present"
    driver: str | None = None
    driver_options: TextMap | None = None
    attachable: bool | None = None
    internal: bool | None = None
    ingress: bool | None = None
    enable_ipv6: bool | None = None
    ipam_config: list[SubnetOption] | None = None
    config_from: str | None = None
    labels: TextMap | None = None
    force: bool = False
