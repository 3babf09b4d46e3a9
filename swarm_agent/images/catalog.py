"""Looks up stored images, their holders and their readers in the swarm's state. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from swarm_agent.core.control.scheduler.feasibility import ARCHITECTURES
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition, NotFound
from swarm_agent.core.objects.images import UPLOAD_DOMAIN, is_uploaded, parse_image, to_pinned_name
from swarm_agent.core.objects.labels.options import KEEP_IMAGES, options, swarm_label
from swarm_agent.core.objects.registries import repository
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.image_records import ImagePlatform, StoredImage
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import View

COPIES = 2

ListNodeImages = Callable[[View, str], Iterable[str]]
"""Takes a node's id; returns the images that the node may read although none of its tasks has them."""


class UnknownImage(NotFound):
    code = ""

    def __init__(self, reference: str) -> None:
        super().__init__(
            f"image {reference[:500]} was not found in the swarm: upload it with swarmctl image push. "
            "swarmctl image ls lists the uploaded images"
        )


def normalize(reference: str) -> str:
    """Return ``repository@digest`` or, without a digest, ``repository:tag``; "" if it is malformed."""
    parsed = parse_image(reference)
    if parsed is None:
        return ""
    suffix = f"@{parsed.digest}" if parsed.digest else f":{parsed.tag or 'latest'}"
    return repository(reference) + suffix


def parse_name(name: str) -> tuple[str, str]:
    """Return the repository and tag under which a client may upload. Raises HttpError."""
    parsed = parse_image(name) if len(name) <= 255 and name.isascii() else None
    if parsed is None or parsed.digest or not is_uploaded(name):
        raise HttpError(
            400,
            f"invalid image name {name[:300]!r}: expected {UPLOAD_DOMAIN}/PATH[:TAG], with a lower-case path",
        )
    if to_pinned_name(name) != name:
        raise HttpError(400, f"the tag {parsed.tag} is reserved for the images that nodes pull")
    return repository(name), parsed.tag or "latest"


def find_image(view: View, reference: str) -> StoredImage | None:
    name = normalize(reference)
    return view.images.get(name) or next(view.images.by("name", name), None)


def get_image(view: View, reference: str) -> StoredImage:
    if (image := find_image(view, reference)) is None:
        raise UnknownImage(reference)
    return image


def list_images(spec: ServiceSpec) -> list[str]:
    """Return the images of a service's tasks and pre-start containers."""
    step = options(spec.labels).pre_start
    return [one for one in (defaults.container(spec.task_template).image, step and step.image) if one]


def names_image(spec: ServiceSpec, image: StoredImage) -> bool:
    return not {image.id, *image.names}.isdisjoint(map(normalize, list_images(spec)))


def check_uploaded(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Refuse a spec with an unknown uploaded image, unless ``before`` had it: that service stays editable."""
    for reference in filter(is_uploaded, list_images(spec)):
        if find_image(view, reference) is None and (before is None or reference not in list_images(before)):
            conflict = Conflict("missing", "image", reference[:500])
            raise HttpError(400, f"service {spec.name}: {UnknownImage(reference)}").with_conflicts(conflict)


def check_platforms(view: View, name: str, platforms: tuple[ImagePlatform, ...]) -> None:
    described = [node.description for node in view.nodes.all() if node.description.architecture]
    offered = {(one.os, ARCHITECTURES.get(one.architecture, one.architecture)) for one in described}
    if offered and offered.isdisjoint((one.os, one.architecture) for one in platforms):
        raise HttpError(
            400,
            f"wrong platform: {name} is for {', '.join(map(str, platforms)) or 'no platform'}, but the nodes "
            f"are {', '.join(sorted(map('/'.join, offered)))}. Build it with --platform",
        )


def keeps_upstream(view: View) -> bool:
    return view.cluster is not None and swarm_label(view.cluster.spec.labels, KEEP_IMAGES)


def list_uploaded(view: View) -> list[StoredImage]:
    """Return the images that no registry has."""
    return [image for image in view.images.all() if is_uploaded(image.id)]


def list_managers(view: View) -> list[Node]:
    """Return the managers, those that are up first."""
    managers = view.nodes.by("role", "manager")
    return sorted(managers, key=lambda node: (node.status.state == NodeState.DOWN, node.id))


def list_holders(view: View, image: StoredImage) -> list[Node]:
    return [node for node in list_managers(view) if node.id in image.holders]


def list_sole_copies(view: View, node_id: str) -> list[StoredImage]:
    """Return the images that would be lost if this manager were demoted."""
    return [
        image
        for image in list_uploaded(view)
        if [node.id for node in list_holders(view, image) if node.spec.role == "manager"] == [node_id]
    ]


def check_demotion(view: View, changed: Node) -> None:
    """Raise FailedPrecondition if the change demotes a manager that has the only copy of an image."""
    node = view.nodes.get(changed.id)
    if node is None or (node.spec.role, changed.spec.role) != ("manager", "worker"):
        return
    if node.is_working_manager and (images := list_sole_copies(view, node.id)):
        raise FailedPrecondition(
            f"node {node.description.hostname} has the only copy of image {images[0].id}: try again once "
            "swarmctl image ls lists a second manager for it, or remove the image"
        )


def list_known_blobs(view: View) -> dict[str, int]:
    """Return the sizes of the blobs that a manager holds that is up."""
    up = {node.id for node in list_managers(view) if node.status.state != NodeState.DOWN}
    held = (image for image in view.images.all() if not up.isdisjoint(image.holders))
    return {digest: size for image in held for digest, size in image.blobs.items()}


def may_read(view: View, node_id: str, reference: str, list_others: ListNodeImages) -> bool:
    """Whether a task of the node, or ``list_others``, names the image in this way."""
    wanted, names = normalize(reference), chain(_list_assigned(view, node_id), list_others(view, node_id))
    return bool(wanted) and wanted in map(normalize, dict.fromkeys(names))


def _list_assigned(view: View, node_id: str) -> Iterator[str]:
    for task in view.tasks.by("node", node_id):
        revision = view.revisions.get(task.revision_id)
        if revision and task.desired_state <= TaskState.COMPLETE and not task.status.state.terminal:
            yield defaults.container(revision.template).image or ""
            yield revision.pre_start.image if revision.pre_start else ""
