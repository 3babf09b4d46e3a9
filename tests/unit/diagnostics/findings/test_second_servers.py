"""The doctor reports two database servers on the same files, and no other writers."""

import dataclasses

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.controllers import Controllers
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    ContainerSpec,
    Mount,
    Placement,
    Replicated,
    ServiceMode,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.diagnostics.findings import doctor
from swarm_agent.wiring.control import CONTROL
from tests.lib.model_cluster import ModelCluster

PGDATA = "/var/lib/postgresql/data"


def declare(name, image="postgres:15", *, source="data", target=PGDATA, node="n1", replicas=1, **container):
    mount = Mount(type="volume", source=source, target=target, read_only=container.pop("read_only", None))
    template = TaskTemplate(
        container_spec=ContainerSpec(image=image, mounts=(mount,), **container),
        placement=Placement(constraints=(f"node.hostname=={node}",)),
    )
    mode = ServiceMode(replicated=Replicated(replicas=replicas))
    return ServiceSpec(name=name, task_template=template, mode=mode)


def list_findings(*specs):
    cluster = ModelCluster.of("n1", "n2")
    # As before an upgrade, when the scheduler still started second servers.
    cluster.controllers = Controllers(cluster.store, cluster.id, dataclasses.replace(CONTROL, filters=()))
    for spec in specs:
        cluster.create(spec)
    cluster.settle()
    found = filter(None, doctor.findings(cluster.store, cluster.controllers.usage, None, cluster.now))
    return {one.what for one in found if one.code == "VOLUME_SECOND_SERVER"}


@pytest.mark.parametrize(
    ("specs", "names"),
    [
        ((declare("db"), declare("sql", "pgvector:15")), "db.1 and sql.1"),
        ((declare("db", "own:1"), declare("sql", "own:2")), "db.1 and sql.1"),
        ((declare("db", "redis", target="/data"), declare("kv", "valkey", target="/data")), "db.1 and kv.1"),
        ((declare("db", replicas=3),), "db.1 and db.2 and others"),
    ],
)
def test_second_server_is_reported(specs, names):
    assert list_findings(*specs) == {f'{names} are database servers on the same files of volume "data" on n1'}


@pytest.mark.parametrize(
    "other",
    [
        declare("other", node="n2"),
        declare("other", replicas=0),
        declare("other", read_only=True),
        declare("other", args=("archive.sh",)),
        declare("other", "wal-archiver:1"),
        declare("other", env=(f"PGDATA={PGDATA}/second",)),
        declare("other", source="own", env=(f"PGDATA={PGDATA}/{{{{.Task.Slot}}}}",), replicas=2),
        declare("other", "redis", command=("sh", "-c", "redis-server --dir $D"), target="/data", replicas=2),
        declare("other", source="data_{{.Task.Slot}}", replicas=2),
    ],
)
def test_other_user_is_not_reported(other):
    assert list_findings(declare("db"), other) == set()


def test_server_of_another_stack_is_not_named():
    specs = (replace(declare(f"{stack}_db"), labels={STACK_LABEL: stack}) for stack in ("shop", "blog"))
    assert {text.partition(" are ")[0] for text in list_findings(*specs)} == {
        "shop_db.1 and a task of another stack",
        "blog_db.1 and a task of another stack",
    }
