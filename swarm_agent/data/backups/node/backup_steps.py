"""A node's part in backing up and restoring a volume. ``core.objects.volume_steps`` defines the actions."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import stat
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from msgspec.structs import replace

from swarm_agent.core.config import IMAGE_FOLDER
from swarm_agent.core.node.leader_calls import LeaderCalls
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import LIVE_CONSISTENCIES, PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.project_files import list_other_names
from swarm_agent.core.objects.stored.volume_records import InstantCopy
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.system.waiting import supervise
from swarm_agent.data.backups.methods import recipes
from swarm_agent.data.backups.methods.error_output import hide_secrets
from swarm_agent.data.backups.methods.exclusions import PathExclusion
from swarm_agent.data.backups.methods.methods import STOP
from swarm_agent.data.backups.node import host_names, lookup, repair, state_steps, verification
from swarm_agent.data.backups.node.dumps import scratch
from swarm_agent.data.backups.node.dumps.docker_cli import DockerFailed, run_docker
from swarm_agent.data.backups.node.dumps.loader import DumpLoader
from swarm_agent.data.backups.node.live import confirmation, databases
from swarm_agent.data.backups.node.live.scan import has_content
from swarm_agent.data.backups.node.live.source import (
    LAST_ATTEMPT,
    OpenedView,
    StoreChanged,
    StoreSearch,
    open_view,
)
from swarm_agent.data.backups.relay.node import open_relay
from swarm_agent.data.backups.repository import retention
from swarm_agent.data.backups.repository.restic import (
    DUMP,
    RepositoryDamaged,
    RepositoryMissing,
    ResticRepository,
    ResticSnapshot,
    ResticTree,
    WrongPassword,
    list_earlier,
)
from swarm_agent.data.backups.repository.shrinking import DUMP_SIZE, EMPTY, build_size_tags, is_tiny_accepted
from swarm_agent.data.backups.repository.stored_credentials import (
    parse_literally,
    parse_password,
    parse_variables,
)
from swarm_agent.data.node import files, freezer
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.step_traits import get_traits
from swarm_agent.data.node.storage import VolumeStorage
from swarm_agent.data.node.transfers import Progress
from swarm_agent.data.node.volume_support import CACHE_FOLDER, FROZEN_FOLDER
from swarm_agent.shared.durations import duration_text

log = logging.getLogger(__name__)

ALTERNATIVES = 5  # earlier backups that a failed restore names
_EXEC_WHILE_FROZEN = b"cannot exec in a paused container"  # runc's error; docker exec prints it to stdout
_UNUSABLE = (recipes.NO_PROGRAM, recipes.NO_ACCESS, 126, 127)  # the last two: of sh and docker exec
_NO_OUTPUT = "the dump command wrote nothing to its standard output"


class _Source(NamedTuple):
    data: Path | ResticTree | int
    size: int
    tags: Mapping[str, str]  # what a restore needs to know
    instant: InstantCopy | None = None
    confirm: confirmation.Confirm | None = None


async def run(
    step: VolumeStep,
    storage: VolumeStorage,
    progress: Progress,
    socket_path: str = "",
    leader: LeaderCalls | None = None,
) -> VolumeReport | None:
    """``socket_path``: of this node's API, for the swarm's state."""
    if step.backup is None:
        raise VolumeError(f"step {step.action} has no backup repository")
    storage.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        async with open_relay(step, leader) as relay:
            runner = _Runner(step, step.backup, storage, progress, relay)
            report = await _run_action(step, step.backup, runner, socket_path)
    except WrongPassword as error:
        raise VolumeError(
            f"{error}: store its password as a version of secret {step.backup.secret} (swarmctl secret set)"
        ) from None
    await lookup.remember_directory(step.backup.repository, storage.folder)
    return report


async def _run_action(
    step: VolumeStep, policy: BackupPolicy, runner: _Runner, socket_path: str
) -> VolumeReport | None:
    if step.action == "fetch":  # no timeout: it stops nothing, and may move far more data than a backup
        return await runner.fetch()
    if step.action == "verify":  # likewise, but these two end when they make no progress
        return await runner.verify()
    if step.action == "repair":
        await repair.repair(runner.repository, runner.progress)
        return None
    actions: dict[str, Callable[[], Awaitable[VolumeReport | None]]] = {
        "check": runner.check,
        "backup": runner.back_up,
        "forget": runner.forget,
        "list-backups": runner.list_backups,
        "lookup": runner.look_up,
        "rekey": runner.rekey,
        "back-up-state": lambda: state_steps.back_up(
            step, runner.repository, runner.forget, socket_path, runner.image_store
        ),
    }
    try:
        async with asyncio.timeout(policy.timeout / SECOND):
            if step.action == "back-up-state" or (step.action == "check" and get_traits(step).stores_backup):
                await lookup.check_mounted(policy.repository)
            return await actions[step.action]()
    except TimeoutError:
        raise VolumeError(
            f"timed out after {duration_text(policy.timeout)} (label {PREFIX}backup.timeout)"
            + runner.repository.format_last_errors()
        ) from None


def open_repository(
    step: VolumeStep, policy: BackupPolicy, folder: Path, relay: str = ""
) -> ResticRepository:
    """Return the repository of a step, with its credentials. ``folder`` gets restic's cache."""
    try:
        password = parse_password(step.password)
    except ValueError as error:
        raise VolumeError(f"secret {policy.secret}: {error}") from None
    try:
        variables = parse_variables(step.environment)
    except ValueError as error:
        raise VolumeError(f"secret {policy.env_secret}: {error}") from None
    former = []
    for data in step.former_passwords:
        with contextlib.suppress(ValueError):  # it cannot have opened a repository
            former.append(parse_password(data))
    return ResticRepository(
        policy.repository,
        step.backup_of or step.volume,
        password,
        variables,
        folder / CACHE_FOLDER,
        former=former,
        literal=parse_literally(step.environment),
        read_only=step.read_only,
        relay=relay,
    )


