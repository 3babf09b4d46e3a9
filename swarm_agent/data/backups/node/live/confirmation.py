"""Stores a backup that is valid only if some of its files have not changed while restic read them.

Its snapshot gets the tag of a backup only after that check, so no restore can choose it before, even if the
node is lost meanwhile.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from swarm_agent.data.backups.repository.restic import TAG, RepositoryLocked, ResticRepository, ResticTree
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.transfers import Progress

log = logging.getLogger(__name__)

UNCONFIRMED = f"{TAG}-unconfirmed"

Confirm = Callable[[], Awaitable[None]]  # raises VolumeError to reject the snapshot


class ConfirmationLocked(VolumeError):
    """Tagging needs the repository for itself, but storing a backup that needs no confirmation does not."""


async def back_up(
    repository: ResticRepository,
    tree: ResticTree,
    tags: Mapping[str, str],
    progress: Progress,
    confirm: Confirm,
) -> str:
    """Return the snapshot's id."""
    saved = await repository.back_up(tree, tags, progress, stored_as=UNCONFIRMED)
    try:
        await confirm()
    except VolumeError:
        await _delete(repository, [saved])
        raise
    failure = VolumeError(f"restic did not tag snapshot {saved[:8]} as a backup")
    try:
        await repository.replace_tag(saved, UNCONFIRMED, TAG)
    except RepositoryLocked as error:
        raise ConfirmationLocked(str(error)) from None
    except VolumeError as error:  # a storage that allows no deletion has both snapshots now
        failure = error
    earlier = {one.id for one in repository.preceding}
    own = [one for one in await repository.list_snapshots("") if one.tags.get("swarm") == tags.get("swarm")]
    same = (one for one in own if one.tags.get("group") == tags.get("group"))
    tagged = [one.id for one in same if TAG in one.tags and one.id[:8] not in earlier]
    if not tagged:
        raise failure
    await _delete(repository, [one.id for one in own if UNCONFIRMED in one.tags])
    return tagged[-1]


async def _delete(repository: ResticRepository, snapshots: Sequence[str]) -> None:
    """The next backup of this kind tries again."""
    try:
        await repository.forget(snapshots, prune=False)
    except VolumeError as error:
        log.warning("cannot delete an unconfirmed snapshot from %s: %s", repository.location, error)
