"""The rule for each field of a restricted stack's services, networks, secrets and configs.

A new field of a spec needs a row here. Until it has one, restricted stacks cannot set it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any

from swarm_agent.access.policy import label_rules, references
from swarm_agent.access.policy.walk import Rule, Scope, Table, allow, allow_only, refuse
from swarm_agent.core.objects.spec import defaults, local_networks, specs
from swarm_agent.core.objects.spec.constraints import parse_constraint
from swarm_agent.core.objects.underlay import ENCRYPTED_OPTION, MTU_OPTION
from swarm_agent.core.objects.volumes import find_details
from swarm_agent.core.store.policies import list_namesake_volumes

DOCKER_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
DEFAULT_CAPABILITIES = frozenset(
    "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP SETGID SETPCAP "  # noqa: SIM905
    "SETUID SYS_CHROOT".split()
)
_LOG_OPTIONS = ("max-size", "max-file", "compress", "mode", "max-buffer-size", "tag", "labels", "env")
_SLOT = re.compile(r"\{\{ *\.Task\.Slot *\}\}")
_PLAIN_ACTION = re.compile(r'\{\{-? *(?:[\w.]+|index [\w.]+ "[\w./-]+") *-?\}\}')
MAX_TEMPLATE = 256  # characters of a host name or a log tag
_VOLUME_NAME = re.compile(r"[a-zA-Z0-9_.-]+")
_HOST_ACCESS = refuse("it would give access to the host")
_UNSUPPORTED = refuse("restricted stacks cannot use it")


def _check_name(scope: Scope, name: str) -> Iterator[str]:
    if not name.startswith(scope.prefix):
        yield f"it must begin with {scope.prefix}"


def _check_template(scope: Scope, template: specs.TaskTemplate) -> Iterator[str]:
    if not template.networks:
        yield "it needs an overlay network, because the engine's default bridge has no source guard"
    hostname = defaults.container(template).hostname
    networks = filter(None, (scope.view.networks.get(one.target or "") for one in template.networks or ()))
    is_shared = not all(references.is_usable(scope, network, ()) for network in networks)
    if hostname and is_shared and not hostname.startswith(scope.prefix):
        # The engine resolves it for the other containers on the host, so it could take over their names.
        yield f"on a shared network, its host name must begin with {scope.prefix}"
    present = set(map(parse_constraint, defaults.constraints(template)))
    for constraint in scope.allowed.constraints:
        if parse_constraint(constraint) not in present:
            yield f"it needs the placement constraint {constraint}"


def _check_plain(scope: Scope, text: str) -> Iterator[str]:  # noqa: ARG001
    """The leader expands a host name for each task, and the engine a log tag without any limit."""
    if len(text) > MAX_TEMPLATE or "{{" in _PLAIN_ACTION.sub("", text):
        yield f"it may have at most {MAX_TEMPLATE} characters, and its templates may only insert a value"


def _check_mount(scope: Scope, mount: specs.Mount) -> Iterator[str]:
    kind, source = mount.type or "bind", mount.source or ""
    if kind == "bind":
        yield from _check_bind(scope, source, read_only=bool(mount.read_only))
    elif kind == "volume":
        yield from _check_volume(scope, source)
    elif kind != "tmpfs":
        yield f"mounts of type {kind} are not allowed"


def _check_bind(scope: Scope, source: str, *, read_only: bool) -> Iterator[str]:
    if source in DOCKER_SOCKETS:
        if not scope.has_discovery_socket:
            yield "the Docker socket is allowed only with the label swarm-agent-socket=discovery"
    elif source not in scope.allowed.bind_mounts:
        yield f"host path {source} is not in the policy's bind_mounts"
    elif not read_only:
        yield f"host path {source} must be mounted read-only"


def _check_volume(scope: Scope, source: str) -> Iterator[str]:
    if not source or source in scope.allowed.volumes:
        return
    parts = _SLOT.split(source)
    if not source.startswith(scope.prefix):
        yield f"volume {source} neither begins with {scope.prefix} nor is in the policy's volumes"
    elif len(parts) > 3 or not _VOLUME_NAME.fullmatch("1".join(parts)):  # more would make `pattern` slow
        yield "a volume's name may contain only the template {{.Task.Slot}}, at most twice"
    else:
        # The engine uses an existing volume as it is, and driver options can make it any host path.
        matches: Callable[[str], object] = source.__eq__  # compiling takes long for thousands of mounts
        if len(parts) > 1:
            matches = re.compile("[0-9a-z]+".join(map(re.escape, parts))).fullmatch
        for name in sorted(filter(matches, list_namesake_volumes(scope.view, scope.stack)))[:1]:
            yield f"volume {name} belongs to a service outside the stack, and is not in the policy's volumes"
        for node in scope.view.nodes.all():
            for name in filter(matches, node.description.volume_details or ()):
                details = find_details(node, name)
                if details is not None and details.digest and name not in scope.allowed.volumes:
                    host = node.description.hostname
                    yield f"volume {name} has driver options on {host}, and is not in the policy's volumes"
                    return


def _check_network(scope: Scope, attachment: specs.NetworkAttachmentConfig) -> Iterator[str]:
    target = attachment.target or ""
    if target == "none":
        return
    network = None if target in ("host", "bridge") else scope.view.networks.get(target)
    if network is None or local_networks.is_local(network.spec):
        yield "only overlay networks are allowed"
    elif not references.is_usable(scope, network, scope.allowed.networks):
        yield "the network neither belongs to the stack nor is in the policy's networks"


def _check_secret(scope: Scope, reference: specs.SecretReference) -> Iterator[str]:
    secret = scope.view.secrets.get(reference.secret_id or "")
    if secret is None or not references.is_usable(scope, secret, scope.allowed.secrets):
        yield f"secret {reference.secret_name} neither belongs to the stack nor is in the policy's secrets"


def _check_config(scope: Scope, reference: specs.ConfigReference) -> Iterator[str]:
    config = scope.view.configs.get(reference.config_id or "")
    if config is None or not references.is_usable(scope, config, scope.allowed.configs):
        yield f"config {reference.config_name} neither belongs to the stack nor is in the policy's configs"


def _check_port(scope: Scope, port: specs.PortConfig) -> Iterator[str]:
    number, protocol = port.published_port or 0, defaults.protocol(port)
    if not number:
        yield "it needs a published port from the policy's ports"
    elif not references.is_port_listed(scope.allowed.ports, number, protocol):
        yield f"port {number}/{protocol} is not in the policy's ports"


def _check_capability(scope: Scope, name: str) -> Iterator[str]:  # noqa: ARG001
    if name.upper().removeprefix("CAP_") not in DEFAULT_CAPABILITIES:
        yield f"{name} is not one of Docker's default capabilities"


def is_default_profile(profile: dict[str, Any]) -> bool:
    return not any(value and (key, value) != ("Mode", "default") for key, value in profile.items())


def _check_profile(scope: Scope, profile: dict[str, Any]) -> Iterator[str]:  # noqa: ARG001
    if not is_default_profile(profile):
        yield "only the default profile is allowed"


def _check_logging(scope: Scope, driver: specs.DriverSpec) -> Iterator[str]:
    if driver.name not in (None, "", "json-file", "local", "none"):
        yield f"{driver.name} would open connections or files on the host: use json-file or local"
    for key in driver.options or ():
        if key not in _LOG_OPTIONS:
            yield f"option {key} is not allowed"
    yield from (f"option tag: {why}" for why in _check_plain(scope, (driver.options or {}).get("tag", "")))


def _check_network_options(scope: Scope, options: specs.Labels) -> Iterator[str]:  # noqa: ARG001
    for key in options:
        if key not in (ENCRYPTED_OPTION, MTU_OPTION):
            yield f"option {key} is not allowed"


def _check_templating(scope: Scope, driver: specs.DriverSpec) -> Iterator[str]:  # noqa: ARG001
    if driver.options:
        yield "options are not allowed"


def _check_file_mode(scope: Scope, mode: int) -> Iterator[str]:  # noqa: ARG001
    if mode & ~0o777:
        yield "only permission bits are allowed"


def _check_not_negative(scope: Scope, number: int) -> Iterator[str]:  # noqa: ARG001
    if number < 0:
        yield "it must not be negative"


def _allow(names: str) -> dict[str, Rule]:
    return dict.fromkeys(names.split(), allow)


RULES: Table = {
    specs.ServiceSpec: {
        "name": _check_name,
        "labels": label_rules.check_service_labels,
        "task_template": _check_template,
        "networks": _UNSUPPORTED,  # the API has moved these into the template
        **_allow("mode update_config rollback_config endpoint_spec defaulted"),
    },
    specs.DefaultedValues: _allow("labels update_order rollback_order"),
    specs.ServiceMode: _allow("replicated global_ replicated_job global_job"),
    specs.Replicated: _allow("replicas"),
    specs.ReplicatedJob: _allow("max_concurrent total_completions"),
    specs.UpdateConfig: _allow("parallelism delay failure_action monitor max_failure_ratio order"),
    specs.EndpointSpec: {"mode": allow, "ports": _check_port},
    specs.PortConfig: _allow("name protocol target_port published_port publish_mode"),
    specs.TaskTemplate: {
        "plugin_spec": _HOST_ACCESS,
        "network_attachment_spec": _UNSUPPORTED,
        "networks": _check_network,
        "log_driver": _check_logging,
        "runtime": allow_only("container", reason="only the runtime container is allowed"),
        **_allow("container_spec resources restart_policy placement force_update"),
    },
    specs.DriverSpec: _allow("name options"),  # each field of this type has its own rule
    specs.NetworkAttachmentConfig: {"driver_opts": _UNSUPPORTED, **_allow("target aliases")},
    specs.Resources: {"swap_bytes": _check_not_negative, **_allow("limits reservations memory_swappiness")},
    specs.Limits: dict.fromkeys(("nano_cpus", "memory_bytes", "pids"), _check_not_negative),
    specs.Reservations: {
        **dict.fromkeys(("nano_cpus", "memory_bytes"), _check_not_negative),
        "generic_resources": _HOST_ACCESS,  # they can be devices
    },
    specs.RestartPolicy: _allow("condition delay max_attempts window"),
    specs.Placement: _allow("constraints preferences max_replicas platforms"),
    specs.Preference: _allow("spread"),
    specs.SpreadOver: _allow("spread_descriptor"),
    specs.Platform: _allow("architecture os"),
    specs.ContainerSpec: {
        "image": references.check_image,
        "labels": label_rules.check_labels,
        "hostname": _check_plain,
        "mounts": _check_mount,
        "secrets": _check_secret,
        "configs": _check_config,
        "isolation": allow_only("default", reason="only the default is allowed"),
        "sysctls": _UNSUPPORTED,
        "capability_add": _check_capability,
        "oom_score_adj": _check_not_negative,
        **_allow("command args env dir user groups privileges init stop_signal tty open_stdin"),
        **_allow("read_only stop_grace_period healthcheck hosts dns_config capability_drop ulimits"),
    },
    specs.Privileges: {
        "credential_spec": _UNSUPPORTED,
        "selinux_context": _HOST_ACCESS,
        "seccomp": _check_profile,
        "app_armor": _check_profile,
        "no_new_privileges": allow,
    },
    specs.Mount: {
        "bind_options": _UNSUPPORTED,
        "cluster_options": _UNSUPPORTED,
        **_allow("type source target read_only consistency volume_options tmpfs_options"),
    },
    specs.VolumeOptions: {
        "labels": label_rules.check_labels,
        "driver_config": allow_only(
            specs.DriverSpec(name="local"),
            specs.DriverSpec(name="local", options={}),
            reason="volume drivers and their options can mount host paths",
        ),
        **_allow("no_copy subpath"),
    },
    specs.TmpfsOptions: _allow("size_bytes mode options"),
    specs.Healthcheck: _allow("test interval timeout start_period start_interval retries"),
    specs.DNSConfig: _allow("nameservers search options"),
    specs.SecretReference: _allow("file secret_id secret_name"),
    specs.ConfigReference: {"runtime": _UNSUPPORTED, **_allow("file config_id config_name")},
    specs.FileTarget: {"mode": _check_file_mode, **_allow("name uid gid")},
    specs.Ulimit: {
        "name": allow_only("nofile", "nproc", "core", reason="only nofile, nproc and core are allowed"),
        **_allow("soft hard"),
    },
    specs.NetworkCreate: {
        "name": _check_name,
        "labels": label_rules.check_labels,
        "driver": allow_only("overlay", reason="only overlay networks are allowed"),
        "scope": allow_only("swarm", reason="only overlay networks are allowed"),
        "ingress": _UNSUPPORTED,
        "config_only": _UNSUPPORTED,
        "config_from": allow_only({"Network": ""}, reason="restricted stacks cannot use it"),
        "options": _check_network_options,
        **_allow("check_duplicate ipam internal attachable enable_ipv6"),
    },
    specs.IPAM: {
        "driver": allow_only("default", reason="only the default is allowed"),
        "options": _UNSUPPORTED,
        "config": refuse("restricted stacks cannot choose subnets"),
    },
    specs.SecretSpec: {
        "name": _check_name,
        "labels": label_rules.check_labels,
        "data": allow,
        "driver": _HOST_ACCESS,
        "templating": _check_templating,
    },
    specs.ConfigSpec: {
        "name": _check_name,
        "labels": label_rules.check_labels,
        "data": allow,
        "templating": _check_templating,
    },
}
