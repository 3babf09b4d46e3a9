"""Commands about stacks: plan and deploy Compose files, show what became of them, remove them."""

from __future__ import annotations

import argparse
import base64
import json
import os
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call, fetch
from swarm_agent.cli.docker_logins import find_logins
from swarm_agent.cli.images.stack_builds import add_build_options, build_images
from swarm_agent.cli.progress import wait_for_deployment, wait_for_rollback, wait_for_services
from swarm_agent.cli.services import add_show_values, hide_in_change, print_fields
from swarm_agent.cli.terminal import print_table
from swarm_agent.cli.watching import TIMEOUT_S
from swarm_agent.compose.budget import ExpansionBudget, ProjectTooLarge
from swarm_agent.compose.env_file import parse_env_file
from swarm_agent.compose.nodes import ComposeError
from swarm_agent.objects.json_types import Json
from swarm_agent.objects.text_files import decode_text

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDES = {"compose": "compose.override", "docker-compose": "docker-compose.override"}


# --- files ---------------------------------------------------------------------------------------------------------------
def _project(path: str, arguments: argparse.Namespace) -> Json:
    """The stack's specs, as the agent reads them from the files, with the images that they build."""
    files = [
        _standard_input() if name == "-" else Path(name).absolute()
        for name in arguments.compose_file or _default_files()
    ]
    warnings: list[str] = []
    body: Json = {
        "Files": [os.path.normpath(file) for file in files],
        "Contents": {os.path.normpath(file): _content(file) for file in files},
        "Environment": _environment(arguments, files[0].parent, warnings),
        "Profiles": arguments.profile,
        "Name": arguments.stack or "",
        "Digests": arguments.resolve_image == "always",
    }
    target = f"/swarm-agent/compose?build={'all' if arguments.build else 'missing'}"
    if (
        arguments.with_registry_auth
    ):  # a credential store cannot list its registries, so the images come first
        services = _read_files(path, target, {**body, "Digests": False})["Spec"].get("Services", ())
        images = [service["TaskTemplate"]["ContainerSpec"]["Image"] for service in services]
        body["Registries"] = find_logins(images, warnings, Failed)
    answer = _read_files(path, target, body)
    warnings += answer["Warnings"]
    for warning in warnings:
        print(f"warning: {_relative(warning)}", file=sys.stderr)
    if warnings and arguments.strict:
        raise Failed("nothing was changed, because there are warnings and --strict was given")
    build_images(path, arguments, answer, body["Environment"])
    return answer


def _read_files(path: str, target: str, body: Json) -> Json:
    """Send the files to the agent, adding those that it needs to the body's ``Contents``."""
    while needed := (answer := call(path, "POST", target, body)).get("Needed"):
        body["Contents"].update({name: _content(Path(name)) for name in needed})
    found: Json = answer
    return found


def _default_files() -> list[str]:
    for name in DEFAULT_FILES:
        if Path(name).exists():
            stem, _, suffix = name.partition(".")
            override = f"{OVERRIDES[stem]}.{suffix}"
            return [name, *([override] if Path(override).exists() else [])]
    raise Failed(f"there is none of {', '.join(DEFAULT_FILES)} here: name a file with -c")


def _standard_input() -> Path:
    return Path("-").absolute()


def _content(file: Path) -> str | None:
    """In base64; None if there is no such file."""
    try:
        data = sys.stdin.buffer.read() if file == _standard_input() else file.read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as err:
        raise Failed(f"cannot read {file}: {err.strerror}") from err
    return base64.b64encode(data).decode()


