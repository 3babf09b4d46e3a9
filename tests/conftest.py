"""For all tests."""

import os
import signal
import sysconfig

from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.tiers"]

# Tests run ansible-playbook and others by name, also when the virtual environment is not activated.
os.environ["PATH"] = os.pathsep.join([sysconfig.get_path("scripts"), os.environ.get("PATH", os.defpath)])

# A shell has what it runs in the background ignore control-C, and so would every program that a test starts and interrupts.
signal.signal(signal.SIGINT, signal.default_int_handler)

# A busy machine is no fault of the code: how long an example takes is measured in tests/bench.
settings.register_profile(
    "random", deadline=None, derandomize=False, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("ours", settings.get_profile("random"), derandomize=True, database=None)
settings.load_profile("ours")
