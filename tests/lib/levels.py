"""The default feature level of models. A test of an older level states it."""

from swarm_agent.core.objects import features

NEWEST = features.latest()
