"""The files that a backup leaves out, and the limits of a point-in-time copy."""

from pathlib import PurePosixPath

import pytest

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import InstantCopy
from swarm_agent.data.backups.methods.exclusions import PathExclusion, compile_test, format_for_restic
from swarm_agent.data.backups.methods.instant_limits import describe_approach

PATHS = ["a.log", "app/a.log", "app/tmp/a.log", "app/tmp/b", "tmp"]


@pytest.mark.parametrize(
    ("exclusions", "excluded"),
    [
        ([], []),
        ([PathExclusion("*.log")], PATHS[:3]),
        ([PathExclusion("/*.log")], ["a.log"]),
        ([PathExclusion("/*.log", "app")], ["app/a.log"]),
        ([PathExclusion("/tmp/**", "app")], ["app/tmp/a.log", "app/tmp/b"]),
        ([PathExclusion("/*.log"), PathExclusion("b", "app")], ["a.log", "app/tmp/b"]),
    ],
)
def test_any_matching_pattern_excludes(exclusions, excluded):
    assert list(filter(compile_test(exclusions), PATHS)) == excluded


@pytest.mark.parametrize(
    ("exclusion", "line"),
    [
        (PathExclusion("*.lo?"), "/v/**/*.lo?"),
        (PathExclusion("/tmp/**", "app"), "/v/app/tmp/*"),
        (PathExclusion("/é $x\n", "a*"), "/v/a\\*/é[ ]$$x?"),
    ],
)
def test_restic_gets_absolute_patterns_that_it_neither_trims_nor_expands(exclusion, line):
    assert format_for_restic(exclusion, PurePosixPath("/v")) == line


@pytest.mark.parametrize(
    ("fields", "near"),
    [
        ({"pause": 2 * SECOND, "size": 70}, []),
        ({"pause": 5 * SECOND // 2}, ["for 2.5 s (the limit is 4.0 s)"]),
        ({"size": 71}, ["of free disk space"]),
        ({"size": 71, "is_snapshot": True}, []),
    ],
)
def test_copy_near_a_limit_is_reported(fields, near):
    text = describe_approach(InstantCopy(pause_limit=4 * SECOND, room=100, **fields))
    assert bool(text) == bool(near)
    assert all(map(text.endswith, near))
