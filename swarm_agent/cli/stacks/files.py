"""Reads a project's files, and has the agent convert them to specs."""

from __future__ import annotations

import argparse
import base64
import os
import re
import sys
from collections.abc import Callable
from itertools import zip_longest
from pathlib import Path
from urllib.parse import quote

from swarm_agent.cli.client import CommandClient, Failed
from swarm_agent.cli.images.stack_builds import build_images
from swarm_agent.cli.input_files import read_standard_input
from swarm_agent.cli.projects import project_file
from swarm_agent.cli.projects.project_file import find_own_files
from swarm_agent.cli.projects.short_names import find_stack, may_set_variable
from swarm_agent.cli.projects.stack_name import find_declared_name, find_project_name
from swarm_agent.cli.stacks import file_choice
from swarm_agent.cli.stacks.notes import ProjectNote, print_or_hold
from swarm_agent.cli.stacks.second_stack import confirm_second_stack
from swarm_agent.cli.terminal import escape_controls
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.bounded_read import MAX_PROJECT_FILE_BYTES, read_file
from swarm_agent.shared.client.deployments import encode_file, send_project
from swarm_agent.shared.client.docker_logins import find_logins
from swarm_agent.shared.text_files import decode_text
from swarm_agent.stacks.compose.budget import ExpansionBudget, ProjectTooLarge
from swarm_agent.stacks.compose.env_file import VariableUses, parse_env_file
from swarm_agent.stacks.compose.nodes import ComposeError, Place
from swarm_agent.stacks.compose.used_variables import is_about_unused, list_used

STACK_PATIENCE_S = 300.0  # the largest stack takes a busy manager tens of seconds


def load_project(path: str, arguments: argparse.Namespace) -> Json:
    """The stack's specs, as the agent reads them from the files, with the images that they build.

    Its ``Notes`` are those that have not been printed yet.
    """
    names, unread = (arguments.compose_file, "") if arguments.compose_file else _choose_files(path, arguments)
    warnings: list[str] = []
    surprises: list[tuple[Place, str]] = []
    uses = VariableUses()
    body = _build_request(names, arguments, surprises, uses)
    folders = [Path(body["Files"][0]).parent, *(() if arguments.compose_file else [Path.cwd()])]
    env_files = [Path(name).absolute() for name in arguments.env_file or [one / ".env" for one in folders]]
    query = f"build={'all' if arguments.build else 'missing'}&mounts=1&cautions=1"
    query += _format_uses(uses)
    lists = {"AllowEmpty": arguments.allow_empty, "SendFiles": arguments.send_files, "Only": arguments.only}
    body |= {name: values for name, values in lists.items() if values}
    if body["Digests"]:
        query += f"&resolve={arguments.resolve_image or 'default'}"
    try:
        logins = (
            (lambda images: find_logins(images, warnings, Failed)) if arguments.with_registry_auth else None
        )
        answer = _read_files(path, query, body, logins)
    except Failed as err:
        err.args = (_format_remarks(str(err)),)
        raise
    finally:  # an error may come from a file that the user did not name
        _print_files(body, env_files)
    if unread and answer.get("Defaults") == "recommended":  # the next deployment would read other files
        raise Failed(
            "x-swarm-defaults must be set in the files that docker compose reads here. Check that "
            "those files are readable and that one has x-swarm-defaults, or pass -c"
        )
    _check_name(answer["Name"], arguments)
    confirm_second_stack(path, arguments, answer, body["Contents"])
    of_used, of_unused = _split_by_use(surprises, body, env_files)
    given = zip_longest(
        *(answer.get(key, ()) for key in ("Notes", "NoteServices", "NoteMounts")), fillvalue=()
    )
    found = [*((text, (), ()) for text in of_unused), *given]
    notes = [ProjectNote(_format_remarks(str(text)), services, mounts) for text, services, mounts in found]
    answer["Notes"] = print_or_hold(notes, arguments)
    warnings = [*of_used, *warnings, *answer["Warnings"]]
    for warning in (*warnings, *answer.get("Cautions", ())):
        print(f"warning: {_format_remarks(warning)}", file=sys.stderr)
    if warnings and arguments.strict:
        raise Failed("nothing was changed, because there are warnings and --strict was given")
    build_images(path, arguments, answer, body["Environment"])
    return answer


