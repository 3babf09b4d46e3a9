# SPDX-License-Identifier: Apache-2.0
"""Find the settings that refer to undefined variables, which ``default()`` would treat as unset.

1. Only the settings that the run uses on a host are evaluated, so a release needs no unrelated Vault.
2. A name that only a later play provides is left to that play.
3. What may be a fact makes the run gather facts, and is evaluated again afterwards.
4. Any other undefined name is an error.
5. A setting that has a value without the fact that it names keeps that value, with a warning.

Other errors, such as a missing file, are left to the task that uses the value: ``default()`` hides none.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import jinja2
from ansible import constants
from ansible.errors import AnsibleError, AnsibleUndefinedVariable
from ansible.module_utils.common.yaml import yaml_load
from ansible.template import Templar, is_trusted_as_template
from ansible_collections.swarm.cluster.plugins.plugin_utils import workload_variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import Variables

_COLLECTION = Path(__file__).resolve().parents[2]
_INSTALLERS = ("swarm_engine", "swarm_agent")
_ROLES_BY_TAG = {
    "engine": _INSTALLERS,
    "agent": _INSTALLERS,
    "proxy": _INSTALLERS,
    "smoke_test": _INSTALLERS,
    "membership": (*_INSTALLERS, "swarm_manager", "swarm_worker"),
    "workloads": ("swarm_workloads",),
}
_HOST_TAGS = _ROLES_BY_TAG.keys() - {"workloads"}
_TAGS_BY_PLAYBOOK = {"site": set(_ROLES_BY_TAG), "scale": _HOST_TAGS, "restore": _HOST_TAGS}
_OF_PLAY = re.compile(
    r"ansible_(play_\w+|\w*role_\w+|collection_name|search_path)|role_(names?|path)|vars|play_hosts"
)
_OF_CONNECTION = {name for names in constants.MAGIC_VARIABLE_MAPPING.values() for name in names}
# A missing attribute may be a fact if the template reads from one of these.
_FACT_SOURCES = {"ansible_facts", "ansible_local", "hostvars", "lookup", "query", "q"}


class UndefinedReference(NamedTuple):
    setting: str
    cause: str
    may_be_fact: bool


@functools.cache
def load_role_options(role: str = "*") -> dict[str, Any]:
    """Return the options of one role or of all, from their argument specifications."""
    if role == "*":
        roles = sorted(path.parents[1].name for path in _COLLECTION.glob("roles/*/meta/argument_specs.yml"))
        return {name: option for one in roles for name, option in load_role_options(one).items()}
    specs = yaml_load((_COLLECTION / "roles" / role / "meta/argument_specs.yml").read_text())
    entries = specs["argument_specs"].values()
    return {name: option for entry in entries for name, option in (entry.get("options") or {}).items()}


@functools.cache
def load_playbook_options() -> dict[str, Any]:
    return dict(yaml_load((_COLLECTION / "meta/options.yml").read_text()))


def select_tags(tags: Collection[str], variables: Variables, import_tags: Collection[str]) -> set[str]:
    """Return those of site.yml's tags that a run selects. ``import_tags``: those of the user's import."""
    selected = set(variables["ansible_run_tags"])
    found = set(tags).difference(variables["ansible_skip_tags"])
    selects_import = {*selected, "always"}.difference(variables["ansible_skip_tags"]).intersection(
        import_tags
    )
    return found if selects_import or selected & {"all", "tagged"} else found & selected


def select_roles(playbook: str, variables: Variables, import_tags: Collection[str]) -> set[str]:
    """Return the roles whose settings a run uses."""
    if playbook in ("upgrade", "readdress"):
        return set(_INSTALLERS)
    tags = select_tags(_TAGS_BY_PLAYBOOK.get(playbook, ()), variables, import_tags)
    return {role for tag in tags for role in _ROLES_BY_TAG[tag]}


def select_settings(playbook: str, roles: set[str], *, is_manager: bool, is_first: bool) -> set[str]:
    """Return the settings that a run uses on a host. Those of the whole run come from its first host."""
    unused = {"swarm_worker" if is_manager else "swarm_manager"}
    if not (is_manager and is_first):
        unused.add("swarm_workloads")
    names = {name for role in roles - unused for name in load_role_options(role)}
    if playbook == "readdress":
        names.add("swarm_advertise_addr")
    return names.union(load_playbook_options()[playbook] if is_first else ())


def list_undefined(
    templar: Templar, loader: Any, variables: Variables, setting: str
) -> Iterator[UndefinedReference]:
    """Evaluate each template of a setting on its own, so that a missing fact hides no other name."""
    for template in _list_templates(variables[setting]):
        try:
            if setting in workload_variables.VARIABLES:
                workload_variables.evaluate(templar, loader, variables, template)
            else:
                templar.copy_with_new_env(available_variables=variables).template(template)
        except AnsibleError as error:
            cause = _find_undefined_error(error)
            match = re.search(r"'(\w+)' is undefined|has no attribute '(\w+)'", cause)
            name = (match[1] or match[2]) if match else ""
            if cause and not _is_defined_later(name, setting):
                is_variable = bool(match and match[1])
                reads_facts = not is_variable and bool(_FACT_SOURCES & list_references(template, variables))
                yield UndefinedReference(setting, cause, _is_fact(name) or reads_facts)


def list_missing_facts(variables: Variables, setting: str) -> list[str]:
    """Return the facts that a setting names, unless the host's facts have been gathered."""
    if has_facts(variables):
        return []
    names = list_references(variables[setting], variables)
    missing = {name for name in names if _is_fact(name) and not variables.get(name)}
    return sorted(name for name in missing if name not in variables or name in _FACT_SOURCES)


