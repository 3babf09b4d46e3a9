"""Looks up the images of a project in their registries, and pins them to digests."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

import msgspec

from swarm_agent.access.api.scoped_backend import ScopedBackend, open_for_image
from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.api import readiness
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader import service_rows
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.images import is_uploaded, parse_image
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.registries import find_config_key, header, login_for
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import Placement, Platform, ServiceSpec, StackSpec
from swarm_agent.images import catalog
from swarm_agent.images.api import image_views
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import Project
from swarm_agent.stacks.planning import digests

_NOT_OFFERED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)


async def pin_images(
    backend: Reader,
    project: Project,
    deployed: Mapping[str, ServiceSpec],
    mode: str,
    registries: Mapping[str, Json],
) -> tuple[Project, list[str]]:
    """Return the project with the digests of the images that it pulls, and the warnings of the lookups."""
    built = {build.service for build in project.builds}
    pulled = {one.name or "": one for one in project.list_deployed() if one.name not in built}
    fields = {name: project.fields[f"service {name}"] for name in pulled}
    kept = {
        name: service_rows.with_known_digest(one, deployed[name])[0]
        for name, one in pulled.items()
        if digests.keeps_digest(one, deployed.get(name), mode, fields[name].text("pull_policy"))
    }
    (found, warnings), (current, _) = await asyncio.gather(
        look_up(backend, {get_image(one) for name, one in pulled.items() if name not in kept}, registries),
        look_up(backend, {get_image(pulled[name]) for name in kept if mode == "default"}, registries),
    )
    notes = list(project.notes)
    for name, one in kept.items():
        tag, newest = get_image(pulled[name]), current.get(get_image(pulled[name]))
        if newest and get_image(one).partition("@")[2] not in ("", newest["Descriptor"]["digest"]):
            place, path = fields[name].locate([["image"]])
            advice = f"To pull the new one, {SetOption('resolve_image', 'always')}"
            text = (
                f"{tag} has a new image, but the service keeps its old image, because it is a database. "
                f"{advice}"
            )
            notes.append(Remark(*place, path, text))
    pinned = {
        name: kept.get(name) or _with_digest(one, found[get_image(one)]) for name, one in pulled.items()
    }
    services = tuple(pinned.get(one.name or "", one) for one in project.spec.services)
    spec = msgspec.structs.replace(project.spec, services=services)
    return msgspec.structs.replace(project, spec=spec, notes=tuple(notes)), warnings


async def look_up(
    backend: Reader, images: set[str], registries: Mapping[str, Json], absent: set[str] | None = None
) -> tuple[dict[str, Json | None], list[str]]:
    """Look up each image in its registry. A failed lookup gives None and a warning.

    Clients without a login use the swarm's. ``absent`` receives the images that a registry lacks or denies:
    Docker Hub does not distinguish the two.
    """
    warnings = []

    async def ask(image: str) -> Json | None:
        if is_uploaded(image):
            if (uploaded := await find_uploaded(backend, image)) is None:
                warnings.append(
                    f"image {image} was not found in the swarm: upload it with swarmctl image push"
                )
            return uploaded
        allowed, login = open_for_image(backend, image), _login(image, registries)
        if isinstance(allowed, ScopedBackend):
            return {}  # it may not be looked up, and the policy will refuse it
        if not login and backend.is_manager:
            login = login_for(image, allowed.store.logins.get)
        try:
            found: Json = await allowed.engine.call(
                "GET",
                f"/distribution/{quote(image)}/json",
                headers={"X-Registry-Auth": login} if login else {},
            )
        except (EngineError, EngineUnreachable) as err:
            if absent is not None and err.http_status in _NOT_OFFERED:
                absent.add(image)
            result = "was not found" if err.http_status == HTTPStatus.NOT_FOUND else "could not be looked up"
            warnings.append(
                f"image {image} {result} in a registry, "
                f"so hosts may run different images under this tag: {err}"
            )
            return None
        return found

    tags = sorted(image for image in images if (known := parse_image(image)) is not None and not known.digest)
    answers = await asyncio.gather(*map(ask, tags))
    return {**{image: {} for image in images}, **dict(zip(tags, answers, strict=True))}, sorted(warnings)


def _with_digest(service: ServiceSpec, found: Json | None) -> ServiceSpec:
    """The service with its image's digest and platforms, as the docker command adds them."""
    if not found:
        return service
    template = service.task_template
    container = defaults.container(template)
    placement = template.placement or Placement()
    platforms = tuple(
        Platform(architecture=_architecture(p), os=p.get("os")) for p in found.get("Platforms") or ()
    )
    template = msgspec.structs.replace(
        template,
        container_spec=msgspec.structs.replace(
            container, image=f"{container.image}@{found['Descriptor']['digest']}"
        ),
        placement=msgspec.structs.replace(placement, platforms=placement.platforms or platforms or None),
    )
    return msgspec.structs.replace(service, task_template=template)


def _architecture(platform: Json) -> str | None:
    """None for ``arm``, as in the docker command: nodes report its variant, such as ``armv7l``."""
    name: str | None = platform.get("architecture")
    return None if name is not None and name.lower() == "arm" else name


def _login(image: str, registries: Mapping[str, Json]) -> str:
    """The header X-Registry-Auth for an image; "" if there is no login for its registry."""
    key = find_config_key(image, registries)
    return header(registries[key]) if key and registries[key] else ""


def collect_logins(spec: StackSpec, registries: Mapping[str, Json]) -> dict[str, str]:
    """Return the header X-Registry-Auth of each service whose registry has a login."""
    found = {one.name or "": _login(get_image(one), registries) for one in spec.services}
    return {name: login for name, login in found.items() if login}


async def find_uploaded(backend: Reader, reference: str) -> dict[str, Any] | None:
    """Return an uploaded image's distribution; None if the image is unknown or this is no manager."""
    await readiness.wait_for_start(backend)
    if not readiness.is_managing(backend):
        return None
    await backend.staleness()
    is_known = catalog.find_image(backend.store, reference) is not None
    return image_views.describe_distribution(backend.store, reference) if is_known else None
