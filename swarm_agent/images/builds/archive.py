"""Reads the images in an archive of ``docker save``, in Docker's classic layout or OCI's.

Nothing is extracted: a member's name is only a key to its position in the file.
"""

from __future__ import annotations

import json
import posixpath
import re
import tarfile
from collections.abc import Iterator
from typing import Any, NamedTuple

from swarm_agent.core.objects.images import complete_image
from swarm_agent.images.builds.blobs import FileRange, Scratch
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.builds.names import format_platform

MAX_MEMBERS = 20_000
MAX_DOCUMENT_BYTES = 4 << 20
_MAX_DEPTH = 4  # of links, and of indexes within indexes
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_NAMED_BY_DIGEST = re.compile(r"(?:blobs/sha256/|sha256:)?([0-9a-f]{64})(?:\.json)?")
_NAME_ANNOTATION = "io.containerd.image.name"


class SavedImage(NamedTuple):
    """One platform of an image. ``layers``: diff IDs with their data, or None if the archive lacks it."""

    names: frozenset[str]
    platform: str
    config: bytes
    layers: tuple[tuple[str, FileRange | None], ...]


def read_archive(source: FileRange, what: str, scratch: Scratch) -> list[SavedImage]:
    """``source``: a whole file, compressed or not. ``what``: its name, for errors. Raises ImageError."""
    archive = _Archive(scratch.decompress(source, what), what)
    try:
        images = archive.list_images()
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as err:
        raise ImageError(f"{what} is damaged: a manifest or an image's configuration is malformed") from err
    if not images:
        raise ImageError(f"{what} is incomplete: it has no image with a configuration")
    return images


class _Archive:
    def __init__(self, source: FileRange, what: str) -> None:
        self._what = what
        self._members: dict[str, FileRange] = {}
        self._links: dict[str, str] = {}
        self._visits = 0
        source.file.seek(0)
        try:
            with tarfile.open(fileobj=source.file, mode="r:") as tar:
                for count, member in enumerate(tar):
                    if count >= MAX_MEMBERS:
                        raise ImageError(
                            f"{what} is not a saved image, because it has more than {MAX_MEMBERS} entries"
                        )
                    self._add(member, source)
        except tarfile.TarError as err:
            problem = "incomplete" if self._members else "not a tar archive"
            raise ImageError(f"{what} is {problem}: {err}") from err
        if not {"manifest.json", "index.json"} & self._members.keys():
            raise ImageError(
                f"{what} is incomplete, or not from docker save: it has no manifest.json and no index.json"
            )

    def _add(self, member: tarfile.TarInfo, source: FileRange) -> None:
        name = posixpath.normpath(member.name)
        if member.issym():  # a layer that occurs twice
            self._links[name] = posixpath.join(posixpath.dirname(name), member.linkname)
        elif member.islnk():
            self._links[name] = member.linkname
        elif member.isreg() and not member.issparse():
            if member.offset_data + member.size > source.size:
                raise ImageError(f"{self._what} is incomplete: it ends within {name!r}")
            self._members[name] = FileRange(source.file, member.offset_data, member.size)

    def _find(self, name: str) -> FileRange | None:
        for _ in range(_MAX_DEPTH):
            name = posixpath.normpath(name)
            if name not in self._links:
                break
            name = self._links[name]
        return self._members.get(name)

    def _read(self, name: str) -> bytes | None:
        """Return a document, checked against the digest in its name; None if the archive lacks it."""
        member = self._find(name)
        if member is None:
            return None
        if member.size > MAX_DOCUMENT_BYTES:
            raise ImageError(
                f"{self._what} is damaged: {name!r} is larger than {MAX_DOCUMENT_BYTES >> 20} MiB"
            )
        data = member.read(0, member.size)
        named = _NAMED_BY_DIGEST.fullmatch(name)
        if named and compute_digest(data) != f"sha256:{named[1]}":
            raise ImageError(f"{self._what} is damaged: {name} has the wrong digest")
        return data

    def list_images(self) -> list[SavedImage]:
        """Both lists count: only index.json has all platforms, and only manifest.json is in every archive."""
        entries = [
            (entry.get("RepoTags") or [], entry["Config"], entry["Layers"] or [])
            for entry in json.loads(self._read("manifest.json") or b"[]") or ()
        ]
        for entry in json.loads(self._read("index.json") or b"{}").get("manifests") or ():
            name = (entry.get("annotations") or {}).get(_NAME_ANNOTATION)
            entries += [([name] if name else [], *found) for found in self._walk(entry, 0)]
        images: dict[bytes, SavedImage] = {}
        for names, config, layers in entries:
            if image := self._read_image(config, layers):
                known = images.get(image.config, image)
                images[image.config] = known._replace(names=known.names | set(map(complete_image, names)))
        return list(images.values())

    def _walk(self, descriptor: Any, depth: int) -> Iterator[tuple[str, list[str]]]:
        """Yield the names of the configuration and the layers of each manifest below a descriptor."""
        self._visits += 1
        if depth > _MAX_DEPTH or self._visits > MAX_MEMBERS:
            raise ValueError("too many manifests")
        data = self._read(_locate(descriptor))
        if data is None:  # a platform that the engine never pulled
            return
        document = json.loads(data)
        if "config" in document:
            yield _locate(document["config"]), [_locate(layer) for layer in document.get("layers") or ()]
        for child in document.get("manifests") or ():
            yield from self._walk(child, depth + 1)

    def _read_image(self, config_name: str, layers: list[str]) -> SavedImage | None:
        data = self._read(config_name)
        config = json.loads(data or b"{}")
        if data is None or config.get("os", "unknown") == "unknown":  # absent, or an attestation
            return None
        diff_ids = config["rootfs"].get("diff_ids") or []
        if not all(map(_DIGEST.fullmatch, diff_ids)):
            raise ValueError("malformed diff ID")
        return SavedImage(
            frozenset(),
            format_platform(config["os"], config["architecture"], config.get("variant") or ""),
            data,
            tuple(zip(diff_ids, map(self._find, layers), strict=True)),
        )


def _locate(descriptor: Any) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"
