"""Fills a directory from a backup. A dump is loaded in a container of the service's image."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec, Limits
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.methods import recipes
from swarm_agent.data.backups.node.dumps.docker_cli import remove_container, run_docker
from swarm_agent.data.backups.node.live import databases
from swarm_agent.data.backups.node.postgres.placement import pad_archive, place_database
from swarm_agent.data.backups.repository.restic import DUMP, ResticRepository, ResticSnapshot
from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage

RESTORE_MOUNT = "/volume"
OPTIONS_TIMEOUT_S = 30.0
_FILE_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETGID", "SETUID")


def format_bind(source: Path, target: str) -> str:
    """Return an option of ``docker run``. Its value is a line of CSV, and a service has chosen the paths."""
    fields = ("type=bind", f"source={source}", f"target={target}")
    quoted = ('"' + one.replace('"', '""') + '"' if set(one) & set(',"\r\n') else one for one in fields)
    return "--mount=" + ",".join(quoted)


def format_limits(limits: Limits) -> list[str]:
    """Return options of ``docker run``."""
    memory, cpus = limits.memory_bytes, limits.nano_cpus and f"{limits.nano_cpus / 1e9:.9f}"
    values = {"memory": memory, "memory-swap": memory, "pids-limit": limits.pids, "cpus": cpus}
    return [f"--{name}={value}" for name, value in values.items() if value]


def format_restrictions(spec: ContainerSpec) -> list[str]:
    """Return options of ``docker run``. The capabilities that restore the owners of files stay."""
    return [
        *(
            ["--security-opt=no-new-privileges"]
            if spec.privileges and spec.privileges.no_new_privileges
            else ()
        ),
        *(f"--cap-drop={name}" for name in spec.capability_drop or ()),
        *(f"--cap-add={name}" for name in _FILE_CAPABILITIES if spec.capability_drop),
    ]


def _is_dump(snapshot: ResticSnapshot) -> bool:
    return snapshot.tags.get("consistency") == "dump"


class DumpLoader:
    def __init__(
        self, step: VolumeStep, policy: BackupPolicy, storage: VolumeStorage, repository: ResticRepository
    ) -> None:
        self._step, self._policy, self._storage, self._repository = step, policy, storage, repository

    @property
    def _container(self) -> str:
        return f"swarm-agent-restore-{self._step.volume}"

    async def prepare(self, snapshot: ResticSnapshot) -> str:
        """Return the name of the loader's image on this node; "" for a backup of files."""
        if not _is_dump(snapshot):
            return ""
        backup, has_recipe = snapshot.describe(), "recipe" in snapshot.tags
        if not (has_recipe or self._policy.restore_command) or not self._step.image:
            label = f"give the volume's service the label {PREFIX}backup.restore-command"
            remedy = "deploy the volume's service with 0 replicas" if has_recipe else label
            raise VolumeError(
                f"backup {backup.id} is a dump: {remedy}, or read it with: "
                f"restic -r {shlex.quote(self._repository.location)} dump {backup.id} {DUMP}"
            )
        await remove_container(self._storage.engine, self._container)  # it survives a killed agent
        try:
            return await self._storage.images.ensure(self._step.image, self._step.logins)
        except SwarmError as error:
            raise VolumeError(
                f"backup {backup.id} is a dump, and its restore-command needs the service's image ({error}): "
                "deploy the service with an image that is available, then restore again"
            ) from None

    async def fill(self, snapshot: ResticSnapshot, target: Path, image: str) -> None:
        """Turn an empty directory into the volume that the service would start on."""
        if "recipe" in snapshot.tags:
            await self._restore_database(snapshot, target, image)
        elif _is_dump(snapshot):
            await self._load_dump(snapshot, target, image, self._policy.restore_command)
        else:
            await self._repository.restore(snapshot.id, target)
        if self._step.writer is not None:
            engine, images, is_dump = self._storage.engine, self._storage.images, _is_dump(snapshot)
            await place_database(self._step, target, engine, images, is_dump=is_dump, tags=snapshot.tags)

    async def _read_config(self, image: str) -> servers.ImageConfig:
        return (await self._storage.engine.call("GET", f"/images/{image}/json")).get("Config") or {}

    async def _restore_database(self, snapshot: ResticSnapshot, target: Path, image: str) -> None:
        """Restore the volume's other files, and load the dump with the recipe that made it."""
        recipe, place = databases.read_tags(snapshot.tags)
        config = await self._read_config(image)
        databases.check_place(self._step, config, place, snapshot.tags)
        options = await self._list_server_options(config) if recipe.takes_options else []
        await self._download_files(snapshot, target)
        loaded = Path(tempfile.mkdtemp(dir=databases.open_place(target, place)))
        await self._load_dump(snapshot, loaded, image, recipes.build_command(recipe.load, *options))
        await defer_cancellation(asyncio.to_thread(databases.merge, loaded, recipe))

    async def _download_files(self, snapshot: ResticSnapshot, target: Path) -> None:
        await self._repository.restore(snapshot.id, target, has_dump=True)

    async def _download_dump(self, snapshot: ResticSnapshot, dump: int) -> None:
        async with files.guard_disk(self._storage.folder):
            await self._repository.read_dump(snapshot.id, dump)

    async def _list_server_options(self, image: servers.ImageConfig) -> list[str]:
        """Return the service's present options, for a dump that has not recorded those of its server."""
        words: list[str] = []
        if self._step.container:  # it may be on another node, or have stopped
            argv = ("exec", self._step.container, *recipes.build_command(recipes.PRINT_OPTIONS))
            with tempfile.TemporaryFile(dir=self._storage.folder, buffering=0) as output:
                with contextlib.suppress(VolumeError, TimeoutError):
                    async with asyncio.timeout(OPTIONS_TIMEOUT_S):
                        await run_docker(self._storage.engine, "the server", *argv, stdout=output.fileno())
                words += os.pread(output.fileno(), 1 << 16, 0).decode(errors="replace").split()
        if self._step.writer is not None:
            settings = servers.combine_settings(self._step.writer, image)
            words += (*settings.entrypoint, *settings.arguments)
        return recipes.select_options(words)

    async def _load_dump(
        self, snapshot: ResticSnapshot, target: Path, image: str, command: Sequence[str]
    ) -> None:
        uid, gid, mode = snapshot.tags.get("root", "0:0:755").split(":")
        os.chown(target, int(uid), int(gid))
        await asyncio.to_thread(target.chmod, int(mode, 8))
        argv = self._build_arguments(target, f"{uid}:{gid}", image, command)
        with tempfile.TemporaryFile(dir=self._storage.folder, buffering=0) as dump:
            await self._download_dump(snapshot, dump.fileno())
            if "recipe" not in snapshot.tags:
                pad_archive(dump.fileno())
            dump.seek(0)
            try:
                await self._run("the restore command", argv, dump.fileno(), subprocess.DEVNULL)
            finally:
                await defer_cancellation(remove_container(self._storage.engine, self._container))
        if files.is_empty(target):
            raise VolumeError(f"the restore command wrote nothing to {RESTORE_MOUNT}")

    def _build_arguments(
        self, folder: Path, user: str, image: str, command: Sequence[str], mounts: Sequence[str] = ()
    ) -> list[str]:
        """Return the arguments of ``docker run`` for a command that works in ``folder``."""
        program, *arguments = command
        return [
            *("--interactive", "--pull=never", "--network=none", "--no-healthcheck", "--log-driver=none"),
            *("--security-opt=label=disable", f"--name={self._container}", f"--user={user}", *mounts),
            *(format_bind(folder, RESTORE_MOUNT), f"--workdir={RESTORE_MOUNT}", f"--entrypoint={program}"),
            *(image, *arguments),
        ]

    async def _run(self, what: str, argv: Sequence[str], stdin: int, stdout: int) -> None:
        limits = format_limits(self._step.limits or Limits())
        limits += format_restrictions(self._step.writer or ContainerSpec())
        await run_docker(self._storage.engine, what, "run", *limits, *argv, stdin=stdin, stdout=stdout)
