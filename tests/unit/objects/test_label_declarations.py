"""A label's declaration is complete, and decides its feature level."""

import dataclasses

import pytest

from swarm_agent.objects import features
from swarm_agent.objects.labels.declarations import OPTIONS, VERSIONS
from swarm_agent.objects.labels.label_types import LabelLevel, ServiceLabel
from swarm_agent.objects.labels.options import PREFIX, SOCKET, SOCKET_LABEL
from swarm_agent.objects.spec.specs import ServiceSpec

VERIFY = f"{PREFIX}volume.backup.verify"
ROUTE = {f"{PREFIX}http.hosts": "a.example", f"{PREFIX}http.port": "80"}
AUTOSCALING = {f"{PREFIX}autoscale.max": "3", f"{PREFIX}autoscale.cpu": "70%"}


@pytest.mark.parametrize("part", ["level", "rule", "effect"])
def test_incomplete_declaration_is_rejected(part):
    others = {name: value for name, value in vars(OPTIONS["drain"]).items() if name != part}
    with pytest.raises(TypeError, match=part):
        ServiceLabel(**others)
    with pytest.raises(ValueError, match="needs a level, a rule and a description"):
        dataclasses.replace(OPTIONS["drain"], **{part: None})


def test_declared_levels_exist():
    for label in (SOCKET, *OPTIONS.values(), *VERSIONS.values()):
        assert isinstance(label.level, LabelLevel)
        assert label.level.number in features.LEVELS


@pytest.mark.parametrize(
    ("level", "labels", "needed"),
    [
        (1, {f"{PREFIX}drain": "1s", f"{PREFIX}secret.a": "pin", "other": ""}, (0, "")),
        (4, {VERIFY: "off"}, (5, f"the label {VERIFY}")),
        (5, {VERIFY: "off"}, (10, "scheduling verifications")),
        (10, {VERIFY: "off"}, (0, "")),
        (5, {VERIFY: "off", f"{PREFIX}volume.backup.target": "a"}, (6, "a backup target")),
        (1, {SOCKET_LABEL: "engine"}, (0, "")),
        (7, AUTOSCALING, (8, "autoscaling")),
        (7, AUTOSCALING | ROUTE, (8, "a route")),
        (7, ROUTE | {SOCKET_LABEL: "discovery"}, (8, "the discovery socket")),
    ],
)
def test_lowest_missing_level_is_named(level, labels, needed):
    assert features.above(level, ServiceSpec(labels=labels)) == needed