def _environment(arguments: argparse.Namespace, folder: Path, warnings: list[str]) -> dict[str, str]:
    """The variables of this process and, where it has none, of the file .env beside the first Compose file. ``warnings``: receives those about that file."""
    found: dict[str, str] = {}
    # As UTF-8 in any locale; one variable that is no text must not fail the request.
    own = {k.decode(errors="replace"): v.decode(errors="replace") for k, v in os.environb.items()}
    for name in arguments.env_file or [folder / ".env"]:
        try:
            text = decode_text(Path(name).read_bytes())
            values = parse_env_file(
                text,
                str(name),
                {**found, **own},
                lambda place, said: warnings.append(f"{place}: {said}"),
                ExpansionBudget(),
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


def _relative(text: str) -> str:
    return text.replace(f"{Path.cwd()}/", "")


# --- plan and deploy -------------------------------------------------------------------------------------------------------
def plan(path: str, arguments: argparse.Namespace) -> None:
    """Show what deploying the files would change, and where tasks would run, without changing anything."""
    project = _project(path, arguments)
    answer = call(path, "POST", _target(project["Name"], "plan"), _body(project, arguments))
    if arguments.json:
        if not arguments.show_values:
            answer["Changes"] = [hide_in_change(change) for change in answer["Changes"]]
        print(json.dumps(answer, indent=2))
        return
    _show(answer, would=True, show_values=arguments.show_values)


def deploy(path: str, arguments: argparse.Namespace) -> None:
    """Create or change a stack at once, and wait for the result."""
    project = _project(path, arguments)
    name = project["Name"]
    body = {**_body(project, arguments), "RollbackOnFailure": arguments.rollback_on_failure}
    # An older agent would ignore the option.
    if arguments.rollback_on_failure and call(path, "GET", "/info")["Swarm"].get("FeatureLevel", 1) < 8:
        raise Failed("--rollback-on-failure needs feature level 8: upgrade all managers")
    answer = call(path, "POST", _target(name, "deploy"), body)
    _show(answer, would=False, show_values=arguments.show_values)
    if not arguments.detach and arguments.rollback_on_failure and answer["Deployment"]:
        wait_for_deployment(lambda: call(path, "GET", _target(name)), answer["Deployment"], arguments.timeout)
    elif not arguments.detach:
        changed = {change["Name"] for change in answer["Changes"] if change["Kind"] == "service"}
        wait_for_services(
            lambda: call(path, "GET", _target(name))["Services"],
            done=f"stack {name} is as declared",
            timeout=arguments.timeout,
            changed=changed,
        )


def rollback(path: str, arguments: argparse.Namespace) -> None:
    """Return all services of a stack to an earlier deployment at once. Jobs do not run again, and volumes stay as they are."""
    name, target = arguments.stack, _target(arguments.stack, "rollback")
    planned = call(path, "POST", target, {"To": arguments.to or 0, "DryRun": True})
    print(f"rollback of stack {name} to deployment {planned['To']}:")
    _show(planned, would=True, show_values=arguments.show_values)
    if arguments.dry_run or not planned["Changes"]:
        return
    if not arguments.yes and sys.stdin.isatty() and not _confirm("roll back? [y/N] "):
        raise Failed("nothing was changed")
    answer = call(path, "POST", target, {"To": planned["To"]})
    _show(
        {**answer, "Changes": [{**c, "Changes": ()} for c in answer["Changes"]], "Warnings": ()}, would=False
    )
    if not arguments.detach:
        changed = {change["Name"] for change in answer["Changes"]}
        done = f"stack {name} is back at deployment {planned['To']}"
        wait_for_rollback(lambda: call(path, "GET", _target(name)), changed, done, arguments.timeout)


def _confirm(question: str) -> bool:
    try:
        return input(question).strip().lower() in ("y", "yes")
    except (EOFError, KeyboardInterrupt):
        return False


def _parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text)):
        raise argparse.ArgumentTypeError(
            "must be the number of a deployment, as swarmctl stack history shows it"
        )
    return int(text)


def _target(name: str, verb: str = "") -> str:
    return f"/swarm-agent/stacks/{quote(name, safe='')}{verb and '/'}{verb}"


def _body(project: Json, arguments: argparse.Namespace) -> Json:
    return {"Spec": project["Spec"], "RegistryAuth": project["RegistryAuth"], "Prune": arguments.prune}


def _show(answer: Json, *, would: bool, show_values: bool = False) -> None:
    for warning in answer["Warnings"]:
        print(f"warning: {warning}", file=sys.stderr)
    if not answer["Changes"]:
        print("nothing would change" if would else "nothing has changed")
    done = {"create": "created", "update": "updated", "remove": "removed"}
    for change in answer["Changes"]:
        said = f"would be {done[change['Action']]}" if would else done[change["Action"]]
        tasks = ", ".join(f"{n} {action}" for action, n in sorted((change.get("Tasks") or {}).items()))
        print(f"{change['Kind']} {change['Name']} {said}{': ' if tasks else ''}{tasks}")
        print_fields(change, show_values=show_values)
        for step in change.get("Placement") or ():
            if step["Action"] != "keep":
                where = " -> ".join(filter(None, (step.get("From"), step.get("To")))) or "-"
                print(f"  .{step.get('Slot', step.get('Node'))}  {step['Action']}  {where}")
                for reason in step.get("Reasons") or ():
                    print(f"    {reason['Code']}: {reason['Text']}")


# --- the rest --------------------------------------------------------------------------------------------------------------
def diff(path: str, arguments: argparse.Namespace) -> None:
    """Show what was changed since the last deployment by other means, such as docker service update."""
    answer = call(path, "GET", _target(arguments.stack))
    if not answer["Deployments"]:
        raise Failed(
            f"{arguments.stack} was never deployed with swarmctl stack deploy, so there is nothing to compare it with"
        )
    for entry in answer["Drift"]:
        print(f"{entry['Service']}{' ' if entry.get('Says') else ''}{entry.get('Says', '')}")
        print_fields(entry, show_values=arguments.show_values)
    if not answer["Drift"]:
        print(f"{arguments.stack} is as it was deployed")


