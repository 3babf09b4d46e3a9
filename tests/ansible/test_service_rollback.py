"""swarm_service rolls a service back once, in a simulated swarm."""

from tests.ansible import test_outcomes
from tests.ansible.test_recovery import list_running

swarm = test_outcomes.swarm


def roll_back(swarm, **options):
    return swarm.run("swarm_service", name="web", state="rolled_back", **options)


def test_second_rollback_does_not_undo_the_first(swarm):
    swarm.declare("web:1", replicas=2)
    assert "no previous specification" in roll_back(swarm)["msg"]
    assert "cannot converge" in swarm.declare("crashes:1", exclusive=False)["msg"]
    predicted = roll_back(swarm, check=True)
    assert predicted["diff"]["after"] == {"revision": 1, "image": "web:1"}
    for changed in (True, False):
        result = roll_back(swarm)
        assert (result.get("msg"), result["changed"], result["revision"]) == (None, changed, 1)
        assert list_running(swarm) == ["web:1"] * 2


def test_rollback_after_an_automatic_one_changes_nothing(swarm):
    swarm.declare("web:1", update_config={"failure_action": "rollback"})
    assert "was rolled back" in swarm.declare("crashes:1", exclusive=False)["msg"]
    result = roll_back(swarm)
    assert (result.get("msg"), result["changed"]) == (None, False)


def test_revision_is_restored_by_its_number(swarm):
    first = swarm.declare("web:1")["revision"]
    swarm.declare("web:2")
    swarm.declare("web:2", env={"A": "1"})
    assert (roll_back(swarm, revision=first, check=True)["changed"], list_running(swarm)) == (True, ["web:2"])
    resume = roll_back(swarm, revision=first, wait=False)["resume"]
    assert roll_back(swarm, revision=first, resume=resume).get("msg") is None
    assert (list_running(swarm), roll_back(swarm, revision=first)["changed"]) == (["web:1"], False)
    assert "no revision 9; it has 1, 2, 3" in roll_back(swarm, revision=9)["msg"]


def test_invalid_rollback_is_rejected(swarm):
    assert roll_back(swarm)["path"] == "name"
    swarm.declare("brief:1", mode="replicated-job")
    assert roll_back(swarm)["path"] == "revision"
    assert roll_back(swarm, replicas=0)["path"] == "replicas"
    assert swarm.declare("brief:1", revision=1)["path"] == "revision"
