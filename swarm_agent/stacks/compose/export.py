"""Specs as a Compose file: the way back, for a stack whose file is lost or was changed by other means. Reading the result gives the same specs."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import chain, count
from typing import Any

import yaml
from msgspec.structs import replace

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.labels.options import DEFAULTS, NAMES, RESTART
from swarm_agent.core.objects.labels.recommended import RECOMMENDED, is_recommended
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    IMAGE_LABEL,
    STACK_LABEL,
    ContainerSpec,
    DriverSpec,
    Healthcheck,
    Labels,
    Mount,
    NetworkAttachmentConfig,
    NetworkCreate,
    Placement,
    PortConfig,
    Resources,
    RestartPolicy,
    ServiceSpec,
    TmpfsOptions,
    UpdateConfig,
)
from swarm_agent.shared.durations import duration_text
from swarm_agent.stacks.compose import stack_defaults
from swarm_agent.stacks.compose.conventions import may_finish
from swarm_agent.stacks.compose.nodes import unquoted_value

_PREDEFINED = ("host", "none", "bridge")
_RECURSIVE = {
    "non_recursive": "disabled",
    "read_only_non_recursive": "writable",
    "read_only_force_recursive": "readonly",
}


def compose_file(stack: str, services: Iterable[ServiceSpec], networks: Iterable[NetworkCreate]) -> str:
    """YAML of a stack. ``services`` refer to networks by name. Secrets and configs exist already, and are declared as such."""
    project = _Project(stack, {network.name or "": network for network in networks})
    services = [_omit_conventions(spec) for spec in services]
    shown = {project.short("services", spec.name): project.service(spec) for spec in services}
    sections = {
        "networks": project.networks,
        "volumes": project.volumes,
        "secrets": project.secrets,
        "configs": project.configs,
    }
    document = {
        "name": stack,
        **({stack_defaults.KEY: RECOMMENDED} if any(map(is_recommended, services)) else {}),
        "services": shown,
        **{key: section for key, section in sections.items() if section},
    }
    text: str = yaml.dump(
        _escaped(document), Dumper=_Dumper, sort_keys=False, width=math.inf, allow_unicode=True
    )
    return text


def _omit_conventions(spec: ServiceSpec) -> ServiceSpec:
    """Remove the labels that a deployment of the file adds again."""
    if not is_recommended(spec):
        return spec
    added = {RESTART} if may_finish(spec) and can_finish(spec.labels, spec.task_template) else set()
    if spec.labels.get(NAMES) == "compose" and not defaults.is_job(spec):
        added.add(NAMES)
    return replace(spec, labels={key: value for key, value in spec.labels.items() if key not in added})


class _Dumper(yaml.SafeDumper):
    """Lists are indented below their key, as people write them, and nothing is an alias."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:  # noqa: ARG002
        super().increase_indent(flow, indentless=False)

    def ignore_aliases(self, data: Any) -> bool:  # noqa: ARG002
        return True


def _text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    """In quotes, too, where only Docker's parser and ours see a number: ``08001`` or ``1234e56``."""
    style = None if isinstance(unquoted_value(text), str) else "'"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _text)


def _escaped(value: Any) -> Any:
    """Without variables: a dollar sign in a spec means itself."""
    if isinstance(value, dict):
        return {key: _escaped(part) for key, part in value.items()}
    if isinstance(value, list):
        return [_escaped(part) for part in value]
    return value.replace("$", "$$") if isinstance(value, str) else value


def _given(**fields: Any) -> Json:
    """The fields that have a value."""
    return {key: value for key, value in fields.items() if value not in (None, "", [], {}, ())}


