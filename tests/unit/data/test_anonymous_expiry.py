"""The volumes that nodes have named expire only if nothing wants them any more."""

import pytest

from swarm_agent.core.objects.stored.records import AnonymousVolume
from swarm_agent.data.map.anonymous import list_expiring


def expires(world, service_id, **fields):
    volume = AnonymousVolume(name="a", service_id=service_id, service="db", path="/data", **fields)
    world.describe("n1", anonymous_volumes=(volume,))
    return list_expiring(world.store, world.node("n1")) == ("a",)


@pytest.mark.parametrize("is_set_aside", [False, True])
def test_volume_of_a_removed_service_expires_once_it_is_set_aside(world, is_set_aside):
    assert expires(world, "removed", is_set_aside=is_set_aside) is is_set_aside


@pytest.mark.parametrize(("path", "is_expiring"), [("/data", False), ("/other", True)])
def test_volume_expires_if_its_service_no_longer_keeps_the_path(world, path, is_expiring):
    service = world.edit(world.declare("db"), image_paths=(path,))
    assert expires(world, service.id) is is_expiring


def test_volume_that_a_service_names_is_kept(world):
    world.declare("other", "a")
    assert not expires(world, "removed", is_set_aside=True)


def test_managed_volume_is_kept(world):
    world.record("a", "n1")
    assert not expires(world, "removed", is_set_aside=True)
