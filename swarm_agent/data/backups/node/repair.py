"""The step ``repair``: removes damaged data from the index, so that the next backup stores it again.

No backup is changed or deleted, and the intact blobs of a damaged pack stay available. A backup that lacks
data afterwards lacked it before, and is complete once a later backup has stored the same data.

restic 0.17 and later have ``repair packs``. For earlier ones, see ``pack_headers``.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import shutil
from collections.abc import Collection, Iterator
from pathlib import Path
from subprocess import DEVNULL

from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.node.verification import watch_progress
from swarm_agent.data.backups.repository import damage, pack_headers
from swarm_agent.data.backups.repository.restic import FROM_STORAGE, RepositoryDamaged, ResticRepository
from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.transfers import Progress

SALVAGES = (0, 17)
PACKS_AT_ONCE = 16  # restic saves a copy of each


async def repair(repository: ResticRepository, progress: Progress) -> None:
    """Read all data of the repository, and repair it. Only the changes take a lock. Raises VolumeError."""
    async with watch_progress(repository, progress):
        config = json.loads(await repository.execute("cat", *FROM_STORAGE, "config"))
        cache = repository.cache / Path(config["id"]).name
        scratch = cache.with_suffix(".repair")
        for path in (cache, scratch):  # the damage may have been in the cache
            await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)
        scratch.mkdir(mode=0o700, parents=True)
        salvages = await repository.read_version() >= SALVAGES
        try:
            async with files.guard_disk(scratch):
                # Missing packs leave the index first, because restic 0.14 retries each for a minute.
                for whole in (False, True):
                    packs = await _find_damaged_packs(repository, read_data=whole)
                    if salvages:
                        await _salvage(repository, packs or (), scratch)
                    else:
                        await _reindex(repository, packs, scratch / cache.name, whole=whole)
        finally:
            await defer_cancellation(asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True))


async def remove_remains(repository: ResticRepository) -> None:
    """Replace the damaged packs that an old restic has left in place. No backup may lack data."""
    if await repository.read_version() < SALVAGES:
        await repository.execute("prune", "--quiet", "--max-unused=0")


async def _find_damaged_packs(repository: ResticRepository, *, read_data: bool) -> set[str] | None:
    """Return the packs that are truncated or, with ``read_data``, corrupt; None: the index is corrupt."""
    packs: set[str] = set()
    has_index = True

    def note(line: str) -> None:
        nonlocal has_index
        has_index &= not ("<index/" in line and damage.shows_damage(line))
        packs.update(filter(None, [damage.find_damaged_pack(line)]))

    with contextlib.suppress(RepositoryDamaged):
        await repository.execute(
            "check", *FROM_STORAGE, *["--read-data"] * read_data, watch=note, stdout=DEVNULL
        )
    unread = damage.list_unread_packs(repository.errors)
    if read_data and (not has_index or any(not any(p.startswith(u) for p in packs) for u in unread)):
        raise VolumeError(
            f"repository {repository.location} was not read completely{repository.format_last_errors()}"
        )
    return packs if has_index else None


async def _salvage(repository: ResticRepository, packs: Collection[str], scratch: Path) -> None:
    def reject_retry(line: str) -> None:
        if "retrying after" in line:  # restic would go on to delete what it cannot read now
            raise VolumeError(f"a storage error interrupted the repair{repository.format_last_errors()}")

    ordered = sorted(packs)
    for start in range(0, len(ordered), PACKS_AT_ONCE):
        batch = ordered[start : start + PACKS_AT_ONCE]
        await repository.execute(
            "repair", "packs", "--no-cache", *batch, cwd=scratch, watch=reject_retry, stdout=DEVNULL
        )
        for pack in batch:
            (scratch / f"pack-{pack}").unlink(missing_ok=True)
    # This comes last, because it drops a truncated pack as a whole.
    await repository.execute("repair", "index", "--no-cache", stdout=DEVNULL)


async def _reindex(repository: ResticRepository, packs: set[str] | None, cache: Path, *, whole: bool) -> None:
    """``cache``: of this repository, for this repair alone. ``whole``: all damaged packs are known."""
    if packs:
        await _cache_headers(repository, packs, cache)
    rebuild = ("rebuild-index", f"--cache-dir={cache.parent}")
    if packs is None or (packs and whole):
        await repository.execute(*rebuild, "--read-all-packs", stdout=DEVNULL)
    # This also adds a pack whose header could not be read just now.
    await repository.execute(*rebuild, stdout=DEVNULL)
    if unread := damage.list_unread_packs(repository.errors):
        raise VolumeError(f"pack {min(unread)} could not be read{repository.format_last_errors()}")


async def _cache_headers(repository: ResticRepository, packs: set[str], cache: Path) -> None:
    key = json.loads(await repository.execute("cat", *FROM_STORAGE, "masterkey"))
    master = pack_headers.MasterKey(
        *map(base64.b64decode, (key["encrypt"], key["mac"]["k"], key["mac"]["r"]))
    )
    remaining = set(packs)
    for index in (await repository.execute("list", *FROM_STORAGE, "index")).split():
        text = await repository.execute("cat", *FROM_STORAGE, "index", index) if remaining else "{}"
        for pack, blobs in _list_blobs(text, remaining):
            remaining.discard(pack)
            path = cache / "data" / pack[:2] / pack
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("w+b") as file:
                await repository.execute("cat", *FROM_STORAGE, "pack", pack, stdout=file.fileno())
                await defer_cancellation(asyncio.to_thread(pack_headers.replace_pack, file, blobs, master))


def _list_blobs(index: str, packs: Collection[str]) -> Iterator[tuple[str, list[pack_headers.PackedBlob]]]:
    for pack in json.loads(index).get("packs") or ():
        if pack["id"] in packs:
            blobs = (
                pack_headers.PackedBlob(
                    b["offset"], b["length"], b["id"], b["type"] == "tree", b.get("uncompressed_length", 0)
                )
                for b in pack["blobs"]
            )
            yield pack["id"], sorted(blobs)