class _Project:
    def __init__(self, stack: str, known: Mapping[str, NetworkCreate]) -> None:
        self._stack = stack
        self._known = known
        self.networks: Json = {}
        self.volumes: Json = {}
        self.secrets: Json = {}
        self.configs: Json = {}
        self._shorts: defaultdict[str, dict[str, str]] = defaultdict(dict)  # by section: who has a name

    def short(self, section: str, name: str | None) -> str:
        """The name in a section of the file of something that is called ``name`` in the swarm. The stack's own ``shop_data`` and an external ``data`` have
        different ones."""
        name = name or ""
        taken = self._shorts[section]
        short = name.removeprefix(f"{self._stack}_")
        candidates = chain((short, name), (f"{name}_{number}" for number in count(2)))
        found = next(c for c in candidates if taken.get(c, name) == name)
        taken[found] = name
        return found

    def _own_labels(self, labels: Labels | None) -> Labels:
        return {k: v for k, v in (labels or {}).items() if k not in (STACK_LABEL, IMAGE_LABEL, DEFAULTS)}

    def service(self, spec: ServiceSpec) -> Json:
        template = spec.task_template
        container = template.container_spec or ContainerSpec()
        mode, networks = self._networks(spec, template.networks or ())
        endpoint = spec.endpoint_spec
        return {
            **self._container(spec.name or "", container),
            **_given(
                network_mode=mode,
                networks=networks,
                platform=_platform(template.placement),
                ports=[_port(port) for port in (endpoint and endpoint.ports) or ()],
                logging=_driver(template.log_driver),
                **_memory(template.resources),
                deploy=_given(
                    **_mode(spec),
                    endpoint_mode=endpoint.mode if endpoint is not None and endpoint.mode != "vip" else None,
                    labels=self._own_labels(spec.labels),
                    placement=_placement(template.placement),
                    resources=_resources(template.resources),
                    restart_policy=_restart_policy(template.restart_policy),
                    update_config=_update_config(spec.update_config),
                    rollback_config=_update_config(spec.rollback_config),
                ),
            ),
        }

    def _container(self, service: str, container: ContainerSpec) -> Json:
        dns, mounts = container.dns_config, container.mounts or ()
        env = dict(line.partition("=")[::2] if "=" in line else (line, None) for line in container.env or ())
        return _given(
            image=container.image,
            entrypoint=list(container.command or ()),
            command=list(container.args or ()),
            hostname=container.hostname,
            environment=env,
            labels=self._own_labels(container.labels),
            working_dir=container.dir,
            user=container.user,
            group_add=list(container.groups or ()),
            init=container.init,
            stop_signal=container.stop_signal,
            stop_grace_period=_duration(container.stop_grace_period),
            tty=container.tty or None,
            stdin_open=container.open_stdin or None,
            read_only=container.read_only or None,
            isolation=container.isolation if container.isolation != "default" else None,
            sysctls=container.sysctls,
            cap_add=list(container.capability_add or ()),
            cap_drop=list(container.capability_drop or ()),
            ulimits={
                limit.name: {"soft": limit.soft, "hard": limit.hard} for limit in container.ulimits or ()
            },
            oom_score_adj=container.oom_score_adj,
            security_opt=_security(container),
            healthcheck=_healthcheck(container.healthcheck),
            extra_hosts=_hosts(container.hosts or ()),
            dns=list((dns and dns.nameservers) or ()),
            dns_search=list((dns and dns.search) or ()),
            dns_opt=list((dns and dns.options) or ()),
            volumes=[self._mount(_unname(service, mount)) for mount in mounts if not _has_options(mount)],
            tmpfs=[_tmpfs(mount) for mount in mounts if _has_options(mount)],
            secrets=[self._content("secrets", ref.secret_name, ref.file) for ref in container.secrets or ()],
            configs=[
                self._content("configs", ref.config_name, ref.file)
                for ref in container.configs or ()
                if ref.file
            ],
        )

    def _content(self, section: str, name: str | None, file: Any) -> Json:
        short = self.short(section, name)
        (self.secrets if section == "secrets" else self.configs)[short] = _external(short, name)
        return _given(source=short, target=file.name, uid=file.uid, gid=file.gid) | {
            "mode": f"0{file.mode or 0:o}"
        }

    def _networks(self, spec: ServiceSpec, attached: Iterable[NetworkAttachmentConfig]) -> tuple[str, Json]:
        out: Json = {}
        for network in attached:
            target = network.target or ""
            if target in _PREDEFINED:
                return target, {}
            name = self.short("networks", target)
            known = self._known.get(target)
            ours = known is not None and (known.labels or {}).get(STACK_LABEL) == self._stack
            self.networks[name] = (
                self._network(name, known) if known is not None and ours else _external(name, target)
            )
            aliases = list(network.aliases or ())
            own = self.short("services", spec.name)
            out[name] = _given(
                aliases=[alias for alias in aliases if alias != own],
                driver_opts=network.driver_opts,
            )
            if own not in aliases:
                out[name]["use_service_name_alias"] = False
        return "", out

    def _network(self, short: str, spec: NetworkCreate) -> Json:
        ipam = spec.ipam
        configs = [
            _given(
                subnet=c.subnet, ip_range=c.ip_range, gateway=c.gateway, aux_addresses=c.auxiliary_addresses
            )
            for c in (ipam and ipam.config) or ()
        ]
        return _given(
            name=spec.name if spec.name != f"{self._stack}_{short}" else None,
            driver=spec.driver if spec.driver != "overlay" else None,
            driver_opts=spec.options,
            internal=spec.internal or None,
            attachable=spec.attachable or None,
            enable_ipv6=spec.enable_ipv6 or None,
            ipam=_given(config=configs, options=ipam.options if ipam is not None else None),
            labels=self._own_labels(spec.labels),
        )

    def _mount(self, mount: Mount) -> Json:
        kind = mount.type or "volume"
        source = mount.source
        volume, bind, tmpfs = mount.volume_options, mount.bind_options, mount.tmpfs_options
        if kind == "volume" and source:
            source = self.short("volumes", mount.source)
            ours = ((volume and volume.labels) or {}).get(STACK_LABEL) == self._stack
            self.volumes[source] = _external(source, mount.source)
            if volume is not None and ours:
                driver = volume.driver_config or DriverSpec()
                self.volumes[source] = _given(
                    name=mount.source if mount.source != f"{self._stack}_{source}" else None,
                    driver=driver.name,
                    driver_opts=driver.options,
                    labels=self._own_labels(volume.labels),
                )
        recursive = next(
            (word for key, word in _RECURSIVE.items() if bind is not None and getattr(bind, key)), None
        )
        return _given(
            type=kind,
            source=source,
            target=mount.target,
            read_only=mount.read_only or None,
            consistency=mount.consistency,
            bind=_given(
                propagation=bind.propagation, create_host_path=bind.create_mountpoint, recursive=recursive
            )
            if bind is not None
            else None,
            volume=_given(nocopy=volume.no_copy, subpath=volume.subpath) if volume is not None else None,
            tmpfs=_given(size=tmpfs.size_bytes, mode=tmpfs.mode) if tmpfs is not None else None,
        )


