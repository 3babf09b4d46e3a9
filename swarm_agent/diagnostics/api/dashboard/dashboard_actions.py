"""What the dashboard's buttons do: ``GET .../plan`` shows what an action would do, ``POST .../do`` has the leader carry it out, in the caller's name.

The page has no rights of its own: an action becomes the same command as the API's call for it, with the same checks and the same entry in the audit log. Its preview is the
leader's dry run of that command. The form carries the version that its plan was made for, so that the leader refuses a plan which is no longer true.

The form also carries an idempotency key, so a repeated confirmation gets the result of the first. A preview has that key in its address, so Back finds it too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from urllib.parse import parse_qsl, quote, urlencode

import msgspec

from swarm_agent.access.api.route_classes import require
from swarm_agent.core.api import write_keys
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import (
    PauseUpdate,
    Rebalance,
    RollBackService,
    RollBackStack,
    RunJob,
    UpdateNode,
    UpdateService,
)
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.stored.receipt_records import WriteKey, WriteReceipt
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import Store
from swarm_agent.diagnostics.api.dashboard.dashboard_previews import (
    ActionCommand,
    ask_leader,
    build_preview,
    force_plan,
)
from swarm_agent.diagnostics.api.dashboard.serving import (
    answered_with_a_page,
    headed,
    is_read_only,
    respond_with_error,
)
from swarm_agent.diagnostics.dashboard.layout import PATH, build_url, render
from swarm_agent.diagnostics.views.overview import SwarmFacts

Form = Mapping[str, str]
_FORM = 4096  # bytes
_ON_SERVICES = ("restart", "scale", "rollback", "pause", "continue")
_ON_NODES = {"drain": "drain", "activate": "active"}
_ON_STACK = "stack-rollback"
ACTIONS = (*_ON_SERVICES, _ON_STACK, *_ON_NODES, "rebalance")
_ASK_AGAIN = "Reload this page to ask again. The action takes effect only once."
_CHECK_FIRST = (
    "This or an earlier confirmation may have taken effect, so check the state before you try again."
)


@answered_with_a_page
async def show_plan(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    _check_role(request, request.query.get("do", ""))
    form = _fill_form(backend, request.query) | ({"force": "1"} if flag(request, "force") else {})
    command, back = _command(backend, form)
    store, key = get_unscoped(backend).store, request.query.get("key", "")
    bound = await write_keys.read_key(request, key)
    if bound is not None and _has_receipt(store, bound):
        return await _show_applied(facts, back)
    if bound is None or _has_expired(store, bound):
        key = write_keys.make_key(backend)
        if "text/html" in request.header("Accept"):  # only a browser has a history
            return _redirect(f"plan?{urlencode({**request.query, 'key': key})}")
    forced = f"plan?{urlencode({name: one for name, one in request.query.items() if name != 'key'})}&force=1"
    try:
        plan = await build_preview(backend, request, command, form)
    except SwarmError as err:
        if err.cause_code != Cause.WORK_IN_PROGRESS:
            raise
        return await respond_with_error(request, str(err), err.http_status, back, forced=forced)
    plan = force_plan(plan) if "force" in form else plan
    values = {"plan": plan, "forced": forced, "back": back, "key": key, "read_only": is_read_only(request)}
    return headed(await asyncio.to_thread(render, "plan", facts, **values))


@answered_with_a_page
async def carry_out(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    form = dict(parse_qsl((await request.body(_FORM)).decode(errors="replace")))
    _check_role(request, form.get("do", ""))
    command, back = _command(backend, form)
    if isinstance(command, Rebalance | RollBackStack) and not command.fingerprint:
        raise HttpError(400, "the form has no fingerprint: preview the action first")
    key = form.get("key", "")
    try:
        await ask_leader(backend, request, command, key, force="force" in form)
    except SwarmError as err:
        if err.cause_code == Cause.KEY_REUSED:  # by an earlier version of the same preview
            return await _show_applied(facts, back)
        if err.cause_code != Cause.RESPONSE_LOST:
            return await _show_failure(backend, request, err, back, key)
    return _redirect(back)


def _has_receipt(store: Store, key: WriteKey) -> bool:
    return store.tables[WriteReceipt].get(key.id) is not None


def _has_expired(store: Store, key: WriteKey) -> bool:
    try:
        write_keys.check_fresh(store, key)
    except HttpError:
        return True
    return False


def _redirect(page: str) -> Response:
    return Response(303, b"", (("Location", f"{PATH}/{page}"), ("Cache-Control", "no-store")))


async def _show_applied(facts: SwarmFacts, back: str) -> Response:
    return headed(await asyncio.to_thread(render, "applied", facts, back=back))


async def _show_failure(backend: Reader, request: Request, err: SwarmError, back: str, key: str) -> Response:
    if err.cause_code == Cause.OUT_OF_SEQUENCE:  # it has Docker's text and status
        kind = "node" if back == "nodes" else "service"
        err = HttpError(409, f"the {kind} has changed since this preview: review it again").with_cause(
            Cause.OUT_OF_SEQUENCE
        )
    is_refusal = err.http_status < 500
    if is_refusal and await _is_unused(backend, request, key):
        return await respond_with_error(request, f"Nothing was changed: {err}", err.http_status, back)
    advice = _ASK_AGAIN if key and not is_refusal else _CHECK_FIRST
    page = await respond_with_error(request, str(err), err.http_status, back, advice)
    return msgspec.structs.replace(page, headers=(*page.headers, ("Swarm-Cause", err.cause_code or "none")))


async def _is_unused(backend: Reader, request: Request, key: str) -> bool:
    """Return whether it is certain that no attempt with this key has written anything."""
    try:
        bound = await write_keys.read_key(request, key)
        await backend.read_barrier()
    except SwarmError:
        return False
    store = get_unscoped(backend).store
    return bound is not None and not _has_receipt(store, bound) and not _has_expired(store, bound)


def _check_role(request: Request, do: str) -> None:
    if request.identity is not None and do not in (*_ON_SERVICES, _ON_STACK):
        require(request.identity, RouteClass.ADMIN, "this action")


def _fill_form(backend: Reader, query: Form) -> dict[str, str]:
    """Return the form that confirms an action, with the id and the present version of its object."""
    form = {key: query[key] for key in ("do", "replicas", "stack", "to") if key in query}
    if form.get("do") in _ON_SERVICES:
        service = resolve(backend.store, Service, query.get("service", ""))
        form |= {"service": service.id, "version": str(service.version)}
    elif form.get("do") in _ON_NODES:
        node = resolve(backend.store, Node, query.get("node", ""))
        form |= {"node": node.id, "version": str(node.version)}
    return form


def _command(backend: Reader, form: Form) -> tuple[ActionCommand, str]:
    """Return the command that a form asks for, and the page to go to afterwards."""
    do, fingerprint = form.get("do", ""), form.get("fingerprint", "")
    if do == "rebalance":
        return Rebalance(apply=True, fingerprint=fingerprint), "nodes"
    if do == _ON_STACK:
        if not (name := form.get("stack")):
            raise HttpError(400, "stack: the name of a stack is required")
        page = build_url("stacks", name).removeprefix(f"{PATH}/")
        return RollBackStack(name, _number(form, "to"), fingerprint=fingerprint), page
    if do in _ON_NODES:
        node = resolve(backend.store, Node, form.get("node", ""))
        spec = msgspec.structs.replace(node.spec, availability=_ON_NODES[do])
        return UpdateNode(node.id, _number(form, "version"), spec), "nodes"
    if do not in _ON_SERVICES:
        raise HttpError(400, f"unknown action {do[:40]!r}: the actions are {', '.join(ACTIONS)}")
    service = resolve(backend.store, Service, form.get("service", ""))
    return _build_service_command(service, form), f"services/{quote(service.spec.name or '', safe='')}"


def _build_service_command(service: Service, form: Form) -> ActionCommand:
    do, force = form["do"], "force" in form
    if do == "pause":
        return PauseUpdate(service.id)
    version = _number(form, "version")
    if do == "rollback":
        return RollBackService(service.id, version, startable=True)
    if do == "continue":
        return UpdateService(service.id, version, service.spec)
    if do == "scale":
        replicas = (_number(form, "replicas"),)
        return ControlServices(
            "scale", services=(service.id,), replicas=replicas, version=version, force=force
        )
    if service.job is not None and not service.stopped_at:
        return RunJob(service.id, version=version, force=force)
    return ControlServices("restart", services=(service.id,), version=version, force=force)


def _number(form: Form, name: str) -> int:
    text = form.get(name, "")
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise HttpError(400, f"{name}: {text[:40]!r} is not a whole number")
    return int(text)
