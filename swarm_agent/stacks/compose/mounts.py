"""The mounts of a Compose service."""

from __future__ import annotations

import shlex

import msgspec

from swarm_agent.core.objects.errors import Conflict
from swarm_agent.core.objects.spec.container_checks import describe_long_path
from swarm_agent.core.objects.spec.specs import BindOptions, DriverSpec, Mount, TmpfsOptions, VolumeOptions
from swarm_agent.core.objects.volumes import TEMPLATED
from swarm_agent.shared.sizes import parse_size
from swarm_agent.stacks.compose.fields import ComposeFields, parse_mode
from swarm_agent.stacks.compose.host_paths import note_bind
from swarm_agent.stacks.compose.names import Declared, StackNames
from swarm_agent.stacks.compose.short_forms import SHORT_ABSOLUTE, UNKNOWN_OPTIONS

_RECURSIVE: dict[str, dict[str, bool]] = {
    "enabled": {},
    "disabled": {"non_recursive": True},
    "writable": {"read_only_non_recursive": True},
    "readonly": {"read_only_force_recursive": True},
}


def mounts(service: ComposeFields, names: StackNames) -> tuple[Mount, ...]:
    items = service.entries("volumes").values()
    out = [_mount(item, names) for item in items]
    for item, mount in zip(items, out, strict=True):
        if item.truth(SHORT_ABSOLUTE):
            note_bind(service, mount.source or "")
    out += [_tmpfs(service, text) for text in service.texts("tmpfs") or ()]
    shared = service.size("shm_size")
    if shared is not None:
        out.append(Mount(type="tmpfs", target="/dev/shm", tmpfs_options=TmpfsOptions(size_bytes=shared)))  # noqa: S108
    return tuple(out)


def _mount(item: ComposeFields, names: StackNames) -> Mount:
    kind = item.text("type") or "volume"
    options = {key: item.fields(key) for key in ("bind", "volume", "tmpfs", "image")}
    for key, given in options.items():
        if given is not None and key != kind:
            item.error(key, f"has no effect on a mount of type {kind}")
    for option in item.texts(UNKNOWN_OPTIONS) or ():
        item.warn("", f"option {option!r} has no effect on a mount of type {kind}")
    source = item.text("source")
    if kind == "bind" and not source:
        item.error("source", "a bind mount needs the path on the host")
    if kind == "tmpfs" and source:
        item.error("source", "a tmpfs mount must not have a source")
    out = Mount(
        type=kind,
        source=source,
        target=item.text("target"),
        read_only=item.truth("read_only"),
        consistency=item.text("consistency"),
        bind_options=_bind(options["bind"]) if kind == "bind" else None,
        tmpfs_options=_tmpfs_options(options["tmpfs"]) if kind == "tmpfs" else None,
    )
    if kind == "volume" and source:
        out = _named(item, options["volume"], names, out)
    if why := describe_long_path(out):
        item.error("", why)
    item.finish()
    return out


def _bind(given: ComposeFields | None) -> BindOptions | None:
    if given is None:
        return None
    recursive = given.text("recursive") or "enabled"
    if recursive not in _RECURSIVE:
        given.error("recursive", f"{recursive!r} is not one of {', '.join(_RECURSIVE)}")
    given.ignore(selinux="set the SELinux label of the directory on the hosts instead")
    out = BindOptions(
        propagation=(propagation := given.text("propagation")) and propagation.lower(),
        create_mountpoint=given.truth("create_host_path") or None,
        **_RECURSIVE.get(recursive, {}),
    )
    given.finish()
    return out


def _tmpfs_options(given: ComposeFields | None) -> TmpfsOptions | None:
    if given is None:
        return None
    out = TmpfsOptions(size_bytes=given.size("size"), mode=given.mode("mode"))
    given.finish()
    return out


def _named(item: ComposeFields, given: ComposeFields | None, names: StackNames, mount: Mount) -> Mount:
    """A volume that the project declares, with its driver and labels."""
    own: dict[str, str] = {}
    no_copy = subpath = None
    if given is not None:
        own = given.labels("labels") or {}
        no_copy, subpath = given.truth("nocopy"), given.text("subpath")
        given.finish()
    declared = names.declared["volumes"].get(mount.source or "")
    if declared is None:
        advice = f"Declare it, or write ./{mount.source} if you mean a folder"
        item.error(
            "source", f"volume {mount.source} is not declared in the top-level section volumes. {advice}"
        )
        return mount
    if declared.external:
        _check_exists(declared)
    options = VolumeOptions(no_copy=no_copy, subpath=subpath)
    if not declared.external:
        driver = DriverSpec(
            name=declared.fields.text("driver"), options=declared.fields.labels("driver_opts")
        )
        labels = names.labelled({**own, **(declared.fields.labels("labels") or {})})
        options = msgspec.structs.replace(
            options, labels=labels, driver_config=driver if driver != DriverSpec() else None
        )
    return msgspec.structs.replace(mount, source=declared.name, volume_options=options)


def _check_exists(volume: Declared) -> None:
    """The engine would create a missing volume, so the task would start without its data."""
    reading, name = volume.fields.reading, volume.name
    known = reading.sources.volumes
    if known is not None and name not in known and TEMPLATED not in name:
        text = (
            f"no node has the external volume {name}: run docker volume create {shlex.quote(name)} on a node"
        )
        if not reading.sources.sees_all_volumes:
            text = (
                f"no node has the external volume {name}, or this stack may not use it: ask an admin to "
                "create it and list it in the policy's volumes"
            )
        volume.fields.error(
            "external",
            f"{text}, or remove external: true to start empty",
            Conflict("missing", "volume", name),
        )


def _tmpfs(service: ComposeFields, text: str) -> Mount:
    """``target[:option,...]`` with the options of the mount command."""
    target, _, rest = text.partition(":")
    service.reading.output.charge(service.place_of("tmpfs"), 1 + rest.count(","))
    size = mode = None
    others = []
    for option in filter(None, rest.split(",")):
        key, _, value = option.partition("=")
        try:
            if key == "size":
                size = parse_size(value)
            elif key == "mode":
                mode = parse_mode(value)
            else:
                others.append((key, value) if value else (key,))
        except ValueError as err:
            service.error("tmpfs", str(err))
    options = TmpfsOptions(size_bytes=size, mode=mode, options=tuple(others) or None)
    return Mount(type="tmpfs", target=target, tmpfs_options=options if rest else None)
