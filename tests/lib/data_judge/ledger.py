"""Records every acknowledged write, and finds it on the hosts' disks. It reads no state of the swarm."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from tests.lib.data_judge import rules
from tests.lib.data_judge.database import find_mount_point, is_path
from tests.lib.data_judge.folders import RowFolders
from tests.lib.data_judge.layout import DUPLICATE, SINGLE, Layout, is_database
from tests.lib.fake_engine import Container
from tests.lib.sim_volumes import Row, SimVolumes

TICK_S = 1.0
REPOSITORY = "the repository"


class Installation(NamedTuple):
    operation: str
    host: str
    broken: set[str]  # the hosts whose copies it could not use


class Rewind(NamedTuple):
    """A task has started on a copy that lacks some of its predecessor's rows."""

    name: str
    host: str
    at: float
    kept: list[Row]
    missing: list[Row]
    operation: str  # that has installed the copy, if any
    better: dict[str, int]  # the usable places with more of the wanted rows, and how many more
    avoidable: dict[str, int]  # likewise, of the complete copies at the time of an advised command
    instant: float | None  # the time of the last write before the volume had the kept rows; None without rows

    @property
    def period_s(self) -> float:
        """The time from the last row that was kept to the last that was lost."""
        return self.missing[-1].at - (self.kept[-1] if self.kept else self.missing[0]).at

    def __str__(self) -> str:
        return f"{self.name} continued on {self.host} with {len(self.kept)} rows, without {len(self.missing)}"


