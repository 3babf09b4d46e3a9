"""Decides which images and blobs are kept. Pure.

1. An image stays while it has a tag, or while a kept revision or a restorable deployment names its digest.
   ``swarmctl image rm`` can give it up earlier.
2. It also stays for ``GRACE`` after its last push, because its deployment may still follow.
3. A blob stays while a stored image has it.
4. It also stays for ``LEASE_S`` after an upload has asked for it or written to it, unless that upload has
   been committed. Leases are in memory, so a manager that starts gives one to every blob it finds.
5. The copies of upstream images go at once when the swarm stops keeping them.
6. While a manager lacks space, ``PRESSURE_GRACE`` and ``PRESSURE_LEASE_S`` apply in rules 2 and 4.
7. Then a tag keeps a deployment's build only for ``GRACE``, or while it is used. A pushed image stays.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet

from swarm_agent.access.policy.references import find_uploading_stack
from swarm_agent.core.control.orchestrator.update import is_unfinished
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import describe_outsider, get_policy
from swarm_agent.images.catalog import keeps_upstream, list_holders, list_images, names_image, normalize

LEASE_S = 3600.0
GRACE = 3600 * defaults.SECOND
PRESSURE_LEASE_S = 600.0
PRESSURE_GRACE = 120 * defaults.SECOND
MAX_LEASES = 10_000


def list_restorable_specs(stacks: Iterable[Stack]) -> Iterator[ServiceSpec]:
    """Yield every spec that a rollback of a stack may restore."""
    return (state.spec for stack in stacks for one in stack.deployments for state in one.list_states())


def list_references(view: View) -> Iterator[tuple[str, str]]:
    """Yield each image that may be run again, normalized, with the id of its service, or "" for a stack."""
    for revision in view.revisions.all():
        yield normalize(defaults.container(revision.template).image or ""), revision.service_id
        if revision.pre_start is not None and revision.pre_start.image:
            yield normalize(revision.pre_start.image), revision.service_id
    for spec in list_restorable_specs(view.stacks.all()):
        yield from ((normalize(image), "") for image in list_images(spec))


def _may_expire(image: StoredImage, now: int, *, pressure: bool) -> bool:
    age = now - image.pushed_at
    if image.tags:  # the whole grace, because the deployment may still be uploading its other images
        return pressure and image.built and age >= GRACE
    return age >= (PRESSURE_GRACE if pressure else GRACE)


def list_expired(view: View, now: int, *, pressure: bool = False) -> list[StoredImage]:
    old = [image for image in view.images.all() if _may_expire(image, now, pressure=pressure)]
    used = {reference for reference, _ in list_references(view)} if old else set()
    expired = {image.id for image in old if used.isdisjoint((image.id, *image.names))}
    keeps = keeps_upstream(view)
    return [one for one in view.images.all() if one.id in expired or not (keeps or is_uploaded(one.id))]


def list_needed(view: View, deployed: Iterable[ServiceSpec]) -> set[str]:
    """Return the images that nodes keep: those of current and previous revisions, and of ``deployed``."""
    services = view.services.all()
    specs = (spec for one in services for spec in (one.spec, one.previous_spec) if spec is not None)
    return {normalize(image) for spec in (*specs, *deployed) for image in list_images(spec)}


def find_blocker(view: View, image: StoredImage) -> str:
    """Return why an image cannot be given up; "" if at most earlier revisions need it.

    An unfinished update still runs its previous image, or may return to it, unless that is lost anyway.
    """
    is_held = bool(list_holders(view, image))
    for service in view.services.all():
        if names_image(service.spec, image):
            return f"{describe_user(view, image, service)} uses {image.id}: update or remove it first"
        if is_held and is_unfinished(service) and _may_run(view, service, image):
            return f"{describe_user(view, image, service)} needs {image.id} until its update has ended"
    for stack in view.stacks.all() if is_held else ():
        before = stack.deployments[-1].before.values() if stack.is_deploying else ()
        if any(state and names_image(state.spec, image) for state in before):
            owner = find_uploading_stack(image.repository)
            user = "another stack" if owner != stack.id and get_policy(view, owner) else f"stack {stack.id}"
            return f"{user} needs {image.id} until its deployment has ended"
    return ""


def describe_user(view: View, image: StoredImage, service: Service) -> str:
    """Name a service, unless the image belongs to a restricted stack that the service is not part of."""
    labels = {STACK_LABEL: find_uploading_stack(image.repository)}
    return describe_outsider(view, labels, service) or f"service {service.spec.name}"


def _may_run(view: View, service: Service, image: StoredImage) -> bool:
    tasks = (one for one in view.tasks.by("service", service.id) if one.desired_state <= TaskState.RUNNING)
    revisions = filter(None, map(view.revisions.get, {task.revision_id for task in tasks}))
    running = {normalize(defaults.container(one.template).image or "") for one in revisions}
    return image.id in running or bool(service.previous_spec and names_image(service.previous_spec, image))


class BlobLeases:
    """A lease covers the blobs of one request, so that a commit does not end those of another upload."""

    def __init__(self) -> None:
        self._ends: dict[frozenset[str], float] = {}  # earliest first

    def add(self, digests: Iterable[str], now_s: float) -> None:
        """Add a lease, and renew those that include it: their upload is still running."""
        added = frozenset(digests)
        self._renew([*(lease for lease in self._ends if added < lease), added], now_s)

    def add_each(self, digests: Iterable[str], now_s: float) -> None:
        self._renew([frozenset([digest]) for digest in digests], now_s)

    def _renew(self, leases: list[frozenset[str]], now_s: float) -> None:
        for lease in leases:
            self._ends.pop(lease, None)
            self._ends[lease] = now_s + LEASE_S
        while len(self._ends) > MAX_LEASES:
            del self._ends[next(iter(self._ends))]

    def release(self, committed: AbstractSet[str]) -> None:
        self._ends = {lease: end for lease, end in self._ends.items() if not lease <= committed}

    def drop_idle(self, now_s: float) -> None:
        """End the leases that were not renewed within ``PRESSURE_LEASE_S``."""
        limit = now_s + LEASE_S - PRESSURE_LEASE_S
        self._ends = {lease: end for lease, end in self._ends.items() if end > limit}

    def list_leased(self, now_s: float) -> frozenset[str]:
        self._ends = {lease: end for lease, end in self._ends.items() if end > now_s}
        return frozenset[str]().union(*self._ends)
