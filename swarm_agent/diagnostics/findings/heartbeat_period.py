"""The doctor's note about a heartbeat period that a playbook has lengthened and not restored. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.store import View

# The upgrade playbook sets both while all agents are stopped.
SAVED_LABEL = "swarm-agent-saved-heartbeat"
LENGTHENED = 300 * defaults.SECOND


def list_leftover_period(view: View) -> list[str]:
    """Return a note if the period is still the playbook's. A period that the user has chosen gets none."""
    spec = view.cluster.spec if view.cluster is not None else None
    if spec is None or SAVED_LABEL not in spec.labels or defaults.heartbeat_period(spec) != LENGTHENED:
        return []
    note = (
        "a playbook has raised the heartbeat period to 5 minutes, so a failed host is detected minutes late. "
        "Unless that playbook is still running, run the playbook swarm.cluster.site to restore the period"
    )
    return [note]
