"""A stored service keeps the mounts that 0.12 filled into its spec, and no other service gets any."""

import pytest

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.labels.options import DEFAULTS
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.stacks.compose.filled_mounts import keep_mounts

EPHEMERAL = "swarm-agent.ephemeral-volumes"
KEPT = {"Type": "volume", "Source": "shop_web_var-www-html-a1ad5a_{{.Task.Slot}}", "Target": "/var/www/html"}
HTML = ("/var/www/html",)


def build(labels=(), mounts=(), image="a", **fields):
    template = {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}}
    labels = {DEFAULTS: "recommended", **dict(labels)}
    return normalise({"Name": "shop_web", "Labels": labels, "TaskTemplate": template, **fields}, ServiceSpec)


def test_new_service_is_stored_as_it_was_stated():
    spec = build(mounts=[{"Type": "volume", "Target": "/own"}])
    assert keep_mounts(spec, None) == keep_mounts(spec, spec) == spec


def test_unchanged_file_gives_the_stored_spec():
    stored = build(mounts=[KEPT])
    assert keep_mounts(build(), stored) == keep_mounts(stored, stored) == stored


@pytest.mark.parametrize(
    ("spec", "kept"),
    [
        (build(image="b"), HTML),
        (build({DEFAULTS: "docker"}), HTML),
        (build(mounts=[{"Type": "volume", "Target": "/var/www/html/"}]), HTML),
        (build({EPHEMERAL: "/var/www/html"}), ()),
        (build({EPHEMERAL: "all"}, [KEPT]), ()),
        (build(mounts=[{**KEPT, "Source": "html"}]), ()),
        (build(Mode={"Global": {}}), ()),
    ],
)
def test_kept_volume_stays_while_its_path_has_data(spec, kept):
    written = keep_mounts(spec, build(mounts=[KEPT]))
    assert tuple(kept_volumes.list_kept(written.name, written.task_template)) == kept
