"""Decides whether a deployment keeps the digest of a service's tag. The first rule that applies decides:

1. A new service or a changed ``image:`` is resolved, and so is every tag with ``always``.
2. With ``changed``, the digest is kept.
3. With ``default``, a service with data and the recommended defaults keeps the digest of a registry's image,
   unless it has ``pull_policy: always``. Uploading an image to the swarm is a request to use it.
"""

from __future__ import annotations

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.images import complete_image, is_uploaded
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import IMAGE_LABEL, ServiceSpec

MODES = ("always", "changed", "default")


def keeps_digest(spec: ServiceSpec, stored: ServiceSpec | None, mode: str, pull_policy: str | None) -> bool:
    if stored is None or mode == "always" or not _has_same_tag(spec, stored):
        return False
    if mode == "changed":
        return True
    is_pulled = pull_policy == "always" or is_uploaded(get_image(spec))
    has_data = _has_data(spec) or bool(kept_volumes.list_kept(stored.name, stored.task_template))
    return is_recommended(spec) and has_data and not is_pulled


def _has_same_tag(spec: ServiceSpec, stored: ServiceSpec) -> bool:
    """Compare with the last file's image, and with the running one, which somebody may have updated."""
    earlier = stored.labels.get(IMAGE_LABEL, ""), get_image(stored).partition("@")[0]
    return all(complete_image(name) == complete_image(get_image(spec)) for name in earlier)


def _has_data(spec: ServiceSpec) -> bool:
    mounts = defaults.container(spec.task_template).mounts or ()
    return any(not mount.read_only and mount.type != "tmpfs" for mount in mounts)