def history(path: str, arguments: argparse.Namespace) -> None:
    """List the latest deployments, oldest first, and what each changed."""
    rows = []
    for deployment in call(path, "GET", _target(arguments.stack))["Deployments"]:
        changes = ", ".join(deployment["Changes"]) or "nothing had to be changed"
        state, message = deployment.get("State"), deployment.get("Message")
        if result := message if state == "rollback" else ": ".join(filter(None, (state, message))):
            changes += f" ({result})"
        rows.append((deployment["Number"], deployment["At"][:19], changes))
    print_table(("NUMBER", "DEPLOYED", "CHANGES"), rows, "{:>4}  {}  {}")


def export(path: str, arguments: argparse.Namespace) -> None:
    """Write a stack as it runs as a Compose file, which names its secrets and configs."""
    print(fetch(path, f"{_target(arguments.stack)}/compose"), end="")


def remove(path: str, arguments: argparse.Namespace) -> None:
    """Remove a stack with its services, networks, secrets and configs; volumes stay."""
    answer = call(path, "DELETE", _target(arguments.stack))
    for line in answer["Removed"]:
        print(f"{line} removed")
    for warning in answer["Warnings"]:
        print(f"warning: {warning}", file=sys.stderr)


def register(commands: Any) -> None:
    stack = add_command(commands, "stack", "plan, deploy and remove stacks from Compose files")
    verbs = stack.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    for name, text, run in (
        ("plan", "preview changes and task placement (dry run)", plan),
        ("deploy", "deploy a stack atomically and wait for it to converge", deploy),
    ):
        _files(add_command(verbs, name, text, run), waits=run is deploy)
    _add_rollback(add_command(verbs, "rollback", "return a stack to an earlier deployment", rollback))
    for name, text, run in (
        ("diff", "show drift since the last deployment", diff),
        ("history", "list the latest deployments and what each changed", history),
        ("export", "export a running stack as a Compose file", export),
        ("rm", "remove a stack with its services, networks, secrets and configs; volumes stay", remove),
    ):
        command = add_command(verbs, name, text, run)
        command.add_argument("stack", metavar="STACK", help="name of the stack")
        if run is diff:
            add_show_values(command)


def _files(command: argparse.ArgumentParser, *, waits: bool) -> None:
    command.add_argument(
        "stack", metavar="STACK", nargs="?", help="name of the stack (default: name: in the files)"
    )
    command.add_argument(
        "-c",
        "--compose-file",
        action="append",
        metavar="FILE",
        help="a Compose file, - for stdin; later files override earlier ones "
        "(default: compose.yaml or docker-compose.yml, and its override file)",
    )
    command.add_argument(
        "--env-file",
        action="append",
        metavar="FILE",
        help="a file with variables (default: .env beside the first Compose file)",
    )
    command.add_argument(
        "--profile",
        action="append",
        default=[],
        metavar="NAME",
        help="include the services of a profile; may be repeated",
    )
    command.add_argument(
        "--prune", action="store_true", help="remove services that are no longer in the files"
    )
    command.add_argument(
        "--strict",
        action="store_true",
        help="treat warnings about the files as errors",
    )
    command.add_argument(
        "--resolve-image",
        choices=("always", "never"),
        default="always",
        help="resolve image tags to digests at the registry (default %(default)s)",
    )
    command.add_argument(
        "--with-registry-auth", action="store_true", help="send registry credentials to the nodes"
    )
    add_build_options(command)
    add_show_values(command)
    if waits:
        command.add_argument(
            "--rollback-on-failure",
            action="store_true",
            help="have the swarm undo the whole deployment if one of its services or jobs fails",
        )
        _add_waiting(command)
    else:
        command.add_argument("--json", action="store_true", help="print JSON")


def _add_rollback(command: argparse.ArgumentParser) -> None:
    command.add_argument("stack", metavar="STACK", help="name of the stack")
    command.add_argument(
        "--to",
        type=_parse_number,
        metavar="NUMBER",
        help="the deployment to restore (default: the previous one)",
    )
    command.add_argument("--dry-run", action="store_true", help="show the plan, and change nothing")
    add_show_values(command)
    command.add_argument(
        "-y", "--yes", action="store_true", help="on a terminal, do not ask for confirmation"
    )
    _add_waiting(command)


def _add_waiting(command: argparse.ArgumentParser) -> None:
    command.add_argument("-d", "--detach", action="store_true", help="do not wait for the result")
    command.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help="how long to wait for the result (default %(default)g)",
    )
