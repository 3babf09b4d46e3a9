"""Neither normalisation nor the accepted differences hide a wrong value."""

import pytest

from tests.parity import suite
from tests.parity.compare import find_unexplained
from tests.parity.normalise import Unordered, normalise


def list_fields(path, value):
    if isinstance(value, list) and value and isinstance(value[0], dict):
        value = dict(enumerate(value))
    if isinstance(value, dict) and value:
        for key, item in value.items():
            yield from list_fields(f"{path}/{key}", item)
    else:
        yield path, value


@pytest.mark.parametrize("name", suite.RECORDED)
def test_planted_value_is_caught_in_every_field(name):
    for scenario, results in suite.load(suite.RECORDED[name]).items():
        assert results
        assert not find_unexplained(scenario, results, results)
        for path, value in list_fields(scenario, results):
            planted = [*value, "planted"] if isinstance(value, list) else "planted"
            assert find_unexplained(path, value, planted), path


@pytest.mark.parametrize(
    ("docker", "ours"),
    [({"a": None}, {}), ({}, {"a": None}), (0, False), ([1, 2], [2, 1]), ([{"a": 1}], [{"a": 1}] * 2)],
)
def test_shape_differences_are_caught(docker, ours):
    assert find_unexplained("any", docker, ours)


def test_normalisation_keeps_owners_and_networks_apart():
    names = {"10.20.0.5": "x", "10.21.0.5": "x", "10.20.0.6": "y", "a" * 25: "web"}
    values = [*names, "10.20.0.7", "10.240.4.2", "b" * 25, "2020-01-01T00:00:00Z", "0001-01-01T00:00:00Z"]
    assert len(set(normalise(values, names))) == len(values)
    assert normalise(Unordered(["10.20.0.6", "10.20.0.5"]), names) == ["<x@front>", "<y@front>"]
