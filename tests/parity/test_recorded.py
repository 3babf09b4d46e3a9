"""Our swarm against Docker's recorded results."""

import pytest

from tests.parity import suite

pytestmark = pytest.mark.part("cluster-core")


SLOW = {
    name: pytest.param(name, marks=pytest.mark.part("cluster-parity")) for name in ("sequences", "spellings")
}


@pytest.mark.parametrize("name", [SLOW.get(name, name) for name in suite.RECORDED])
def test_results_match_the_recording(ours, name):
    case = suite.RECORDED[name]
    expected = suite.load(case)
    suite.check(expected, suite.run(ours, case, expected), ours[1].engine_major)
