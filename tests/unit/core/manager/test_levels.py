"""Feature levels: what holds one down, what the configuration may say, what people are told."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from swarm_agent.core.manager.feature_level import Outlook, outlook
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import InvalidSpec, ReleaseTooOld
from swarm_agent.core.objects.spec.specs import ContainerSpec, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Revision
from swarm_agent.core.rpc.grpc import error_of, refusal_of
from tests.lib import next_level
from tests.lib.stored_forms import load_config


@pytest.mark.parametrize(
    ("levels", "expected"),
    [
        ({"a": 2, "b": 2}, Outlook(2, ("a", "b"))),
        ({"a": 2, "b": 1, "c": 3}, Outlook(1, ("b",))),
        ({"a": 2, "b": None, "c": 1}, Outlook(0, ("b",))),
        ({}, Outlook(0, ())),
    ],
)
def test_the_lowest_manager_decides_and_one_that_is_away_forbids(
    levels: Mapping[str, int | None], expected: Outlook
) -> None:
    assert outlook(levels) == expected


def test_every_level_says_what_it_brings() -> None:
    assert sorted(features.LEVELS) == [features.FIRST, *range(features.LEVEL_4, features.latest() + 1)]
    assert all(level.brings for level in features.LEVELS.values())


def test_what_a_later_level_brought_is_asked_for_by_spec_and_by_task(monkeypatch: pytest.MonkeyPatch) -> None:
    plain, labelled = ServiceSpec(name="a"), ServiceSpec(name="a", labels={"next": ""})
    image = Revision(
        id="r", service_id="s", template=TaskTemplate(container_spec=ContainerSpec(image="web:next"))
    )
    assert features.above(features.FIRST, labelled) == (0, "")
    assert features.needed_by(image) == features.FIRST
    monkeypatch.setitem(features.LEVELS, next_level.NUMBER, next_level.NEXT)
    assert features.above(features.FIRST, labelled) == (next_level.NUMBER, "the label next")
    assert features.above(features.FIRST, plain) == (0, "")
    assert features.above(next_level.NUMBER, labelled) == (0, "")
    assert features.needed_by(image) == next_level.NUMBER
    assert features.needed_by(Revision(id="r", service_id="s", template=TaskTemplate())) == features.FIRST


def test_what_is_told_depends_on_what_helps(monkeypatch: pytest.MonkeyPatch) -> None:
    assert features.too_low(2, 2) == ""
    assert features.too_low(3, 2) == ""
    beyond = features.too_low(features.FIRST, next_level.NUMBER, "host7")
    assert beyond.startswith("host7 supports")
    assert f"install a release that knows level {next_level.NUMBER}" in beyond
    monkeypatch.setitem(features.LEVELS, next_level.NUMBER, next_level.NEXT)
    assert "feature_level in its agent.toml" in features.too_low(features.FIRST, next_level.NUMBER)


def test_the_refusal_crosses_the_wire() -> None:
    back = error_of(refusal_of(ReleaseTooOld("too old")), "10.0.0.1:2378")
    assert type(back) is ReleaseTooOld
    assert str(back) == "too old"


def load(path: Path, text: str) -> int:
    file = path / "agent.toml"
    file.write_text(text)
    return load_config(file, must_exist=True).level


def test_a_manager_is_held_by_its_configuration(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert load(tmp_path, "") == features.latest()
    assert load(tmp_path, "feature_level = 3") == features.FIRST
    monkeypatch.setitem(features.LEVELS, next_level.NUMBER, next_level.NEXT)
    assert load(tmp_path, "") == next_level.NUMBER
    assert load(tmp_path, "feature_level = 1") == 1
    for wrong in (0, next_level.NUMBER + 1, -1):
        with pytest.raises(
            InvalidSpec, match=rf"feature_level {wrong} is not in the range 1 to {next_level.NUMBER}"
        ):
            load(tmp_path, f"feature_level = {wrong}")
    with pytest.raises(InvalidSpec):
        load(tmp_path, 'feature_level = "2"')
