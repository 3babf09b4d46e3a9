# SPDX-License-Identifier: Apache-2.0
"""Read and check the inventory's lists of workloads.

A variable that ``swarm_allowed_variables`` lists is the user's own, and is not even evaluated.

While a playbook of the collection runs, Ansible looks for files beside that playbook. The lists' lookups and
``playbook_dir`` therefore get the directory of the user's playbook instead.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from itertools import starmap
from pathlib import Path
from typing import Any

from ansible import context
from ansible.errors import AnsibleError
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.module_utils._workload_entries import LISTS, parse_lists
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups

Variables = Mapping[str, Any]
VARIABLES = {f"swarm_{option}": option for option in LISTS}
_COLLECTION = Path(__file__).resolve().parents[2]


def list_directories(variables: Variables) -> list[Path]:
    """Return where relative paths begin: at the user's playbook, the inventory, or the working directory."""
    playbooks = [Path(one) for one in context.CLIARGS.get("args") or ()]
    candidates = [
        Path(str(variables.get("playbook_dir") or _COLLECTION)),
        *(path.absolute().parent for path in playbooks if path.is_file()),
    ]
    own = next((path for path in candidates if not path.resolve().is_relative_to(_COLLECTION)), Path.cwd())
    inventory = [Path(str(variables["inventory_dir"]))] if variables.get("inventory_dir") else []
    return list(dict.fromkeys([own, *inventory, Path.cwd()]))


def list_defined(templar: Templar, variables: Variables) -> list[str]:
    names = [name for name in VARIABLES if name in variables]
    own = inventory_groups.read_allowed(templar, variables) if names else ()
    return [name for name in names if name not in own]


def read_lists(templar: Templar, loader: Any, variables: Variables) -> dict[str, Any]:
    """Return the defined lists, as options of ``swarm_workloads``. Raises AnsibleError."""
    return {
        VARIABLES[name]: convert_to_plain(evaluate(templar, loader, variables, variables[name]))
        for name in list_defined(templar, variables)
    }


def evaluate(templar: Templar, loader: Any, variables: Variables, value: Any) -> Any:
    """Resolve the templates of a list, or of a part of it. Raises AnsibleError."""
    directories = [str(path) for path in list_directories(variables)]
    paths = {"playbook_dir": directories[0], "ansible_search_path": directories}
    with use_basedir(loader, directories[0]):  # where the password lookup stores its files
        return templar.copy_with_new_env(available_variables={**variables, **paths}).template(value)


@contextlib.contextmanager
def use_basedir(loader: Any, directory: str) -> Iterator[None]:
    """Make Ansible act as if the current play were in this directory."""
    basedir = loader.get_basedir()
    loader.set_basedir(directory)
    try:
        yield
    finally:
        loader.set_basedir(basedir)


def needs_facts(templar: Templar, loader: Any, variables: Variables) -> bool:
    """Whether the lists name the collection's fact, or cannot be evaluated before it is gathered."""
    try:
        read_lists(templar, loader, variables)
    except AnsibleError:
        # A host that could not be reached for Ansible's facts must not turn a release into a full run.
        if variables.get("ansible_facts") or not variables.get("cluster_variable_check", {}).get(
            "needs_facts"
        ):
            return True
    return any("cluster_host" in repr(variables[name]) for name in list_defined(templar, variables))


def convert_to_plain(value: Any) -> Any:
    """Return a value with only JSON's types, and Vault's values decrypted."""
    return json.loads(json.dumps(value, default=_convert_to_text))


def convert_like_ansible(value: Any) -> Any:
    """Return a task's arguments as Ansible passes them to a module.

    The lists spell a timestamp with a space instead. Neither may change, because that would replace tasks.
    """

    def convert(one: Any) -> Any:
        if isinstance(one, datetime.date):
            return one.isoformat()
        return list(one) if isinstance(one, set) else _convert_to_text(one)

    return json.loads(json.dumps(value, default=convert))


def _convert_to_text(value: Any) -> str:
    """YAML's ``!!binary`` becomes what the lookup ``file`` returns, not Python's notation for bytes."""
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else str(value)


def list_problems(
    templar: Templar, loader: Any, managers: Mapping[str, Variables], workers: Mapping[str, Variables]
) -> list[str]:
    """Describe invalid entries, and lists on which the managers disagree. Values may be secret."""
    defined = {host: list_defined(templar, own) for host, own in {**managers, **workers}.items()}
    problems = []
    for name in VARIABLES:
        having = [host for host, names in defined.items() if name in names]
        if having and (lacking := [host for host in managers if host not in having]):
            problems.append(f"{name} is set for {having[0]}, but not for the manager {', '.join(lacking)}")
    if problems or not any(defined.values()):
        return _add_advice(problems)
    try:
        values = {host: read_lists(templar, loader, own) for host, own in managers.items()}
    except AnsibleError:
        return []  # a value may need facts, and the role reports any other error
    first, *others = managers
    for name, option in VARIABLES.items():
        if differing := [host for host in others if values[host].get(option) != values[first].get(option)]:
            if read_lists(templar, loader, managers[first])[option] != values[first][option]:
                advice = "give password_hash a fixed salt, or remove the random value"
                return [f"{name} changes each time it is evaluated: {advice}"]
            problems.append(f"{name} has one value on {first} and another on {', '.join(differing)}")
    if invalid := not problems and parse_lists(values[first], "swarm_")[1]:
        advice = "if this is a variable of your own, list it in swarm_allowed_variables"
        return [*invalid, advice] if any(starmap(_may_be_foreign, values[first].items())) else invalid
    return _add_advice(problems)


def _may_be_foreign(option: str, value: Any) -> bool:
    """A list with a valid entry, or whose entries have a slightly misspelt option, is meant for us."""
    entries, problems = parse_lists({option: value})
    others = (text for text in problems if "data: must be text" not in text)  # that names its remedy
    guesses = (re.search(r"option (\w+): did you mean (\w+)", text) for text in others)
    return not entries and not all(one and get_close_matches(one[1], [one[2]], 1, 0.75) for one in guesses)


def _add_advice(problems: list[str]) -> list[str]:
    advice = (
        "the lists of workloads apply to the whole swarm: give all managers the same values, as in "
        "group_vars/all.yml, or list variables of your own in swarm_allowed_variables"
    )
    return [*problems, advice] if problems else []
