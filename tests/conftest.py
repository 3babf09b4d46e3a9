"""For all tests."""

import gc
import os
import signal
import sysconfig

import pytest
from hypothesis import HealthCheck, Phase, settings

pytest_plugins = ["tests.tiers", "tests.timeouts", "tests.early_failures"]

# Tests run ansible-playbook and others by name, also when the virtual environment is not activated.
os.environ["PATH"] = os.pathsep.join([sysconfig.get_path("scripts"), os.environ.get("PATH", os.defpath)])

# A shell has what it runs in the background ignore control-C, and so would every program that a test starts and interrupts.
signal.signal(signal.SIGINT, signal.default_int_handler)

# A busy machine is no fault of the code: how long an example takes is measured in tests/bench.
settings.register_profile(
    "random", deadline=None, derandomize=False, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("ours", settings.get_profile("random"), derandomize=True, database=None)
settings.register_profile("mutation", settings.get_profile("ours"), phases=[Phase.explicit, Phase.generate])
settings.load_profile("ours")


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Hide the collected modules and tests from the garbage collector, which would scan them all the time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
