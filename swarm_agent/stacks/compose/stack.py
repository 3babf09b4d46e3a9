"""From the files of a project to the specs of a stack."""

from __future__ import annotations

import re

import msgspec

from swarm_agent.core.objects.errors import Conflict, InvalidSpec
from swarm_agent.core.objects.labels.recommended import DOCKER, RECOMMENDED
from swarm_agent.core.objects.spec.project_files import DATA_KEY
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.stacks.compose import backups, own_keys, resources, services, stack_defaults, standbys
from swarm_agent.stacks.compose.advice import condense_warnings
from swarm_agent.stacks.compose.budget import SERVICE_VALUES, ProjectTooLarge
from swarm_agent.stacks.compose.builds import ServiceBuild, find_build_only_secrets, read_builds
from swarm_agent.stacks.compose.conventions import apply_conventions
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import DEFAULT_NETWORK, list_case_cautions, read_names
from swarm_agent.stacks.compose.nodes import ComposeError, Place, YamlNode
from swarm_agent.stacks.compose.project import load_project
from swarm_agent.stacks.compose.relations import apply_relations
from swarm_agent.stacks.compose.rewrites import devices, pre_start
from swarm_agent.stacks.compose.short_forms import DEVICE_FOLDER
from swarm_agent.stacks.compose.sources import FilesNeeded, Reading, Remark, Sources

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_-]*")
_VARIABLE = "COMPOSE_PROJECT_NAME"
_USE = re.compile(rb"\$\{?COMPOSE_PROJECT_NAME\b")


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """``name``: of the stack. ``warnings``: above all, what the files ask for and a swarm does not do."""

    name: str
    spec: StackSpec
    defaults: str = DOCKER
    warnings: tuple[Remark, ...] = ()
    cautions: tuple[Remark, ...] = ()  # warnings that do not fail --strict
    notes: tuple[Remark, ...] = ()
    builds: tuple[ServiceBuild, ...] = ()
    fields: dict[str, ComposeFields] = {}  # of each object, by "KIND NAME"
    buildable: frozenset[str] = frozenset()  # images that are built if their registry lacks them
    data_paths: tuple[str, ...] = ()  # the relative paths that are declared as data, as they are written
    private_files: tuple[str, ...] = ()  # the paths of secrets and of files with variables
    build_variables: dict[str, str] = {}  # the values of the builds' secrets
    only: tuple[str, ...] = ()  # the full names of the services to deploy, if not all

    def list_deployed(self) -> tuple[ServiceSpec, ...]:
        return tuple(one for one in self.spec.services if not self.only or one.name in self.only)


class BadProject(InvalidSpec):
    """The files are wrong in these places."""

    def __init__(self, remarks: tuple[Remark, ...]) -> None:
        super().__init__("\n".join(map(str, remarks)))
        self.remarks = remarks
        if all(remark.conflicts for remark in remarks):
            self.conflicts = tuple(one for remark in remarks for one in remark.conflicts)


def read_stack(sources: Sources, name: str = "") -> Project:
    """``name``: of the stack; "" takes the one in the files.

    Raises:
        FilesNeeded: the files refer to others; read again with these.
        BadProject: with all faults that were found.
    """
    reading = Reading(sources)
    try:
        name = _provide_name(reading, name)
        stack = _stack(ComposeFields(reading, _load_rewritten(reading, name), ""), name, reading)
    except ComposeError as err:
        reading.errors[Remark(*err.place, "", err.message)] = None
    except ProjectTooLarge as err:
        place, message = err.args
        reading.errors[Remark(place.file, place.line, "", message)] = None
    if reading.needed:
        raise FilesNeeded(tuple(reading.needed))
    if reading.errors:
        refusal = BadProject(tuple(reading.errors))
        if reading.absent:  # the other errors may follow from that
            refusal.with_conflicts(*(Conflict("missing", "file", path) for path in reading.absent))
        raise refusal
    return stack


def _load_rewritten(reading: Reading, name: str) -> YamlNode:
    tree = load_project(reading)
    has_steps = any("pre_start" in one.mapping for one in tree.get("services").mapping.values())
    if not (has_steps or any(DEVICE_FOLDER in one.mapping for one in tree.get("volumes").mapping.values())):
        return tree
    project = ComposeFields(reading, tree, "")
    names = read_names(_read_name(project, name), project)
    return pre_start.add_jobs(devices.mount_devices(tree, project, names), reading, names)


def read_defaults(sources: Sources, name: str = "") -> str:
    """Return only which defaults the stack has, whatever is wrong with its files. Raises FilesNeeded."""
    project = _preview(sources, name)
    return stack_defaults.read_choice(project, _read_name(project, name))


def _preview(sources: Sources, name: str) -> ComposeFields:
    """Return the top level of the files, which is empty if they are invalid. Raises FilesNeeded."""
    reading = Reading(sources)
    try:
        tree = load_project(reading)
    except ComposeError as err:
        if name and _VARIABLE in err.message and _VARIABLE not in sources.environment:  # it is required
            return _preview(_set_name(sources, name), name)
        tree = YamlNode({}, Place("", 0))
    except ProjectTooLarge:
        tree = YamlNode({}, Place("", 0))
    if reading.needed:
        raise FilesNeeded(tuple(reading.needed))
    return ComposeFields(Reading(reading.sources), tree, "")


