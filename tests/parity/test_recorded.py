"""Our swarm against Docker's recorded results."""

import pytest

from tests.parity import suite

pytestmark = pytest.mark.part("cluster-core")


SLOW = pytest.param("sequences", marks=pytest.mark.part("cluster-parity"))


@pytest.mark.parametrize("name", [SLOW if name == "sequences" else name for name in suite.RECORDED])
def test_results_match_the_recording(ours, name):
    case = suite.RECORDED[name]
    expected = suite.load(case)
    suite.check(expected, suite.run(ours, case, expected), ours[1].engine_major)
