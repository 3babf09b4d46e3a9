"""Writes the records of stored images: their content and tags, and which managers hold them."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.commands import CommitImage, ExpireImages, RemoveImage, ReportImageCopy
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Delete, Group, Put, View
from swarm_agent.images import catalog, retention
from swarm_agent.images.api.image_views import (
    ImagePushedView,
    ImageRemovedView,
    list_hostnames,
    list_platforms,
)


def guard_services(view: View, groups: tuple[Group, ...]) -> tuple[Group, ...]:
    """Refuse writes that give a service an unknown uploaded image. Plans may precede the upload.

    The returned groups also rewrite each uploaded image that they begin to use. Of such a group and a
    concurrent removal of the image, the later one is therefore rejected and decided again.
    """
    return tuple(_guard_group(view, group) for group in groups)


def _guard_group(view: View, group: Group) -> Group:
    guards: dict[str, Put] = {}
    for write in group.writes:
        if isinstance(write, Put) and isinstance(write.record, Service):
            spec, stored = write.record.spec, view.services.get(write.record.id)
            if stored is None or stored.spec != spec:
                catalog.check_uploaded(view, spec, stored.spec if stored else None)
                known = catalog.list_images(stored.spec) if stored else []
                for reference in catalog.list_images(spec):
                    if is_uploaded(reference) and reference not in known:
                        image = catalog.get_image(view, reference)
                        guards[image.id] = Put(image, image.version)
    return replace(group, writes=(*group.writes, *guards.values())) if guards else group


async def commit(backend: Leader, command: CommitImage) -> Response:
    """Store the image, and move the tag to it."""
    store, given, tag = backend.store, command.image, command.tag
    name = f"{given.repository}:{tag}" if tag else given.repository
    image, changed = given, True

    def decide() -> list[Put | Delete]:
        nonlocal image, changed
        old = store.images.get(given.id)
        kept = old.holders if old and given.blobs.keys() <= old.blobs.keys() else ()
        holders = tuple(sorted({*kept, *given.holders}))
        tags = tuple(sorted({*(old.tags if old else ()), *filter(None, [tag])}))
        errors = {node: text for node, text in old.errors.items() if node not in holders} if old else {}
        built = given.built and (old is None or old.built or not old.tags)
        image = replace(
            given, tags=tags, holders=holders, errors=errors, pushed_at=backend.now(), built=built
        )
        image = replace(image, inputs=given.inputs or (old.inputs if old else ""))
        changed = old is None or (old.tags, old.blobs) != (image.tags, image.blobs)
        others = [other for other in store.images.by("name", name) if other.id != image.id]
        return [*(_untag(other, {tag}) for other in others), Put(image, old.version if old else 0)]

    def respond() -> Response:
        shown = ImagePushedView(
            name=name,
            digest=image.digest,
            reference=f"{name}@{image.digest}",
            size=image.size,
            platforms=list_platforms(image),
            holders=list_hostnames(store, image),
            changed=changed,
        )
        return json_response(shown)

    set_result(backend, respond)
    await write_until(backend, f"image/{given.id}", decide)
    return respond()


async def remove(backend: Leader, command: RemoveImage) -> Response:
    """Remove a tag or, given a digest, all tags. The image goes too, unless something else keeps it.

    Earlier revisions do not keep an image that is lost, or that had no tag left to remove.
    """
    store, wanted = backend.store, catalog.normalize(command.name)
    result = ImageRemovedView(untagged=[], deleted=[])

    def decide() -> list[Put | Delete]:
        image = catalog.get_image(store, command.name)
        names = image.names if wanted == image.id else (wanted,)
        for service in store.services.all():
            for name in set(names).intersection(map(catalog.normalize, catalog.list_images(service.spec))):
                user = retention.describe_user(store, image, service)
                raise HttpError(409, f"{user} uses {name}: update or remove it first")
        result.untagged[:], result.deleted[:] = names, ()
        is_kept = image.id in dict(retention.list_references(store))
        blocker = retention.find_blocker(store, image) if is_kept else ""
        if is_kept and not blocker and is_uploaded(image.id):
            is_kept = bool(names and catalog.list_holders(store, image))
        if len(names) == len(image.tags) and not is_kept:
            result.deleted.append(image.id)
            return [Delete("storedimage", image.id, image.version)]
        if not names:
            kept = (
                f"{image.id} is still used by an earlier revision of a service, and is deleted once that "
                "revision is gone"
            )
            raise HttpError(409, blocker or kept)
        return [_untag(image, {name.rpartition(":")[2] for name in names})]

    set_result(backend, lambda: json_response(result))
    await write_until(backend, f"image/{wanted}", decide)
    return json_response(result)


async def report(backend: Leader, command: ReportImageCopy) -> Response:
    def decide() -> list[Put | Delete]:
        image = backend.store.images.get(command.image)
        if image is None:
            return []
        others = {node.id for node in catalog.list_managers(backend.store)} - {command.node}
        holders = others.intersection(image.holders) | ({command.node} if command.held else set())
        errors = {node: text for node, text in image.errors.items() if node in others}
        if command.error:
            errors[command.node] = command.error
        return [Put(replace(image, holders=tuple(sorted(holders)), errors=errors), image.version)]

    await write_until(backend, f"image/{command.image}", decide)
    return Response(204)


async def expire(backend: Leader, command: ExpireImages) -> Response:
    def decide() -> list[Put | Delete]:
        expired = retention.list_expired(backend.store, backend.now(), pressure=command.pressure)
        return [Delete("storedimage", image.id, image.version) for image in expired]

    await write_until(backend, "images", decide)
    return Response(204)


def _untag(image: StoredImage, tags: set[str]) -> Put:
    return Put(replace(image, tags=tuple(tag for tag in image.tags if tag not in tags)), image.version)
