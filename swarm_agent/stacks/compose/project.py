"""Puts the files of a project together: variables, ``extends``, ``include``, later files over earlier ones, and profiles."""

from __future__ import annotations

import functools
import posixpath
from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.spec.project_files import DATA_KEY
from swarm_agent.stacks.compose import backups
from swarm_agent.stacks.compose.budget import MAX_DEPTH, MAX_INCLUDES, ProjectTooLarge
from swarm_agent.stacks.compose.env_file import parse_env_file
from swarm_agent.stacks.compose.interpolation import interpolate
from swarm_agent.stacks.compose.merging import apply_tags, merge
from swarm_agent.stacks.compose.nodes import (
    ComposeError,
    Place,
    YamlNode,
    charge_tree,
    parse_documents,
    refuse_nul,
)
from swarm_agent.stacks.compose.short_forms import Folder, long_resource, long_service, pin_context
from swarm_agent.stacks.compose.sources import Reading

WORKLOADS = ("services", "jobs")
SECTIONS = (*WORKLOADS, "networks", "volumes", "secrets", "configs")


def load_project(reading: Reading) -> YamlNode:
    """The project as one tree, with all fields in their long forms. Faults go to ``reading``."""
    sources = reading.sources
    if not sources.files:
        raise ComposeError(Place("", 0), "no Compose file was given")
    start = Place(sources.files[0], 1)
    reading.variables.given |= dict.fromkeys(sources.env_set, True)
    for name in sources.env_unset:
        reading.variables.add_defaulted(start, name)
    variables = _read_variables(reading, sources.env_files, sources.environment, start, required=True)
    reading.sources = replace(sources, environment=variables)
    folder = Folder(posixpath.dirname(sources.files[0]), variables.get("HOME", ""), reading.input)
    return _enabled(_Loader(reading, variables).load(sources.files, folder, start), reading)


def _read_variables(
    reading: Reading, files: Iterable[str], given: Mapping[str, str], place: Place, *, required: bool
) -> dict[str, str]:
    """Return the variables of env files. Later files override earlier ones, and ``given`` overrides all."""
    defaults: dict[str, str] = {}
    for path in files:
        text = reading.text(path, place, required=required)
        found = parse_env_file(
            text or "", path, given, reading.warn_of_variable, reading.input, defaults, reading.variables
        )
        defaults |= {name: value for name, value in found.items() if value is not None}
    return {**defaults, **given}


_At = tuple[str, str, str]  # file, section and name of a service or job


