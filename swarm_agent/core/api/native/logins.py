"""``/swarm-agent/logins``: logins to image registries that all nodes use. ``api.leader.login_writes`` carries changes out."""

from __future__ import annotations

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import RemoveLogin, SetLogin
from swarm_agent.core.objects.registries import scope_of
from swarm_agent.core.objects.spec.normalise import normalise, parse_json

LONGEST = 16_384  # characters of a name, password or token: each is sent along with tasks


class LoginRequest(Spec, frozen=True, kw_only=True):
    """A password, or a token that the registry gave for one."""

    server: str | None = None
    username: str | None = None
    password: str | None = None
    identity_token: str | None = None


async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    """Without passwords and tokens."""
    return json_response(
        [
            {
                "Server": login.id,
                "Username": login.username,
                "CreatedAt": views.time_text(login.created_at),
                "UpdatedAt": views.time_text(login.updated_at),
            }
            for login in sorted(backend.store.logins.all(), key=lambda login: login.id)
        ]
    )


async def parse_set(backend: Reader, request: Request) -> SetLogin:  # noqa: ARG001
    given = normalise(parse_json(await request.body()), LoginRequest)
    scope = scope_of(given.server or "")
    password, token = given.password or "", given.identity_token or ""
    if bool(password) == bool(token):
        raise HttpError(400, "a login must have either a Password or an IdentityToken")
    if password and not given.username:
        raise HttpError(400, "a login with a Password needs a Username")
    for field, text in (("Username", given.username or ""), ("Password", password), ("IdentityToken", token)):
        if len(text) > LONGEST:
            raise HttpError(400, f"{field} has {len(text)} characters, but the limit is {LONGEST}")
    return SetLogin(scope, given.username or "", password, token)


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveLogin:  # noqa: ARG001
    return RemoveLogin(scope_of(wanted))
