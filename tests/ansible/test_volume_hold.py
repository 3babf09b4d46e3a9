"""The upgrade keeps a leader of 0.13 from having volumes deleted."""

from ansible_collections.swarm.cluster.plugins.modules import swarm_volume_hold

from devtools.released import LAST_0_13
from tests.lib.released_state import load_fixture
from tests.sim.data import test_sim_unmounted_volumes as unmounted
from tests.sim.data.test_sim_unmounted_volumes import deploy, list_unmounted

project = unmounted.project


def test_responses_of_0_13_show_its_managers_and_the_expiring_volume():
    fixture = load_fixture(LAST_0_13)
    assert swarm_volume_hold.has_older_manager(fixture["api"]["/nodes"])
    (name,) = swarm_volume_hold.list_threatened(fixture["volumes"])
    assert name.startswith("removed_")


def test_upgrade_holds_unmounted_volumes_until_all_managers_are_upgraded(project, monkeypatch):
    def hold():
        result = project.apply("swarm_volume_hold")
        return result["changed"], result["volumes"]

    deploy(project, {"db": {"image": "store:1"}})
    project.swarm.sim.run(project.cluster.remove("shop_db"))
    project.sleep(20)
    aside = list_unmounted(project)
    assert hold() == (False, [])
    with monkeypatch.context() as patch:
        patch.setattr(swarm_volume_hold, "has_older_manager", lambda _nodes: True)
        assert (hold(), hold(), list_unmounted(project)) == ((True, aside), (False, aside), [])
    assert (hold(), list_unmounted(project), project.list_volumes()) == ((True, []), aside, aside)
