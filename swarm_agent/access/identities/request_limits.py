"""Limits the requests of viewers and deployers. Pure.

The leader validates specs on its event loop, and before the policy can refuse them. So these checks come
first, and each takes far less time than the work that it prevents.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from swarm_agent.access.policy.quota import MAX_OBJECTS
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.gotemplate import TemplateError
from swarm_agent.core.objects.gotemplate.budget import TemplateBudget
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.limits import IDENTITY_LABEL, IDENTITY_SPECS
from swarm_agent.core.objects.spec import defaults, templates
from swarm_agent.core.objects.spec.specs import ConfigSpec, NetworkCreate, SecretSpec, ServiceSpec, StackSpec

AnySpec = StackSpec | ServiceSpec | NetworkCreate | SecretSpec | ConfigSpec


def has_more_values(document: bytes, most: int) -> bool:
    """Return whether a JSON document has more than ``most`` values, without decoding it."""
    if len(document) <= most:
        return False
    parts = document.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"', 4 * most + 1)
    structure = b"".join(parts[::2])
    return len(parts) > 4 * most + 1 or sum(map(structure.count, (b",", b"[", b"{"))) > most


def check_spec(spec: AnySpec) -> None:
    """Raise InvalidSpec if validating the spec would take too long."""
    members: Sequence[AnySpec] = (spec,)
    if isinstance(spec, StackSpec):
        members = (*spec.services, *spec.networks, *spec.secrets, *spec.configs)
    if len(members) > MAX_OBJECTS:
        raise InvalidSpec(
            f"a restricted stack may have at most {MAX_OBJECTS} services, networks, secrets and configs"
        )
    if sum(map(_measure, members)) > IDENTITY_SPECS:
        raise InvalidSpec(
            f"a deployer's request may have at most {IDENTITY_SPECS >> 20} MiB of specs and templates: "
            "move large values into configs"
        )
    budget = TemplateBudget()
    for service in members:
        if isinstance(service, ServiceSpec):
            _check_service(service, budget)


def _measure(spec: AnySpec) -> int:
    """The data of a secret or config is parsed only if it is a template."""
    if isinstance(spec, SecretSpec | ConfigSpec) and spec.templating is None:
        spec = msgspec.structs.replace(spec, data=None)
    return len(msgspec.msgpack.encode(spec))


def _check_service(spec: ServiceSpec, budget: TemplateBudget) -> None:
    name = (spec.name or "")[:80]
    for key, value in spec.labels.items():
        if key.startswith(PREFIX) and len(value) > IDENTITY_LABEL:
            raise InvalidSpec(
                f"service {name}: a deployer's label {key[:80]} may have at most {IDENTITY_LABEL} characters"
            )
    try:
        templates.sample(defaults.container(spec.task_template), spec.name or "", spec.labels, budget)
    except TemplateError as error:
        if budget.is_spent:  # validation reports all other errors
            raise InvalidSpec(
                f"service {name}: {error}. For a deployer, this limit applies to the whole request"
            ) from error
