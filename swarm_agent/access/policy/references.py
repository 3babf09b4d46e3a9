"""Whether a policy covers an image, port, host name or shared object."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.objects.images import UPLOAD_DOMAIN, parse_image
from swarm_agent.core.objects.labels.http_routes import CERTIFICATE_LABEL
from swarm_agent.core.objects.registries import repository, scopes
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import PolicySpec
from swarm_agent.core.objects.stored.records import Config, Network, Secret

# Engines look such a name up among the ids of their images.
_LIKE_AN_ID = re.compile(r"sha256|[0-9a-f]+")


def is_usable(scope: Scope, row: Network | Secret | Config, listed: Iterable[str]) -> bool:
    return (row.spec.labels or {}).get(STACK_LABEL) == scope.stack or (row.spec.name or "") in listed


def list_certificates(policy: PolicySpec) -> list[str]:
    """Return the shared secrets that routes may use as certificates, although tasks cannot read them."""
    source, _, name = policy.labels.get(CERTIFICATE_LABEL, "").partition(":")
    return [name] if source == "secret" else []


def is_like_an_id(image: str) -> bool:
    """Return whether a reference is malformed, or may select any image that an engine has."""
    parsed = parse_image(image)
    if parsed is None:
        return True
    return bool(_LIKE_AN_ID.fullmatch(parsed.name)) and (parsed.name == "sha256" or not parsed.tag)


def check_image(scope: Scope, image: str) -> Iterator[str]:
    if is_like_an_id(image):
        yield "name the image by its repository and tag, not by an id"
    elif not {f"{UPLOAD_DOMAIN}/{scope.stack}", *scope.allowed.images}.intersection(scopes(image)):
        yield f"{repository(image)} is not in the policy's images"


def find_uploading_stack(image: str) -> str:
    """Return the stack whose deployers may upload an image of this name; "" if there is none."""
    domain, _, path = repository(image).partition("/")
    return path.partition("/")[0] if domain == UPLOAD_DOMAIN else ""


def is_port_listed(listed: Iterable[str], number: int, protocol: str) -> bool:
    """``listed``: as ``settings.normalise`` writes them."""
    for entry in listed:
        numbers, _, listed_protocol = entry.partition("/")
        first, _, last = numbers.partition("-")
        if protocol == listed_protocol and int(first) <= number <= int(last or first):
            return True
    return False


def is_host_listed(listed: Iterable[str], host: str) -> bool:
    return any(host == entry or (entry.startswith("*.") and host.endswith(entry[1:])) for entry in listed)