class _Runner:
    def __init__(
        self, step: VolumeStep, policy: BackupPolicy, storage: VolumeStorage, progress: Progress, relay: str
    ) -> None:
        self._step, self._policy, self._storage, self.progress = step, policy, storage, progress
        self.image_store = storage.folder.parent / IMAGE_FOLDER
        self.repository = open_repository(step, policy, storage.folder, relay)
        self.repository.known_damaged = step.damaged_backups

    async def check(self) -> None:
        if not get_traits(self._step).stores_backup:  # a restore must not create the repository
            return
        try:
            await self.repository.prepare(create=not self._step.repository_exists)
        except RepositoryMissing as error:
            raise VolumeError(
                f"{error}, but the volume has been backed up before. Check that the storage is mounted. To "
                f"start a new repository instead, run swarmctl volume backup {self._step.volume} "
                "--new-repository"
            ) from None

    async def look_up(self) -> VolumeReport:
        step = self._step
        names = (name for name in list_other_names(step.volume) if name in step.names)
        others = {one: self.repository.open_sibling(one) for one in names}
        return await lookup.run(step, self._storage, self.repository, others)

    async def rekey(self) -> VolumeReport | None:
        if self._step.remove_keys:
            await self._check_source_has_stopped()
            return VolumeReport(id=self._step.id, removed_keys=await self.repository.remove_former_keys())
        await self.repository.add_key()
        return None

    async def _check_source_has_stopped(self) -> None:
        """Keep a rehearsal from removing the key of the swarm that it was restored from."""
        owner = self._step.get_owner()
        if owner.lineage in ("", backup_choice.ORIGINAL):
            return
        listing = [one.describe() for one in await self.repository.list_snapshots()]
        other = backup_choice.find_other_writer(listing, owner, time.time_ns())
        if other and backup_choice.is_ancestor(other.lineage or backup_choice.ORIGINAL, owner.lineage):
            raise VolumeError(
                "no key was removed, because the swarm that this one was restored from still uses the "
                f"repository (backup {backup_choice.describe(other)}). Give each swarm its own repository"
            )

    async def list_backups(self) -> VolumeReport:
        snapshots = await self.repository.list_snapshots()
        backups = (one.describe() for one in snapshots)
        unknown = ", ".join(i for i in self.repository.unreadable if i not in self._step.damaged_backups)
        damage = f"repository {self.repository.location} is damaged: backup {unknown} cannot be listed"
        return VolumeReport(id=self._step.id, backups=tuple(backups), damage=damage if unknown else "")

    async def back_up(self) -> VolumeReport:
        search = StoreSearch(time.time_ns())
        while True:
            try:
                return await self._back_up(search)
            except StoreChanged as error:
                if search.is_last:
                    raise
                log.info("repeating the backup of volume %s with a copy: %s", self._step.volume, error)
                search = search._replace(attempt=search.attempt + 1)
            except confirmation.ConfirmationLocked as error:
                if search.is_last:
                    raise
                log.info("repeating the backup of volume %s with a full copy: %s", self._step.volume, error)
                search = search._replace(attempt=LAST_ATTEMPT, lock=str(error).partition(";")[0])
            except databases.RecipeUnusable as error:
                log.warning("volume %s is backed up without a dump: %s", self._step.volume, error)
                search = StoreSearch(search.started_at, refusal=str(error))

    async def _back_up(self, search: StoreSearch) -> VolumeReport:
        root = await self._storage.locate(self._step.volume)
        async with self._open_source(root, search) as (source, size, method, instant, confirm):
            tags = {
                **retention.build_tags(self._step),
                **host_names.build_tags(self._step.host_names),
                "group": self._step.operation_id,
                "consistency": self._policy.consistency,
                **build_size_tags(size),
                **method,
            }
            if self._step.started_at:
                tags["started"] = str(self._step.started_at)
            watchers = [self.repository.detect_stall()] if self._policy.consistency == "stop" else []
            async with supervise(*watchers):
                if confirm and isinstance(source, ResticTree):
                    saved = await confirmation.back_up(self.repository, source, tags, self.progress, confirm)
                else:
                    saved = await self.repository.back_up(source, tags, self.progress)
        stored = ResticSnapshot(
            saved, self._step.started_at or search.started_at, self.repository.stored_tags
        )
        backup = replace(stored.summarize(), instant=instant, fallback=tags.get("fallback", ""))
        other = backup_choice.find_other_writer(self.repository.preceding, self._step.get_owner(), backup.at)
        return VolumeReport(id=self._step.id, backups=(backup,), other_writer=other)

    @contextlib.asynccontextmanager
    async def _open_source(self, root: Path, search: StoreSearch) -> AsyncIterator[_Source]:
        if self._policy.consistency == "snapshot":
            number = self._step.snapshot if self._step.names else 0  # one of a set
            async with (
                self._storage.open_snapshot(self._step.volume, number) as path,
                self._open_files(await asyncio.to_thread(path.resolve)) as source,
            ):
                yield source
        elif self._policy.consistency == "stop":
            await self._storage.check_stopped(self._step.volume)
            async with self._open_files(root) as source:
                yield source
        elif self._policy.consistency in LIVE_CONSISTENCIES:
            async with self._open_live(root, search) as source:
                yield source
        else:
            if not self._step.container:
                raise VolumeError("the dump command needs a running task")
            status = await asyncio.to_thread(root.stat)
            owner = f"{status.st_uid}:{status.st_gid}:{stat.S_IMODE(status.st_mode):o}"
            # Through a pipe, restic would store the partial output of a command that fails.
            with tempfile.TemporaryFile(dir=self._storage.folder, buffering=0) as dump:
                await self._run_dump_command(dump)
                yield _Source(dump.fileno(), os.fstat(dump.fileno()).st_size, {"root": owner})

    @contextlib.asynccontextmanager
    async def _open_files(self, root: Path) -> AsyncIterator[_Source]:
        """Open files that do not change."""
        if not self._policy.exclude:
            size = await files.measure(root)
            yield _Source(root, size if await asyncio.to_thread(has_content, root) else 0, {})
            return
        async with self._open_view(root, (), None) as view:
            yield _Source(view.tree, view.size, {})

    @contextlib.asynccontextmanager
    async def _open_live(self, root: Path, search: StoreSearch) -> AsyncIterator[_Source]:
        database = await databases.find_database(
            self._step, self._policy, self._storage, root, search.refusal
        )
        tags, reason = {"consistency": "live"}, ""
        if isinstance(database, databases.UndumpedDatabase):
            reason = database.reason
            tags, search, database = {**database.tags, **tags}, search._replace(is_store=True), None
        replaced = database.list_exclusions() if database else ()
        inspects = self._policy.database != "none"
        async with self._open_view(root, replaced, search if inspects else None) as view:
            tree, size, instant, confirm = view
            if database is None:
                if "fallback" in tags:  # an idle store needs no copy, but the result must name the reason
                    instant = instant or InstantCopy()
                instant = instant and replace(instant, reason=instant.reason or reason)
                yield _Source(tree, size, tags, instant, confirm)
                return
            with (tree.folder / DUMP).open("x+b", buffering=0) as dump:
                await self._run_recipe(dump, database)
                dumped = os.fstat(dump.fileno()).st_size
            tags = {**database.build_tags(), DUMP_SIZE: str(dumped)}
            yield _Source(tree._replace(names=(*tree.names, DUMP)), size + dumped, tags, instant, confirm)

    async def _run_recipe(self, dump: IO[bytes], database: databases.RunningDatabase, user: str = "") -> None:
        """Raises RecipeUnusable. If root lacks the capabilities to reach the data, its owner dumps it."""
        command = recipes.build_command(recipes.RECIPES[database.recipe].dump)
        try:
            await self._write_dump(dump, database.container, command, database.variables, user)
            if not os.fstat(dump.fileno()).st_size:
                raise VolumeError(_NO_OUTPUT)
        except VolumeError as error:
            code = error.exit_code if isinstance(error, DockerFailed) else 0
            if code == recipes.NO_ACCESS and database.is_root and not user:
                dump.seek(0)
                dump.truncate()
                await self._run_recipe(dump, database, f"{database.owner.st_uid}:{database.owner.st_gid}")
            elif code == recipes.NOT_EXACT:
                raise databases.RecipeUnusable(str(error).partition(": ")[2]) from None
            elif code in _UNUSABLE and _EXEC_WHILE_FROZEN not in os.pread(dump.fileno(), 512, 0):
                raise databases.RecipeUnusable(str(error)) from None
            else:
                text = f"recipe {database.recipe} failed. Correct the cause, or {STOP}. The cause: {error}"
                raise VolumeError(text) from None  # findings omit all that follows the command's output

    def _open_view(
        self, root: Path, replaced: Sequence[PathExclusion], search: StoreSearch | None
    ) -> contextlib.AbstractAsyncContextManager[OpenedView]:
        exclusions = [*replaced, *map(PathExclusion, self._policy.exclude)]
        return open_view(self._step, self._storage, root, exclusions, search)

    async def _run_dump_command(self, dump: IO[bytes]) -> None:
        """Run the user's command. In a pipe, it can fail with exit code 0 and leave a few bytes."""
        try:
            errors = await self._write_dump(dump, self._step.container, self._policy.command)
        except VolumeError as error:
            cause, separator, output = str(error).partition(": ")
            raise VolumeError(cause + separator + await self._hide_secrets(output)) from None
        size = os.fstat(dump.fileno()).st_size
        if size > EMPTY or (size and await self._accepts_tiny_dump()):
            return
        too_small = (
            f"the dump was not stored, because it has only {size} bytes and is probably empty. If that size "
            f"is right, run swarmctl volume backup {self._step.volume} --accept-size"
        )
        output = f"; the dump command's error output: {await self._hide_secrets(errors)}" if errors else ""
        raise VolumeError((too_small if size else _NO_OUTPUT) + output)

    async def _accepts_tiny_dump(self) -> bool:
        if self._step.accepts_size:
            return True
        earlier = {one.id: one.tags for one in await self.repository.list_snapshots()}
        return is_tiny_accepted(self._step.cluster_id, earlier)

    async def _hide_secrets(self, output: str) -> str:
        try:
            container = await self._storage.engine.call("GET", f"/containers/{self._step.container}/json")
        except SwarmError as error:
            return output and f"not shown, because the container cannot be inspected ({error})"
        return await asyncio.to_thread(hide_secrets, output, self._policy.command, container)

    async def _write_dump(
        self,
        dump: IO[bytes],
        container: str,
        command: Sequence[str],
        env: Mapping[str, str] | None = None,
        user: str = "",
    ) -> str:
        """Return the command's error output."""
        options = [f"--env={name}" for name in env or ()] + ([f"--user={user}"] if user else [])
        argv = ("exec", *options, container, *command)
        async with files.guard_disk(self._storage.folder):
            try:
                errors = await run_docker(
                    self._storage.engine, "the dump command", *argv, stdout=dump.fileno(), env=env
                )
            except VolumeError:
                if _EXEC_WHILE_FROZEN not in os.pread(dump.fileno(), 512, 0):
                    raise
                # The task was frozen for a replication or another backup. This waits for the thaw.
                async with freezer.exclude_freezes(self._storage.folder / FROZEN_FOLDER):
                    dump.seek(0)
                    dump.truncate()
                errors = await run_docker(
                    self._storage.engine, "the dump command", *argv, stdout=dump.fileno(), env=env
                )
        dump.seek(0)
        return errors

    async def forget(self) -> VolumeReport:
        """Check the repository if that is due, and apply the retention policy unless it is damaged."""
        try:
            unchecked = await self._check_part() if self._step.check_number else ""
            deleted = await retention.delete_expired(self.repository, self._step)
            damaged = await self._review_damaged()
        except VolumeError as error:
            kind = RepositoryDamaged if isinstance(error, RepositoryDamaged) else VolumeError
            raise kind(f"the backup was stored, but old ones were not deleted: {error}") from None
        if unchecked:
            raise VolumeError(f"the backup was stored, but the repository was not checked: {unchecked}")
        return VolumeReport(
            id=self._step.id, check_number=self._step.check_number, deleted=deleted, damaged_backups=damaged
        )

    async def _review_damaged(self) -> tuple[str, ...] | None:
        """Return the damaged backups that still exist. Once there are none, complete the repair."""
        step, remaining = self._step, None
        if step.damaged_backups:
            listed = {one.id[:8] for one in await self.repository.list_snapshots(kind="")}
            remaining = tuple(
                i for i in step.damaged_backups if i in listed or i in self.repository.unreadable
            )
        is_repaired = step.action == "forget" or not step.after_damage  # the state is backed up meanwhile
        if is_repaired and not remaining and (step.damaged_backups or step.after_damage):
            await repair.remove_remains(self.repository)
        return remaining

    async def _check_part(self) -> str:
        """Return why the check could not be completed. It leaves half of the timeout to retention."""
        try:
            async with asyncio.timeout(self._policy.timeout / SECOND / 2):
                await self.repository.check(self._step.check_number)
        except RepositoryDamaged:
            raise
        except TimeoutError:
            return f"the check takes more than half of {PREFIX}backup.timeout"
        except VolumeError as error:
            return str(error)
        return ""

    async def fetch(self) -> VolumeReport:
        snapshot = None
        try:
            snapshot = await self.repository.find_snapshot(
                self._step.backup_id or "latest", self._step.get_owner()
            )
            if self._step.backup_id in ("", "latest"):
                backup_choice.check_default(self._step.backup_of or self._step.volume, snapshot.describe())
            return await self._fetch(snapshot)
        except RepositoryDamaged as error:
            raise RepositoryDamaged(f"{error}{await self._name_alternatives(snapshot)}") from None

    async def _name_alternatives(self, damaged: ResticSnapshot | None) -> str:
        try:
            snapshots = await self.repository.list_snapshots()
        except VolumeError:
            return ""
        earlier = [
            backup_choice.describe(one)
            for one in list_earlier(snapshots, damaged)
            if one.id not in self._step.damaged_backups
        ]
        if not earlier:
            return "; there is no earlier backup"
        return f"; choose an earlier backup with --backup: {', '.join(earlier[:ALTERNATIVES])}"

    async def _fetch(self, snapshot: ResticSnapshot) -> VolumeReport:
        backup = snapshot.describe()
        loader = DumpLoader(self._step, self._policy, self._storage, self.repository)
        image = await loader.prepare(snapshot)
        async with self._storage.stage(self._step, empty=True) as target, files.guard_disk(target):
            files.check_space(target, backup.size)
            await loader.fill(snapshot, target, image)
            names = await asyncio.to_thread(host_names.read_names, snapshot.tags, target)
        return VolumeReport(id=self._step.id, backups=(backup,), host_names=names)

    async def verify(self) -> VolumeReport:
        step, repository = self._step, self.repository
        report = await verification.verify(repository, step, self.progress)
        if not step.loads:
            return report
        read = report.backups[0].id
        load = await scratch.load_dump(step, self._policy, self._storage, repository, read, self.progress)
        return replace(report, load=load)
