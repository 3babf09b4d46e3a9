"""The secrets and configs of a node's tasks: the contents that managers sent, and the files written from them for each task."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from swarm_agent.core.agent.tasks.extensions import TaskFiles, TaskHook
from swarm_agent.core.agent.tasks.tmpfs_files import File, Files
from swarm_agent.core.objects.errors import NotFound
from swarm_agent.core.objects.gotemplate import Fields, TemplateError
from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.spec import defaults, templates
from swarm_agent.core.objects.spec.contents import Target, content_ids, targets
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node, Revision, Task
from swarm_agent.core.rpc.messages import Piece


class FileMount(msgspec.Struct, frozen=True):
    """A file of the host that is mounted read-only into a container."""

    source: str
    target: str


class ContentStore:
    """The contents this node has received. ``node`` is its own record, for templates."""

    def __init__(self, node_id: str, files: Files, hooks: Iterable[TaskHook]) -> None:
        self._hooks = hooks
        self.files = files
        self._pieces: dict[str, Piece] = {}
        self.node = Node(id=node_id, spec=NodeSpec())

    @property
    def node_name(self) -> str:
        """This node's name in messages: its hostname, or its id if that is unknown."""
        return self.node.description.hostname or self.node.id

    def take(self, pieces: Iterable[Piece]) -> None:
        self._pieces.update({piece.id: piece for piece in pieces})

    def keep(self, revisions: Iterable[Revision]) -> None:
        """Drop contents that none of these revisions needs."""
        if not self._pieces:
            return
        needed = {id_ for revision in revisions if revision.contents for id_ in content_ids(revision)}
        for id_ in self._pieces.keys() - needed:
            del self._pieces[id_]

    def held(self) -> list[str]:
        return sorted(self._pieces)

    # --- for one task ------------------------------------------------------------------------------------------------
    def expanded(self, task: Task, revision: Revision) -> Revision:
        """The revision with the templates in its container spec expanded. Raises TemplateError."""
        ctr = defaults.container(revision.template)
        if not templates.has_template(ctr):
            return revision
        template = msgspec.structs.replace(
            revision.template, container_spec=templates.expanded(ctr, templates.context(task, self.node))
        )
        return msgspec.structs.replace(revision, template=template)

    async def provide(self, task: Task, revision: Revision) -> tuple[FileMount, ...]:
        """Write the task's files, or restore them if they were lost. ``revision`` must be expanded.

        Raises:
            NotFound: a version of a secret or config was removed while it was in use.
            TemplateError: a template in a secret or config is invalid.
            InvalidSpec: an archive of project files is invalid.
            FilesError: the directory for the files cannot be used.
        """
        return await self._write(task, (await self._gather(task, revision)).mounted)

    def build_variables(self, task: Task, revision: Revision) -> list[str]:
        """Return the task's variables from secrets, as ``NAME=VALUE``. ``revision`` must be expanded."""
        if not revision.secret_env:
            return []
        data = {t.name: data for t, data in self._read(task, revision) if t.kind == "secret"}
        return [secret_env.build_variable(name, secret, data[secret]) for name, secret in revision.secret_env]

    async def _write(self, task: Task, files: dict[str, File]) -> tuple[FileMount, ...]:
        paths = await self.files.write(task.id, tuple(files.values())) if files else ()
        return tuple(FileMount(path, target) for path, target in zip(paths, files, strict=True))

    def _read(self, task: Task, revision: Revision) -> list[tuple[Target, bytes]]:
        wanted = list(targets(defaults.container(revision.template)))
        ids = content_ids(revision)
        pieces = [self._piece(t, ids[i] if i < len(ids) else "") for i, t in enumerate(wanted)]
        dot = templates.context(task, self.node)
        pairs = zip(wanted, pieces, strict=True)
        return [(t, self._data(t, piece, dot, wanted, pieces, revision)) for t, piece in pairs]

    async def _gather(self, task: Task, revision: Revision) -> TaskFiles:
        files = {
            t.path: File(f"{t.kind}-{i}", data, t.uid, t.gid, t.mode)
            for i, (t, data) in enumerate(self._read(task, revision))
        }
        arranged = TaskFiles(files)
        for hook in self._hooks:
            arranged = await hook.arrange_files(task, revision, arranged)
        return arranged

    async def prepare_start(
        self, task: Task, revision: Revision, container: str, *, is_rollback: bool
    ) -> None:
        """Restore the mounted files of a created container, and install the others."""
        files = await self._gather(task, revision)
        await self._write(task, files.mounted)
        for install in files.installers:
            await install(container, is_rollback=is_rollback)

    async def wipe(self, task_id: str) -> None:
        await self.files.wipe(task_id)

    async def tasks(self) -> list[str]:
        """Ids of the tasks that have files on this node."""
        return await self.files.tasks()

    def _piece(self, target: Target, id_: str) -> Piece:
        piece = self._pieces.get(id_)
        if piece is None:
            number = id_.rpartition(".")[2] or "?"
            raise NotFound(
                f"version {number} of {target.kind} {target.name} was removed, although a task needs it"
            )
        return piece

    def _data(
        self,
        target: Target,
        piece: Piece,
        dot: Fields,
        wanted: list[Target],
        pieces: list[Piece],
        revision: Revision,
    ) -> bytes:
        if not piece.templated:
            return piece.data
        files = {(t.kind, t.given): p.data for t, p in zip(wanted, pieces, strict=True)}
        secrets = {t.name: p.data for t, p in zip(wanted, pieces, strict=True) if t.kind == "secret"}
        env = (
            *(defaults.container(revision.template).env or ()),
            *(secret_env.build_variable(name, one, secrets[one]) for name, one in revision.secret_env),
        )
        try:
            return templates.file_expanded(
                piece.data,
                dot,
                env,
                lambda name: files.get(("secret", name)),
                lambda name: files.get(("config", name)),
            )
        except TemplateError as err:
            raise TemplateError(f"{target.kind} {target.name}: {err}") from err
