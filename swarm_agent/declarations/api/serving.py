"""Decodes a declaration, repeats it after a race, and names the option behind a refusal."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import msgspec
from msgspec import UNSET

from swarm_agent.core.api.answers import ApiAnswer, Maybe
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import UNDECODABLE, InvalidSpec
from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations.api.caller import CallerApi, CallRefused
from swarm_agent.shared.option_values import Invalid

ATTEMPTS: Final = 5


class DeclarationRequest(
    msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True
):
    """With Check, a missing object causes only a warning. The writes are still made, so use a draft."""

    check: bool = False


class DeclaredView(ApiAnswer, frozen=True, kw_only=True):
    """Result is the module's. Change has what a client needs to wait for a service."""

    result: Json
    warnings: list[str]
    notices: Maybe[list[Json]] = UNSET
    change: Maybe[Json] = UNSET


Declaration = TypeVar("Declaration", bound=DeclarationRequest)


async def respond(
    backend: Reader,
    request: Request,
    schema: type[Declaration],
    declare: Callable[[CallerApi, Declaration], Awaitable[DeclaredView]],
    name_option: Callable[[Declaration, str], str] = lambda _declaration, _field: "",
) -> Response:
    """Serve a declaration. ``name_option`` finds the option behind a field that the swarm has refused.

    An error's body also has the warnings so far and, if one is at fault, the ``option``.
    """
    api = None
    try:
        declaration = await request.parse_body(lambda body: _decode(body, schema), limits.API_BODY)
        api = CallerApi(backend, request, is_check=declaration.check)
        await api.recall()
        done = await _repeat_after_races(api, lambda: declare(api, declaration))
    except Invalid as error:
        refusal = CallRefused.of(InvalidSpec(str(error)), error.path)
    except CallRefused as error:
        refusal, field = error, error.body.get("path")
        if option := field and name_option(declaration, field):
            refusal.body |= {"option": option, "message": f"{option}: {error}"}
    else:
        result = done.result | ({"changed": True} if api.is_repeated else {})
        return json_response(msgspec.structs.replace(done, result=result, notices=api.notices or UNSET))
    return json_response(refusal.body | {"warnings": api.warnings if api else []}, refusal.status)


def _decode(body: bytes, schema: type[Declaration]) -> Declaration:
    try:
        return msgspec.json.decode(body, type=schema)
    except UNDECODABLE as error:
        problem = str(error)
        quoted = problem.split("`")[1::2]  # msgspec ends with the path, unless that is the root
        option = quoted[-1].removeprefix("$.Options").lstrip("$.") if "`$" in problem else ""
        if "unknown field" in problem:
            problem = "this agent does not know the option: run the playbook swarm.cluster.upgrade"
            option = f"{option}.{quoted[0][:80]}".removeprefix(".")
        raise Invalid(option or "options", problem) from error


async def _repeat_after_races(api: CallerApi, attempt: Callable[[], Awaitable[DeclaredView]]) -> DeclaredView:
    """Start again if another client, such as the same task on another manager, has written in between."""
    for _ in range(ATTEMPTS - 1):
        try:
            return await attempt()
        except CallRefused as error:
            if error.cause == Cause.KEY_REUSED:  # by an attempt that was still running
                await api.recall()
            elif error.cause != Cause.OUT_OF_SEQUENCE and error.status != 409:
                raise
    return await attempt()
