"""Image registries and logins to them: which login applies to an image, and how an engine is given it. Pure.

A login applies to a scope: a registry (``registry.example:5000``) or a part of one (``registry.example:5000/team``). The narrowest scope that
contains an image's repository counts.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.images import parse_image
from swarm_agent.core.objects.stored.records import Login

HUB = "docker.io"
HUB_ADDRESS = "https://index.docker.io/v1/"
"""What Docker's clients and engines call the hub where they mean a login."""
_HUB_NAMES = frozenset((HUB, "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"))
MAX_ADDRESS = 512  # characters; the pattern below takes quadratic time
_ADDRESS = re.compile(
    r"(?:https?://)?(?P<domain>[^/]*)(?:/v[12])?/*|(?:https?://)?(?P<scope>.*?)/*", re.DOTALL
)
"""``docker login`` takes the address of a registry's API, too."""


def repository(image: str) -> str:
    """The registry and path of an image in full: ``docker.io/library/redis`` for ``redis:7``. "" for a malformed reference."""
    parsed = parse_image(image)
    if parsed is None:
        return ""
    domain, slash, path = parsed.name.partition("/")
    if not slash or not _names_a_registry(domain):
        if domain != domain.lower():  # no repository has capitals, so engines take it for a host
            return parsed.name
        domain, path = HUB, parsed.name
    if domain not in _HUB_NAMES:
        return f"{domain.lower()}/{path}"
    return f"{HUB}/{path}" if "/" in path else f"{HUB}/library/{path}"


def _names_a_registry(domain: str) -> bool:
    """Docker's rule, which tells ``localhost/app`` and ``registry.example/app`` from the hub's ``team/app``."""
    return "." in domain or ":" in domain or domain == "localhost"


def registry_of(scope: str) -> str:
    """The registry of a scope or full name of a repository."""
    return scope.partition("/")[0]


def scope_of(text: str) -> str:
    """The scope that a user means, in the form in which it is compared; addresses as ``docker login`` takes them are understood. "" is the hub.

    Raises:
        InvalidSpec: it is neither a registry nor the beginning of a repository's name.
    """
    if len(text) > MAX_ADDRESS:
        raise InvalidSpec(f"the address of a registry may have at most {MAX_ADDRESS} characters", "Server")
    match = _ADDRESS.fullmatch(text)
    scope = (match["domain"] or match["scope"] or "") if match is not None else text
    domain, slash, path = scope.partition("/")
    domain = HUB if not scope or domain.lower() in _HUB_NAMES else domain.lower()
    parsed = parse_image(f"{domain}/{path or 'any'}")
    if not _names_a_registry(domain) or parsed is None or parsed.tag or parsed.digest:
        raise InvalidSpec(
            f"{text!r} is not a registry. Write a host name with an optional port and path, such as "
            f"registry.example.com:5000, registry.example.com/team or {HUB}",
            "Server",
        )
    return f"{domain}{slash}{path}"


def scopes(image: str) -> Iterator[str]:
    """The scopes that contain the image's repository, the narrowest first."""
    scope = repository(image)
    while scope:
        yield scope
        scope = scope.rpartition("/")[0]


def find_config_key(image: str, keys: Collection[str]) -> str | None:
    """Return the key of Docker's ``config.json`` for an image's registry: its name, or else a URL of it."""
    registry = registry_of(repository(image))
    exact, names = (HUB_ADDRESS, _HUB_NAMES) if registry == HUB else (registry, frozenset({registry}))
    if exact in keys:
        return exact
    return next((key for key in keys if registry_of(re.sub("^https?://", "", key.lower())) in names), None)


def login_for(image: str, login: Callable[[str], Login | None]) -> str:
    """The header X-Registry-Auth for an image; "" if there is no login for it. ``login``: the one to a scope."""
    found = next(filter(None, map(login, scopes(image))), None)
    return header(auth_config(found)) if found is not None else ""


def auth_config(login: Login) -> dict[str, str]:
    """The login as Docker's ``AuthConfig``."""
    registry = registry_of(login.id)
    secret = {"identitytoken": login.identity_token} if login.identity_token else {"password": login.password}
    return {
        "username": login.username,
        **secret,
        "serveraddress": HUB_ADDRESS if registry == HUB else registry,
    }


def header(login: Mapping[str, str]) -> str:
    """An ``AuthConfig`` as the header X-Registry-Auth."""
    return base64.urlsafe_b64encode(msgspec.json.encode(login)).decode()