class Ledger(SimVolumes):
    """Each second, every volume or host path that has a writer gets a row."""

    def __init__(self, cluster, layout: Layout):
        self.layout = layout
        self.first_slot = ""  # while the database has two replicas: the slot that it had before
        self.agreed = [layout.database.name]  # where the user has agreed that the database has its data
        self.faults = {}  # the first evidence against each promise, until it is judged
        self.is_attended = False  # the operator has run a command in this event, so no failover is automatic
        self.list_lacks = lambda _name, _host: []  # what a host lacks for the tasks of a volume
        self._layers = defaultdict(list)  # by container: the rows that are in no mount
        self.folders = defaultdict(list)  # the rows of host paths, by host and path
        self.wanted = defaultdict(set)  # by name: the rows that the user expects the tasks to see
        self.places = {}  # by name: the host of the last write
        self.unjudged = []  # rewinds
        self.broken = set()  # hosts whose copies cannot be used now
        self.gone = set()  # hosts that have left for good
        self.is_idle = False  # the tasks run, but write nothing
        self.is_blank = False  # not even the first row
        self._written = defaultdict(list)  # by name: the times of all writes, also of those given up
        self._installed = defaultdict(dict)  # by name and host: the copies that no task has used yet
        self._choices = {}  # by name and place: the wanted rows of complete copies when advice was followed
        super().__init__(cluster)

    def _equip(self, host):
        super()._equip(host)
        host.files.folders = RowFolders(host.volumes, self.folders)
        execute = host.volumes.execute

        async def record_and_execute(step, progress):
            if step.action == "activate":
                self._record_installation(host.name, step)
            return await execute(step, progress)

        host.volumes.execute = record_and_execute
        host.engine.on_start = lambda container: self._observe_start(host, container)

    def _observe_start(self, host, container: Container) -> None:
        """An overlap of two containers may be shorter than a tick."""
        service = container.name.partition(".")[0]
        if service == SINGLE:
            running = (one for storage in self.storages.values() for one in storage.host.engine.running())
            if len(own := [one.name for one in running if one.name.startswith(SINGLE)]) > 1:
                self.faults.setdefault(rules.ONCE, own)
        if not is_database(service):
            return
        source, is_read_only = mount = self.find_data_mount(container)
        if source not in self.agreed and not self.is_additional(container):
            self.faults.setdefault(rules.HELD, f"{container.name} has its data in {source or 'no mount'}")
        is_server = source and not is_read_only and self.layout.database.is_server
        for other in host.engine.running() if is_server else ():
            if (
                other is not container
                and is_database(other.name.partition(".")[0])
                and self.find_data_mount(other) == mount
            ):
                evidence = f"{container.name} beside {other.name}, in {source} on {host.name}"
                self.faults.setdefault(rules.ONE_SERVER, evidence)

    def _record_installation(self, host, step):
        """A move of data that no task has used since its failover lacks only what that failover lost."""
        if (
            step.operation == "failover"
            and not self.is_attended
            and (lacks := self.list_lacks(step.volume, host))
        ):
            self.faults.setdefault(rules.FIT, f"{step.volume} has failed over to {host} without {lacks}")
        unused = self._installed[step.volume]
        operation = "emptying" if step.operation == "failover" and not step.snapshot else step.operation
        failovers = [one for one in unused.values() if one.operation == "failover"]
        is_carried = step.operation == "move" and failovers
        unused[host] = failovers[-1] if is_carried else Installation(operation, host, set(self.broken))

    def find_data_mount(self, container: Container) -> tuple[str, bool]:
        """Return the source with a database container's data directory, and whether it is read-only."""
        mounts = {one["Target"]: one for one in container.mounts}
        target = find_mount_point(self.layout.directories[container.body["Image"]], list(mounts))
        return (mounts[target]["Source"], bool(mounts[target].get("ReadOnly"))) if target else ("", False)

    def list_sources(self, host, container: Container) -> dict[str, str]:
        """Return, by the name of its data, the volume or path that a container writes to; "" for no mount.

        A database that writes to another source than the agreed ones still counts as their writer.
        """
        names = [self.layout.name_data(mount) for mount in ("wal", "uploads", "path")]
        found = {
            one["Source"]: one["Source"]
            for one in container.mounts
            if one["Source"] in names and (one["Type"] == "volume" or one["Source"] in host.paths)
        }
        if not is_database(container.name.partition(".")[0]):
            return found
        source, is_read_only = self.find_data_mount(container)
        name = source if source in self.agreed else self.agreed[0]
        return {name: source} | found if name and not is_read_only else found

    def is_additional(self, container: Container) -> bool:
        """Return whether the user has asked for it beside the database, so that it may begin without data."""
        service, slot, _ = container.name.split(".")
        return service == DUPLICATE or (is_database(service) and self.first_slot not in ("", slot))

    def import_row(self, name: str) -> None:
        """Write to the present copy, as a container outside the swarm would."""
        host = self.storages[self.places[name]].host
        self._append(host.name, self._open(host, name), Row(asyncio.get_running_loop().time(), name))

    def copy_rows(self, host: str, origin: str, target: str) -> None:
        """Fill a new volume or directory as ``cp`` would. Later tasks have to see its rows."""
        machine = self.storages[host].host
        if not is_path(target):
            machine.engine._make_volume(target)
        for row in list(self._open(machine, origin)):
            self._append(host, self._open(machine, target), row._replace(volume=target))

    def _list_uses(self) -> Iterator[tuple[str, str, list[Row], bool]]:
        """Yield the name, host and rows of each copy in use, and whether its container is additional."""
        for storage in self.storages.values():
            host = storage.host
            for container in host.engine.running():
                for name, source in self.list_sources(host, container).items():
                    if not (storage.pool_fault and source in storage.pool):
                        rows = self._open(host, source) if source else self._layers[container]
                        yield name, host.name, rows, self.is_additional(container)

    def _open(self, host, source: str) -> list[Row]:
        return self.folders[host.name, source] if is_path(source) else self.storages[host.name].read(source)

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(TICK_S, self._tick)
        copies = defaultdict(dict)
        for name, host, rows, is_additional in self._list_uses():
            if is_additional:
                self._acknowledge_additional(host, rows, Row(loop.time(), f"another {name}"), name)
            else:
                copies[name][id(rows)] = host, rows
        for name, own in copies.items():
            if len(own) > 1:
                hosts = sorted(host for host, _ in own.values())
                self.faults.setdefault(rules.ONE_WRITER, f"{name} is written on {hosts}")
            else:
                self._acknowledge(*own.popitem()[1], Row(loop.time(), name))

    def _acknowledge_additional(self, host: str, rows: list[Row], row: Row, name: str) -> None:
        """Its rows must not be deleted, but no later task has to see them."""
        if not self.wanted[name].intersection(rows):
            rows.append(row)
            self.required.add(row)
        elif rows != self.history[name]:
            evidence = f"{name} has {len(rows)} of {len(self.history[name])} rows on {host}"
            self.faults.setdefault(rules.NOT_OLDER, evidence)

    def _acknowledge(self, host: str, rows: list[Row], row: Row) -> None:
        name = row.volume
        installed = self._installed.pop(name, {}).get(host, Installation("", host, set()))
        choices = self._choices.pop(name, {})
        if rows != self.history[name] and (missing := sorted(set(self.history[name]) - set(rows))):
            own = len(self.wanted[name].intersection(rows))
            unusable = installed.broken if installed.operation == "failover" else ()
            counts = self.count_usable(name).items()
            better = {place: count - own for place, count in counts if count > own and place not in unusable}
            instant = self._find_instant(name, rows, missing) if rows else None
            avoidable = {place: count - own for place, count in choices.items() if count > own}
            found = name, installed.host, row.at, list(rows), missing, installed.operation
            self.unjudged.append(Rewind(*found, better, avoidable, instant))
        if self.is_blank or (self.is_idle and rows):
            self.history[name], self.places[name] = list(rows), host
        else:
            self._append(host, rows, row)

    def _append(self, host: str, rows: list[Row], row: Row) -> None:
        name = row.volume
        rows.append(row)
        self._written[name].append(row.at)
        self.wanted[name].add(row)
        self.required.add(row)
        self.history[name], self.places[name] = list(rows), host

    def _find_instant(self, name: str, kept: list[Row], missing: list[Row]) -> float:
        """Return the time of the last kept row, unless a restore has since returned to exactly these rows."""
        if kept + missing != self.history[name]:
            return kept[-1].at
        return max(at for at in self._written[name] if at < missing[0].at)

    def _list_copies(self, *, has_snapshots: bool = True) -> Iterator[tuple[str, list[Row]]]:
        for host, storage in self.storages.items():
            snapshots = (rows for own in storage.snapshots.values() for rows in own.values() if has_snapshots)
            for rows in (*map(storage.read, storage.host.engine.volumes), *storage.pool.values(), *snapshots):
                yield host, rows
        yield from ((host, rows) for (host, _), rows in self.folders.items())
        yield from ((REPOSITORY, rows) for own in self.backups.values() for _, rows in own)

    def _list_stored(self) -> set[Row]:
        return set().union(*(rows for place, rows in self._list_copies() if place not in self.gone))

    def count_usable(self, name: str, *, has_snapshots: bool = True) -> dict[str, int]:
        """Return the number of wanted rows in the best copy of each working place that has any."""
        found = {}
        for place, rows in self._list_copies(has_snapshots=has_snapshots):
            count = 0 if place in self.broken | self.gone else len(self.wanted[name].intersection(rows))
            if count > found.get(place, 0):
                found[place] = count
        return found

    def note_choices(self, names: list[str]) -> None:
        """Record the copies to which any command could lead now. A snapshot may be unconfirmed.

        Once a part of a group has been written after its failover, a return would lose those rows instead.
        """
        volumes = {name for name in names if not is_path(name) and self.history[name]}
        unused = {
            n for n in volumes if any(one.operation == "failover" for one in self._installed[n].values())
        }
        for name in names:
            if name not in unused or unused == volumes:
                self._choices[name] = self.count_usable(name, has_snapshots=False)

    def list_current(self, name: str) -> set[str]:
        """Return the working hosts that have all rows of the copy that was last written."""
        rows, unusable = set(self.history[name]), {*self.broken, *self.gone, REPOSITORY}
        return {place for place, own in self._list_copies() if place not in unusable and rows.issubset(own)}

    def take_deleted(self) -> set[Row]:
        """Return the rows that have vanished from all copies outside ``accept_loss``, once."""
        deleted = self.required - self._list_stored()
        self.required -= deleted
        return deleted

    def give_up(self, name: str) -> None:
        """Expect no rows besides those of the copy that was last written."""
        self.wanted[name] = set(self.history[name])

    def forget(self, name: str) -> None:
        """Let the next task begin with any copy."""
        self.history[name], self.wanted[name] = [], set()
