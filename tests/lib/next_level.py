"""A release to come: this one with a feature level more.

python -m tests.lib.next_level --config FILE    # the agent of such a release
"""

from swarm_agent.core.objects import features

NUMBER = features.CURRENT + 1

if __name__ == "__main__":
    features.PREVIOUS, features.CURRENT = features.CURRENT, NUMBER
    from swarm_agent import daemon  # only now, because modules copy the levels into their defaults

    daemon.main()