def _format_uses(uses: VariableUses) -> str:
    """Return the query with the variables that .env refers to, because the agent gets only its values."""
    effective = {name for name, has_effect in uses.given.items() if has_effect}
    names = {"env_set": effective, "env_unset": uses.quotable}
    return "".join(f"&{key}={quote(','.join(sorted(found)))}" for key, found in names.items() if found)


def _split_by_use(
    surprises: list[tuple[Place, str]], body: Json, env_files: list[Path]
) -> tuple[list[str], list[str]]:
    """Return the warnings about variables that the project may use, and those about the others."""
    if not surprises:
        return [], []
    contents = (*body["Contents"].values(), *(_content(file) for file in env_files if file.is_file()))
    used = list_used(map(base64.b64decode, filter(None, contents)))
    found: tuple[list[str], list[str]] = ([], [])
    for place, text in surprises:
        found[is_about_unused(text, used)].append(f"{place}: {text}")
    return found


def _print_files(body: Json, env_files: list[Path]) -> None:
    """Name the Compose files, then the files with variables, then those that the project refers to."""
    found = [name for name, content in body["Contents"].items() if content is not None]
    variables = [os.path.normpath(file) for file in env_files if file.exists() and not file.is_dir()]
    ordered = dict.fromkeys([*(name for name in found if name in body["Files"]), *variables, *found])
    names = ["standard input" if name == str(_standard_input()) else _relative(name) for name in ordered]
    if names:
        print(escape_controls(f"files read: {', '.join(names)}"), file=sys.stderr)


def _read_files(path: str, query: str, body: Json, logins: Callable[[list[str]], Json] | None = None) -> Json:
    client = CommandClient(path, STACK_PATIENCE_S)
    return send_project(client, query, body, lambda name: _content(Path(name)), find_own_files, logins)


def _build_request(
    names: list[str],
    arguments: argparse.Namespace,
    warnings: list[tuple[Place, str]],
    uses: VariableUses | None = None,
) -> Json:
    files = [_standard_input() if name == "-" else Path(name).absolute() for name in names]
    environment = _environment(arguments, files[0].parent, warnings, uses)
    if not (arguments.compose_file or arguments.env_file) and files[0].parent != Path.cwd():
        # This .env may have named the files, and Compose prefers it.
        environment |= _environment(arguments, Path.cwd(), warnings, uses)
    contents = {os.path.normpath(file): _content(file) for file in files}
    return {
        "Files": [os.path.normpath(file) for file in files],
        "Contents": contents,
        "Environment": environment,
        "Profiles": arguments.profile,
        "Name": arguments.stack or _find_default_name(contents, environment),
        "Digests": arguments.resolve_image != "never",
    }


def _find_default_name(contents: dict[str, str | None], environment: dict[str, str]) -> str:
    """Return the project file's name if nothing else has one: other files may belong to another stack."""
    name = project_file.read_project().stack
    files = (base64.b64decode(content) for content in contents.values() if content)
    return name if name and not (environment.get(project_file.VARIABLE) or find_declared_name(files)) else ""


def _check_name(name: str, arguments: argparse.Namespace) -> None:
    """Refuse to deploy, without any argument, another stack than the one that the other commands use."""
    if arguments.stack or not project_file.read_project().stack or (remembered := find_stack()) in ("", name):
        return
    text = f"the Compose project is called {name}, but the other commands use the stack {remembered}"
    if may_set_variable() and find_project_name() == name:  # up to 0.10.0, a comment in .env allowed this
        print(f"warning: {text}: change stack in {project_file.FILE} to {name}", file=sys.stderr)
        return
    if not (arguments.compose_file or arguments.env_file):
        raise Failed(
            f"{text}, so nothing was changed.\n"
            f"To stay with {remembered} and its data, remove name: from the Compose file.\n"
            f"To use {name}, a separate stack with its own volumes, change stack in {project_file.FILE}, "
            f"or run swarmctl stack {arguments.verb} {name}"
        )
    print(f"note: {text}", file=sys.stderr)