def _external(short: str, name: str | None) -> Json:
    return {"external": True} if short == name else {"external": True, "name": name}


# --- fields --------------------------------------------------------------------------------------------------------------
def _duration(nanoseconds: int | None) -> str | None:
    return None if nanoseconds is None else duration_text(nanoseconds)


def _unname(service: str, mount: Mount) -> Mount:
    """A deployment gives a kept volume the same name again."""
    return Mount(type="volume", target=mount.target) if kept_volumes.is_kept(service, mount) else mount


def _has_options(mount: Mount) -> bool:
    """Whether this is a tmpfs with options that only the field ``tmpfs`` has."""
    return mount.tmpfs_options is not None and bool(mount.tmpfs_options.options)


def _tmpfs(mount: Mount) -> str:
    given = mount.tmpfs_options or TmpfsOptions()
    options = [
        *(["ro"] if mount.read_only else []),
        *([f"size={given.size_bytes}"] if given.size_bytes else []),
        *([f"mode={given.mode:o}"] if given.mode is not None else []),
        *("=".join(option) for option in given.options or ()),
    ]
    return f"{mount.target}:{','.join(options)}"


def _healthcheck(check: Healthcheck | None) -> Json:
    if check is None:
        return {}
    if check.test == ("NONE",):
        return {"disable": True}
    return _given(
        test=list(check.test or ()),
        interval=_duration(check.interval or None),
        timeout=_duration(check.timeout or None),
        start_period=_duration(check.start_period or None),
        start_interval=_duration(check.start_interval or None),
        retries=check.retries,
    )


