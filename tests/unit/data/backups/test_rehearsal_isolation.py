"""An isolated rehearsal runs no task that could reach production."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import TaskTemplate
from swarm_agent.core.store.rehearsal import ISOLATED
from swarm_agent.data.backups.restore.isolation import find_obstacle, isolate


def mount(**options):
    config = {"DriverConfig": {"Name": "local", "Options": options}}
    mounts = [{"Type": "volume", "Source": "a", "Target": "/data", "VolumeOptions": config}]
    return {"ContainerSpec": {"Image": "app", "Mounts": mounts}}


def revise(world, template, **fields):
    revision = world.store.revisions.get(world.declare("app").revision_id)
    return world.edit(revision, template=normalise(template, TaskTemplate), **fields)


@pytest.mark.parametrize(
    ("template", "fields", "is_refused"),
    [
        ({}, {"privileged": True}, False),
        ({}, {"host_pid": True}, False),
        ({}, {"privileged": True, "host_pid": True}, True),
        ({"Networks": [{"Target": "host"}]}, {}, True),
        ({"Networks": [{"Target": "none"}]}, {}, False),
        (mount(), {}, False),
        (mount(type="tmpfs", device="tmpfs"), {}, False),
        (mount(type="nfs", o="addr=192.0.2.20", device=":/a"), {}, True),
    ],
)
def test_task_with_a_way_out_is_refused_only_in_a_rehearsal(world, template, fields, is_refused):
    revision = revise(world, template, **fields)
    assert not find_obstacle(world.store, revision.id)
    world.edit(world.store.cluster, rehearsal=ISOLATED)
    assert bool(find_obstacle(world.store, revision.id)) is is_refused


@pytest.mark.parametrize(("driver", "is_refused"), [("overlay", False), ("macvlan", True)])
def test_only_overlays_are_isolated(world, driver, is_refused):
    network = world.add_network("net")
    world.edit(network, spec=replace(network.spec, driver=driver))
    revision = revise(world, {"Networks": [{"Target": network.id}]})
    world.edit(world.store.cluster, rehearsal=ISOLATED)
    assert bool(find_obstacle(world.store, revision.id)) is is_refused


@pytest.mark.parametrize(("driver", "sent"), [(None, None), ("journald", "journald"), ("syslog", "local")])
def test_remote_log_driver_is_replaced(world, driver, sent):
    revision = revise(world, {"LogDriver": driver and {"Name": driver}})
    assert isolate(world.store, revision) == revision
    world.edit(world.store.cluster, rehearsal=ISOLATED)
    found = isolate(world.store, revision)
    assert (found.isolated, found.template.log_driver and found.template.log_driver.name) == (True, sent)
