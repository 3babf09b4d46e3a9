"""Replaces a service's registry credentials.

An update could do that too, but it runs a job again and overwrites the spec that a rollback returns to.
"""

from __future__ import annotations

import base64

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import SetRegistryAuth
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Put


class _Credentials(msgspec.Struct):
    username: str = ""
    password: str = ""
    auth: str = ""
    identitytoken: str = ""
    registrytoken: str = ""


def _decode(header: str) -> _Credentials | str:
    try:
        found = msgspec.json.decode(base64.urlsafe_b64decode(header + "=="), type=_Credentials)
    except (ValueError, *UNDECODABLE):
        return header
    return header if found == _Credentials() else found


def is_new(header: str, service: Service) -> bool:
    """Whether an X-Registry-Auth header has other credentials than the service, however it is encoded."""
    return bool(header) and _decode(header) != _decode(service.registry_auth)


async def replace(backend: Leader, command: SetRegistryAuth) -> Response:
    service = resolve(backend.store, Service, command.service)

    def decide() -> list[Put]:
        now = resolve(backend.store, Service, service.id)
        return [Put(msgspec.structs.replace(now, registry_auth=command.registry_auth), now.version)]

    changed = is_new(command.registry_auth, service)
    set_result(backend, response := json_response({"Changed": changed}))
    if changed:
        await write_until(backend, service.id, decide)
    return response
