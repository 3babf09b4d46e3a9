"""Our swarm against Docker's recorded results."""

import pytest

from tests.parity import suite

pytestmark = pytest.mark.part("cluster-core")


@pytest.mark.parametrize("name", suite.RECORDED)
def test_results_match_the_recording(ours, name):
    case = suite.RECORDED[name]
    expected = suite.load(case)
    suite.check(expected, suite.run(ours, case, expected))
