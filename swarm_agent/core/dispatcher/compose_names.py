"""What the label ``swarm-agent.names: compose`` adds to the endpoints of a service's tasks. Pure.

A database that the node observes always counts as starting, because it may look itself up before it listens.

A single replica connects from its virtual IP. The task does not own that address: two tasks overlap in a
``start-first`` update, and the address must become a load balancer when the service is scaled. UDP is not
translated, since a flow would keep leading to a replaced task.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.scheduler.usage import bare
from swarm_agent.core.control.tasks import is_starting_with_process, live
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task, VirtualAddress


class NameRules(NamedTuple):
    includes_starting: bool = False
    own_vips: tuple[VirtualAddress, ...] = ()  # of a single replica
    needs_own_name: bool = False  # a single replica without a virtual IP may look it up as soon as it starts

    def is_starting(self, task: Task) -> bool:
        """Return the value of ``Endpoint.starting``. Connections to a container that has not started hang."""
        is_included = self.includes_starting or task.status.message_code == Cause.DATABASE_STARTING
        if not (is_included and live(task) and task.status.state == TaskState.STARTING):
            return False
        return self.needs_own_name or is_starting_with_process(task)

    def get_service_address(self, network_id: str) -> str:
        """Return the value of ``Endpoint.service_address``."""
        return next((bare(vip.address) for vip in self.own_vips if vip.network_id == network_id), "")


def read_rules(service: Service | None) -> NameRules:
    if service is None or options(service.spec.labels).names != "compose":
        return NameRules()
    is_single = defaults.is_replicated(service.spec) and defaults.replicas(service.spec) <= 1
    vips = service.endpoint.virtual_ips if is_single and service.endpoint is not None else ()
    return NameRules(includes_starting=True, own_vips=vips, needs_own_name=is_single and not vips)
