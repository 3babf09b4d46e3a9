"""Turns the leader's dry run of an action's command into the page that confirms it."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader.execute import at_leader
from swarm_agent.core.api.leader.revision_writes import digest_moves
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.plan import EARLIER_UPDATE
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import (
    AnyCommand,
    DryRun,
    PauseUpdate,
    Preview,
    Rebalance,
    RollBackService,
    RollBackStack,
    RunJob,
    UpdateNode,
    UpdateService,
)
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.remedies import ClientSyntax, use_syntax
from swarm_agent.core.objects.spec.compose_words import describe_change
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.diagnostics.api import what_if
from swarm_agent.diagnostics.dashboard.layout import count, slot
from swarm_agent.shared.api_errors import read_api_error, strip_rpc_prefix
from swarm_agent.status.task_facts import node_name

ServiceCommand = ControlServices | RunJob | RollBackService | PauseUpdate | UpdateService
ActionCommand = ServiceCommand | RollBackStack | UpdateNode | Rebalance

_VERBS = {
    "restart": "Restart",
    "scale": "Scale",
    "rollback": "Roll back",
    "pause": "Pause the update of",
    "continue": "Resume the update of",
}
_COUNTED = {
    "create": "created",
    "replace": "replaced",
    "move": "moved",
    "remove": "removed",
    "stop": "stopped without a replacement",
    "wait": "pending",
    "keep": "kept",
}  # tasks, by what happens to them
_STACK_NOTE = (
    "Jobs do not run again. A rollback does not restore the data in volumes, but it does restore the "
    "project's files in writable mounts."
)


class PlannedStep(msgspec.Struct, frozen=True):
    """What would happen to one task. ``action``: a key of ``_COUNTED``. ``before``, ``after``: host names."""

    task: str
    action: str
    before: str
    after: str
    why: str = ""


class PlannedChange(msgspec.Struct, frozen=True):
    """What would happen to one object. ``tasks``: how many are affected, and how."""

    name: str
    action: str
    tasks: str
    fields: tuple[str, ...]


class ActionPlan(msgspec.Struct, frozen=True, kw_only=True):
    summary: str
    button: str
    fields: dict[str, str]  # what the form sends; empty if there is nothing to confirm
    steps: tuple[PlannedStep, ...]
    command: str  # the equivalent one
    ansible: str = ""
    warnings: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    changes: tuple[PlannedChange, ...] = ()
    waits: bool = False  # for protected work


async def build_preview(
    backend: Reader, request: Request, command: ActionCommand, form: dict[str, str]
) -> ActionPlan:
    """Describe what a command would do. Raises HttpError if the leader would refuse it."""
    if isinstance(command, RollBackStack):
        return await _preview_stack(backend, request, command, form)
    if isinstance(command, UpdateNode):
        return await _preview_node(backend, request, command, form)
    if isinstance(command, Rebalance):
        return await _preview_rebalancing(backend, request, command, form)
    return await _preview_service(backend, request, command, form)


async def ask_leader(
    backend: Reader, request: Request, command: AnyCommand, key: str = "", *, force: bool = False
) -> Json:
    """Return the decoded response to a command. ``key``: see ``at_leader``. Raises SwarmError if it fails."""
    with use_syntax(ClientSyntax.SWARMCTL):  # the pages show its commands, and need the codes of warnings
        response = await at_leader(backend, request, command, key, force=force)
    body: Json = msgspec.json.decode(response.body or b"{}")
    if response.status >= 400:
        error = HttpError(response.status, strip_rpc_prefix(body["message"]))
        raise error.with_cause(read_api_error(body))
    return body


async def _run_dry(backend: Reader, request: Request, command: AnyCommand) -> Json:
    return await ask_leader(backend, request, Preview(command))


async def _preview_service(
    backend: Reader, request: Request, command: ServiceCommand, form: dict[str, str]
) -> ActionPlan:
    name = resolve(backend.store, Service, form["service"]).spec.name or ""
    plan = await _run_dry(backend, request, command)
    changes, effects = plan["Changes"], plan.get("Services", ())
    steps = tuple(step for change in changes for step in _list_steps(change))
    outcome = _count_steps(steps) or "no task changes"
    if any("Placement" not in change for change in changes):
        outcome = "it has too many tasks for a forecast"
    button, (shell, ansible) = f"{_VERBS[form['do']]} {name}", _format_equivalents(name, command)
    is_idle = effects and all(one["Effect"] == "none" for one in effects) and not _has_work(plan)
    return ActionPlan(
        summary=f"{button}: {outcome}",
        waits=_has_work(plan),
        button=button,
        fields={} if is_idle else form,
        steps=steps,
        command=shell,
        ansible=ansible,
        warnings=tuple(plan.get("Warnings") or ()),
        notes=(*(_describe_effect(one) for one in effects if one["Message"]), *_note_earlier_update(changes)),
        changes=tuple(_describe_change(one) for one in changes if one["Changes"] and form["do"] != "restart"),
    )


def _has_work(plan: Json) -> bool:
    return any(one["Code"] == Cause.WORK_IN_PROGRESS for one in plan.get("Notices", ()))


def force_plan(plan: ActionPlan) -> ActionPlan:
    """Return the page of a forced preview. Docker's commands have no such option, so they are left out."""
    return msgspec.structs.replace(
        plan,
        button=f"{plan.button} with force",
        command=f"{plan.command} --force" if plan.command.startswith("swarmctl") else "",
        ansible=plan.ansible and f"{plan.ansible}\n    force: true",
        waits=False,
    )


def _note_earlier_update(changes: Iterable[Json]) -> list[str]:
    steps = (step for change in changes for step in change.get("Placement") or ())
    number = sum(one["Code"] == EARLIER_UPDATE.code for step in steps for one in step.get("Reasons") or ())
    note = f"Of these tasks, {number} would change anyway when the service's update continues."
    return [note] if number else []


