"""What a client sends of a stack: the contents of its files. Files that turn out to be needed are asked for, since a server cannot read them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property

import msgspec

from swarm_agent.core.objects.errors import Conflict
from swarm_agent.core.objects.labels.host_paths import DeviceMapping
from swarm_agent.core.objects.labels.recommended import DOCKER
from swarm_agent.core.objects.spec.specs import ProjectInputs, ServiceSpec
from swarm_agent.shared.text_files import decode_text
from swarm_agent.stacks.compose.budget import MAX_ERRORS, MAX_VALUES, ExpansionBudget, ProjectTooLarge
from swarm_agent.stacks.compose.env_file import SharedEnvFile, VariableUses
from swarm_agent.stacks.compose.nodes import ComposeError, Place
from swarm_agent.stacks.compose.used_variables import is_about_unused, list_used


class Sources(msgspec.Struct, frozen=True, kw_only=True):
    """``files``: the Compose files in order, the later ones changing the earlier ones. ``contents``: of these and of all files they refer to, by absolute path; None if there is
    no such file. ``environment``: the variables."""

    files: tuple[str, ...]
    contents: Mapping[str, bytes | None]
    environment: Mapping[str, str] = {}
    env_files: tuple[str, ...] = ()  # with defaults for the variables
    # The variables that an env file refers to, if the client has expanded that into ``environment``.
    env_set: tuple[str, ...] = ()
    env_unset: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    build: str = ""  # which services the client builds: none, "missing" (those without image:) or "all"
    max_values: int = MAX_VALUES
    deployed: Mapping[str, ServiceSpec] = {}  # the swarm's services, by name
    inputs: Mapping[str, ProjectInputs | None] = {}  # of the stacks that have services, by name
    swarm_defaults: str = DOCKER
    attachable: Mapping[str, bool] = {}  # of the swarm's networks, by name
    volumes: frozenset[str] | None = None  # the names of all volumes; None: unknown
    policies: frozenset[str] = frozenset()  # the names of the restricted stacks
    sees_all_volumes: bool = True  # otherwise ``volumes`` has those that the client may know
    absent_images: frozenset[str] = frozenset()  # those that their registry does not offer


class FilesNeeded(Exception):
    """The client has to send these files too, or say that they do not exist."""

    def __init__(self, paths: tuple[str, ...]) -> None:
        super().__init__(f"needed: {', '.join(paths)}")
        self.paths = paths


class Remark(msgspec.Struct, frozen=True, order=True):
    """Something about one place in a file. ``path``: such as ``services.web.ports``."""

    file: str
    line: int
    path: str
    text: str
    is_ignored: bool = False  # it is about a field that has no effect
    conflicts: tuple[Conflict, ...] = ()
    services: tuple[str, ...] = ()  # the names of those that it concerns, if ``path`` does not show them
    mounts: tuple[str, ...] = ()  # sources or targets, if it matters only when one of these mounts changes

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.path + ': ' if self.path else ''}{self.text}"


class Reading:
    """One reading of the sources: its errors, what it leaves out, and which files it lacked."""

    def __init__(self, sources: Sources) -> None:
        self.sources = sources
        self.errors: dict[Remark, None] = {}
        self.warnings: dict[Remark, None] = {}  # above all, what the files ask for and a swarm does not do
        self.notes: dict[Remark, None] = {}  # advice, which does not fail --strict
        self.needed: dict[str, None] = {}
        self.absent: dict[str, None] = {}  # the required files that the client does not have
        # By each ignored x- key and its place: the path of the first mapping that has it, or "include".
        self.ignored_extensions: dict[tuple[Place, str], str] = {}
        self.has_inactive = False  # whether a service is left out because of its profiles
        self.variables = VariableUses()
        self.skipped_files: dict[str, list[str]] = {}  # by the service's path: its missing optional env files
        # By the service's path in the file: its devices, and whether each host path may be created.
        self.devices: dict[str, tuple[DeviceMapping, ...]] = {}
        self.host_paths: dict[str, dict[str, bool]] = {}
        self.is_recommended = False  # the files mean what they mean to Docker Compose
        self.states_meaning = False  # they choose that themselves, and not through the swarm's setting
        self.buildable: set[str] = set()  # images that are built if they turn out to be absent
        self.includes = 0
        self.env_files: dict[tuple[str, str | None], SharedEnvFile] = {}  # by path and format
        self.input = ExpansionBudget(sources.max_values)  # of the files
        self.output = ExpansionBudget(
            sources.max_values
        )  # of the specs, which repeat a volume's options in each mount

    def error(self, place: Place, path: str, text: str, *conflicts: Conflict) -> None:
        if len(self.errors) >= MAX_ERRORS:
            raise ProjectTooLarge(place, f"stopped after {MAX_ERRORS} errors")
        self.errors[Remark(place.file, place.line, path, text, conflicts=conflicts)] = None

    def warn(self, place: Place, path: str, text: str) -> None:
        self.warnings[Remark(place.file, place.line, path, text)] = None

    def warn_of_line(self, place: Place, text: str) -> None:
        """About a file that has no fields."""
        self.warn(place, "", text)

    def warn_of_variable(self, place: Place, text: str) -> None:
        """Record a surprise in a file like .env. It is only a note if the variable is unused."""
        remarks = self.notes if is_about_unused(text, self._used_variables) else self.warnings
        remarks[Remark(place.file, place.line, "", text)] = None

    @cached_property
    def _used_variables(self) -> set[str]:
        return list_used(filter(None, self.sources.contents.values()))

    def file(self, path: str, place: Place, *, required: bool = True) -> bytes | None:
        """The content of a file; None if there is none, or if it has to be asked for."""
        if path not in self.sources.contents:
            self.needed[path] = None
            return None
        data = self.sources.contents[path]
        if data is None and required:
            self.absent[path] = None
            raise ComposeError(place, f"there is no file {path}")
        self.input.charge(place, 1, len(data or b""))
        return data

    def text(self, path: str, place: Place, *, required: bool = True) -> str | None:
        data = self.file(path, place, required=required)
        try:
            return None if data is None else decode_text(data)
        except UnicodeError as err:
            raise ComposeError(place, f"{path}: {err}") from err
