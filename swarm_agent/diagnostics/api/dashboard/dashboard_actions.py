"""What the dashboard's buttons do: ``GET .../plan`` shows what an action would do, ``POST .../do`` has the leader carry it out, in the caller's name.

The page has no rights of its own: an action becomes the same command as the API's call for it, with the same checks and the same entry in the audit log. The form carries the
version that its plan was made for, so that a plan which is no longer true is refused.
"""

from __future__ import annotations

import asyncio
import hashlib
import shlex
from collections.abc import Mapping
from urllib.parse import parse_qsl, quote

import msgspec

from swarm_agent.access.api.route_classes import require
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader.execute import at_leader
from swarm_agent.core.api.leader.revision_writes import check_overlap
from swarm_agent.core.api.leader.service_writes import list_rollback_warnings
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import (
    AnyCommand,
    PauseUpdate,
    PlanService,
    Rebalance,
    RollBackService,
    RollBackStack,
    UpdateNode,
    UpdateService,
)
from swarm_agent.core.objects.errors import SwarmError, strip_rpc_prefix
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.compose_words import describe_change
from swarm_agent.core.objects.spec.specs import Replicated, ServiceMode, ServiceSpec
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.diagnostics.api import what_if
from swarm_agent.diagnostics.api.dashboard.serving import (
    answered_with_a_page,
    headed,
    is_read_only,
    respond_with_error,
)
from swarm_agent.diagnostics.dashboard.layout import PATH, build_url, count, render, slot
from swarm_agent.diagnostics.views.overview import SwarmFacts
from swarm_agent.status.task_facts import node_name

Form = Mapping[str, str]
_FORM = 4096  # bytes
_ON_SERVICES = {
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
    "wait": "pending",
    "keep": "kept",
}  # tasks, by what happens to them
_ON_NODES = {"drain": "drain", "activate": "active"}
_ON_STACK = "stack-rollback"


class PlannedStep(msgspec.Struct, frozen=True):
    """What would happen to one task. ``before``, ``after``: host names, or ""."""

    task: str
    action: str
    before: str
    after: str
    why: str = ""


class PlannedChange(msgspec.Struct, frozen=True):
    """What would happen to one object of a stack. ``tasks``: how many are affected, and how."""

    name: str
    action: str
    tasks: str
    fields: tuple[str, ...]


class ActionPlan(msgspec.Struct, frozen=True):
    summary: str
    button: str
    fields: dict[str, str]  # what the form sends; empty if there is nothing to confirm
    back: str  # the page to return to
    steps: tuple[PlannedStep, ...] = ()
    docker: str = ""  # the equivalent command
    ansible: str = ""
    warnings: tuple[str, ...] = ()
    changes: tuple[PlannedChange, ...] = ()


