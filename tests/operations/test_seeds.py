"""A seed's operations on new hosts. ``python -m tests.operations`` also continues and shortens runs."""

import os
import random

import pytest

from devtools import released
from tests.operations import runner
from tests.operations.lab import Lab

STEPS = int(os.environ.get("SWARM_OPERATIONS_STEPS", "70"))
MINUTES = 180


def test_swarm_survives_random_operations():
    if not released.is_available(released.LATEST):
        pytest.skip(f"not applicable: this checkout's history lacks {released.LATEST}")
    lab, seed = Lab(), int(os.environ.get("SWARM_OPERATIONS_SEED", random.randrange(10**6)))
    runner.create_run(lab, os.environ.get("SWARM_OPERATIONS_START", "release"))
    runner.plan_steps(lab, seed=seed, count=STEPS)
    try:
        runner.Runner(lab).run(MINUTES)
    finally:
        lab.power_off()
    if lab.state.violations:
        pytest.fail(runner.describe_failure(lab.state), pytrace=False)
    assert lab.state.is_finished, "the time is up; continue with: python -m tests.operations run"
    lab.remove()
