"""Names the kept volumes that hide the files of a service's new image.

An engine copies an image's files only into an empty volume, so a ``VOLUME /app/public`` keeps those of the
first release. For each kept volume that exists already, the first rule decides:

1. The service's image does not change: nothing.
2. The image is uploaded: its new layers show whether it has other files there than the previous image.
3. Otherwise, or if reading them takes too long, only the usual paths of programs and web pages are named.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import AsyncIterator, Collection, Iterable

from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.system import slowness
from swarm_agent.images import catalog, manifests
from swarm_agent.images.api.scoped_images import open_images

READ_S = 3.0  # for a whole deployment
_BLOCK = 512
_PIECE = 256 << 10
_USUAL = re.compile(r".*/(public|static|assets|html|htdocs|www|wwwroot|templates|app|src|code)")

Files = dict[str, bytes]
"""A digest of the size and the beginning of each file, by path."""


async def list_warnings(backend: Reader, specs: Iterable[ServiceSpec]) -> list[str]:
    """``specs``: of the services that a deployment changes, before it is committed."""
    backend, store = get_unscoped(backend), get_unscoped(backend).store
    candidates = []
    for spec in specs:
        stored = next(iter(store.services.by("name", (spec.name or "").lower())), None)
        image, old = get_image(spec), get_image(stored.spec) if stored else ""
        is_unbuilt = is_uploaded(image) and catalog.find_image(store, image) is None  # in a plan
        if image != old and not is_unbuilt and (volumes := _list_existing(backend, spec)):
            candidates.append((spec.name, image, old, volumes))
    read: dict[str | None, dict[str, str]] = {}
    with contextlib.suppress(TimeoutError, SwarmError, ValueError):
        async with slowness.timeout(READ_S):
            for name, image, old, volumes in (one for one in candidates if is_uploaded(one[1])):
                read[name] = await _find_changed(backend, image, old, volumes)
    found = []
    for name, _image, _old, volumes in candidates:
        usual = {path: "" for path in volumes if _USUAL.fullmatch(path)}
        for path, example in read.get(name, usual).items():
            files = f"the new image's files, such as {example!a}" if example else "any files of the new image"
            found.append(
                f"service {name}: volume {volumes[path]} keeps its contents at {path}, and so hides {files}. "
                f"If the service writes no data there, list the path in the label {PREFIX}ephemeral-volumes"
            )
    return found


def _list_existing(backend: Reader, spec: ServiceSpec) -> dict[str, str]:
    """Return the first replica's kept volumes by path."""
    kept = kept_volumes.list_kept(spec.name, spec.task_template)
    names = {path: kept_volumes.get_first_volume(mount) for path, mount in kept.items()}
    return {
        path: name
        for path, name in names.items()
        if any(backend.store.volume_claims.by("volume", name))
        or any(name in node.description.volumes for node in backend.store.nodes.all())
    }


async def _find_changed(backend: Reader, image: str, old: str, paths: Collection[str]) -> dict[str, str]:
    """Return a new or changed file for each of the paths that has one."""
    layers, earlier = await _list_layers(backend, image), await _list_layers(backend, old)
    new = await _read_files(backend, (one for one in layers if one not in earlier), paths)
    before = await _read_files(backend, (one for one in earlier if one not in layers), paths) if new else {}
    changed = sorted(name for name, digest in new.items() if before.get(name) != digest)
    examples = {path: next((one for one in changed if one.startswith(f"{path}/")), "") for path in paths}
    return {path: example for path, example in examples.items() if example}


async def _list_layers(backend: Reader, reference: str) -> list[str]:
    """Return those of an uploaded image's first platform."""
    image = catalog.find_image(backend.store, reference) if is_uploaded(reference) else None
    if image is None:
        return []
    manifest = manifests.parse_manifest(image.digest, await open_images(backend).read_document(image.digest))
    if child := next((one.digest for one in manifest.manifests if one.digest in image.blobs), ""):
        manifest = manifests.parse_manifest(child, await open_images(backend).read_document(child))
    return [one.digest for one in manifest.layers or ()]


async def _read_files(backend: Reader, layers: Iterable[str], paths: Collection[str]) -> Files:
    prefixes, found = tuple(f"{path}/" for path in paths), {}
    for layer in layers:
        async for name, offset, size in _list_files(backend, layer):
            if name.startswith(prefixes):
                start = await open_images(backend).read_range(layer, offset, min(size, _PIECE))
                found[name] = hashlib.sha256(b"%d %b" % (size, start)).digest()
    return found


async def _list_files(backend: Reader, layer: str) -> AsyncIterator[tuple[str, int, int]]:
    """Yield the path, offset and size of each file with content. Raises ValueError unless it is a plain tar.

    ``tarfile`` cannot read asynchronously. A very long path is cut, which still shows its folder.
    """
    piece, start, offset = b"", 0, 0
    while True:
        if offset + _BLOCK > start + len(piece):
            piece, start = await open_images(backend).read_range(layer, offset, _PIECE), offset
        header = piece[offset - start : offset - start + _BLOCK]
        if not header.strip(b"\0"):
            return
        size = int(header[124:136].strip(b"\0 ") or b"0", 8)
        if size < 0 or header[257:262] != b"ustar":
            raise ValueError("not a tar header")
        if size and header[156:157] in (b"0", b"\0"):
            parts = (
                one.partition(b"\0")[0].decode(errors="replace") for one in (header[345:500], header[:100])
            )
            yield kept_volumes.normalize("/" + "/".join(parts)), offset + _BLOCK, size
        offset += _BLOCK + -(-size // _BLOCK) * _BLOCK
