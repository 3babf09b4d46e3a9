"""Fetches a service, and the networks, secrets, configs and image that a task names."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import quote

import msgspec

from swarm_agent.core.objects.errors import Conflict, InvalidSpec
from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations.api.caller import CallerApi, CallRefused, build_path
from swarm_agent.declarations.options import ServiceOptions
from swarm_agent.declarations.service_fields import list_networks
from swarm_agent.shared.image_names import strip_digest
from swarm_agent.shared.version_labels import CurrentVersions, Reference, format_versions_path

REGISTRY_S: Final = 40.0  # within a client's default timeout
_MIN_ID_PREFIX: Final = 8  # a shorter name may begin an id by chance


async def find_service(api: CallerApi, name: str) -> Json | None:
    """Find a service by its exact name. In a path, an id would match too."""
    found = await api.get("/services", {"filters": msgspec.json.encode({"name": {name: True}}).decode()})
    return next((one for one in found if one["Spec"]["Name"] == name), None)


async def fetch_ids(api: CallerApi, options: ServiceOptions) -> tuple[dict[str, Json], list[str]]:
    """Return the ids by option and name, and the objects that are missing, which only check mode allows."""
    names = {
        "networks": [one["Target"] for one in list_networks(options)],
        "secrets": [one.name for one in options.secrets or () if not one.id],
        "configs": [one.name for one in options.configs or () if not one.id],
    }
    ids: dict[str, Json] = {option: {} for option in names}
    missing = []
    for option, name in dict.fromkeys((key, one) for key, given in names.items() for one in given):
        kind = option.removesuffix("s")
        if id_ := await _fetch_id(api, option, name):
            ids[option][name] = id_
        elif api.is_check:
            missing.append(f"{kind} {name}")
        else:
            problem = InvalidSpec(f"{option}: the swarm has no {kind} {name}; create it first (swarm_{kind})")
            raise CallRefused.of(problem.with_conflicts(Conflict("missing", kind, name)), option)
    return ids, missing


async def _fetch_id(api: CallerApi, option: str, name: str) -> str:
    found = await api.find(
        build_path(f"/{option}", name), {"scope": "swarm"} if option == "networks" else None
    )
    if found is None:
        return ""
    id_ = str(found.get("ID") or found["Id"])
    return id_ if len(name) >= _MIN_ID_PREFIX or name in (id_, found.get("Spec", found)["Name"]) else ""


async def fetch_versions(api: CallerApi, references: Iterable[Reference]) -> CurrentVersions:
    found = {one: await api.find(format_versions_path(*one)) or () for one in sorted(references)}
    return {one: version for one, versions in found.items() for version in versions if version["Current"]}


async def resolve_image(api: CallerApi, image: str) -> str:
    """Return the image with the digest from its registry, or "" with a warning."""
    try:
        async with asyncio.timeout(REGISTRY_S):
            found = await api.get(f"/distribution/{quote(image, safe='/:')}/json", with_login=True)
    except (CallRefused, TimeoutError) as error:
        cause = str(error) or f"no response within {REGISTRY_S:.0f} s"
        api.warnings.append(
            f"could not get the digest of image {image} from its registry, so each node will resolve the tag "
            f"itself: {cause}"
        )
        if not api.has_login and re.search("unauthorized|denied|auth", cause, re.IGNORECASE):
            api.warnings.append(
                f"to use this host's docker login for image {image}, set with_registry_auth: true"
            )
        return ""
    digest = ((found or {}).get("Descriptor") or {}).get("digest")
    return f"{strip_digest(image)}@{digest}" if digest else ""
