"""Refuses a project whose missing variables would replace deployed values. Pure.

1. A variable is missing that gave a value to the last deployment (``ProjectInputs``).
2. The deployed service has text where the project has a missing variable. This covers a stack without that
   record, and a variable that is new in the files. It does not apply if the last deployment took the default
   too, so a default can be edited.
3. A variable of the service has vanished with an optional env file.
4. A writable mount leads to another directory, because ``~`` or ``${PWD}`` differs on this client.

With ``only``, rule 1 leaves a variable to rule 2 if that can find out which services use it.
For rules 2 and 4, the project is read again, with a marker as the value of each variable in question.
Messages never have a value, nor a name that may be the part of a password after a ``$``.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.remedies import SetOption, get_syntax
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import parse_part
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL, ProjectInputs, ServiceSpec
from swarm_agent.core.objects.volumes import list_binds
from swarm_agent.core.objects.wording import join_names
from swarm_agent.stacks.compose.nodes import Place
from swarm_agent.stacks.compose.relative.paths import list_paths
from swarm_agent.stacks.compose.sources import FilesNeeded, Reading, Remark, Sources
from swarm_agent.stacks.compose.stack import BadProject, Project, read_stack

ENV_FILE = ".env"
_MARKER = re.compile(r"/?unset[0-9]+marker")
_MAX_READS = 24  # defaults often are numbers or ports, and each error may hide the next
_Field = tuple[str, ...]  # its keys in a Compose file
_Values = dict[_Field, str]


class _MarkedProject(NamedTuple):
    """``markers``: by variable, for those whose marker leaves the files valid."""

    services: dict[str, ServiceSpec]
    markers: dict[str, str]

    def list_variables(self, text: str) -> list[str]:
        return [name for name, marker in self.markers.items() if marker.lstrip("/") in text]


class LostValueCheck:
    """``previous``: the record of the stack's last deployment. Its methods raise BadProject."""

    def __init__(self, sources: Sources, project: Project, previous: ProjectInputs | None) -> None:
        self._sources, self._project = sources, project
        self._previous = previous or ProjectInputs()
        self._uses = uses = _get_reading(project).variables
        harmless = set(self._previous.defaulted_variables)
        self._missing = {name: places for name, places in uses.defaulted.items() if name not in harmless}
        self._missing |= {name: one | uses.defaulted.get(name, set()) for name, one in uses.unset.items()}
        self._lost = self._missing.keys() & set(self._previous.set_variables)

    def check_values(self) -> None:
        lost = [name for name in sorted(self._lost) if not (self._project.only and self._is_traceable(name))]
        remarks = [
            Remark(*min(self._missing[name]), "", f"variable {name} is not set, but its value is deployed")
            for name in lost
        ]
        have_defaults = self._uses.unlike_empty.union(self._uses.unset).isdisjoint(lost)
        _refuse(remarks, lost if have_defaults else ())
        _refuse([*self._compare(self._project, _list_values), *self._list_vanished()])

    def check_mounts(self, mounted: Project) -> None:
        """``mounted`` has volumes and configs in place of relative paths, as the deployed services do."""
        _refuse(list(self._compare(mounted, _list_mounted)))

    @cached_property
    def _marked(self) -> _MarkedProject:
        return _read_marked(self._sources, self._project, self._missing)

    def _is_traceable(self, name: str) -> bool:
        specs = self._marked.services.values()
        texts = (text for one in specs for text in (_list_values(one) | _list_mounted(one)).values())
        return name in self._marked.list_variables("\0".join(texts))

    def _compare(self, project: Project, read: Callable[[ServiceSpec], _Values]) -> Iterator[Remark]:
        for name, deployed, spec in _pair(self._sources, project) if self._missing else ():
            after = read(spec)
            changed = {field: old for field, old in read(deployed).items() if old != after.get(field, "")}
            marked = self._marked.services.get(name) if changed else None
            patterns = read(marked) if marked else {}
            fields = [
                one for one in changed if one in patterns and self._is_lost(one, changed[one], patterns[one])
            ]
            if fields:
                named = self._marked.list_variables("\0".join(map(patterns.__getitem__, fields)))
                shown = sorted((self._uses.quotable | self._lost).intersection(named or self._missing))
                yield self._describe(name, fields, _format_unset(shown))

    def _is_lost(self, field: _Field, deployed: str, pattern: str) -> bool:
        variables = self._marked.list_variables(pattern)
        if field[0] == "mount":  # the name of a volume does not resemble its relative path
            return bool(variables)
        # ${NAME:+text} leaves no marker.
        return not self._lost.isdisjoint(variables) or _matches(deployed, pattern) or deployed == pattern

    def _list_vanished(self) -> Iterator[Remark]:
        """Yield the variables that lack their value although the files have no ``$`` for them."""
        for name, deployed, spec in _pair(self._sources, self._project):
            before = {
                field: old for field, old in _list_values(deployed).items() if field[0] == "environment"
            }
            entries = defaults.container(spec.task_template).env or ()
            if bare := [one for one in entries if before.get(("environment", one))]:
                yield self._describe(name, [("environment", one) for one in bare], _format_unset(bare))
            path = self._project.fields[f"service {name}"].path
            files = sorted(_list_skipped(self._project, [path]).difference(self._previous.missing_files))
            if files and (gone := sorted(before.keys() - _list_values(spec).keys())):
                yield self._describe(name, gone, f"there is no file {join_names(files)}")

    def _describe(self, service: str, fields: list[_Field], cause: str) -> Remark:
        given = self._project.fields[f"service {service}"]
        names = [field[1] if field[0] == "environment" else " ".join(field) for field in fields]
        text = f"would lose the deployed values of {join_names(names)}, because {cause}"
        return Remark(*given.locate([fields[0], fields[0][:1]])[0], given.path, text)


