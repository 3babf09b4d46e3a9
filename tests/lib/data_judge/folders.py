"""Shows a host's rows to its node as the contents of folders."""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from pathlib import Path

from tests.lib.sim_volumes import Row, SimStorage


class RowFolders(MutableMapping):
    """Replaces ``FakeFiles.folders``, so that the node sees each write, and a renamed folder takes its rows.

    ``paths``: the rows of all hosts' paths, by host and path.
    """

    def __init__(self, storage: SimStorage, paths: dict[tuple[str, str], list[Row]]) -> None:
        self._storage, self._paths = storage, paths

    def _map_rows(self) -> dict[Path, list[Row]]:
        host = self._storage.host
        volumes = {
            Path(one["Mountpoint"]): self._storage.read(name) for name, one in host.engine.volumes.items()
        }
        return volumes | {Path(path): rows for (name, path), rows in self._paths.items() if name == host.name}

    def __getitem__(self, folder: Path) -> list[Row]:
        if rows := self._map_rows()[folder]:
            return list(rows)
        raise KeyError(folder)

    def __setitem__(self, folder: Path, rows: list[Row]) -> None:
        self._map_rows()[folder][:] = rows

    def __delitem__(self, folder: Path) -> None:
        self._map_rows()[folder].clear()

    def __iter__(self) -> Iterator[Path]:
        return (folder for folder, rows in self._map_rows().items() if rows)

    def __len__(self) -> int:
        return sum(1 for _ in self)
