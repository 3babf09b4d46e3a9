"""Viewers and deployers get a ``Reader``, and nothing else of the backend."""

import functools
import inspect
import pkgutil

import pytest

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.authorization.docker_routes import RESTRICTED_ROUTES
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.routing import HandlerName, RouteClass
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.wiring.api import ROUTES
from tests.unit.core.api.backend_double import BackendDouble


def find_function(serve):
    """Return the function behind a deferred handler or a page's decorator."""
    if isinstance(serve, functools.partial):
        return find_function(getattr(pkgutil.resolve_name(serve.func.__self__._name), serve.args[0]))
    if isinstance(serve, HandlerName):
        return find_function(getattr(pkgutil.resolve_name(f"swarm_agent.{serve.module}"), serve.name))
    return inspect.getclosurevars(serve).nonlocals.get("write", serve)


def test_handlers_for_other_roles_than_admin_take_a_reader():
    """mypy checks each handler against its annotation, but cannot follow the table of routes."""
    for call, route in {(one.method, one.path): one for one in (*ROUTES, *RESTRICTED_ROUTES)}.items():
        needed = next(iter(find_function(route.serve).__annotations__.values()))
        assert needed == "Reader" or route.access is RouteClass.ADMIN, call


def test_members_outside_of_reader_are_refused():
    scoped = ScopedBackend(
        BackendDouble(None), Identity(id="ann", role="deployer", stacks=("shop",), expires=0)
    )
    names = set(dir(Backend)) - set(dir(Reader))
    assert {"propose", "host", "manager", "leader_parts", "engine_of"} <= names
    for name in (*names, "config"):
        with pytest.raises(AccessRefused, match=f"this request uses {name}, which needs the role admin"):
            getattr(scoped, name)
