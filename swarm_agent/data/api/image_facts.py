"""Looks up the facts of services' images, for deployments and plans. The first source that has one decides:

1. An image that the policy of the service's stack does not allow is not looked up.
2. An uploaded image is read from the managers' store.
3. The nodes' engines are asked. This covers offline hosts, and spares the registry's rate limit.
4. The registry is asked. For a tag that is new to its service, it is asked even if nodes have that tag,
   because they will pull it again.

Every source has a deadline. An image with several platforms has the volumes of all that were read.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping, Sequence

from swarm_agent.access.api.scoped_backend import ScopedBackend, open_for_image
from swarm_agent.access.policy.references import check_image
from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.api.backend import Backend, Reader, get_unscoped
from swarm_agent.core.control.service_logins import get_service_login
from swarm_agent.core.objects.data_surveys import DataQuery
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.image_facts import ImageFacts, merge_facts
from swarm_agent.core.objects.images import is_image_id, is_uploaded
from swarm_agent.core.objects.registries import login_for
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.data.api.scoped_surveys import survey_data
from swarm_agent.images import catalog, manifests
from swarm_agent.images.api.scoped_images import open_images
from swarm_agent.images.parts import RegistryReader

log = logging.getLogger(__name__)


async def read_image_facts(
    backend: Reader,
    specs: Sequence[ServiceSpec],
    logins: Mapping[str, str] | None = None,
    *,
    stack: str = "",
) -> dict[str, ImageFacts]:
    """Return the facts by the image of each spec. An image that cannot be read is left out. Needs a manager.

    ``logins``: X-Registry-Auth by service name. ``stack``: the one that is deployed, else each spec's label.
    """
    specs = [one for one in specs if _is_allowed(backend, stack or one.labels.get(STACK_LABEL, ""), one)]
    whole, images = get_unscoped(backend), set(map(get_image, specs))
    found = await _ask_nodes(whole, [image for image in images if not is_uploaded(image)])
    wanted: dict[str, list[str]] = {}  # the logins for each image that its registry is asked for
    for spec in specs:
        image, stored = (
            get_image(spec),
            next(whole.store.services.by("name", (spec.name or "").lower()), None),
        )
        is_settled = "@" in image or (stored is not None and get_image(stored.spec) == image)
        if not (is_uploaded(image) or is_image_id(image) or (image in found and is_settled)):
            own = (logins or {}).get(spec.name or "", "")
            if stored is not None and not own and _is_own(backend, stack, stored):
                own = get_service_login(stored, image)
            wanted.setdefault(image, []).extend((own, login_for(image, whole.store.logins.get)))
    asked = [*filter(is_uploaded, images), *wanted]
    read = await asyncio.gather(*(_read(whole, image, wanted.get(image, ())) for image in asked))
    return found | {image: facts for image, facts in zip(asked, read, strict=True) if facts is not None}


def _is_own(backend: Reader, stack: str, service: Service) -> bool:
    """The leader sees every service, also for a deployer whose spec has the name of another stack's."""
    is_visible = backend.store.services.get(service.id) is not None
    return is_visible and stack in ("", service.spec.labels.get(STACK_LABEL))


def _is_allowed(backend: Reader, stack: str, spec: ServiceSpec) -> bool:
    image, policy = get_image(spec), backend.store.tables[StackPolicy].get(stack)
    if not image or isinstance(open_for_image(backend, image), ScopedBackend):
        return False
    return policy is None or not any(check_image(Scope(backend.store, policy.id, policy.spec), image))


async def _ask_nodes(backend: Backend, images: Collection[str]) -> dict[str, ImageFacts]:
    reports = {}
    if images:
        with contextlib.suppress(SwarmError):
            reports = await survey_data(backend, DataQuery(images=tuple(sorted(images))))
    offers = [reports[node].images for node in sorted(reports)]
    merged = {image: merge_facts([one[image] for one in offers if image in one]) for image in images}
    return {image: facts for image, facts in merged.items() if facts is not None}


async def _read(backend: Backend, image: str, logins: Sequence[str]) -> ImageFacts | None:
    try:
        if is_uploaded(image):
            return await _read_uploaded(backend, image)
        return await backend.manager.parts.get(RegistryReader).read_facts(
            backend.engine, image, tuple(dict.fromkeys(filter(None, logins)))
        )
    except SwarmError as err:
        log.info("cannot read the configuration of image %s: %s", image, err)
        return None


async def _read_uploaded(backend: Backend, name: str) -> ImageFacts | None:
    image = catalog.find_image(backend.store, name)
    if image is None:
        return None
    variants, pending = [], [image.digest]
    for digest in pending:  # grows by the manifests of an index
        manifest = manifests.parse_manifest(digest, await open_images(backend).read_document(digest))
        pending += [child.digest for child in manifest.manifests if child.digest in image.blobs]
        if manifest.config is not None and not manifest.is_artifact:
            config = manifest.config.digest
            variants.append(manifests.parse_facts(config, await open_images(backend).read_document(config)))
    return merge_facts(variants)
