#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The manager's steps in a backup of uploaded images. The action plugin of the same name drives them."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_image_backup
short_description: Copy uploaded images to the controller, or back
version_added: 0.6.0
description:
  - Keeps the blobs of the swarm's uploaded images in a directory on the controller, named by their digests.
  - Transfers only what is missing or damaged, and verifies each blob. It deletes nothing.
  - The images' names are part of the swarm's state, which M(swarm.cluster.swarm_backup) saves.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  path:
    description:
      - The directory on the controller. Several backups can share it. Its files are not encrypted.
    type: path
    required: true
  state:
    description:
      - V(saved) copies blobs to the controller. V(restored) uploads those that the swarm has lost.
    type: str
    choices: [saved, restored]
    default: saved
  job:
    description:
      - Internal. One step of the transfer.
    type: dict
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Back up the uploaded images
  swarm.cluster.swarm_image_backup:
    path: backups/images
"""

RETURN = r"""
transferred:
  description: The number of bytes that were copied, or would be in check mode.
  returned: success
  type: int
incomplete:
  description: The images of which a blob was not available. The module warns of each.
  returned: success
  type: list
  elements: str
missing:
  description: Those of RV(incomplete) that a service uses now. Only a rollback may need the others.
  returned: success
  type: list
  elements: str
  version_added: 0.8.0
"""

import os
import time
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Unreachable
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]
IMAGES = "/swarm-agent/images"
PIECE = 4 << 20
HOLD_TIMEOUT_S = 120


def list_uploaded(client: _client.Client) -> list[Json]:
    """Return the images. The backup before an upgrade may meet a swarm that has no image store."""
    _client.require_manager(client, any_release=True)
    try:
        images = client.get(IMAGES)
    except ApiError as error:
        if error.status not in (404, 501):
            raise
        return []
    return [image for image in images if image["Repository"].startswith("swarm.internal/")]


def describe(image: Json) -> str:
    return "{}@{}".format(image["Repository"], image["Digest"])


def survey(client: _client.Client, job: Json) -> Json:
    """Return the blobs of each image or, for a restore, those that no manager has, and the images in use."""
    found, current = {}, []
    for image in list_uploaded(client):
        if image.get("Current"):
            current.append(describe(image))
        blobs = image["Blobs"]
        if job["lost"]:
            body = {"Blobs": [{"Digest": digest, "Size": size} for digest, size in blobs.items()]}
            missing = client.call("POST", IMAGES + "/missing", body=body)["Missing"]
            blobs = {one["Digest"]: one["Size"] for one in missing}
        found[describe(image)] = blobs
    return {"images": found, "current": current}


def pack(client: _client.Client, job: Json) -> Json:
    """Write ranges of blobs into one file that the connection's user can read."""
    errors = {}
    folder = Path(job["file"]).parent.stat()
    with open(os.open(job["file"], os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        if os.geteuid() == 0:
            os.fchown(file.fileno(), folder.st_uid, -1)
        for digest, _size, offset, length in job["ranges"]:
            end = file.tell() + length
            try:
                for start in range(offset, offset + length, PIECE):
                    query = {"offset": start, "length": min(PIECE, offset + length - start)}
                    file.write(client.call("GET", IMAGES + "/blobs/" + digest, query, raw=True))
            except Unreachable:
                raise
            except ApiError as error:
                errors[digest] = str(error)
            file.truncate(end)
            file.seek(end)
    return {"errors": errors}


def unpack(client: _client.Client, job: Json) -> Json:
    with Path(job["file"]).open("rb") as file:
        for digest, size, offset, length in job["ranges"]:
            for start in range(offset, offset + max(1, length), PIECE):
                data = file.read(min(PIECE, offset + length - start))
                client.call("PUT", IMAGES + "/blobs/" + digest, {"size": size, "offset": start}, data)
    Path(job["file"]).unlink()
    return {}


def finish(client: _client.Client, job: Json) -> Json:
    """Wait until the restored images have a holder, then end the restart delays of their services."""
    deadline = time.monotonic() + HOLD_TIMEOUT_S
    while True:
        images = [image for image in list_uploaded(client) if describe(image) in job["images"]]
        waiting = [describe(image) for image in images if not image["Holders"]]
        if not waiting:
            break
        if time.monotonic() > deadline:
            raise ApiError("no manager has stored {} yet: see swarmctl doctor".format(", ".join(waiting)))
        time.sleep(1)
    for name in sorted({name for image in images for name in image["Services"]}):
        try:
            client.call("POST", f"/swarm-agent/services/{name}/retry")
        except ApiError as error:  # it may have been removed meanwhile
            if error.status != 404:
                raise
    return {}


STEPS = {"survey": survey, "pack": pack, "unpack": unpack, "finish": finish}


def main() -> None:
    spec = dict(
        _client.ARGUMENTS,
        path={"type": "path", "required": True},
        state={"type": "str", "choices": ["saved", "restored"], "default": "saved"},
        job={"type": "dict"},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    job, client = module.params["job"], _client.Client.of(module)
    try:
        _outcome.finish(module, "swarm_image_backup", lambda: STEPS[job["step"]](client, job))
    except OSError as error:
        module.fail_json(msg=f"swarm_image_backup: {error}")


if __name__ == "__main__":
    main()
