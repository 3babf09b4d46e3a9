"""Which versions of secrets and configs a service's tasks use.

The service's labels decide how a reference follows its owner (the secret or config): it keeps its version (``pin``), follows new ones (``track``), or
uses the version with a given number. After a rollback, the version that was rolled back is not picked up again automatically:
``Service.tracked`` holds the newest version already handled.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.errors import Conflict, InvalidSpec
from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.remedies import add_advice
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.spec.specs import ContainerSpec, ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import Config, Content, Revision, Secret, Service
from swarm_agent.core.store import View

KEPT_VERSIONS = 10  # the latest ones of each owner; older ones are kept only while in use


class Reference(NamedTuple):
    kind: str  # secret, config
    owner: str  # id
    name: str


class ResolvedReferences(NamedTuple):
    contents: tuple[ContentRef, ...]  # in the order of the references, secrets first
    tracked: tuple[ContentRef, ...]  # the new value of ``Service.tracked``


def references(ctr: ContainerSpec) -> Iterator[Reference]:
    """The references of a container spec: secrets, then configs, in order."""
    for secret in ctr.secrets or ():
        yield Reference("secret", secret.secret_id or "", secret.secret_name or "")
    for config in ctr.configs or ():
        yield Reference("config", config.config_id or "", config.config_name or "")


def owner_of(view: View, kind: str, id_: str) -> Secret | Config | None:
    return view.secrets.get(id_) if kind == "secret" else view.configs.get(id_)


def resolve_contents(
    view: View, spec: ServiceSpec, service: Service | None = None, chosen: Mapping[str, int] | None = None
) -> ResolvedReferences:
    """Choose the versions for a new revision of ``service`` (None for a new service).

    ``chosen``: versions that a rollback restores, by the owner's id.

    Raises:
        InvalidSpec: no secret or config has this id and name, or a requested version does not exist.
    """
    wanted = options(spec.labels)
    refs = list(references(defaults.container(spec.task_template)))
    for kind in ("secret", "config"):
        _must_exist(view, kind, [r for r in refs if r.kind == kind])
    revision = view.revisions.get(service.revision_id) if service is not None else None
    present = {c.owner: c.number for c in revision.contents} if revision is not None else {}
    dealt = {c.owner: c.number for c in service.tracked} if service is not None else {}
    contents, tracked = [], []
    for ref in refs:
        owner = owner_of(view, ref.kind, ref.owner)
        assert owner is not None
        how = wanted.version_of(ref.kind, ref.name)
        number = present.get(ref.owner, owner.number)
        if how == "track":
            if dealt.get(ref.owner) != owner.number:
                number = owner.number
            tracked.append(ContentRef(owner=ref.owner, number=owner.number))
        elif how != "pin":
            number = int(how)
        number = (chosen or {}).get(ref.owner, number)
        if view.contents.get(f"{ref.owner}.{number}") is None:
            kept = ", ".join(str(c.number) for c in versions(view, ref.owner))
            raise InvalidSpec(
                f"{ref.kind} {ref.name} has no version {number}; existing versions: {kept or 'none'}",
                f"Labels['swarm-agent.{ref.kind}.{ref.name}']",
            )
        contents.append(ContentRef(owner=ref.owner, number=number))
    return ResolvedReferences(tuple(contents), tuple(tracked))


def _must_exist(view: View, kind: str, refs: list[Reference]) -> None:
    missing = []
    for ref in refs:
        owner = owner_of(view, kind, ref.owner)
        if owner is None or owner.spec.name != ref.name:
            missing.append(ref.name)
    if missing:
        word = kind if len(missing) == 1 else f"{kind}s"
        conflicts = (Conflict("missing", kind, name) for name in missing)
        advice = f"create {'them' if missing[1:] else 'it'} first, or correct the name"
        raise InvalidSpec(add_advice(f"{word} not found: {', '.join(missing)}", advice)).with_conflicts(
            *conflicts
        )


def must_be_kept(view: View, revision: Revision) -> None:
    """Check that all secrets, configs and networks of a revision still exist, before a rollback to it.

    Raises:
        InvalidSpec: one was removed, or its version no longer exists.
    """
    refs = list(references(defaults.container(revision.template)))
    for kind in ("secret", "config"):
        _must_exist(view, kind, [r for r in refs if r.kind == kind])
    for network_id in revision.networks:
        if view.networks.get(network_id) is None:
            raise InvalidSpec(f"network {network_id} not found")
    numbers = [c.number for c in revision.contents]
    for i, ref in enumerate(refs):
        number = numbers[i] if i < len(numbers) else 0
        if view.contents.get(f"{ref.owner}.{number}") is None:
            raise InvalidSpec(f"version {number} of {ref.kind} {ref.name} no longer exists")


def check_variables(view: View, revision: Revision) -> None:
    """Raise InvalidSpec if a version that the revision has chosen cannot be the value of its variable."""
    refs = references(defaults.container(revision.template))
    ids = {r.name: id_ for r, id_ in zip(refs, content_ids(revision), strict=True) if r.kind == "secret"}
    for variable, name in revision.secret_env:
        if content := view.contents.get(ids.get(name, "")):
            secret_env.build_variable(variable, name, content.data)


def check_new_version(view: View, version: Content) -> None:
    """Raise InvalidSpec if a service would track the version into a variable that cannot have it."""
    secret = view.secrets.get(version.owner)
    for service in view.services.all() if secret else ():
        for variable, name in secret_env.resolve_variables(service.spec):
            is_tracked = options(service.spec.labels).version_of("secret", name) == "track"
            if is_tracked and secret and name == secret.spec.name:
                secret_env.build_variable(variable, name, version.data)


def dealt_with(view: View, spec: ServiceSpec) -> tuple[ContentRef, ...]:
    """``Service.tracked`` after a rollback: only versions newer than the current ones cause another update."""
    wanted = options(spec.labels)
    out = []
    for ref in references(defaults.container(spec.task_template)):
        owner = owner_of(view, ref.kind, ref.owner)
        if owner is not None and wanted.version_of(ref.kind, ref.name) == "track":
            out.append(ContentRef(owner=ref.owner, number=owner.number))
    return tuple(out)


def versions(view: View, owner_id: str) -> list[Content]:
    """All stored versions, oldest first."""
    return sorted(view.contents.by("owner", owner_id), key=lambda c: c.number)


def pinned(view: View, owner_id: str) -> dict[int, list[Revision]]:
    """For each version in use, by number, the revisions that use it."""
    out: dict[int, list[Revision]] = {}
    for revision in view.revisions.all():
        for ref in revision.contents:
            if ref.owner == owner_id:
                out.setdefault(ref.number, []).append(revision)
    return out
