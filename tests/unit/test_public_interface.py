"""Whatever a released commit offered stays."""

import pytest

from devtools import interface


@pytest.fixture(scope="module")
def current():
    return interface.collect()


def test_no_released_name_has_disappeared(current):
    assert interface.subtract(interface.read_record(), current) == [], "keep the old name as an alias"


def test_removed_name_is_detected(current):
    without = {**current, "command swarmctl": current["command swarmctl"] - {"story"}}
    assert "command swarmctl: story" in interface.subtract(interface.read_record(), without)


def test_new_names_are_recorded(current):
    assert interface.subtract(current, interface.read_record()) == [], "run: python -m devtools.interface"
