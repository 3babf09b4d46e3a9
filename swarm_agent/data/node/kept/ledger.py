"""What a node remembers about the volumes that it has named."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from swarm_agent.core.system.durable_files import read_written, remove_written, write_atomically
from swarm_agent.core.system.state_writer import StateWriter
from swarm_agent.data.node.folder_content import ContentSummary

log = logging.getLogger(__name__)

FILE = "anonymous-volumes.json"


class Donor(msgspec.Struct, frozen=True):
    """A container from before feature level 15, which still has the data."""

    id: str
    name: str
    volume: str  # its anonymous one; "": the data is in the container's own files
    labels: dict[str, str]  # for the volume that takes the data


class ImageFiles(msgspec.Struct, frozen=True):
    """What the image with this id has at a volume's path, apart from ``mount_points``."""

    image: str
    content: ContentSummary | None = None  # None: not read yet
    mount_points: tuple[str, ...] = ()
    digest: str = ""  # unused; without it, the previous release could not read the ledger after a rollback


class LedgerEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    service_id: str
    service: str
    path: str
    donor: Donor | None = None
    files: ImageFiles | None = None  # of the image that the volume has followed last
    is_set_aside: bool = False
    replaced_from: str = ""  # the volume whose earlier image's files it has
    is_filling: bool = False  # until then, it has only the next image's files
    readers: tuple[str, ...] = ()  # ids of the containers that were using those files
    disposable: tuple[ImageFiles, ...] = ()  # it may be deleted if its content is one of these


class Ledger:
    """``entries`` are by volume name. Hold ``lock`` while changing the volume of an entry."""

    def __init__(self, state_dir: Path, write_state: StateWriter, report: Callable[[], None]) -> None:
        self._path, self._write_state, self._report = state_dir / FILE, write_state, report
        self.lock = asyncio.Lock()
        self.entries: dict[str, LedgerEntry] = {}
        try:
            self.entries = msgspec.json.decode(read_written(self._path), type=dict[str, LedgerEntry])
        except FileNotFoundError:
            pass
        except (OSError, msgspec.DecodeError) as err:
            log.warning("cannot read %s, so its volumes count as named ones: %s", self._path, err)
        self._saved = dict(self.entries)

    async def put(self, name: str, entry: LedgerEntry) -> None:
        self.entries[name] = entry
        await self.save()

    async def drop(self, name: str) -> None:
        self.entries.pop(name, None)
        await self.save()

    async def save(self) -> None:
        """Raises OSError."""
        if (entries := dict(self.entries)) != self._saved:
            self._report()
            await self._write_state(write_atomically, self._path, msgspec.json.encode(entries))
            self._saved = entries

    async def clear(self) -> None:
        self.entries, self._saved = {}, {}
        await self._write_state(remove_written, self._path)
