"""The part of a Compose service that describes its containers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from swarm_agent.core.objects.labels.options import DEFAULTS
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.contents import targets
from swarm_agent.core.objects.spec.specs import (
    ConfigReference,
    ContainerSpec,
    DNSConfig,
    FileTarget,
    Healthcheck,
    Privileges,
    SecretReference,
    SELinuxContext,
    Ulimit,
)
from swarm_agent.stacks.compose.budget import count_bytes
from swarm_agent.stacks.compose.env_file import SharedEnvFile, parse_env_file, parse_raw_env_file
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.mounts import mounts
from swarm_agent.stacks.compose.names import Declared, StackNames
from swarm_agent.stacks.compose.nodes import ComposeError


def container(service: ComposeFields, names: StackNames, image: str | None) -> ContainerSpec:
    if not image:
        built = "build" in service
        service.error(
            "build" if built else "image",
            "this client does not build images: use swarmctl, or swarm_stack with project_dir"
            if built
            else "image is missing",
        )
    add, drop = _capabilities(service)
    return ContainerSpec(
        image=image,
        labels=names.labelled({**_label_files(service), **(service.labels("labels") or {})}),
        command=service.words("entrypoint") or None,
        args=service.words("command") or None,
        hostname=service.text("hostname"),
        env=_environment(service) or None,
        dir=service.text("working_dir"),
        user=service.text("user"),
        groups=service.texts("group_add") or None,
        privileges=_privileges(service),
        init=service.truth("init"),
        stop_signal=service.text("stop_signal"),
        tty=service.truth("tty"),
        open_stdin=service.truth("stdin_open"),
        read_only=service.truth("read_only"),
        mounts=mounts(service, names) or None,
        stop_grace_period=service.duration("stop_grace_period"),
        healthcheck=_healthcheck(service.fields("healthcheck")),
        hosts=_hosts(service) or None,
        dns_config=_dns(service),
        secrets=tuple(
            SecretReference(file=file, secret_name=name) for name, file in _files(service, "secrets", names)
        )
        or None,
        configs=tuple(
            ConfigReference(file=file, config_name=name) for name, file in _files(service, "configs", names)
        )
        or None,
        isolation=(isolation := service.text("isolation")) and isolation.lower(),
        sysctls=service.labels("sysctls"),
        capability_add=add,
        capability_drop=drop,
        ulimits=read_ulimits(service) or None,
        oom_score_adj=service.whole("oom_score_adj"),
    )


# --- environment -------------------------------------------------------------------------------------------------------
def _environment(service: ComposeFields) -> tuple[str, ...]:
    """``NAME=value``, sorted, as the docker command sends it. A name without a value takes the one of the client, if that has one."""
    found: dict[str, str | None] = {}
    client = service.reading.sources.environment
    own = service.pairs("environment") or {}
    for item in service.items("env_file"):
        found |= _env_file(item, own, found)
        if service.reading.sources.contents.get(path := item.text("path") or "") is None:
            service.reading.skipped_files.setdefault(service.path, []).append(path)
    found |= own
    inherited = sum(len(client.get(name, "")) for name, value in found.items() if value is None)
    service.reading.output.charge(service.place, 0, inherited)
    return tuple(
        sorted(
            name if (text := client.get(name) if value is None else value) is None else f"{name}={text}"
            for name, value in found.items()
        )
    )


def _env_file(
    item: ComposeFields, own: Mapping[str, str | None], earlier: Mapping[str, str | None]
) -> dict[str, str]:
    """Read a file. Its variables come from the client, then ``own``, its own lines and ``earlier``."""
    path = item.text("path") or ""
    required = item.truth("required")
    form = item.text("format")
    item.finish()
    if form not in (None, "raw"):
        item.error("format", f"{form!r} is not a supported format: omit the field, or write raw")
    reading, variables = item.reading, item.reading.sources.environment
    try:
        if (path, form) not in reading.env_files:
            text = reading.text(path, item.place, required=required is not False)
            if text is None:
                return {}
            reading.env_files[path, form] = SharedEnvFile(text)
        file = reading.env_files[path, form]
        reading.input.charge_copy(item.place, len(file.names))
        key = file.select(own), file.select(earlier)
        if (found := file.results.get(key)) is not None:
            size = count_bytes("".join(found)) + count_bytes("".join(found.values()))
            reading.output.charge(item.place, len(found), size)
            return found
        reading.input.charge(item.place, 0, len(file.text) if file.was_parsed else 0)
        file.was_parsed = True
        if form == "raw":
            values = parse_raw_env_file(file.text, path, variables, reading.input)
        else:
            known = {**dict(key[0]), **variables}
            values = parse_env_file(
                file.text, path, known, reading.warn_of_line, reading.input, dict(key[1]), reading.variables
            )
    except ComposeError as err:
        reading.error(err.place, item.path, err.message)
        return {}
    file.results[key] = {name: value for name, value in values.items() if value is not None}
    return file.results[key]


def _label_files(service: ComposeFields) -> dict[str, str]:
    out: dict[str, str] = {}
    for item in service.items("label_file"):
        out |= _env_file(item, out, {})
    return out


# --- files -------------------------------------------------------------------------------------------------------------
def _files(service: ComposeFields, kind: str, names: StackNames) -> list[tuple[str, FileTarget]]:
    """Names of secrets or configs in the swarm, and where their files go, in the order of the docker command."""
    out = []
    for item in service.entries(kind).values():
        source = item.text("source") or ""
        declared = names.declared[kind].get(source)
        if declared is None:
            item.error("source", f"{source} is not declared in the top-level section {kind}")
        mode = item.mode("mode")
        target = item.text("target") or source
        if mode is None and declared is not None and _is_script(service, names, declared, target):
            mode = 0o555
        file = FileTarget(
            name=target,
            uid=item.text("uid") or "0",
            gid=item.text("gid") or "0",
            mode=0o444 if mode is None else mode,
        )
        item.finish()
        out.append((declared.name if declared is not None else source, file))
    return sorted(out, key=lambda pair: pair[0])


def _is_script(service: ComposeFields, names: StackNames, declared: Declared, target: str) -> bool:
    """Compose mounts a file with its own mode, which clients do not send. A deployed file keeps its mode."""
    sources = service.reading.sources
    if not (sources.contents.get(declared.fields.text("file") or "") or b"").startswith(b"#!"):
        return False
    stored = sources.deployed.get(names.scoped(service.path.partition(".")[2]))
    if stored is not None:
        for one in targets(defaults.container(stored.task_template)):
            if one.given == target:
                return DEFAULTS in stored.labels and one.mode == 0o555
    return service.reading.is_recommended


# --- the rest ----------------------------------------------------------------------------------------------------------
def _healthcheck(check: ComposeFields | None) -> Healthcheck | None:
    if check is None:
        return None
    test = check.texts("test")
    if check.truth("disable"):
        test = ("NONE",)  # whatever an earlier file tests
    out = Healthcheck(
        test=test or None,
        interval=check.duration("interval"),
        timeout=check.duration("timeout"),
        start_period=check.duration("start_period"),
        start_interval=check.duration("start_interval"),
        retries=check.whole("retries"),
    )
    check.finish()
    return Healthcheck(test=("NONE",)) if out.test == ("NONE",) else out


def _hosts(service: ComposeFields) -> tuple[str, ...]:
    """``address name``, the notation of swarmkit."""
    hosts = service.lists("extra_hosts")
    return tuple(f"{address} {name}" for name, addresses in hosts.items() for address in addresses)


def _dns(service: ComposeFields) -> DNSConfig | None:
    servers, search, options = (service.texts(key) for key in ("dns", "dns_search", "dns_opt"))
    if not (servers or search or options):
        return None
    return DNSConfig(nameservers=servers or None, search=search or None, options=options or None)


def _capabilities(service: ComposeFields) -> tuple[tuple[str, ...] | None, tuple[str, ...] | None]:
    """Those to add and to drop, as the docker command writes them: ``CAP_NET_ADMIN``. What is both is added."""
    found = []
    for key in ("cap_add", "cap_drop"):
        names = {name.upper() for name in service.texts(key) or ()}
        full = {name if name.startswith("CAP_") else f"CAP_{name}" for name in names}
        found.append({"ALL"} if "ALL" in names else full)
    add, drop = found
    return tuple(sorted(add)) or None, tuple(sorted(drop - add)) or None


def read_ulimits(service: ComposeFields) -> tuple[Ulimit, ...]:
    out = []
    for name, limit in sorted(service.entries("ulimits").items()):
        soft, hard = limit.whole("soft"), limit.whole("hard")
        if soft is None or hard is None:
            limit.error("soft" if soft is None else "hard", "soft and hard must both be set")
        limit.finish()
        out.append(Ulimit(name=name, soft=soft, hard=hard))
    return tuple(out)


_PROFILES: Mapping[str, Mapping[str, Any]] = {
    "seccomp=unconfined": {"seccomp": {"Mode": "unconfined"}},
    "apparmor=unconfined": {"app_armor": {"Mode": "disabled"}},
    "no-new-privileges": {"no_new_privileges": True},
    "no-new-privileges=true": {"no_new_privileges": True},
    "label=disable": {"selinux_context": SELinuxContext(disable=True)},
}


def _privileges(service: ComposeFields) -> Privileges | None:
    found: dict[str, Any] = {}
    for option in service.texts("security_opt") or ():
        normal = option.replace(":", "=", 1)
        if normal not in _PROFILES:
            service.warn(
                "security_opt",
                f"{option} has no effect on a swarm. The supported options are {', '.join(_PROFILES)}",
            )
        found |= _PROFILES.get(normal, {})
    return Privileges(**found) if found else None
