"""The default feature level of models. A test of an incomplete upgrade states the previous one."""

from swarm_agent.core.objects import features

NEWEST = features.CURRENT