def has_facts(variables: Variables) -> bool:
    return bool(variables.get("ansible_facts", {}).get("module_setup"))


def list_references(value: Any, variables: Variables) -> set[str]:
    """Return the names in a value's templates, and in those of the variables that they name."""
    found: set[str] = set()
    pending = [value]
    while pending:
        names = {name for template in _list_templates(pending.pop()) for name in _parse_names(template)}
        pending += (variables.get(name) for name in names - found - _FACT_SOURCES)
        found |= names
    return found


@functools.cache
def _parse_names(template: str) -> set[str]:
    with contextlib.suppress(jinja2.TemplateSyntaxError):
        nodes = list(jinja2.Environment(autoescape=True).parse(template).find_all(jinja2.nodes.Name))
        local = {node.name for node in nodes if node.ctx != "load"}
        # The collection gathers its own fact in any case.
        return (
            {node.name for node in nodes}
            - local
            - ({"ansible_facts"} if "cluster_host" in template else set())
        )
    return set()


def _list_templates(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping | list):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _list_templates(item)
    elif isinstance(value, str) and "{" in value and is_trusted_as_template(value):
        yield value


def _find_undefined_error(error: BaseException | None) -> str:
    """A lookup, such as ``template``, wraps the error."""
    while error and not isinstance(error, AnsibleUndefinedVariable):
        error = error.__cause__
    return str(error or "")


def _is_fact(name: str) -> bool:
    is_magic = name in (*_OF_CONNECTION, "ansible_limit", "ansible_managed") or _OF_PLAY.fullmatch(name)
    return name.startswith(("ansible_", "discovered_interpreter_")) and not is_magic


def _is_defined_later(name: str, setting: str) -> bool:
    if name in load_role_options():  # its default exists only in the play that installs
        installed = {key: one for role in _INSTALLERS for key, one in load_role_options(role).items()}
        return name in installed and setting in installed
    if name.startswith(("swarm_", "cluster_")):
        return name in _list_internal_names()
    return name in _OF_CONNECTION or bool(_OF_PLAY.fullmatch(name))


@functools.cache
def _list_internal_names() -> set[str]:
    paths = [*_COLLECTION.glob("roles/**/*.yml"), *_COLLECTION.glob("playbooks/**/*.yml")]
    return {name for path in paths for name in re.findall(r"\b(?:swarm|cluster)_\w+", path.read_text())}