def _set_name(sources: Sources, name: str) -> Sources:
    return msgspec.structs.replace(sources, environment={**sources.environment, _VARIABLE: name})


def _provide_name(reading: Reading, stated: str) -> str:
    """With Compose's meaning, set its variable to the stack's name. Return the name to use.

    A switch of the defaults must not change its value, which may be a part of a volume's name.
    """
    sources = reading.sources
    if not any(_USE.search(data) for data in sources.contents.values() if data):
        return stated
    project = _preview(sources, stated)
    name = _read_name(project, stated)
    chosen = stack_defaults.read_choice(project, name)
    value = project.reading.sources.environment.get(_VARIABLE, "")
    if name and value != name and stack_defaults.is_switched(sources, name, chosen):
        advice = "In the Compose files, replace the variable by its previous value"
        reading.error(
            project.place, "", f"switching the defaults would change the value of ${{{_VARIABLE}}}. {advice}"
        )
    if not name or chosen != RECOMMENDED:
        return stated
    reading.sources = _set_name(sources, name)
    reading.notes |= project.reading.notes
    return name


def _read_name(project: ComposeFields, stated: str) -> str:
    """Compose prefers its variable to ``name:``, which here would rename stacks that already run."""
    given, variable = project.text("name"), project.reading.sources.environment.get(_VARIABLE)
    if given and variable and not stated and given != variable:
        advice = f"To use the volumes of that Compose project, name the stack {variable} in the command"
        project.note(
            "name", f"docker compose would take the name from COMPOSE_PROJECT_NAME instead. {advice}"
        )
    return stated or given or variable or ""


def _stack(project: ComposeFields, name: str, reading: Reading) -> Project:
    has_errors = bool(reading.errors)  # services with errors are missing from the tree
    name = _read_name(project, name)
    if not _NAME.fullmatch(name):
        detail = " of letters, digits, - and _" if name else ": add one to the command, or write name: NAME"
        project.error("name", f"the stack needs a name{detail}")
    _ = "version" in project  # means nothing any more
    project.ignore(models="run the model as a service")
    chosen = stack_defaults.read_choice(project, name)
    reading.is_recommended = chosen == RECOMMENDED
    reading.states_meaning = stack_defaults.KEY in project
    names = read_names(name, project)
    entries, jobs = project.entries("services"), project.entries("jobs")
    if not entries and not jobs and not has_errors:
        project.error("services", "there is no service")
    for both in entries.keys() & jobs.keys():
        project.error("jobs", f"the name {both} is also used by a service: rename one of them")
    reading.output.charge(project.place_of("services"), SERVICE_VALUES * (len(entries) + len(jobs)))
    used: set[str] = set()
    builds = read_builds(entries | jobs, names)
    specs = {
        key: services.service(entry, key, names, used, builds.get(key), mode)
        for section, mode in ((entries, "replicated"), (jobs, "replicated-job"))
        for key, entry in section.items()
    }
    specs = apply_relations(entries | jobs, specs)
    specs = apply_conventions(entries | jobs, specs)
    specs = stack_defaults.record_choice(entries | jobs, specs, chosen)
    specs = stack_defaults.record_placement(project, specs)
    backup = backups.read_backup(project, names)
    standby_settings = standbys.read_standbys(project, names)
    specs = standbys.complete_labels(backups.complete_labels(specs, backup), name, standby_settings)
    data_paths = project.texts(DATA_KEY) or ()
    resources.volumes(names)
    spec = StackSpec(
        services=tuple(specs.values()),
        networks=stack_defaults.make_attachable(reading, name, resources.networks(names, used)),
        secrets=resources.secrets(names, find_build_only_secrets(entries | jobs, builds)),
        configs=resources.configs(names),
        backup=backup,
        standbys=standby_settings,
    )
    project.finish()
    fields = {f"network {names.scoped(DEFAULT_NETWORK)}": project.nothing("services")}
    fields[backups.KEY] = project.nothing(backups.KEY)
    fields[standbys.KEY] = project.nothing(standbys.KEY)
    fields[DATA_KEY] = project.nothing(DATA_KEY)
    fields |= {f"service {names.scoped(key)}": entry for key, entry in (entries | jobs).items()}
    for kind in ("network", "secret", "config"):
        fields |= {f"{kind} {one.name}": one.fields for one in names.declared[f"{kind}s"].values()}
    private = [one.fields.text("file") for one in names.declared["secrets"].values()]
    private += [path for path, _ in reading.env_files] + list(reading.sources.env_files)
    secret = (name for build in builds.values() for name in build.options.secret_variables.values())
    return Project(
        name=name,
        spec=spec,
        defaults=chosen,
        warnings=condense_warnings(reading.warnings),
        cautions=(*own_keys.list_cautions(reading), *list_case_cautions(project, names)),
        notes=tuple(reading.notes),
        builds=tuple(builds.values()),
        fields=fields,
        buildable=frozenset(reading.buildable),
        data_paths=data_paths,
        private_files=tuple(filter(None, private)),
        build_variables={name: reading.sources.environment[name] for name in secret},
    )
