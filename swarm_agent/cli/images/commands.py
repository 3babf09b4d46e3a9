"""swarmctl image push, ls and rm."""

from __future__ import annotations

import argparse
import json
import os
import re
import stat
import sys
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.images import restore
from swarm_agent.cli.images.transport import find_engine, open_store
from swarm_agent.cli.shared_options import add_engine_option
from swarm_agent.cli.terminal import print_table
from swarm_agent.core.objects.images import UPLOAD_DOMAIN, complete_image
from swarm_agent.images.builds.archive import SavedImage, read_archive
from swarm_agent.images.builds.blobs import FileRange, Scratch
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.names import choose_name, format_platform
from swarm_agent.images.builds.store_client import IMAGES
from swarm_agent.images.builds.upload import Uploader, format_size, select_platforms

_SHORT_ID = re.compile(r"[0-9a-f]{12,}")


def push(path: str, arguments: argparse.Namespace) -> None:
    """Upload an image of the user's engine, or the images of an archive, and print their references."""
    if not arguments.image and not arguments.input:
        raise Failed("name an image, or an archive with --input")
    if arguments.input and arguments.engine:
        raise Failed("--engine and --input cannot be combined: an archive needs no engine")
    with open_store(path) as (store, progress), Scratch() as scratch:
        given = arguments.name or arguments.image
        name = choose_name(given) if given else ""
        nodes = store.list_platforms()
        if arguments.input:
            saved = read_archive(_open_input(arguments.input, scratch), arguments.input, scratch)
            images = _select_images(saved, arguments.image, name)
        else:
            engine = find_engine(path, arguments.engine, progress)
            progress.note(f"saving {arguments.image}")
            # Without a tag, docker save would take all tags of the repository.
            exact = (
                arguments.image if _SHORT_ID.fullmatch(arguments.image) else complete_image(arguments.image)
            )
            saved = read_archive(engine.save([exact], scratch.create()), f"the archive of {exact}", scratch)
            images = _select_images(saved, None, name)
        uploader = Uploader(store, scratch, progress)
        prepared = {
            name: uploader.prepare(name, select_platforms(name, found, nodes))
            for name, found in images.items()
        }
        for name, image in prepared.items():
            uploader.upload(name, image)
            print(f"{name}@{image.digest}", flush=True)


def _open_input(name: str, scratch: Scratch) -> FileRange:
    try:
        file = sys.stdin.buffer if name == "-" else scratch.enter_context(open(name, "rb"))  # noqa: SIM115
        status = os.fstat(file.fileno())
        return (
            FileRange(file, 0, status.st_size) if stat.S_ISREG(status.st_mode) else scratch.copy(file, name)
        )
    except OSError as err:
        raise ImageError(f"cannot read {name}: {err.strerror}") from err


def _select_images(saved: list[SavedImage], wanted: str | None, name: str) -> dict[str, list[SavedImage]]:
    """Return the platforms of each image to upload, by its name in the swarm."""
    names = sorted({each for image in saved for each in image.names})
    if wanted:
        saved = [image for image in saved if complete_image(wanted) in image.names]
        if not saved:
            raise ImageError(
                f"the archive has no image {wanted}; it has {', '.join(names) or 'unnamed ones'}"
            )
    if name:
        images = {name: saved}
    elif all(image.names for image in saved):
        images = {}
        for image in saved:
            for each in sorted(set(map(choose_name, image.names))):
                images.setdefault(each, []).append(image)
    else:
        raise ImageError("an image in the archive has no name: pass --name")
    for each, found in images.items():
        if len({image.platform for image in found}) < len(found):
            raise ImageError(f"several images would be named {each}: name one of {', '.join(names)}")
    return images


def list_images(path: str, arguments: argparse.Namespace) -> None:
    """List the images that the managers store."""
    images = call(path, "GET", IMAGES)
    if arguments.json:
        print(json.dumps(images, indent=2))
        return
    rows = [
        (
            f"{image['Repository']}{':' if tag else ''}{tag}",
            image["Digest"].partition(":")[2][:12],
            format_size(image["Size"]),
            ",".join(
                format_platform(p["OS"], p["Architecture"], p.get("Variant") or "")
                for p in image["Platforms"]
            ),
            ",".join(image["Holders"]) or "-",
            _format_services(image),
            image["PushedAt"][:19],
        )
        for image in images
        for tag in image["Tags"] or [""]
    ]
    print_table(("IMAGE", "DIGEST", "SIZE", "PLATFORMS", "MANAGERS", "SERVICES", "PUSHED"), rows)


def _format_services(image: dict[str, Any]) -> str:
    """Parentheses mark a service that has the image only in an earlier revision."""
    return ",".join(name if name in image["Current"] else f"({name})" for name in image["Services"]) or "-"


def remove(path: str, arguments: argparse.Namespace) -> None:
    """Remove the names of images. The data stays for rollbacks, unless it is lost or had no name."""
    for image in arguments.images:
        first, _, rest = image.partition("/")
        name = image if rest and ("." in first or ":" in first) else f"{UPLOAD_DOMAIN}/{image}"
        response = call(path, "DELETE", f"{IMAGES}/{quote(name, safe='')}")
        for each in response["Untagged"]:
            print(f"untagged {each}")
        for each in response["Deleted"]:
            print(f"deleted {each}")


def register(commands: Any) -> None:
    image = add_command(commands, "image", "upload, list and remove the images that the managers store")
    verbs = image.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    command = add_command(verbs, "push", "upload a local image, or the images of an archive", push)
    command.add_argument(
        "image", metavar="IMAGE", nargs="?", help="the image (default with --input: all in the archive)"
    )
    command.add_argument(
        "-i", "--input", metavar="FILE", help="read an archive of docker save, compressed or not; - for stdin"
    )
    command.add_argument(
        "--name",
        metavar="NAME",
        help=f"store it as {UPLOAD_DOMAIN}/NAME (default: its name without the registry)",
    )
    add_engine_option(command)
    command = add_command(
        verbs, "ls", "list the stored images, their managers and their services", list_images
    )
    command.add_argument("--json", action="store_true", help="print JSON")
    command = add_command(verbs, "rm", "remove an image's name, or delete an unnamed or lost image", remove)
    command.add_argument("images", metavar="IMAGE", nargs="+", help="NAME[:TAG] or NAME@DIGEST")
    restore.register(verbs)
