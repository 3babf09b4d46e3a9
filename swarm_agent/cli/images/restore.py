"""swarmctl image restore, and the access to a backup target that it shares with fetch-backup."""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from swarm_agent.cli.client import Failed, add_command
from swarm_agent.cli.images.transport import open_store
from swarm_agent.shared.bounded_read import MAX_CONTENT_BYTES, read_file

if TYPE_CHECKING:
    from swarm_agent.data.backups.repository.restic import ResticRepository


def add_target_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("--repository", required=True, metavar="LOCATION", help="the target's repository")
    command.add_argument(
        "--password-file", required=True, metavar="FILE", help="the content of its state_secret"
    )
    command.add_argument("--env-file", metavar="FILE", help="the content of its env_secret")


@contextlib.contextmanager
def open_repository(arguments: argparse.Namespace, scratch: Path | None = None) -> Iterator[ResticRepository]:
    """Yield the repository of the swarm's state. restic keeps its cache below ``scratch``."""
    import tempfile  # noqa: PLC0415 - like the others, it would slow down every command

    from swarm_agent.core.objects.labels import volume_options  # noqa: PLC0415
    from swarm_agent.data.backups.repository import stored_credentials  # noqa: PLC0415
    from swarm_agent.data.backups.repository.restic import ResticRepository  # noqa: PLC0415

    subject = "--repository"
    try:
        base = volume_options.parse_repository(arguments.repository)
        subject = arguments.password_file
        password = stored_credentials.parse_password(read_file(subject, MAX_CONTENT_BYTES))
        subject = arguments.env_file
        data = read_file(subject, MAX_CONTENT_BYTES) if subject else b""
        variables, literal = (
            stored_credentials.parse_variables(data),
            stored_credentials.parse_literally(data),
        )
    except (OSError, ValueError) as err:
        raise Failed(f"{subject}: {err}") from err
    with tempfile.TemporaryDirectory(dir=scratch) as cache:
        name = volume_options.STATE_REPOSITORY
        yield ResticRepository(base, name, password, variables, Path(cache), literal=literal, read_only=True)


def restore(path: str, arguments: argparse.Namespace) -> None:
    """Upload the images that the managers have lost from a backup target. Needs restic."""
    from swarm_agent.data.backups.repository.image_restore import ImageRestore  # noqa: PLC0415
    from swarm_agent.data.node.processes import VolumeError  # noqa: PLC0415

    try:
        with open_repository(arguments) as repository, open_store(path) as (store, progress):
            job = ImageRestore(repository, store, lambda *sizes: progress.advance("images", *sizes))
            restored, incomplete = job.run()
            for image, cause in incomplete:
                if not image.current:
                    progress.note(f"warning: cannot restore {image}, which no service uses now: {cause}")
    except (OSError, VolumeError) as err:
        raise Failed(f"cannot restore the images: {err}") from err
    for image in restored:
        print(f"restored {image}")
    if not restored and not incomplete:
        print("no image is missing, so none was restored")
    if needed := [f"{image}: {cause}" for image, cause in incomplete if image.current]:
        raise Failed(f"cannot restore {'; '.join(needed)}")


def register(verbs: Any) -> None:
    add_target_options(add_command(verbs, "restore", "restore lost images from a backup target", restore))
