"""Where `docker stack config` and `docker compose config` agree, so does our reader."""

import json
import re

import pytest

from tests.unit.stacks.compose.oracle import RECORDED, list_agreed, read_ours


def is_extension(field, value, result):
    """Both tools reject ADDRESS:TARGET. Released versions accept it, so it stays."""
    return field == "ports" and result is None and re.fullmatch(r"(127.0.0.1|\[::1\]):[^:]+", value[0])


def compare(cases):
    cases = [case for case in cases if not is_extension(*case)]
    assert len({field for field, _, result in cases if result}) == 5
    assert [(*case, ours) for case in cases if (ours := read_ours(*case[:2])) != case[2]] == []


def test_recorded_results_match():
    compare([json.loads(line) for line in RECORDED.read_text().splitlines()])


@pytest.mark.part("programs")
def test_live_results_match():
    compare(list(list_agreed(range(500, 800))))
