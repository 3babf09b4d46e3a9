"""Findings about the copies of stored images, one for each kind of problem and manager. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.images import catalog
from swarm_agent.status.findings import Finding, finding

MAX_NAMED = 3


def find_problems(view: View) -> Iterator[Finding]:
    if not len(view.images):
        return
    managers, images = catalog.list_managers(view), sorted(view.images.all(), key=lambda image: image.id)
    up = {node.id for node in managers if node.status.state != NodeState.DOWN}
    copies = [(image, len(up.intersection(image.holders))) for image in images if is_uploaded(image.id)]
    yield from _report_unavailable(view, [image for image, count in copies if not count])
    if few := [image for image, count in copies if 0 < count < min(catalog.COPIES, len(managers))]:
        what = f"only one available manager has {_describe(few)}"
        yield finding("IMAGE_COPIES_LOW", "", "images", what, degree=len(few))
    for node in managers:
        if node.id in up and (failed := [image for image in images if node.id in image.errors]):
            what = f"the manager cannot store {_describe(failed)}: {failed[0].errors[node.id]}"
            yield finding("IMAGE_STORE_FULL", node.description.hostname or node.id, "images", what)


def _report_unavailable(view: View, images: Sequence[StoredImage]) -> Iterator[Finding]:
    specs = (service.spec for service in view.services.all()) if images else ()
    used = {catalog.normalize(reference) for spec in specs for reference in catalog.list_images(spec)}
    for code, is_unused in (("IMAGE_UNAVAILABLE", False), ("IMAGE_UNAVAILABLE_UNUSED", True)):
        if lost := [one for one in images if used.isdisjoint((one.id, *one.names)) == is_unused]:
            yield finding(code, "", "images", f"no available manager has {_describe(lost)}", degree=len(lost))


def _describe(images: Sequence[StoredImage]) -> str:
    return join_names(((*image.names, image.id)[0] for image in images), MAX_NAMED, more="more images")
