"""``FakeFiles``: a host's place for secrets and configs, without a host. Passes the contract tests of the real one."""

from __future__ import annotations

import hashlib

from swarm_agent.core.agent.tasks.tmpfs_files import File, FilesError


class FakeFiles:
    """``held`` is what lies there, by task and name. ``full``: nothing more can be written."""

    def __init__(self) -> None:
        self.held: dict[str, dict[str, File]] = {}
        self.full = False
        self.writable = {}
        self.folders = {}  # what a test has written, by the path of a volume
        self.seeded = {}
        self.read_rows = lambda _name: ()  # what sim_volumes has written, by the name of a volume

    def reboot(self) -> None:
        """What is in memory is gone."""
        self.held.clear()

    async def write(self, task_id: str, files: tuple[File, ...]) -> tuple[str, ...]:
        if self.full:
            raise FilesError("cannot write secrets and configs: planted")
        self.held[task_id] = {file.name: file for file in files}
        return tuple(f"/fake/{task_id}/{file.name}" for file in files)

    def _read(self, folder):
        from swarm_agent.data.node.folder_content import TreeEntry  # noqa: PLC0415 - a feature

        """A dict in ``folders`` has files by name. Any other value is one file."""
        inside = {one: data for one, data in self.folders.items() if one.is_relative_to(folder)}
        files = dict(inside.pop(folder)) if isinstance(inside.get(folder), dict) else {}
        files |= {f"written in {one.relative_to(folder)}": data for one, data in inside.items()}
        rows = [row for one in (folder, folder.parent) for row in self.read_rows(one.name)]
        files |= {name: data for name, data in (("rows", rows), ("seeded", self.seeded.get(folder))) if data}
        return {
            name: TreeEntry(1, hashlib.sha256(repr(data).encode()).hexdigest())
            for name, data in files.items()
        }

    async def is_empty(self, folder) -> bool:
        return not self._read(folder)

    async def read_tree(self, folder, mount_points, limit=None):
        return self._read(folder)

    async def list_lacking(self, folder, tree) -> list[str]:
        own = self._read(folder)
        return sorted(name for name, one in tree.items() if own.get(name) != one)

    def fill(self, folder, files) -> None:
        """Copy an image's files into a volume, as an engine does if that is empty."""
        if files and not self._read(folder):
            self.folders[folder] = dict(files)

    async def is_folder(self, path) -> bool:
        return True

    async def make_writable(self, folder, owner) -> None:
        self.writable[folder] = owner

    async def read_owner(self, folder) -> None:
        return None

    async def move_folder(self, source, target) -> bool:
        if source in self.folders and target not in self.folders:
            self.folders[target] = self.folders.pop(source)
        return source not in self.folders

    async def is_moved(self, folder) -> bool:
        return False

    async def exchange_folders(self, one, other) -> None:
        taken = {to: self.folders.pop(at) for at, to in ((one, other), (other, one)) if at in self.folders}
        self.folders.update(taken)

    async def repair_exchange(self, one, other) -> None:
        pass

    async def seed(self, folder, seed) -> None:
        if seed.entries:
            self.seeded[folder] = seed.entries

    async def preview_seed(self, folder, target):
        return {}

    async def ensure_file(self, folder) -> None:
        self.seeded.setdefault(folder, ())

    async def wipe(self, task_id: str) -> None:
        self.held.pop(task_id, None)

    async def tasks(self) -> list[str]:
        return sorted(self.held)
