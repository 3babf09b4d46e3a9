"""Decides whether a change of a service is a mere release. Pure.

Rules, in order:

1. Only the fields that ``_without_release`` erases may differ, in the spec and in the revision. So a new
   field is refused by default, and a rollback is judged like any other change.
2. Each image stays in its repository.
3. Secrets and configs keep their versions, unless the service tracks them.
4. A service with access to its host keeps its images, and these need digests, because a new task would pull
   whatever a tag names by then. An admin can waive this rule.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarm_agent.access.policy.references import is_like_an_id
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.registries import repository
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.diff import changed_paths, service_diff
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL, Placement, ServiceMode, ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import Revision

_IMAGE = "TaskTemplate.ContainerSpec.Image"
_STEP_LABEL = f"{PREFIX}pre-start.image"
_DECLARED_LABEL = "swarm-agent-declared"  # the options that Ansible tasks have stated; the agent ignores it
_FREE_LABELS = (_STEP_LABEL, IMAGE_LABEL, _DECLARED_LABEL)
_NEEDS_ADMIN = "only an admin can change it"


def list_spec_violations(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Apply rules 1 and 2. Each violation names a field, but none of its values except an image."""
    paths = [change.path for change in service_diff(_without_release(old), _without_release(new))]
    before, after = _list_exact_fields(old), _list_exact_fields(new)
    paths += [path for path in before if before[path] != after[path] and path not in paths]
    return [*(f"{path}: {_NEEDS_ADMIN}" for path in paths), *_list_moved_images(old, new)]


def list_revision_violations(old: Revision, new: Revision, tracked: Sequence[ContentRef]) -> list[str]:
    """Apply rules 1 to 3 to what the tasks run, which after a rollback is not all in the spec.

    ``tracked``: the current versions of the secrets and configs that the service tracks.
    """
    reasons = list_spec_violations(to_spec(old), to_spec(new))
    if not reasons and set(new.contents).difference(old.contents, tracked):
        reasons.append(f"the version of a secret or config: {_NEEDS_ADMIN}")
    paths = changed_paths(_without_spec(old), _without_spec(new))
    return reasons + [f"the revision's setting {path}: {_NEEDS_ADMIN}" for path in paths]


def find_new_code(old: ServiceSpec, new: ServiceSpec) -> str:
    """Return how the change could run another image than the service has, for rule 4; "" if it cannot."""
    before = _list_images(old)
    for path, image in _list_images(new).items():
        if image != before[path]:
            return f"{path}: a new image"
        if image and "@" not in image:
            return f"{path}: it has no digest, so a new task may pull another image, which"
    return ""


def list_repositories(spec: ServiceSpec) -> set[str]:
    """Return the repositories from which a release of the service may take images."""
    return {repository(image) for image in _list_images(spec).values()} - {""}


def _list_images(spec: ServiceSpec) -> dict[str, str]:
    step = spec.labels.get(_STEP_LABEL, "").strip()
    return {_IMAGE: defaults.get_image(spec), f"Labels.{_STEP_LABEL}": step}


def _list_moved_images(old: ServiceSpec, new: ServiceSpec) -> Iterator[str]:
    before, after = (
        {**_list_images(one), f"Labels.{IMAGE_LABEL}": one.labels.get(IMAGE_LABEL, "")} for one in (old, new)
    )
    for path, image in after.items():
        if image == before[path]:
            continue
        if not (image and before[path]):
            yield f"{path}: only an admin can add or remove it"
        elif is_like_an_id(image):
            yield f"{path}: name the image by its repository and tag, not by an id"
        elif repository(image) != (present := repository(before[path])):
            yield f"{path}: only an admin can choose another repository than {present}"


def _without_release(spec: ServiceSpec) -> ServiceSpec:
    """Erase what a release may change. Docker's CLI sets the platforms to those of the new image."""
    template = replace(
        spec.task_template,
        container_spec=replace(defaults.container(spec.task_template), image=None),
        placement=replace(spec.task_template.placement or Placement(), platforms=None),
        force_update=0,
    )
    labels = {key: value for key, value in spec.labels.items() if key not in _FREE_LABELS}
    return replace(spec, labels=labels, task_template=template, mode=ServiceMode())


def _list_exact_fields(spec: ServiceSpec) -> dict[str, object]:
    """Return what ``service_diff`` does not compare."""
    return {"Mode": defaults.mode(spec), "TaskTemplate.Runtime": spec.task_template.runtime or "container"}


def to_spec(revision: Revision) -> ServiceSpec:
    """Return a spec with the revision's template, ports and images."""
    labels = {_STEP_LABEL: revision.pre_start.image} if revision.pre_start else {}
    return ServiceSpec(labels=labels, task_template=revision.template, endpoint_spec=revision.endpoint)


def _without_spec(revision: Revision) -> Revision:
    """Erase what the other checks cover, and what only identifies the revision."""
    blank = Revision(id="", service_id="", template=ServiceSpec().task_template)
    erased = (
        *("id", "version", "created_at", "updated_at", "number", "has_run", "data"),
        *("template", "endpoint", "networks", "contents"),
    )
    step = revision.pre_start and replace(revision.pre_start, image="")
    return replace(revision, pre_start=step, **{name: getattr(blank, name) for name in erased})
