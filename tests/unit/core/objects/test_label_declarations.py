"""A label's declaration is complete."""

import dataclasses
import re
from pathlib import Path

import pytest

from swarm_agent.access.identities.redaction import hide_in_spec
from swarm_agent.core.objects.labels.declarations import BOOKKEEPING, OPTIONS, VERSIONS
from swarm_agent.core.objects.labels.handover import MIGRATION
from swarm_agent.core.objects.labels.label_types import LabelSecrecy, ServiceLabel
from swarm_agent.core.objects.labels.options import (
    PREFIX,
    SECRET_LABELS,
    SOCKET,
    find_label,
    find_new_label,
)
from swarm_agent.core.objects.spec.specs import STEP_LABEL, ServiceSpec, TaskTemplate
from swarm_agent.shared import hidden_values


@pytest.mark.parametrize("part", ["rule", "secrecy", "effect"])
def test_incomplete_declaration_is_rejected(part):
    others = {name: value for name, value in vars(OPTIONS["drain"]).items() if name != part}
    with pytest.raises(TypeError, match=part):
        ServiceLabel(**others)
    with pytest.raises(ValueError, match="needs a rule, its secrecy and a description"):
        dataclasses.replace(OPTIONS["drain"], **{part: None})


def test_declaration_must_name_its_heirs():
    with pytest.raises(TypeError, match="heirs"):
        ServiceLabel(**{name: value for name, value in vars(OPTIONS["drain"]).items() if name != "heirs"})


def test_plans_hide_the_labels_that_are_declared_as_secret():
    assert set(hidden_values.SECRET_LABELS) == SECRET_LABELS
    # A label whose name varies would need a pattern there.
    routes = [label for label in OPTIONS.values() if label.field.startswith("http.")]
    others = (SOCKET, *routes, *VERSIONS.values(), *BOOKKEEPING.values())
    assert {label.secrecy for label in others} == {LabelSecrecy.PUBLIC}


@pytest.mark.parametrize("name", sorted(SECRET_LABELS))
def test_viewer_gets_a_valid_label_without_its_secret(name):
    """A viewer's requests parse the hidden labels."""
    value = '{"data": {"command": "dump -p hunter2"}}' if name.endswith("per-volume") else "dump -p hunter2"
    hidden = hide_in_spec(ServiceSpec(labels={name: value}, task_template=TaskTemplate())).labels[name]
    assert "hunter2" not in hidden
    find_label(name).value.parse(hidden)


def test_service_labels_of_the_modules_are_declared():
    root = Path(__file__).resolve().parents[4]
    folders = (root / "plugins/module_utils", root / "swarm_agent/declarations")
    text = "".join(path.read_text() for folder in folders for path in folder.rglob("*.py"))
    written = set(re.findall(r'LABEL = "(swarm-agent-[a-z-]+)"', text)) | {STEP_LABEL, MIGRATION}
    assert written == BOOKKEEPING.keys()


def test_only_a_label_of_the_newest_release_waits_for_the_upgrade(monkeypatch):
    monkeypatch.setitem(OPTIONS, "publish.allow", dataclasses.replace(OPTIONS["publish.allow"], is_new=True))
    known = {f"{PREFIX}drain": "1s", f"{PREFIX}secret.a": "pin", "other": ""}
    assert find_new_label(known) == ""
    assert find_new_label(known | {f"{PREFIX}publish.allow": "10.0.0.0/8"}) == f"{PREFIX}publish.allow"
