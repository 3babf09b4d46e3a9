"""Finds the deployed values that a project would lose because its variables are not set. Pure.

The project is read a second time, with a marker as the value of each unset variable. A value is *blanked* if
the deployed service has text in the place of a marker, and the project has none. So this needs no record of
the variables of earlier deployments, and a variable that was empty before is never reported.
Likewise, a value *falls back* if a variable's default gives other text there than the deployed service has.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.wording import join_names
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.nodes import Place
from swarm_agent.stacks.compose.relative.sent_files import format_option
from swarm_agent.stacks.compose.sources import FilesNeeded, Reading, Remark, Sources
from swarm_agent.stacks.compose.stack import BadProject, Project, read_stack

ENV_FILE = ".env"
_MARKER = re.compile(r"/?unset[0-9]+marker")
_IMAGE_LABEL = "com.docker.stack.image"
_FALLBACK_READS = 24  # defaults often are numbers or ports, and each error may hide the next
_Field = tuple[str, ...]  # its keys in a Compose file


def list_blanked(sources: Sources, project: Project) -> dict[str, list[_Field]]:
    """Return the blanked fields by service."""
    specs = {one.name or "": one for one in project.spec.services if one.name in sources.deployed}
    marked = _read_marked(sources, project, _get_reading(project).unset) if specs else {}
    found = {}
    for name, spec in specs.items():
        before, after = _list_values(sources.deployed[name]), _list_values(spec)
        patterns = _list_values(marked[name]) if name in marked else {}
        inherited = _list_inherited(spec, project.fields[f"service {name}"], before)
        found[name] = [
            field
            for field, value in before.items()
            if (value and field in inherited)
            or _is_blanked(value, after.get(field, ""), patterns.get(field, ""))
        ]
    return {name: fields for name, fields in found.items() if fields}


def list_warnings(sources: Sources, project: Project) -> list[Remark]:
    """Return a warning for each service with blanked fields."""
    text = (
        f"the deployed values of {{}} become empty, because their variables are not set and no {ENV_FILE} "
        "was read"
    )
    return _describe(project, list_blanked(sources, project), text)


def list_fallbacks(sources: Sources, project: Project) -> list[Remark]:
    """Return a warning for each service whose deployed values would fall back to defaults."""
    changed = {
        name: values
        for name, spec in ((one.name or "", one) for one in project.spec.services)
        if name in sources.deployed and (values := _list_changed(sources.deployed[name], spec))
    }
    if not changed:
        return []
    marked = _read_marked(sources, project, _get_reading(project).defaulted, _FALLBACK_READS)
    found = {}
    for name in sorted(changed.keys() & marked.keys()):
        patterns = _list_values(marked[name])
        if fields := [
            field
            for field, value in changed[name].items()
            # ${NAME:+text} leaves no marker.
            if _matches(value, patterns.get(field, ""))
            or (value == patterns.get(field) and field[0] != "volumes")
        ]:
            found[name] = fields
    advice = (
        f". No {ENV_FILE} was read, so restore that file or set the variables. Ansible reads it only with "
        f"env_files: [{ENV_FILE}]. If you want the defaults, {format_option('allow-empty', ENV_FILE)}"
    )
    text = "the deployed values of {} change to their defaults, because their variables are not set"
    return [replace(one, text=one.text + advice) for one in _describe(project, found, text)]


def _list_changed(deployed: ServiceSpec, spec: ServiceSpec) -> dict[_Field, str]:
    after = _list_values(spec)
    return {field: value for field, value in _list_values(deployed).items() if value != after.get(field, "")}


def _describe(project: Project, changed: Mapping[str, list[_Field]], template: str) -> list[Remark]:
    """Name the fields, but neither their values nor their variables, which may be parts of passwords."""
    remarks = []
    for name, fields in changed.items():
        given = project.fields[f"service {name}"]
        names = [field[1] if field[0] == "environment" else " ".join(field) for field in fields]
        text = template.format(join_names(names))
        remarks.append(Remark(*given.locate([fields[0], fields[0][:1]])[0], given.path, text))
    return remarks


def build_refusal(project: Project, blanked: Mapping[str, list[_Field]]) -> BadProject:
    remarks = _describe(project, blanked, "would lose the deployed values of {}")
    advice = (
        f"variables are not set, and no {ENV_FILE} was read: restore that file, or set the variables. "
        f"Ansible reads it only with env_files: [{ENV_FILE}]. To deploy with empty values, set each "
        f"variable to an empty string, or {format_option('allow-empty', ENV_FILE)}"
    )
    return BadProject((*remarks, replace(remarks[0], path="", text=advice)))


def _get_reading(project: Project) -> Reading:
    return next(iter(project.fields.values())).reading


def _read_marked(
    sources: Sources, project: Project, variables: Mapping[str, set[Place]], reads: int = 3
) -> dict[str, ServiceSpec]:
    """A marker that makes the files invalid is tried as an absolute path, and then left out."""
    reading = _get_reading(project)
    places: dict[str, set[Place]] = {
        name: set() for file in reading.env_files.values() for name in file.names
    }
    places |= variables
    unset = sorted(places.keys() - reading.sources.environment.keys())
    markers = {name: f"unset{number}marker" for number, name in enumerate(unset)}
    tried: dict[str, str] = {}
    for _ in range(reads):
        if not markers or markers == tried:
            break
        tried = dict(markers)
        try:
            marked = read_stack(
                replace(sources, environment={**sources.environment, **markers}), project.name
            )
            return {spec.name or "": spec for spec in marked.spec.services}
        except FilesNeeded as needed:
            markers = {name: one for name, one in markers.items() if one not in str(needed)}
        except BadProject as error:
            lines = {Place(remark.file, remark.line) for remark in error.remarks}
            quoted = [name for name, marker in markers.items() if marker in str(error)]
            for name in quoted or [name for name in markers if places[name] & lines]:
                if not (marker := markers.pop(name)).startswith("/"):
                    markers[name] = f"/{marker}"
    return {}


def _list_inherited(spec: ServiceSpec, given: ComposeFields, deployed: Mapping[_Field, str]) -> set[_Field]:
    """Return the variables that lack their value although the files have no ``$`` for them."""
    entries = defaults.container(spec.task_template).env or ()
    found: set[_Field] = {("environment", entry) for entry in entries if "=" not in entry}
    if any(posixpath.basename(path) == ENV_FILE for path in given.reading.skipped_files.get(given.path, ())):
        found |= {field for field in deployed.keys() - _list_values(spec).keys() if field[0] == "environment"}
    return found


def _list_values(spec: ServiceSpec) -> dict[_Field, str]:
    return {field: value or "" for field, value in _iterate_values(spec)}


def _iterate_values(spec: ServiceSpec) -> Iterator[tuple[_Field, str | None]]:
    """Yield the fields that the swarm stores as the files have them."""
    container = defaults.container(spec.task_template)
    for entry in container.env or ():
        name, _, value = entry.partition("=")
        yield ("environment", name), value
    yield ("entrypoint",), " ".join(container.command or ())
    yield ("command",), " ".join(container.args or ())
    yield ("healthcheck",), " ".join((container.healthcheck and container.healthcheck.test) or ())
    yield ("user",), container.user
    for mount in container.mounts or ():
        yield ("volumes", mount.target or ""), mount.source
    for name, value in (container.labels or {}).items():
        yield ("labels", name), value
    for name, value in spec.labels.items():
        yield ("image",) if name == _IMAGE_LABEL else ("deploy", "labels", name), value


def _is_blanked(before: str, after: str, pattern: str) -> bool:
    is_empty = _strip(after) == _strip(_MARKER.sub("", pattern))
    return is_empty and _matches(before, pattern)


def _strip(text: str) -> str:
    """Ignore spaces, because an empty word leaves a command, and slashes, because paths are normalized."""
    return re.sub(r"[\s/]", "", text)


def _matches(deployed: str, pattern: str) -> bool:
    """Return whether a deployed value has text in the place of the pattern's markers."""
    before, *parts = map(_strip, (deployed, *_MARKER.split(pattern)))
    if len(parts) < 2 or len(before) <= len("".join(parts)):
        return False
    if not (before.startswith(parts[0]) and before.endswith(parts[-1])):
        return False
    rest = before[len(parts[0]) : len(before) - len(parts[-1])]
    for part in filter(None, parts[1:-1]):
        _, found, rest = rest.partition(part)
        if not found:
            return False
    return True