def _describe_effect(effect: Json) -> str:
    verb = "restarted" if effect["Effect"] == "restart" else "started"
    link = "" if effect["Effect"] == "none" else f"would be {verb}, because "
    return f"Service {effect['Name']} {link}{effect['Message']}"


def _format_equivalents(name: str, command: ServiceCommand) -> tuple[str, str]:
    """Return the shell command and the Ansible task that send the same command."""
    task = f"- swarm.cluster.swarm_service:\n    name: {name}\n"
    match command:
        case ControlServices(action="scale", replicas=(replicas,)):
            return f"swarmctl scale {name}={replicas}", f"{task}    replicas: {replicas}"
        case ControlServices():
            return f"swarmctl restart {name}", f"{task}    state: restarted"
        case RunJob():
            return f"swarmctl run {name}", f"- swarm.cluster.swarm_job:\n    name: {name}"
        case RollBackService():
            return f"docker service rollback {name}", ""
        case PauseUpdate():
            return f"swarmctl pause {name}", ""
    return f"docker service update {name}", ""


async def _preview_stack(
    backend: Reader, request: Request, command: RollBackStack, form: dict[str, str]
) -> ActionPlan:
    plan = await ask_leader(backend, request, msgspec.structs.replace(command, dry_run=True))
    name, number, changes = command.name, plan["To"], plan["Changes"]
    button = f"Roll back {name} to deployment {number}"
    task = f"- swarm.cluster.swarm_stack:\n    name: {name}\n"
    return ActionPlan(
        summary=f"{button} ({count(len(changes), 'change') if changes else 'nothing would change'})",
        button=button,
        fields={**form, "to": str(number), "fingerprint": plan["Fingerprint"]} if changes else {},
        steps=tuple(step for change in changes for step in _list_steps(change) if step.action != "keep"),
        command=f"swarmctl stack rollback {shlex.quote(name)} --to {number}",
        ansible=f"{task}    state: rolled_back\n    deployment: {number}",
        warnings=tuple(plan["Warnings"]),
        waits=_has_work(plan),
        notes=(_STACK_NOTE,) if changes else (),
        changes=tuple(map(_describe_change, changes)),
    )


async def _preview_node(
    backend: Reader, request: Request, command: UpdateNode, form: dict[str, str]
) -> ActionPlan:
    """The steps come from ``what_if``, because a node concerns too many services for the leader's loop."""
    plan = await _run_dry(backend, request, command)
    name, availability = node_name(resolve(backend.store, Node, command.node)), command.spec.availability
    drained, activated = (command.node, "") if availability == "drain" else ("", command.node)
    outcomes = await what_if.outcomes(
        backend, request, (what_if.Supposition(drain=drained, activate=activated),)
    )
    (outcome,) = msgspec.json.decode(outcomes, type=list[what_if.Outcome])
    steps = tuple(
        _build_step(
            slot(one.service, one.slot), one.action, one.before, one.after, one.reasons, stops=one.stops
        )
        for one in outcome.steps
    )
    button = f"{form['do'].capitalize()} {name}"
    return ActionPlan(
        summary=f"{button}: {_count_steps(steps) or 'no task changes'}",
        button=button,
        fields=form,
        steps=steps,
        command=f"docker node update --availability {shlex.quote(availability)} {shlex.quote(name)}",
        ansible=f"- swarm.cluster.swarm_node:\n    node: {name}\n    availability: {availability}",
        waits=_has_work(plan),
        warnings=(*plan.get("Warnings", ()), *(volume.text for volume in outcome.volumes)),
    )


async def _preview_rebalancing(
    backend: Reader, request: Request, command: Rebalance, form: dict[str, str]
) -> ActionPlan:
    plan = await ask_leader(backend, request, DryRun(command))
    steps = tuple(
        PlannedStep(f"{move['Service']}.{move['Slot']}", "move", move["From"], move["To"], move["Why"])
        for move in plan["Moves"]
    )
    return ActionPlan(
        summary=f"Rebalance: {len(steps)} of {count(plan['Tasks'], 'task')} would move",
        button="Rebalance",
        fields={**form, "fingerprint": digest_moves(plan["Moves"])},
        steps=steps,
        command="swarmctl rebalance --apply",
        warnings=tuple(plan.get("Warnings", ())),
    )


def _describe_change(change: Json) -> PlannedChange:
    name, tasks = f"{change['Kind']} {change['Name']}", _count_steps(_list_steps(change))
    return PlannedChange(name, change["Action"], tasks, tuple(describe_change(change)))


def _list_steps(change: Json) -> Iterable[PlannedStep]:
    for step in change.get("Placement") or ():
        task, before, after = slot(change["Name"], step.get("Slot", 0)), step.get("From"), step.get("To")
        reasons = map(_describe_reason, step.get("Reasons") or ())
        yield _build_step(task, step["Action"], before or "", after or "", reasons, stops="Stops" in step)


def _describe_reason(reason: Mapping[str, str]) -> str:
    return f"{reason['Text']}: {reason['Best']}" if reason.get("Best") else reason["Text"]


def _build_step(
    task: str, action: str, before: str, after: str, reasons: Iterable[str], *, stops: bool
) -> PlannedStep:
    """A task that runs on while its successor waits is shown on its present node."""
    after = before if action == "wait" and not stops else after
    return PlannedStep(task, "stop" if stops else action, before, after, "; ".join(reasons))


def _count_steps(steps: Iterable[PlannedStep]) -> str:
    counts = Counter(step.action for step in steps)
    return ", ".join(f"{counts[action]} {word}" for action, word in _COUNTED.items() if action in counts)
