import contextlib
import time

from swarm_agent.observe.stalls import StackSampler


def test_missed_deadline_names_the_blocking_function():
    def block():
        sampler.set_deadline(0.01)
        while not sampler.stack:
            time.sleep(0.01)

    with contextlib.closing(StackSampler()) as sampler:
        block()
        assert sampler.stack.index(".block:") < sampler.stack.index(".test_missed_deadline")
        sampler.set_deadline(3600)
        assert sampler.stack == ""
