"""Reads and writes ``swarmctl.toml``.

It may come from a cloned repository, so it holds only names and addresses, which cannot be options of ssh.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from swarm_agent.cli.client import SSH, Failed
from swarm_agent.shared.text_files import decode_text

if TYPE_CHECKING:
    from swarm_agent.shared.own_files import OwnFiles

FILE = "swarmctl.toml"
VARIABLE = "COMPOSE_PROJECT_NAME"
_MAX_BYTES = 1 << 20
_STACK = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_-]*")
# Of a user or a host. Other characters have a meaning in an INI inventory, in Jinja or to ssh.
NAME = r"\w[\w.-]{0,252}"
USER = rf"{NAME}(?:@{NAME})?"  # the account of a directory service has a domain
_ADDRESS = re.compile(
    rf"(?:{SSH})?((?:(?:{NAME}\\)?{USER}@)?(?:{NAME}|\[[0-9a-fA-F:]+\])(?::(\d{{1,5}}))?)/?", re.ASCII
)
_HEADER = "# The stack and the swarm that swarmctl uses in this directory. This file holds no secrets."


class ProjectFile(NamedTuple):
    """``managers``: their URLs. ``inventory``: an INI inventory that lists them instead."""

    stack: str = ""
    managers: tuple[str, ...] = ()
    inventory: str = ""


def has_project() -> bool:
    return os.path.lexists(FILE)


def parse_address(text: object, subject: str) -> str:
    """Return a manager's URL. Raises Failed, without repeating the text, which may contain a password."""
    found = _ADDRESS.fullmatch(text) if isinstance(text, str) else None
    if found is None or (found[2] and not 0 < int(found[2]) < 65536):
        raise Failed(f"{subject} must have the form [USER@]HOST[:PORT], such as root@192.0.2.11")
    return SSH + found[1]


def check_stack(name: object, subject: str) -> str:
    if not (isinstance(name, str) and _STACK.fullmatch(name)):
        raise Failed(f"{subject} must have only letters, digits, - and _, and begin with a letter or digit")
    return name


def read_small_file(name: str) -> str:
    """Raises Failed, also for a link to a device or a pipe, which would never end."""
    path = Path(name)
    try:
        if path.stat().st_size > _MAX_BYTES or not path.is_file():
            raise Failed(f"{name} is not a regular file of at most 1 MiB")
        return decode_text(path.read_bytes())
    except OSError as err:
        raise Failed(f"cannot read {name}: {err.strerror}") from err
    except UnicodeError as err:
        raise Failed(f"cannot read {name}: {err}") from err


def read_project() -> ProjectFile:
    """Return the current directory's settings, which are empty without a file. Raises Failed."""
    return parse_project(read_small_file(FILE)) if has_project() else ProjectFile()


def find_own_files() -> OwnFiles:
    """Return the recognizer of the swarm's files, with the inventories that this directory names."""
    from swarm_agent.shared.own_files import OwnFiles  # noqa: PLC0415 - most commands send no files

    named = os.environ.get("ANSIBLE_INVENTORY", "").split(",")
    with contextlib.suppress(Failed):  # it is reported where it selects the swarm
        named.append(read_project().inventory)
    return OwnFiles(filter(None, named))


def parse_project(text: str) -> ProjectFile:
    import tomllib  # noqa: PLC0415 - most commands read no such file

    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as err:
        raise Failed(f"{FILE} is not valid TOML: {err}") from err
    if unknown := sorted(values.keys() - set(ProjectFile._fields)):
        raise Failed(f"{FILE}: unknown key {unknown[0]!r}; the keys are {', '.join(ProjectFile._fields)}")
    managers, inventory = values.get("managers", []), values.get("inventory", "")
    if not isinstance(managers, list):
        raise Failed(f'{FILE}: managers must be a list, such as ["root@192.0.2.11"]')
    if not (isinstance(inventory, str) and inventory.isprintable()):
        raise Failed(f'{FILE}: inventory must be the name of a file, such as "hosts.ini"')
    if managers and inventory:
        raise Failed(f"{FILE} has both managers and inventory: remove one")
    return ProjectFile(
        check_stack(values["stack"], f"{FILE}: stack") if "stack" in values else "",
        tuple(parse_address(one, f"{FILE}: manager {number}") for number, one in enumerate(managers, 1)),
        inventory,
    )


def write_project(project: ProjectFile, *, replace: bool = False) -> None:
    """Raises Failed. A link is never followed, because it may point to any of the user's files."""
    settings = ((key, value) for key, value in project._asdict().items() if value)
    lines = [_HEADER, *(f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in settings)]
    text = "".join(f"{line}\n" for line in lines)
    parse_project(text)
    try:
        if replace:
            Path(FILE).unlink(missing_ok=True)
        with Path(FILE).open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise Failed(f"{FILE} exists and was not changed: edit it, or run swarmctl use --force") from None
    except OSError as err:
        raise Failed(f"cannot write {FILE}: {err.strerror}") from err