class _Loader:
    """``variables``: of the project or, for one that is included, with its own defaults."""

    def __init__(self, reading: Reading, variables: Mapping[str, str], within: tuple[str, ...] = ()) -> None:
        self._reading = reading
        self._variables = variables
        self._within = within  # the files that include this one
        self._bases: dict[str, YamlNode] = {}  # files that `extends` names

    def load(self, paths: tuple[str, ...], folder: Folder, place: Place) -> YamlNode:
        tree = YamlNode({}, place)
        for path in paths:
            for document in self._documents(path, folder, place):
                # Each document copies the sections that were merged before it.
                self._reading.input.charge_copy(document.place, _count_entries(tree))
                own = self._extended(self._with_included(document, folder), tree, path, folder)
                tree = merge(tree, own, self._reading)
        return apply_tags(tree)

    def _documents(self, path: str, folder: Folder, place: Place) -> list[YamlNode]:
        """The documents of a file with its variables replaced and its fields in their long forms."""
        text = self._reading.text(path, place)
        out = []
        for document in parse_documents(text or "", path, self._reading.input):
            if document.value is None:
                continue
            if not isinstance(document.value, dict):
                raise ComposeError(
                    document.place, "a Compose file must be a YAML mapping with the key services"
                )
            uses = self._reading.variables
            expanded = interpolate(
                document,
                self._variables,
                self._unset,
                self._reading.input,
                uses.add_defaulted,
                uses.add_given,
            )
            refuse_nul(expanded)
            out.append(self._long(expanded, folder))
        return out

    def _unset(self, place: Place, key: str, name: str, may_quote: bool) -> None:
        self._reading.variables.add_unset(place, name, may_quote)
        if may_quote:
            self._reading.warn(place, "", f"variable {name} is not set and counts as empty")
        else:
            advice = "to keep the dollar sign, write $$"
            self._reading.warn(
                place, key, f"a variable in the value is not set and is replaced by an empty string; {advice}"
            )

    def _long(self, document: YamlNode, folder: Folder) -> YamlNode:
        out = dict(document.mapping)
        for section in SECTIONS:
            entries = out.get(section)
            if entries is None or entries.value is None:
                continue
            if not isinstance(entries.value, dict):
                raise ComposeError(entries.place, f"{section} must be a mapping")
            form = long_service if section in WORKLOADS else long_resource
            long = {}
            for name, entry in entries.value.items():
                long[name] = (
                    entry
                    if entry.tag == "!reset"
                    else self._long_entry(form, entry, folder, f"{section}.{name}")
                )
            out[section] = entries._replace(value=long)
        return document._replace(value=out)

    def _long_entry(
        self, form: Callable[[YamlNode, Folder], YamlNode], entry: YamlNode, folder: Folder, path: str
    ) -> YamlNode:
        """Report and drop a field that is wrong. The entry stays, because others may refer to it."""
        try:
            return form(entry, folder)
        except ComposeError as err:
            if not entry.mapping:
                self._reading.error(err.place, path, err.message)
        fields: dict[str, YamlNode] = {}
        for key, node in entry.mapping.items():
            try:
                fields |= form(entry._replace(value={key: node}), folder).mapping
            except ComposeError as err:
                self._reading.error(err.place, f"{path}.{key}", err.message)
                if key == "build":  # or the service would seem to lack an image
                    fields.setdefault("image", YamlNode("built", node.place))
        return entry._replace(value=fields)

    # --- extends ---------------------------------------------------------------------------------------------------------
    def _extended(self, document: YamlNode, before: YamlNode, path: str, folder: Folder) -> YamlNode:
        out = dict(document.mapping)
        for section in WORKLOADS:
            entries = out.get(section)
            if entries is None or not entries.mapping:
                continue
            known = {**_section(before, section), **entries.mapping}
            extended = {}
            for name, workload in entries.mapping.items():
                try:
                    extended[name] = self._extend(workload, known, (path, section, name), folder)
                except ComposeError as err:
                    self._reading.error(err.place, f"{section}.{name}.extends", err.message)
            out[section] = entries._replace(value=extended)
        return document._replace(value=out)

    def _extend(
        self,
        workload: YamlNode,
        known: Mapping[str, YamlNode],
        at: _At,
        folder: Folder,
        seen: tuple[_At, ...] = (),
    ) -> YamlNode:
        """``at``: where the service or job ``workload`` is. ``known``: the others that its file defines."""
        wanted = workload.mapping.get("extends")
        if wanted is None:
            return workload
        fields = {key: node for key, node in workload.mapping.items() if key != "extends"}
        own = workload._replace(value=fields)
        name = wanted.mapping.get("service", wanted)
        file = wanted.mapping.get("file")
        if not isinstance(name.value, str):
            raise ComposeError(
                wanted.place, "write the name of a service, or a mapping with the keys service and file"
            )
        path, section = at[:2]
        if file is not None:
            path = folder.absolute(file, str(file.value))
            folder = folder._replace(path=posixpath.dirname(path))
            if path not in self._bases:
                documents = self._documents(path, folder, file.place)
                combine = functools.partial(merge, reading=self._reading)
                self._bases[path] = functools.reduce(combine, documents, YamlNode({}, file.place))
            if path in self._reading.needed:
                return own
            known = _section(self._bases[path], section)
        base = (path, section, name.value)
        seen = (*seen, at)
        if base in seen:
            raise ComposeError(
                wanted.place,
                f"{' extends '.join((n for *_, n in (*seen, base)))}: a service cannot extend itself",
            )
        if name.value not in known:
            raise ComposeError(wanted.place, f"{path} has no {name.value} in its section {section}")
        if len(seen) > MAX_DEPTH:
            raise ProjectTooLarge(wanted.place, f"extends is nested more than {MAX_DEPTH} deep")
        charge_tree(self._reading.input, known[name.value], wanted.place)
        inherited = apply_tags(self._extend(known[name.value], known, base, folder, seen))
        return merge(inherited, own, self._reading, at[1:])

    # --- include -----------------------------------------------------------------------------------------------------------
    def _with_included(self, document: YamlNode, folder: Folder) -> YamlNode:
        """Before the next file is merged, as that may change what this one includes."""
        included = _listed(document.mapping.get("include"))
        out = document._replace(
            value={key: node for key, node in document.mapping.items() if key != "include"}
        )
        for item in included:
            try:
                out = self._include(out, item, folder)
            except ComposeError as err:
                self._reading.error(err.place, "include", err.message)
        return out

    def _include(self, tree: YamlNode, item: YamlNode, folder: Folder) -> YamlNode:
        fields = item.mapping or {"path": item}
        listed = {
            key: [folder.absolute(n, str(n.value)) for n in _listed(fields.get(key))]
            for key in ("path", "env_file")
        }
        if not listed["path"]:
            raise ComposeError(item.place, "path is missing")
        first = listed["path"][0]
        if first in self._within:
            raise ComposeError(item.place, f"{first} includes itself")
        if len(self._within) >= MAX_DEPTH:
            raise ProjectTooLarge(item.place, f"include is nested more than {MAX_DEPTH} deep")
        self._reading.includes += len(listed["path"])
        if self._reading.includes > MAX_INCLUDES:
            raise ProjectTooLarge(item.place, f"the project includes files more than {MAX_INCLUDES} times")
        directory = fields.get("project_directory")
        own = folder._replace(
            path=posixpath.dirname(first)
            if directory is None
            else folder.absolute(directory, str(directory.value))
        )
        files = listed["env_file"] or [posixpath.join(own.path, ".env")]
        variables = _read_variables(
            self._reading, files, self._variables, item.place, required=bool(listed["env_file"])
        )
        loader = _Loader(self._reading, variables, (*self._within, first))
        return self._joined(tree, loader.load(tuple(listed["path"]), own, item.place), item)

    def _joined(self, tree: YamlNode, included: YamlNode, item: YamlNode) -> YamlNode:
        """Add what is included. The including file overrides it, and so does an earlier include."""
        self._reading.input.charge_copy(item.place, _count_entries(tree))
        out = dict(tree.mapping)
        for key, node in included.mapping.items():
            if key in (backups.KEY, DATA_KEY):  # unlike the others, these fail --strict
                self._reading.warn(
                    node.place, key, "has no effect in an included file: move it to the main file"
                )
            elif key.startswith("x-"):
                self._reading.ignored_extensions[node.place, key] = "include"
        for section in SECTIONS:
            theirs = included.mapping.get(section)
            if theirs is None or not theirs.mapping:
                continue
            ours = out.get(section) or YamlNode({}, theirs.place)
            theirs = theirs._replace(value={name: pin_context(node) for name, node in theirs.mapping.items()})
            merged = merge(theirs, YamlNode(ours.mapping, ours.place), self._reading, (section,))
            out[section] = ours._replace(value=merged.value)
        return tree._replace(value=out)


def _enabled(tree: YamlNode, reading: Reading) -> YamlNode:
    """Without the services and jobs whose profiles are not active."""
    sources = reading.sources
    active = set(sources.profiles or sources.environment.get("COMPOSE_PROFILES", "").split(","))
    out = dict(tree.mapping)
    for section in WORKLOADS:
        kept = {}
        for name, workload in _section(tree, section).items():
            profiles = [node.value for node in _listed(workload.mapping.get("profiles"))]
            if not profiles or "*" in active or any(isinstance(p, str) and p in active for p in profiles):
                kept[name] = workload
            else:
                reading.has_inactive = True
        if section in out:
            out[section] = out[section]._replace(value=kept)
    return tree._replace(value=out)


def _count_entries(tree: YamlNode) -> int:
    return sum(len(_section(tree, section)) for section in SECTIONS)


def _section(tree: YamlNode, section: str) -> dict[str, YamlNode]:
    node = tree.mapping.get(section)
    return node.mapping if node is not None else {}


def _listed(node: YamlNode | None) -> list[YamlNode]:
    """The items of a list, or a single value as one."""
    if node is None or node.value is None:
        return []
    return node.value if isinstance(node.value, list) else [node]
