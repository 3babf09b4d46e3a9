"""Scripts see the exit codes, standard output and JSON that the last release gave. New keys are allowed."""

import json
import tomllib
from fnmatch import fnmatchcase

import pytest

from devtools.released import BEHAVIOUR_FIXTURES, LATEST, STORY_FIXTURES
from tests.fixtures.behaviour.record import record
from tests.fixtures.stories.record import record_stories


def read_accepted(folder):
    return tomllib.loads((folder / "accepted.toml").read_text()).get("difference", [])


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


def compare(folder, present):
    recorded = json.loads((folder / f"{LATEST}.json").read_text())
    assert list(recorded) == list(present), f"run python -m devtools.released {LATEST} {folder.name}"
    found = [one for step in present for one in list_differences(recorded[step], present[step], step)]
    patterns = [path for one in read_accepted(folder) for path in one["paths"]]
    unexpected = [
        f"{path}:\n  {old!r}\n  {new!r}"
        for path, old, new in found
        if not any(fnmatchcase(path, pattern) for pattern in patterns)
    ]
    assert not unexpected, "\n".join(unexpected)
    assert [one for one in patterns if not any(fnmatchcase(path, one) for path, _, _ in found)] == []


def test_results_equal_those_of_the_release(present):
    compare(BEHAVIOUR_FIXTURES, present)


@pytest.mark.timeout(600)
def test_stories_end_as_in_the_release():
    compare(STORY_FIXTURES, record_stories())


def test_every_failed_command_ends_with_its_cause(present):
    assert {result["error is last"] for result in present.values() if result.get("exit") == 2} == {True}


@pytest.mark.parametrize("folder", [BEHAVIOUR_FIXTURES, STORY_FIXTURES], ids=lambda folder: folder.name)
def test_every_accepted_difference_has_a_reason(folder):
    assert all(one["reason"].endswith(".") for one in read_accepted(folder))
