# SPDX-License-Identifier: Apache-2.0
"""Find the ``group_vars`` and ``host_vars`` beside the user's playbook, which imported plays do not get.

1. The user's playbooks are those that lead from the command line to an import of the collection's. An
   imported one takes precedence over its importer.
2. A command that names only the collection's playbooks must have the same settings as ``site.yml``. It uses
   Ansible's setting ``playbook_dir``, or else applies rule 1 to the project's playbooks.
3. The variables apply only if the user has enabled the vars plugin, because they may be stale.
   Otherwise ``playbook_settings`` stops the run.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ansible import constants, context
from ansible.errors import AnsibleError
from ansible.template import Templar
from ansible.utils.vars import load_extra_vars

PLUGIN = "swarm.cluster.playbook_vars"
_PLAYBOOKS = Path(__file__).resolve().parents[2] / "playbooks"
Paths = tuple[Path, ...]


@functools.cache
def is_in_collection(path: str | Path) -> bool:
    return Path(path).resolve().is_relative_to(_PLAYBOOKS)


def list_given_playbooks() -> list[Path]:
    """Return the user's playbooks on the command line."""
    paths = (Path(one).absolute() for one in context.CLIARGS.get("args") or ())
    return [path for path in paths if path.is_file() and not is_in_collection(path)]


def _list_project_playbooks() -> list[Path]:
    config = Path(constants.CONFIG_FILE or "")
    roots = [Path.cwd(), *([config.parent] if config.name == "ansible.cfg" else [])]
    patterns = [folder + name for folder in ("", "playbooks/") for name in ("*.yml", "*.yaml")]
    paths = {path for root in roots for pattern in patterns for path in root.glob(pattern)}
    return sorted(path for path in paths if path.is_file() and not is_in_collection(path))


def _list_imports(loader: Any, playbook: Path) -> list[str]:
    """Return what a file imports. Ansible reports the errors of the playbooks that it runs."""
    found = []
    with contextlib.suppress(AnsibleError, OSError):
        if b"import_playbook" not in playbook.read_bytes():
            return []
        entries = loader.load_from_file(str(playbook), trusted_as_template=True)
        magic = {"playbook_dir": str(playbook.parent), "ansible_config_file": constants.CONFIG_FILE}
        for entry in entries if isinstance(entries, list) else ():
            for key in entry if isinstance(entry, dict) else ():
                if str(key).rpartition(".")[2] == "import_playbook":
                    variables = {**(entry.get("vars") or {}), **load_extra_vars(loader), **magic}
                    with contextlib.suppress(AnsibleError):
                        found.append(str(Templar(loader, variables).template(entry[key])))
    return found


def _follow_imports(loader: Any, chain: Paths) -> Iterator[Paths]:
    """Yield each continuation of a chain of imports whose last playbook imports one of the collection's."""
    for name in _list_imports(loader, chain[-1]):
        path = chain[-1].parent / name
        path = path.parent.resolve() / path.name
        if name.startswith("swarm.cluster.") or is_in_collection(path):
            yield chain
        elif path not in chain:
            yield from _follow_imports(loader, (*chain, path))


@functools.cache
def list_alternatives(loader: Any) -> list[Paths]:
    """Return the folders with variables on each way to the collection, in ascending precedence."""
    given = list_given_playbooks()
    ways = [[Path(constants.PLAYBOOK_DIR)]] if constants.PLAYBOOK_DIR and not given else []
    for playbook in [] if ways else given or _list_project_playbooks():
        ways += ([path.parent.resolve() for path in chain] for chain in _follow_imports(loader, (playbook,)))
    found = {tuple(dict.fromkeys(filter(_has_variables, way))) for way in ways} - {()}
    return sorted(one for one in found if not any(set(one) < set(other) for other in found))


def _has_variables(folder: Path) -> bool:
    return (folder / "group_vars").is_dir() or (folder / "host_vars").is_dir()


def select_folders(loader: Any) -> Paths:
    """Raises AnsibleError if there is a choice, because a vars plugin does not know the current play."""
    first, *others = list_alternatives(loader) or [()]
    if others:
        advice = "run one of them at a time" if list_given_playbooks() else "set playbook_dir in ansible.cfg"
        raise AnsibleError(
            f"{PLUGIN} cannot choose between the variables in {first[-1]} and {others[0][-1]}, whose "
            f"playbooks both import swarm.cluster: {advice}"
        )
    return first
