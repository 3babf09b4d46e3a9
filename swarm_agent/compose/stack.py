"""From the files of a project to the specs of a stack."""

from __future__ import annotations

import re

import msgspec

from swarm_agent.compose import resources, services
from swarm_agent.compose.advice import add_advice, condense_warnings
from swarm_agent.compose.budget import SERVICE_VALUES, ProjectTooLarge
from swarm_agent.compose.builds import ServiceBuild, find_build_only_secrets, read_builds
from swarm_agent.compose.fields import ComposeFields
from swarm_agent.compose.names import DEFAULT_NETWORK, read_names
from swarm_agent.compose.nodes import ComposeError
from swarm_agent.compose.project import load_project
from swarm_agent.compose.relations import apply_relations
from swarm_agent.compose.sources import FilesNeeded, Reading, Remark, Sources
from swarm_agent.objects.errors import InvalidSpec
from swarm_agent.objects.spec.specs import StackSpec

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_-]*")


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """``name``: of the stack. ``warnings``: above all, what the files ask for and a swarm does not do."""

    name: str
    spec: StackSpec
    warnings: tuple[Remark, ...] = ()
    notes: tuple[Remark, ...] = ()
    builds: tuple[ServiceBuild, ...] = ()
    fields: dict[str, ComposeFields] = {}  # of each object, by "KIND NAME"
    private_files: tuple[str, ...] = ()  # the paths of secrets and of files with variables
    build_variables: dict[str, str] = {}  # the values of the builds' secrets


class BadProject(InvalidSpec):
    """The files are wrong in these places."""

    def __init__(self, remarks: tuple[Remark, ...]) -> None:
        super().__init__("\n".join(map(str, remarks)))
        self.remarks = remarks


def read_stack(sources: Sources, name: str = "") -> Project:
    """``name``: of the stack; "" takes the one in the files.

    Raises:
        FilesNeeded: the files refer to others; read again with these.
        BadProject: with all faults that were found.
    """
    reading = Reading(sources)
    try:
        stack = _stack(ComposeFields(reading, load_project(reading), ""), name, reading)
    except ComposeError as err:
        reading.errors[Remark(*err.place, "", err.message)] = None
    except ProjectTooLarge as err:
        place, message = err.args
        reading.errors[Remark(place.file, place.line, "", message)] = None
    if reading.needed:
        raise FilesNeeded(tuple(reading.needed))
    if reading.errors:
        raise BadProject(tuple(reading.errors))
    return stack


def _stack(project: ComposeFields, name: str, reading: Reading) -> Project:
    has_errors = bool(reading.errors)  # services with errors are missing from the tree
    given = project.text("name")
    name = name or given or ""
    if not _NAME.fullmatch(name):
        detail = " of letters, digits, - and _" if name else ": add one to the command, or write name: NAME"
        project.error("name", f"the stack needs a name{detail}")
    _ = "version" in project  # means nothing any more
    project.ignore(models="run the model as a service")
    names = read_names(name, project)
    entries, jobs = project.entries("services"), project.entries("jobs")
    if not entries and not jobs and not has_errors:
        project.error("services", "there is no service")
    for both in entries.keys() & jobs.keys():
        project.error("jobs", f"{both} is a service, too: names must differ")
    reading.output.charge(project.place_of("services"), SERVICE_VALUES * (len(entries) + len(jobs)))
    used: set[str] = set()
    builds = read_builds(entries | jobs, names)
    specs = {
        key: services.service(entry, key, names, used, builds.get(key), mode)
        for section, mode in ((entries, "replicated"), (jobs, "replicated-job"))
        for key, entry in section.items()
    }
    specs = apply_relations(entries | jobs, specs)
    add_advice(entries | jobs, specs)
    resources.volumes(names)
    spec = StackSpec(
        services=tuple(specs.values()),
        networks=resources.networks(names, used),
        secrets=resources.secrets(names, find_build_only_secrets(entries | jobs, builds)),
        configs=resources.configs(names),
    )
    project.finish()
    fields = {f"network {names.scoped(DEFAULT_NETWORK)}": project.nothing("services")}
    fields |= {f"service {names.scoped(key)}": entry for key, entry in (entries | jobs).items()}
    for kind in ("network", "secret", "config"):
        fields |= {f"{kind} {one.name}": one.fields for one in names.declared[f"{kind}s"].values()}
    private = [one.fields.text("file") for one in names.declared["secrets"].values()]
    private += [path for path, _ in reading.env_files] + list(reading.sources.env_files)
    secret = (name for build in builds.values() for name in build.options.secret_variables.values())
    return Project(
        name=name,
        spec=spec,
        warnings=condense_warnings(reading.warnings),
        notes=tuple(reading.notes),
        builds=tuple(builds.values()),
        fields=fields,
        private_files=tuple(filter(None, private)),
        build_variables={name: reading.sources.environment[name] for name in secret},
    )
