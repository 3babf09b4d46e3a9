"""The label standby-group supplies the labels of an automatic failover."""

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.spec.defaults import SECOND

SUPPLIED = VolumePolicy("move", 1, 15 * SECOND, "auto", 120 * SECOND, 120 * SECOND, group="shop")


def parse(labels):
    return options({PREFIX + key: value for key, value in {"standby-group": "shop", **labels}.items()})


def test_group_supplies_the_failover_but_no_singleton():
    found = parse({})
    assert (found.volume, found.singleton, found.volume_affinity) == (SUPPLIED, False, "require")


@pytest.mark.parametrize(
    ("labels", "changed"),
    [
        ({"volume.standbys": "2"}, {"standbys": 2}),
        ({"volume.replication-interval": "5s"}, {"interval": 5 * SECOND}),
        ({"volume.failover": "manual"}, {"failover": "manual", "max_loss": 0}),
        ({"volume.failover.max-loss": "5m"}, {"max_loss": 300 * SECOND}),
        ({"volume.failover.grace-period": "0s"}, {"grace_period": 0}),
        ({"volume.on-drain": "wait"}, {"on_drain": "wait"}),
    ],
)
def test_single_label_wins(labels, changed):
    assert parse(labels).volume == SUPPLIED._replace(**changed)


@pytest.mark.parametrize(
    ("labels", "error"),
    [
        ({"standby-group": ""}, "is not the name of a group"),
        ({"standby-group": "a b"}, "is not the name of a group"),
        ({"no-standby": "a,,b"}, "must list volumes and paths"),
        ({"volume.replication-interval": "5m"}, "max-loss must be more than 5m12s"),
        (
            {"volume-affinity": "prefer"},
            "must have the value require when the service has swarm-agent.standby-group",
        ),
    ],
)
def test_invalid_labels_are_rejected(labels, error):
    with pytest.raises(InvalidSpec, match=error):
        parse(labels)
