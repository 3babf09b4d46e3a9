"""Filters of lists, and patterns for names. The expected matches are those of Go's regexp package."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarm_agent.core.api.filters import by_labels, by_prefix, by_value, keep
from swarm_agent.core.api.name_patterns import find_matching

NAMES = ["front", "front2", "back", "shop_db", "Shop-DB.1", "aab"]
MATCHES = [
    (r"^front$", "front"),
    (r"^(front|back)$", "front back"),
    (r"(?i)FRONT$", "front"),
    (r"^.*o.*t$", "front"),
    (r"^(?:shop_)?(db|back)$", "back shop_db"),
    (r"t\d+", "front2"),
    (r"^\w{4}$", "back"),
    (r"^[a-f]{2,3}[^a-f]", "back"),
    (r"^a{2,}b", "aab"),
    (r"^a{0}b", "back"),
    (r"\bDB\b", "Shop-DB.1"),
    (r"\Bb\z", "shop_db aab"),
    (r"\A[^\W\d]+$", "front back shop_db aab"),
    (r"[-.]1", "Shop-DB.1"),
    (r"[]_]", "shop_db"),
    (r"\x5f|\056", "shop_db Shop-DB.1"),
    (r"(?i)^[r-t]hop.db", "shop_db Shop-DB.1"),
    (r"^(|f)r?ont", "front front2"),
    (r"^(a|aa)(b|ab)$", "aab"),
    (r"^.+?2", "front2"),
    (r"^.?.?.?$", "aab"),
    (r"^a*a*a*b$", "aab"),
    (r"a{", ""),
    (r"^\S\D\s?c", "back"),
    (r"(?i)[^a-z\d]", "shop_db Shop-DB.1"),
]


def match(names, *patterns):
    return asyncio.run(find_matching(names, patterns))


@pytest.mark.parametrize(("pattern", "expected"), MATCHES)
def test_pattern_matches_as_in_go(pattern, expected):
    assert match(NAMES, pattern) == set(expected.split())


@pytest.mark.parametrize(
    "pattern", ["(", "a)", "[a", "a**", "*a", "[z-a]", "a{2,1}", "()\\1", "(a)\\1", "a\\", "(?=a)", "(?x)a"]
)
def test_pattern_that_go_rejects_matches_nothing(pattern):
    assert match(NAMES, pattern) == set()


@pytest.mark.parametrize("pattern", [r"^a{,2}b\Z", "^a*+b"])
def test_python_spelling_of_released_versions_still_matches(pattern):
    assert match(["aab", "cab"], pattern) == {"aab"}


def test_any_of_several_patterns_is_enough():
    assert match(NAMES, "(", "^b", "2") == {"back", "front2"}
    assert match([], "^b") == set()


@pytest.mark.parametrize("pattern", ["(a|a)" * 60, "a*" * 400, "a?" * 63 + "a" * 63, "a{0,4000000000}"])
def test_pattern_needs_no_backtracking(pattern):
    assert match(["a" * 63, "a" * 63 + "b"], f"{pattern}b") == {"a" * 63 + "b"}


@pytest.mark.parametrize("pattern", [r"()\1{4000000}a", "(a*)*", "a{4000000000}", "a|" * 501])
def test_pattern_that_is_not_listed_or_too_long_matches_only_as_text(pattern):
    assert match(["a" * 63, f"x{pattern}"], pattern) == {f"x{pattern}"}


def test_other_work_continues_between_patterns():
    async def story():
        matching = asyncio.create_task(find_matching(NAMES, ["^a", "^b"]))
        await asyncio.sleep(0)
        assert not matching.done()
        assert await matching == {"aab", "back"}

    asyncio.run(story())


@given(st.lists(st.text("ab", max_size=4)), st.lists(st.text("ab", max_size=4), min_size=1))
def test_prefix_filter_keeps_rows_that_begin_with_any_value(rows, values):
    expected = [row for row in rows if row.startswith(tuple(values))]
    assert keep(rows, {"name": values}, {"name": by_prefix(str)}) == expected


@pytest.mark.parametrize(
    ("make", "field", "values"),
    [
        (by_value, "999", [str(number) for number in range(1000)]),
        (by_prefix, "999x", [f"{number:03}" for number in range(1000)]),
        (by_labels, {"a": "b"}, ["a=b"] * 1000),
    ],
)
def test_row_is_read_once_for_many_values(make, field, values):
    reads = []
    assert keep(["row"], {"key": values}, {"key": make(lambda row: reads.append(row) or field)}) == ["row"]
    assert reads == ["row"]