def check_directories(sources: Sources, project: Project) -> None:
    """Apply rule 4. Raises BadProject."""
    moved = [
        (name, target, old, new)
        for name, deployed, spec in _pair(sources, project)
        for target, new in _list_written(spec).items()
        if (old := _list_written(deployed).get(target, new)) != new
    ]
    marked = _read_marked(sources, project, {"HOME": set(), "PWD": set()} if moved else {}, prefix="/")
    remarks = []
    for name, target, old, new in moved:
        if name in marked.services and _matches(old, _list_written(marked.services[name]).get(target, "")):
            text = (
                f"{target} would change from the host path {old} to {new}, because this client has another "
                "home or working directory. Write the path that has the data in full, or add :ro"
            )
            place, path = project.fields[f"service {name}"].locate([["volumes"]])
            remarks.append(Remark(*place, path, text))
    if remarks:
        raise BadProject(tuple(remarks))


def record_inputs(project: Project, previous: ProjectInputs | None) -> ProjectInputs | None:
    """Return the record for the next deployment. With ``only``, the held services keep their part of it."""
    reading = _get_reading(project)
    effective = {name for name, has_effect in reading.variables.given.items() if has_effect}
    files = _list_skipped(project, reading.skipped_files)
    paths = list_paths(project, posixpath.dirname(reading.sources.files[0]))
    read_only = {path.relative for path in paths if not path.is_writable}
    if project.only:
        if previous is None:
            return None
        effective.update(previous.set_variables)
        files.intersection_update(previous.missing_files)
    return ProjectInputs(
        set_variables=tuple(sorted(effective)),
        defaulted_variables=tuple(
            sorted({*reading.variables.defaulted, *reading.variables.given} - effective)
        ),
        missing_files=tuple(sorted(files)),
        read_only_paths=tuple(sorted(read_only)),
    )


def _refuse(remarks: list[Remark], defaulted: Sequence[str] = ()) -> None:
    if remarks:
        raise BadProject((*remarks, replace(remarks[0], path="", text=_format_advice(defaulted))))