@answered_with_a_page
async def show_plan(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    form = request.query
    do = form.get("do", "")
    _check_role(request, do)
    if do in _ON_SERVICES:
        found = await _of_service(backend, request, form)
    elif do in _ON_NODES:
        found = await _of_node(backend, request, form)
    elif do == _ON_STACK:
        found = await _plan_stack_rollback(backend, request, form)
    elif do == "rebalance":
        found = await _of_rebalancing(backend, request)
    else:
        raise _unknown(do)
    return headed(await asyncio.to_thread(render, "plan", facts, plan=found, read_only=is_read_only(request)))


@answered_with_a_page
async def carry_out(backend: Reader, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    form = dict(parse_qsl((await request.body(_FORM)).decode(errors="replace")))
    _check_role(request, form.get("do", ""))
    command, back = _command(backend, form)
    try:
        if isinstance(command, Rebalance):
            await _must_be_as_planned(backend, request, form)
        await _asked(backend, request, command)
    except SwarmError as err:
        refused = err.http_status < 500 or err.cause_code == Cause.OUT_OF_SEQUENCE
        said = "Nothing was changed" if refused else "The outcome is unknown"
        return await respond_with_error(request, f"{said}: {err}", err.http_status, back)
    return Response(303, b"", (("Location", f"{PATH}/{back}"),))


def _check_role(request: Request, do: str) -> None:
    if request.identity is not None and do not in (*_ON_SERVICES, _ON_STACK):
        require(request.identity, RouteClass.ADMIN, "this action")


def _command(backend: Reader, form: Form) -> tuple[AnyCommand, str]:
    """What an action's form asks for, and the page to go to afterwards."""
    do = form.get("do", "")
    if do == "rebalance":
        return Rebalance(apply=True), "nodes"
    if do == _ON_STACK:
        command = _parse_stack_rollback(backend, form)
        if not form.get("fingerprint"):
            raise HttpError(400, "the form has no fingerprint: preview the rollback first")
        return msgspec.structs.replace(command, fingerprint=form["fingerprint"]), _to_stack_page(command.name)
    if do in _ON_NODES:
        node = resolve(backend.store, Node, form.get("node", ""))
        spec = msgspec.structs.replace(node.spec, availability=_ON_NODES[do])
        return UpdateNode(node.id, _number(form, "version"), spec), "nodes"
    if do not in _ON_SERVICES:
        raise _unknown(do)
    service = resolve(backend.store, Service, form.get("service", ""))
    back = f"services/{quote(service.spec.name or '', safe='')}"
    if do == "pause":
        return PauseUpdate(service.id), back
    version = _number(form, "version")
    if do == "rollback":
        return RollBackService(service.id, version), back
    return UpdateService(service.id, version, _changed(backend, service, form)), back


def _parse_stack_rollback(backend: Reader, form: Form) -> RollBackStack:  # noqa: ARG001
    if not form.get("stack"):
        raise HttpError(400, "stack: the name of a stack is required")
    return RollBackStack(form["stack"], _number(form, "to"))


def _to_stack_page(name: str) -> str:
    return build_url("stacks", name).removeprefix(f"{PATH}/")


def _changed(backend: Reader, service: Service, form: Form) -> ServiceSpec:
    """The spec that an action leads to."""
    spec, do = service.spec, form["do"]
    if do == "restart":
        check_overlap(backend.store, service)
        template = spec.task_template
        template = msgspec.structs.replace(template, force_update=template.force_update + 1)
        return msgspec.structs.replace(spec, task_template=template)
    if do == "scale":
        mode = ServiceMode(replicated=Replicated(replicas=_number(form, "replicas")))
        return msgspec.structs.replace(spec, mode=mode)
    if do == "rollback":
        if service.previous_spec is None:
            raise HttpError(400, f"service {spec.name} has no previous spec to roll back to")
        return service.previous_spec
    return spec


# --- plans ---------------------------------------------------------------------------------------------------------------
async def _of_service(backend: Reader, request: Request, form: Form) -> ActionPlan:
    service, do = resolve(backend.store, Service, form.get("service", "")), form["do"]
    name = service.spec.name or ""
    button, fields = (
        f"{_ON_SERVICES[do]} {name}",
        {"do": do, "service": service.id, "version": str(service.version)},
    )
    back = f"services/{quote(name, safe='')}"
    if do == "pause":
        return ActionPlan(
            f"Pause the rolling update of {name}",
            button,
            fields,
            back,
            docker=f"swarmctl pause {name}",
        )
    told = await _asked(backend, request, PlanService(_changed(backend, service, form)))
    steps = tuple(_describe_step(name, step) for step in told["Placement"])
    said = f"{button}: {_count_tasks(told['Tasks']) or 'no task changes'}"
    module, docker = f"- swarm.cluster.swarm_service:\n    name: {name}\n", f"docker service update {name}"
    ansible = ""
    if do == "restart":
        docker, ansible = f"docker service update --force {name}", f"{module}    force_update: true"
    elif do == "scale":
        fields["replicas"] = form["replicas"]
        docker, ansible = (
            f"docker service scale {name}={form['replicas']}",
            f"{module}    replicas: {form['replicas']}",
        )
    elif do == "rollback":
        docker = f"docker service rollback {name}"
    warnings = list_rollback_warnings(service) if do == "rollback" else []
    return ActionPlan(said, button, fields, back, steps, docker, ansible, tuple(warnings))


def _describe_step(service: str, step: Json) -> PlannedStep:
    reasons = (
        f"{why['Text']}: {why['Best']}" if why.get("Best") else why["Text"]
        for why in step.get("Reasons") or ()
    )
    task = slot(service, step.get("Slot", 0))
    return PlannedStep(task, step["Action"], step.get("From", ""), step.get("To", ""), "; ".join(reasons))


def _count_tasks(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{counts[action]} {word}" for action, word in _COUNTED.items() if action in counts)


async def _plan_stack_rollback(backend: Reader, request: Request, form: Form) -> ActionPlan:
    command = _parse_stack_rollback(backend, form)
    plan = await _asked(backend, request, msgspec.structs.replace(command, dry_run=True))
    name, number, changes = command.name, plan["To"], plan["Changes"]
    button = f"Roll back {name} to deployment {number}"
    fields = {"do": _ON_STACK, "stack": name, "to": str(number), "fingerprint": plan["Fingerprint"]}
    return ActionPlan(
        summary=f"{button} ({count(len(changes), 'change') if changes else 'nothing would change'})",
        button=button,
        fields=fields if changes else {},
        back=_to_stack_page(name),
        steps=tuple(
            _describe_step(change["Name"], step)
            for change in changes
            for step in change.get("Placement") or ()
            if step["Action"] != "keep"
        ),
        docker=f"swarmctl stack rollback {shlex.quote(name)} --to {number}",
        ansible=f"- swarm.cluster.swarm_stack:\n    name: {name}\n    state: rolled_back\n    deployment: {number}",
        warnings=tuple(plan["Warnings"]),
        changes=tuple(
            PlannedChange(
                f"{one['Kind']} {one['Name']}",
                one["Action"],
                _count_tasks(one.get("Tasks") or {}),
                tuple(describe_change(one)),
            )
            for one in changes
        ),
    )


async def _of_node(backend: Reader, request: Request, form: Form) -> ActionPlan:
    node, do = resolve(backend.store, Node, form.get("node", "")), form["do"]
    name, availability = node_name(node), _ON_NODES[do]
    question = what_if.Supposition(drain=node.id) if do == "drain" else what_if.Supposition(activate=node.id)
    told = await what_if.outcomes(backend, request, (question,))
    (outcome,) = msgspec.json.decode(told, type=list[what_if.Outcome])
    steps = (
        *(PlannedStep(slot(one.service, one.slot), "move" if one.before else "start", one.before, one.after) for one in outcome.placed),
        *(PlannedStep(slot(one.service, one.slot), "stay", one.before, one.before, "; ".join(one.reasons)) for one in outcome.stranded),
    )  # fmt: skip
    moving, staying = count(len(outcome.placed), "task"), len(outcome.stranded)
    said = f"{do.capitalize()} {name}: {moving} {'moves' if len(outcome.placed) == 1 else 'move'}"
    if staying:
        said += f", {staying} cannot be rescheduled"
    return ActionPlan(
        said, f"{do.capitalize()} {name}", {"do": do, "node": node.id, "version": str(node.version)}, "nodes", steps,
        f"docker node update --availability {availability} {name}", f"- swarm.cluster.swarm_node:\n    node: {name}\n    availability: {availability}",
        tuple(volume.text for volume in outcome.volumes),
    )  # fmt: skip


async def _of_rebalancing(backend: Reader, request: Request) -> ActionPlan:
    told = await _asked(backend, request, Rebalance())
    steps = tuple(
        PlannedStep(f"{move['Service']}.{move['Slot']}", "move", move["From"], move["To"], move["Why"])
        for move in told["Moves"]
    )
    fields = {"do": "rebalance", "moves": _digest(told["Moves"])}
    said = f"Rebalance: {len(steps)} of {count(told['Tasks'], 'task')} would move"
    return ActionPlan(said, "Rebalance", fields, "nodes", steps, "swarmctl rebalance --apply")


async def _must_be_as_planned(backend: Reader, request: Request, form: Form) -> None:
    told = await _asked(backend, request, Rebalance())
    if form.get("moves") != _digest(told["Moves"]):
        raise HttpError(409, "the plan is out of date: review it again")


def _digest(moves: list[Json]) -> str:
    """Of which tasks move where."""
    return hashlib.sha256(repr([(move["TaskID"], move["To"]) for move in moves]).encode()).hexdigest()[:16]


async def _asked(backend: Reader, request: Request, question: AnyCommand) -> Json:
    answer = await at_leader(backend, request, question)
    told: Json = msgspec.json.decode(answer.body or b"{}")
    if answer.status >= 400:
        raise HttpError(answer.status, strip_rpc_prefix(told["message"])).with_cause(
            decoder.read_api_error(told)
        )
    return told


def _number(form: Form, name: str) -> int:
    text = form.get(name, "")
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise HttpError(400, f"{name}: {text[:40]!r} is not a whole number")
    return int(text)


def _unknown(do: str) -> HttpError:
    known = ", ".join((*_ON_SERVICES, _ON_STACK, *_ON_NODES, "rebalance"))
    return HttpError(400, f"unknown action {do[:40]!r}: the actions are {known}")
