"""Scripts see the exit codes, standard output and JSON that the releases gave them. New keys are allowed."""

import json
import tomllib
from fnmatch import fnmatchcase

import pytest

from devtools.released import BEHAVIOUR_FIXTURES, WITH_PROJECTS
from tests.fixtures.behaviour.record import STEPS, record

ACCEPTED = tomllib.loads((BEHAVIOUR_FIXTURES / "accepted.toml").read_text())["difference"]


@pytest.fixture(scope="module")
def present(tmp_path_factory):
    return record(tmp_path_factory.mktemp("project"))


def list_differences(old, new, path):
    """Yield each path with its old and new value."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from list_differences(value, new.get(key, "(missing)"), f"{path}/{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, pair in enumerate(zip(old, new, strict=True)):
            yield from list_differences(*pair, f"{path}/{index}")
    elif old != new or type(old) is not type(new):
        yield path, old, new


@pytest.mark.parametrize("release", WITH_PROJECTS)
def test_results_equal_those_of_the_release(present, release):
    recorded = json.loads((BEHAVIOUR_FIXTURES / f"{release}.json").read_text())
    assert list(recorded) == list(STEPS), f"run python -m devtools.released {release} behaviour"
    found = [one for step in STEPS for one in list_differences(recorded[step], present[step], step)]
    patterns = [path for one in ACCEPTED if release in one["releases"] for path in one["paths"]]
    unexpected = [
        f"{path}:\n  {old!r}\n  {new!r}"
        for path, old, new in found
        if not any(fnmatchcase(path, pattern) for pattern in patterns)
    ]
    assert not unexpected, "\n".join(unexpected)
    assert [one for one in patterns if not any(fnmatchcase(path, one) for path, _, _ in found)] == []


def test_every_failed_command_ends_with_its_cause(present):
    assert {result["error is last"] for result in present.values() if result.get("exit") == 2} == {True}


def test_every_accepted_difference_has_a_reason():
    assert all(one["reason"].endswith(".") and {*one["releases"]} <= {*WITH_PROJECTS} for one in ACCEPTED)
