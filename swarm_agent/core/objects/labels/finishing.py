"""The label with which a service ends as under Compose: when its program exits with 0 by itself. Pure.

Only the node can observe why a container exited. It reports ``Cause.FINISHED``, and the leader restarts every
task without that cause, so doubt leads to a restart.
"""

from __future__ import annotations

from swarm_agent.core.objects.labels.options import RESTART
from swarm_agent.core.objects.spec.specs import Labels, TaskTemplate

UNTIL_FINISHED = "until-finished"


def can_finish(labels: Labels, template: TaskTemplate) -> bool:
    """A stated restart condition wins over the label."""
    policy = template.restart_policy
    return labels.get(RESTART) == UNTIL_FINISHED and not (policy and policy.condition)
