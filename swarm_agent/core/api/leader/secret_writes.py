"""Writes secrets and configs, and the versions of their contents."""

from __future__ import annotations

from typing import Any

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import must_be_free, set_result, write_spec, write_until
from swarm_agent.core.api.resolve import content_of, resolve, resolve_as_docker
from swarm_agent.core.control.changes import SecretRemoval
from swarm_agent.core.control.references import references, versions
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import AlreadyExists, InvalidSpec, OutOfSequence
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.spec import contents, defaults, templates
from swarm_agent.core.objects.stored.records import Config, Content, Secret
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.store.policies import describe_outsider
from swarm_agent.core.store.uniqueness import name_is_taken

Create = commands.CreateSecret | commands.CreateConfig
Update = commands.UpdateSecretLabels | commands.UpdateConfigLabels
Remove = commands.RemoveSecret | commands.RemoveConfig
AddVersion = commands.AddSecretVersion | commands.AddConfigVersion


class SecretWrites:
    """The writes for one kind; ``kind`` is Secret or Config."""

    def __init__(self, kind: type[Secret | Config]) -> None:
        self._kind: type[Any] = kind
        self._word = kind.__name__.lower()

    async def create(self, backend: Leader, command: Create) -> Response:
        spec = command.spec
        data = contents.spec(self._word, spec)
        id_ = command.id or backend.new_id()
        owner = self._kind(id=id_, spec=msgspec.structs.replace(spec, data=None))

        def decide() -> list[Put | Delete]:
            must_be_free(backend.store, id_)
            if name_is_taken(backend.store.tables[self._kind], spec.name or ""):
                raise AlreadyExists(f"{self._word} {spec.name} already exists")
            return [Put(owner, 0), Put(version_of(id_, 1, data), 0)]

        set_result(backend, response := json_response({"ID": id_}, 201))
        await write_until(backend, f"{self._word}/{id_}", decide)
        return response

    async def update(self, backend: Leader, command: Update) -> Response:
        """Change the labels; nothing else can be changed."""
        owner: Any = resolve_as_docker(backend.store, self._kind, command.owner)
        spec, version = command.spec, command.version
        same = msgspec.structs.replace(spec, data=None, labels=owner.spec.labels) == owner.spec
        if not same or (spec.data and contents.decoded(spec.data) != content_of(backend.store, owner)):
            raise InvalidSpec("only updates to Labels are allowed")

        def change(now: Any) -> list[Put | Delete]:
            if not now.spec_version and version != now.version:  # an old row without a ``spec_version``
                raise OutOfSequence
            labelled = msgspec.structs.replace(now.spec, labels=spec.labels)
            changed = msgspec.structs.replace(now, spec=labelled)
            backend.admission.check(backend.store, changed)
            return [Put(changed, now.version)]

        set_result(backend, Response())
        await write_spec(backend, self._kind, owner.id, version, f"{self._word}/{owner.id}", change)
        return Response()

    async def remove(self, backend: Leader, command: Remove) -> Response:
        """Remove it with all versions of its content."""
        id_ = resolve_as_docker(backend.store, self._kind, command.owner).id

        set_result(backend, Response(204))
        await write_until(
            backend,
            f"{self._word}/{id_}",
            lambda: removal(backend, backend.store, resolve_as_docker(backend.store, self._kind, id_)),
        )
        return Response(204)

    async def add_version(self, backend: Leader, command: AddVersion) -> Response:
        contents.content(self._word, command.data)
        id_ = resolve(backend.store, self._kind, command.owner).id
        number = 0

        def decide() -> list[Put | Delete]:
            nonlocal number
            owner = resolve(backend.store, self._kind, id_)
            templates.check_driver(owner.spec.templating, command.data)
            number = owner.number + 1
            content = version_of(id_, number, command.data)
            backend.admission.check(backend.store, content)
            changed = msgspec.structs.replace(owner, number=number)
            return [Put(changed, owner.version), Put(content, 0)]

        set_result(backend, lambda: json_response({"Number": number}, 201))
        await write_until(backend, f"{self._word}/{id_}", decide)
        warnings = backend.admission.list_warnings(backend.store, version_of(id_, number, command.data))
        return json_response({"Number": number, **({"Warnings": warnings} if warnings else {})}, 201)


def removal(backend: Leader, view: View, owner: Secret | Config) -> list[Put | Delete]:
    """The writes that remove a secret or config. Raises InvalidSpec if a service uses it."""
    with backend.admission.check_around(view, SecretRemoval(owner)):
        if users := _users(backend, view, owner):
            word = "service" if len(users) == 1 else "services"
            kind = type(owner).__name__.lower()
            raise InvalidSpec(
                f"{kind} '{owner.spec.name}' is in use by the following {word}: {', '.join(users)}"
            ).with_cause(Cause.IN_USE)
    rows = (owner, *versions(view, owner.id))
    return [Delete(type(row).__name__.lower(), row.id, row.version) for row in rows]


def version_of(owner: str, number: int, data: bytes) -> Content:
    return Content(id=f"{owner}.{number}", owner=owner, number=number, data=data)


def _users(backend: Leader, view: View, owner: Secret | Config) -> list[str]:
    """Names of the services that reference it."""
    return sorted(
        describe_outsider(view, owner.spec.labels, s) or s.spec.name or s.id
        for s in view.services.all()
        if any(
            r.owner == owner.id
            for one in (s, as_run(s))
            for r in references(defaults.container(one.spec.task_template))
        )
        or any(uses(view, s, owner) for uses in backend.admission.secret_uses)
    )
