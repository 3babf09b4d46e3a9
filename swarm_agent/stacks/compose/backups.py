"""Reads ``x-swarm-backup``. The leader turns it into labels, once it knows the volumes of the images."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels import backup_scope, host_paths
from swarm_agent.core.objects.labels.declarations import OPTIONS
from swarm_agent.core.objects.labels.volume_options import PREFIX, TARGET_LABEL, parse_target_name
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackBackup, StackBackupEntry
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import StackNames

KEY = "x-swarm-backup"
_REPOSITORY = f"{PREFIX}backup.repository"


def read_backup(project: ComposeFields, names: StackNames) -> StackBackup | None:
    """Return the stack's settings. Relative paths stay as they are until their mounts are decided."""
    given = project.fields(KEY) if project.is_mapping(KEY) else None
    if given is None:
        return StackBackup(target=_read_target(project, KEY)) if KEY in project else None
    target, paths = _read_target(given, "target"), _read_paths(given)
    volumes, excluded = {}, []
    section = given.fields("volumes") or given.nothing("volumes")
    for key in section.others():
        name = resolve_entry(section, key, names)
        if settings := section.fields(key) if section.is_mapping(key) else None:
            volumes[name] = _read_settings(settings)
        elif section.truth(key) is False:
            excluded.append(name)
        elif name.startswith("/") and name not in paths:
            section.error(key, "to back up a host path, list it under host_paths")
    for path in set(paths).intersection(excluded):
        given.error("host_paths", f"{path} is listed under host_paths, but set to false under volumes")
    for path in (name for name in volumes if name.startswith("/") and name not in paths):
        given.error("volumes", f"{path} has settings, but is not listed under host_paths")
    given.finish()
    entries = tuple(StackBackupEntry(name=name, settings=settings) for name, settings in volumes.items())
    return StackBackup(target=target, host_paths=paths, volumes=entries, excluded=tuple(excluded))


def _read_target(given: ComposeFields, key: str) -> str:
    try:
        return parse_target_name(given.text(key) or "")
    except ValueError as error:
        given.error(key, str(error) if key in given else "is required: name one of swarm_backup_targets")
        return ""


def _read_paths(given: ComposeFields) -> tuple[str, ...]:
    try:
        paths = [host_paths.normalise_source(path) for path in given.texts("host_paths") or ()]
        value = host_paths.add_paths({}, host_paths.BACKUP, paths).get(host_paths.BACKUP)
        return backup_scope.parse_paths(value) if value else ()
    except ValueError as error:
        given.error("host_paths", str(error))
        return ()


def resolve_entry(section: ComposeFields, key: str, names: StackNames) -> str:
    """Return the swarm's name of a volume, a normalised path, or ``SERVICE:PATH`` with the full name."""
    service, colon, path = key.partition(":")
    if key.startswith("/"):
        return posixpath.normpath("/" + key.lstrip("/"))
    if key.startswith("."):
        return f"./{posixpath.normpath(key)}"
    if colon and path.startswith("/"):
        return f"{names.scoped(service)}:{posixpath.normpath(path)}"
    if declared := names.declared["volumes"].get(key):
        return declared.name
    section.error(
        key,
        "is not declared in the top-level section volumes. Write a folder as ./NAME, and a mount as "
        "SERVICE:/PATH",
    )
    return key


def _read_settings(given: ComposeFields) -> dict[str, str]:
    settings = {}
    for key in backup_scope.VOLUME_SETTINGS:
        field = key.replace("-", "_")
        entries = given.texts(field) if key == "exclude" else None
        text = given.text(field) if key != "exclude" else entries and ", ".join(entries)
        if any("," in entry for entry in entries or ()):
            given.error(
                field,
                "an entry must not contain a comma. Use a list for several entries, and the wildcard ? for "
                "a comma in a name",
            )
        elif text:
            try:
                OPTIONS[f"volume.backup.{key}"].value.parse(text)
            except ValueError as error:
                given.error(field, str(error))
            settings[key] = text
    given.finish()
    return settings


def complete_labels(specs: Mapping[str, ServiceSpec], backup: StackBackup | None) -> dict[str, ServiceSpec]:
    """Give the target to services with other backup labels, which would otherwise need a default."""

    def complete(spec: ServiceSpec) -> ServiceSpec:
        has_settings = any(label.startswith(f"{PREFIX}backup.") for label in spec.labels)
        if backup is None or not backup.target or not has_settings or _REPOSITORY in spec.labels:
            return spec
        return replace(spec, labels={TARGET_LABEL: backup.target, **spec.labels})

    return {key: complete(spec) for key, spec in specs.items()}