def _choose_files(path: str, arguments: argparse.Namespace) -> tuple[list[str], str]:
    """Return the default files, and why they differ from those of docker compose, if they do."""
    variables = _environment(arguments, Path.cwd(), [])
    plain, of_compose = file_choice.list_plain_files(), file_choice.list_compose_files(variables)
    if not of_compose:
        raise Failed(
            f"no Compose file was found here (tried {', '.join(file_choice.DEFAULT_FILES)}): name a file "
            "with -c"
        )
    if list(map(os.path.abspath, plain)) == list(map(os.path.abspath, of_compose)):
        return plain, ""
    try:
        if _is_recommended(path, of_compose, arguments):
            return of_compose, ""
    except Failed:  # files that the stack may not read must not stop its deployment
        if not plain:
            raise
    unread = file_choice.describe_unread(variables)
    if not plain:
        raise Failed(unread)
    print(f"warning: {unread}", file=sys.stderr)
    return plain, unread


def _is_recommended(path: str, names: list[str], arguments: argparse.Namespace) -> bool:
    if "-" in names:
        raise Failed("COMPOSE_FILE cannot name standard input: pass -c -")
    body = {**_build_request(names, arguments, []), "Digests": False}
    return _read_files(path, "only=defaults", body).get("Defaults") == "recommended"


def _standard_input() -> Path:
    return Path("-").absolute()


def _content(file: Path) -> str | None:
    """In base64; None if there is no such file."""
    try:
        if file == _standard_input():
            return base64.b64encode(read_standard_input(MAX_PROJECT_FILE_BYTES)).decode()
        return encode_file(file)
    except OSError as err:
        name = "standard input" if file == _standard_input() else file
        raise Failed(f"cannot read {name}: {err.strerror}") from err


def _environment(
    arguments: argparse.Namespace,
    folder: Path,
    warnings: list[tuple[Place, str]],
    uses: VariableUses | None = None,
) -> dict[str, str]:
    """The variables of this process and, where it has none, of the file .env beside the first Compose file.

    ``warnings``: receives those about that file, and ``uses`` the variables that it refers to.
    """
    found: dict[str, str] = {}
    # As UTF-8 in any locale; one variable that is no text must not fail the request.
    own = {k.decode(errors="replace"): v.decode(errors="replace") for k, v in os.environb.items()}
    for name in arguments.env_file or [folder / ".env"]:
        try:
            text = decode_text(read_file(name, MAX_PROJECT_FILE_BYTES))
            values = parse_env_file(
                text,
                str(name),
                own,
                lambda place, said: warnings.append((place, said)),
                ExpansionBudget(),
                found,
                uses,
            )
        except (FileNotFoundError, IsADirectoryError) as err:  # .env may be a virtual environment
            if arguments.env_file:
                raise Failed(f"there is no file {name}") from err
            continue
        except ProjectTooLarge as err:
            raise Failed(": ".join(map(str, err.args))) from err
        except (OSError, ComposeError, UnicodeError) as err:
            raise Failed(f"cannot read {name}: {err}") from err
        found |= {key: value for key, value in values.items() if value is not None}
    return {**found, **own}


def _relative(name: str) -> str:
    return name.removeprefix(f"{Path.cwd()}/")


def _format_remarks(text: str) -> str:
    """Make the ``FILE:LINE`` that starts a line relative, and escape the control characters of file names.

    Other paths may be advice, and must stay whole.
    """
    text = re.sub(r"(?m)^/[^\n]*?:\d+:", lambda position: _relative(position[0]), text)
    return "\n".join(map(escape_controls, text.split("\n")))
