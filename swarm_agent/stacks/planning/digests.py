"""Decides whether a deployment keeps the digest of a service's tag. The first rule that applies decides:

1. A new service or a changed ``image:`` is resolved, and so is every tag with ``always``.
2. With ``changed``, the digest is kept.
3. With ``default``, a recognized database server keeps the digest of a registry's image, unless it has
   ``pull_policy: always``. Uploading an image to the swarm is a request to use it.

Official images are rebuilt under the same tag, so without rule 3 a release could restart the database.
"""

from __future__ import annotations

from swarm_agent.core.objects.databases.server_data import may_be_server
from swarm_agent.core.objects.images import complete_image, is_uploaded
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
    return not is_pulled and may_be_server(defaults.container(spec.task_template))


def _has_same_tag(spec: ServiceSpec, stored: ServiceSpec) -> bool:
    """Compare with the last file's image, and with the running one, which somebody may have updated."""
    earlier = stored.labels.get(IMAGE_LABEL, ""), get_image(stored).partition("@")[0]
    return all(complete_image(name) == complete_image(get_image(spec)) for name in earlier)