def _format_unset(names: list[str]) -> str:
    if len(names) > 1:
        return f"the variables {join_names(names)} are not set"
    return f"variable {names[0]} is not set" if names else "a variable is not set"


def _get_reading(project: Project) -> Reading:
    return next(iter(project.fields.values())).reading


def _pair(sources: Sources, project: Project) -> Iterator[tuple[str, ServiceSpec, ServiceSpec]]:
    """Yield the name, the deployed spec and the new spec of each service that the project updates."""
    for spec in project.list_deployed():
        if deployed := sources.deployed.get(spec.name or ""):
            yield spec.name or "", deployed, spec


def _list_skipped(project: Project, services: Iterable[str]) -> set[str]:
    """Return the missing optional env files. ``services``: their paths in the Compose file."""
    reading = _get_reading(project)
    folder = posixpath.dirname(reading.sources.files[0]) or "/"
    return {
        posixpath.relpath(path, folder) for one in services for path in reading.skipped_files.get(one, ())
    }


def _read_marked(
    sources: Sources, project: Project, places: Mapping[str, set[Place]], prefix: str = ""
) -> _MarkedProject:
    """A marker that makes the files invalid is tried as an absolute path, and then left out."""
    markers = {name: f"{prefix}unset{number}marker" for number, name in enumerate(sorted(places))}
    tried: dict[str, str] = {}
    for _ in range(_MAX_READS):
        if not markers or markers == tried:
            break
        tried = dict(markers)
        try:
            marked = read_stack(
                replace(sources, environment={**sources.environment, **markers}, volumes=None), project.name
            )
            return _MarkedProject({spec.name or "": spec for spec in marked.spec.services}, markers)
        except FilesNeeded as needed:
            markers = {name: one for name, one in markers.items() if one not in str(needed)}
        except BadProject as error:
            lines = {Place(remark.file, remark.line) for remark in error.remarks}
            quoted = [name for name, marker in markers.items() if marker in str(error)]
            for name in quoted or [name for name in markers if places[name] & lines]:
                if not (marker := markers.pop(name)).startswith("/"):
                    markers[name] = f"/{marker}"
    return _MarkedProject({}, {})


def _list_values(spec: ServiceSpec) -> _Values:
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
    yield ("hostname",), container.hostname
    for secret in container.secrets or ():
        yield ("secrets", (secret.file and secret.file.name) or ""), secret.secret_name
    for name, value in (container.labels or {}).items():
        yield ("labels", name), value
    for name, value in spec.labels.items():
        yield ("image",) if name == IMAGE_LABEL else ("deploy", "labels", name), value


def _list_mounted(spec: ServiceSpec) -> _Values:
    """Return the volume, host path or config at each target."""
    container = defaults.container(spec.task_template)
    found = {}
    for config in container.configs or ():
        target = (config.file and config.file.name) or ""
        name = re.sub(r"\.[0-9]+of[0-9]+$", "", config.config_name or "")
        found[part[1] if (part := parse_part(target)) else target] = name
    found |= {mount.target or "": mount.source or "" for mount in container.mounts or ()}
    return {("mount", posixpath.normpath(target)): source for target, source in found.items()}


def _list_written(spec: ServiceSpec) -> dict[str, str]:
    binds = (mount for mount in list_binds(spec.task_template) if not mount.read_only)
    return {mount.target or "": posixpath.normpath(mount.source or "") for mount in binds}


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


def _format_advice(defaulted: Sequence[str]) -> str:
    """``defaulted``: all missing variables, if an empty value selects the default of each."""
    hint = f" Ansible reads {ENV_FILE} only with env_files: [{ENV_FILE}]." * get_syntax().is_ansible
    way_on = f"To deploy without their values, {SetOption('allow_empty', (ENV_FILE,))}"
    if defaulted:
        way_on = f'To return to the defaults in the files, deploy once with {join_names(defaulted)} set to ""'
    return f"set the variables, or restore the file that has them.{hint} {way_on}"
