"""Writes logins to image registries, and asks the registry about each first."""

from __future__ import annotations

import re
from typing import Any

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import RemoveLogin, SetLogin
from swarm_agent.core.objects.errors import NotFound, Unauthenticated
from swarm_agent.core.objects.registries import auth_config, registry_of
from swarm_agent.core.objects.stored.records import Login
from swarm_agent.core.store import Delete, Put

REGISTRY_S = 20.0
"""How long to wait for the registry."""
_REFUSED = re.compile(r"\b401\b|\b403\b|unauthorized|denied|no basic auth credentials", re.IGNORECASE)


async def set_(backend: Leader, command: SetLogin) -> Response:
    """Store the login, also in place of an earlier one, unless the registry refuses it. That this host cannot reach the registry is only a warning, as
    others may."""
    login = Login(
        id=command.scope,
        username=command.username,
        password=command.password,
        identity_token=command.identity_token,
    )
    warnings = []
    try:
        answer = await _ask(backend, login)
    except (EngineError, EngineUnreachable) as err:
        registry = registry_of(command.scope)
        if _REFUSED.search(str(err)):
            raise Unauthenticated(f"registry {registry} refuses this login: {err}") from err
        warnings = [f"cannot verify this login, because registry {registry} could not be queried: {err}"]
    else:
        token = (answer or {}).get("IdentityToken")
        if token:  # meant to be kept in place of the password
            login = Login(id=login.id, username=login.username, identity_token=token)

    def decide() -> list[Put | Delete]:
        stored = backend.store.logins.get(login.id)
        return [Put(login, stored.version if stored is not None else 0)]

    previous = backend.store.logins.get(login.id)
    changed = previous is None or auth_config(previous) != auth_config(login)
    shown = {"Server": login.id, "Changed": changed, **({"Warnings": warnings} if warnings else {})}
    set_result(backend, response := json_response(shown))
    await write_until(backend, f"login/{login.id}", decide)
    return response


async def _ask(backend: Leader, login: Login) -> Any:
    return await backend.engine.call("POST", "/auth", body=auth_config(login), timeout_s=REGISTRY_S)


async def remove(backend: Leader, command: RemoveLogin) -> Response:
    def decide() -> list[Put | Delete]:
        stored = backend.store.logins.get(command.scope)
        if stored is None:
            raise NotFound(f"there is no login to {command.scope}")
        return [Delete("login", stored.id, stored.version)]

    set_result(backend, Response(204))
    await write_until(backend, f"login/{command.scope}", decide)
    return Response(204)