def _hosts(hosts: Iterable[str]) -> Json:
    out: Json = {}
    for line in hosts:
        address, *names = line.split()
        for name in names:
            out.setdefault(name, []).append(address)
    return out


def _security(container: ContainerSpec) -> list[str]:
    given = container.privileges
    if given is None:
        return []
    options = {
        "seccomp=unconfined": (given.seccomp or {}).get("Mode") == "unconfined",
        "apparmor=unconfined": (given.app_armor or {}).get("Mode") == "disabled",
        "no-new-privileges=true": given.no_new_privileges,
        "label=disable": given.selinux_context is not None and given.selinux_context.disable,
    }
    return [option for option, wanted in options.items() if wanted]


def _driver(driver: DriverSpec | None) -> Json:
    return {} if driver is None else _given(driver=driver.name, options=driver.options)


def _port(port: PortConfig) -> Json:
    return _given(
        name=port.name,
        target=port.target_port,
        published=port.published_port,
        protocol=port.protocol,
        mode=port.publish_mode,
    )


def _mode(spec: ServiceSpec) -> Json:
    mode = spec.mode
    if mode.global_ is not None:
        return {"mode": "global"}
    if mode.global_job is not None:
        return {"mode": "global-job"}
    if mode.replicated_job is not None:
        return {"mode": "replicated-job", **_given(replicas=mode.replicated_job.total_completions)}
    return (
        {}
        if mode.replicated is None or mode.replicated.replicas is None
        else {"replicas": mode.replicated.replicas}
    )


def _placement(placement: Placement | None) -> Json:
    if placement is None:
        return {}
    return _given(
        constraints=list(placement.constraints or ()),
        preferences=[
            {"spread": p.spread.spread_descriptor}
            for p in placement.preferences or ()
            if p.spread is not None
        ],
        max_replicas_per_node=placement.max_replicas,
    )


def _platform(placement: Placement | None) -> str:
    """The only platform that suits. Several are those of the image, which a registry names again."""
    platforms = (placement.platforms if placement is not None else None) or ()
    return "/".join(filter(None, (platforms[0].os, platforms[0].architecture))) if len(platforms) == 1 else ""


def _resources(resources: Resources | None) -> Json:
    if resources is None:
        return {}
    limits, reserved = resources.limits, resources.reservations
    generic = [
        {
            "discrete_resource_spec": {
                "kind": r.discrete_resource_spec.kind,
                "value": r.discrete_resource_spec.value,
            }
        }
        for r in (reserved and reserved.generic_resources) or ()
        if r.discrete_resource_spec is not None
    ]
    return _given(
        limits=_given(cpus=_cpus(limits.nano_cpus), memory=_bytes(limits.memory_bytes), pids=limits.pids)
        if limits is not None
        else None,
        reservations=_given(
            cpus=_cpus(reserved.nano_cpus), memory=_bytes(reserved.memory_bytes), generic_resources=generic
        )
        if reserved is not None
        else None,
    )


def _memory(resources: Resources | None) -> Json:
    """Swap, which Compose states together with memory and outside of ``deploy``."""
    if resources is None:
        return {}
    swap, memory = resources.swap_bytes, (resources.limits and resources.limits.memory_bytes) or 0
    both = swap if swap in (None, -1) else (swap or 0) + memory
    return {
        "memswap_limit": str(both) if both is not None else None,
        "mem_swappiness": resources.memory_swappiness,
    }


def _cpus(nano: int | None) -> str | None:
    return f"{nano / 1e9:g}" if nano else None


def _bytes(count: int | None) -> str | None:
    return str(count) if count else None


def _restart_policy(policy: RestartPolicy | None) -> Json:
    if policy is None:
        return {}
    return _given(
        condition=policy.condition,
        delay=_duration(policy.delay),
        max_attempts=policy.max_attempts,
        window=_duration(policy.window),
    )


def _update_config(config: UpdateConfig | None) -> Json:
    if config is None:
        return {}
    return {"parallelism": config.parallelism} | _given(
        delay=_duration(config.delay or None),
        failure_action=config.failure_action,
        monitor=_duration(config.monitor or None),
        max_failure_ratio=config.max_failure_ratio or None,
        order=config.order,
    )
