"""The checks that the core's API runs for a client with a credential."""

from __future__ import annotations

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.access.identities.authentication import authenticate
from swarm_agent.access.policy.admission import may_start
from swarm_agent.access.policy.permissions import require_permission
from swarm_agent.authorization.deployer_commands import check_command
from swarm_agent.authorization.guard import RequestGuard, find_route
from swarm_agent.core.api.extensions import Authorizer
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.store import View


def _check_exec(store: View, task: Task) -> None:
    service, stack = store.services.get(task.service_id), task.service_labels.get(STACK_LABEL, "")
    is_own = service is not None and service.spec.labels.get(STACK_LABEL) == stack
    if service is None or not is_own or not may_start(store, service, task.revision_id):
        raise HttpError(403, f"task {task.id} is not covered by its stack's policy")
    require_permission(store, stack, "exec")


AUTHORIZER = Authorizer(
    make_guard=RequestGuard,
    authenticate=authenticate,
    find_route=find_route,
    scope=ScopedBackend,
    check_command=check_command,
    check_exec=_check_exec,
)
