"""The API without features, and the features' tables together."""

import asyncio
import dataclasses
import itertools
from typing import get_args

import h11
import pytest

from swarm_agent.core.api import routes
from swarm_agent.core.api.extensions import ApiExtensions
from swarm_agent.core.api.leader.execute import COMMANDS, serve
from swarm_agent.core.api.router import Api
from swarm_agent.core.api.routing import RouteTable
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity, IdentityKey
from swarm_agent.core.rpc.messages import Order
from swarm_agent.wiring.api import ROUTES
from swarm_agent.wiring.manager_api import MANAGER_API
from tests.unit.core.api.backend_double import BackendDouble

ADMIN = ClientCredential("ann", "SHA256:a")


def make_backend(*, features):
    backend = BackendDouble(None)
    keys = (IdentityKey(fingerprint=ADMIN.fingerprint),)
    backend.put(Identity(id=ADMIN.name, role="admin", keys=keys, expires=2 * backend.now()))
    if not features:
        empty = dataclasses.replace(MANAGER_API, commands={}, questions={}, authorizer=None)
        api = ApiExtensions(routes=RouteTable(routes.ROUTES), load_manager=lambda: empty, client_ca=None)
        backend.extensions = dataclasses.replace(backend.extensions, api=api)
    return backend


def get(backend, path, credential):
    request = Request(h11.Request(method="GET", target=path, headers=[("Host", "swarm")]), None, b"")
    request.credential = credential
    return asyncio.run(Api(backend).handle(request))


@pytest.mark.parametrize("path", ["/_ping", "/tasks", "/images/json"])
def test_request_with_credential_is_refused_without_authorizer(path):
    backend = make_backend(features=False)
    assert get(backend, "/tasks", None).status == 200
    with pytest.raises(HttpError, match="cannot check identities") as refused:
        get(backend, path, ADMIN)
    assert refused.value.http_status == 403


@pytest.mark.parametrize(
    ("features", "credential", "status"), [(True, ADMIN, 204), (False, None, 204), (False, ADMIN, 403)]
)
def test_order_with_credential_needs_an_authorizer(features, credential, status):
    backend = make_backend(features=features)
    before = backend.store.index
    reply = asyncio.run(serve(backend, Order(commands.Note("looked"), "ann", credential)))
    assert (reply.status, backend.store.index > before) == (status, status == 204)


def test_command_of_absent_feature_is_refused():
    reply = asyncio.run(serve(make_backend(features=False), Order(commands.Examine(), "ann")))
    assert reply.status == 501
    assert b"no handler for the command Examine" in reply.body


def test_each_command_has_one_handler():
    handled = [*COMMANDS, *MANAGER_API.commands, *MANAGER_API.questions]
    handled += commands.DraftCommand.__subclasses__()
    assert sorted(handled, key=str) == sorted(get_args(commands.AnyCommand), key=str)


def test_no_two_routes_match_the_same_request():
    calls = [(one.method, *one.path.split("/")) for one in ROUTES]
    for first, second in itertools.combinations(calls, 2):
        if len(first) == len(second):
            assert any(a != b and "{" not in a + b for a, b in zip(first, second, strict=True)), (
                first,
                second,
            )
