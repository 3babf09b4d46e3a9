"""Reads only the new layers of a built image, because ``docker save`` would read all of them.

1. A pull of a missing image shows whether the engine reaches the receiver. A remote engine must not push,
   because another program could listen on the loopback interface of its host.
2. The first push delivers the manifest, and the layers that the engine has never compressed.
3. If a new layer or the configuration is still missing, a second push delivers it.

The image gets the same digest as from ``docker save``, to which the client returns after any error. The
classic image store compresses a layer that it has never pulled or pushed, which slows the first change after
a local build.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Mapping
from typing import Final

from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.builds.archive import MAX_DOCUMENT_BYTES, SavedImage
from swarm_agent.images.builds.blobs import Scratch
from swarm_agent.images.builds.engine import UserEngine
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.manifests import compute_digest, summarise_config, summarise_inspected
from swarm_agent.images.builds.names import format_platform
from swarm_agent.images.builds.receiver import PushReceiver, receive_pushes

MIN_SKIPPED_BYTES: Final = 32 << 20  # saving less is as fast as a push
PROBE_TIMEOUT_S: Final = 3.0
PUSH_TIMEOUT_S: Final = 600.0


def is_worthwhile(inspected: Json, held: Mapping[str, int]) -> bool:
    """Return whether a push is faster than a save. ``held``: the sizes of the layers that the swarm has."""
    size: int = inspected.get("Size", 0)
    if "Descriptor" in inspected:  # the containerd store has its layers compressed already
        return max(size, sum(held.values())) >= MIN_SKIPPED_BYTES
    return sum(held.values()) >= max(MIN_SKIPPED_BYTES, size / 2)


def read_new_layers(
    engine: UserEngine, tag: str, inspected: Json, held: Collection[str], scratch: Scratch
) -> SavedImage:
    """Return the image, whose ``held`` layers may have no data. Raises ImageError."""
    try:
        with receive_pushes(scratch) as receiver:
            with contextlib.suppress(ImageError):
                engine.call("pull", "POST", f"/images/create?fromImage={receiver.name}", PROBE_TIMEOUT_S)
            if not receiver.is_reached:
                raise ImageError("the engine cannot reach this machine's loopback interface")
            try:
                engine.call("tag", "POST", f"/images/{tag}/tag?repo={receiver.name}")
                return _receive(engine, receiver, inspected, held)
            finally:
                with contextlib.suppress(ImageError):
                    engine.untag(receiver.name)
    except OSError as err:
        raise ImageError(f"cannot receive a push: {err}") from err
    except (LookupError, TypeError, ValueError, AttributeError) as err:
        raise ImageError("docker push sent an incomplete image, or more than one") from err


def _receive(
    engine: UserEngine, receiver: PushReceiver, inspected: Json, held: Collection[str]
) -> SavedImage:
    receiver.wanted = {inspected["Id"]}  # the configuration's digest in the classic store
    _push(engine, receiver)
    config_digest, layers = _read_manifest(receiver, inspected)
    receiver.wanted = {config_digest, *(digest for diff_id, digest in layers if diff_id not in held)}
    if receiver.wanted - receiver.blobs.keys():
        receiver.manifests.clear()
        _push(engine, receiver)
        config_digest, layers = _read_manifest(receiver, inspected)  # a layer may be compressed differently
    data = receiver.blobs[config_digest].read(0, MAX_DOCUMENT_BYTES)
    config = json.loads(data)
    # The managers verify each layer against this configuration.
    if compute_digest(data) != config_digest or summarise_config(config) != summarise_inspected(inspected):
        raise ImageError("docker push sent a different image than was built")
    return SavedImage(
        frozenset(),
        format_platform(config["os"], config["architecture"], config.get("variant") or ""),
        data,
        tuple((diff_id, None if diff_id in held else receiver.blobs[digest]) for diff_id, digest in layers),
    )


def _push(engine: UserEngine, receiver: PushReceiver) -> None:
    repository, _, tag = receiver.name.rpartition(":")
    engine.call("push", "POST", f"/images/{repository}/push?tag={tag}", PUSH_TIMEOUT_S)


def _read_manifest(receiver: PushReceiver, inspected: Json) -> tuple[str, list[tuple[str, str]]]:
    """Return the configuration's digest, and each layer's diff ID with the digest of its compressed form."""
    (manifest,) = (one for one in map(json.loads, receiver.manifests) if "config" in one)
    digests = (layer["digest"] for layer in manifest["layers"])
    return manifest["config"]["digest"], list(zip(inspected["RootFS"]["Layers"], digests, strict=True))
