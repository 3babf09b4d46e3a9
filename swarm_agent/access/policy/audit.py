"""Checks the existing objects against a new or changed policy.

1. Objects that would not be admitted now, and a quota that is already exceeded, prevent the change.
2. So do running tasks of a revision that would not be admitted, and updates that could roll back to one.
3. A previous spec that would not be admitted is removed, so that no automatic rollback can reach it.
4. A new policy is refused while it would evict tasks from nodes without the source guard.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

import msgspec

from swarm_agent.access.policy import admission, quota
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Cluster, Service, Task
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.store import PendingView, View
from swarm_agent.core.store.policies import find_policy, get_policy, has_source_guard

_FINISHED = ("completed", "rollback_completed")


class PolicyAudit(NamedTuple):
    violations: list[str]
    services: list[Service]  # without their previous spec
    warnings: list[str]


def audit_policies(view: PendingView, stacks: Collection[str]) -> PolicyAudit:
    """``view``: the store with the policies of ``stacks`` as they would be."""
    result = PolicyAudit([], [], [])
    if not stacks:
        return result
    for kind in (*admission.MEMBERS, Cluster):
        for row in view.tables[kind].all():
            owner = None if kind is Cluster else find_policy(view, row.spec.labels)
            if owner is None or owner.id in stacks:
                result.violations.extend(admission.list_violations(view, row))
    is_clean = not result.violations
    for policy in filter(None, (get_policy(view, stack) for stack in stacks)):
        usage = quota.measure_usage(view, policy.id)
        result.violations.extend(quota.list_excesses(policy, usage, quota.StackUsage()))
        services = [s for s in view.services.all() if s.spec.labels.get(STACK_LABEL) == policy.id]
        for service in services if is_clean else ():
            _audit_history(view, policy, service, result)
        if get_policy(view.base, policy.id) is None:
            if hosts := list_unguarded_hosts(view, policy.id):
                result.violations.append(
                    f"stack {policy.id} has tasks on {', '.join(hosts)}, where the source guard is not "
                    "enforced: it needs Linux 5.18, and swarm_source_guard must not be false"
                )
            result.warnings.extend(_list_inherited_volumes(view, policy.id, services))
    return result


def _audit_history(view: View, policy: StackPolicy, service: Service, result: PolicyAudit) -> None:
    def is_refused(revision_id: str) -> bool:
        revision = view.revisions.get(revision_id)
        return revision is not None and bool(
            admission.list_revision_violations(view, policy, service.spec, revision)
        )

    name, status, previous = service.spec.name, service.update_status, service.previous_spec
    live = {task.revision_id for task in view.tasks.by("service", service.id) if not _has_ended(task)}
    is_kept = previous is not None and (
        bool(admission.list_spec_violations(view, policy, previous))
        or is_refused(service.previous_revision_id)
    )
    if any(map(is_refused, live)) or (is_kept and status is not None and status.state not in _FINISHED):
        result.violations.append(f"service {name} is still updating from a spec that the policy refuses")
    elif is_kept:
        result.services.append(msgspec.structs.replace(service, previous_spec=None, previous_revision_id=""))
        result.warnings.append(f"service {name} can no longer roll back to its previous spec")


def _has_ended(task: Task) -> bool:
    """A task that is to be shut down counts as ended, or a lost node would block the policy."""
    return task.desired_state > TaskState.COMPLETE or task.status.state.terminal


def _list_inherited_volumes(view: View, stack: str, services: list[Service]) -> list[str]:
    """Warn of volumes that become the stack's through their name alone."""
    sources = {mount.source or "" for row in services for mount in list_mounts(row.spec.task_template)}
    stems = tuple(source.partition("{{")[0] for source in sources if "{{" in source)
    names = {name for node in view.nodes.all() for name in node.description.volumes}
    unused = sorted(n for n in names - sources if n.startswith(f"{stack}_") and not n.startswith(stems))
    return (
        [f"deployers of stack {stack} can mount the existing volumes {', '.join(unused)}"] if unused else []
    )


def list_unguarded_hosts(view: View, stack: str) -> list[str]:
    """Return the names of the hosts from which a policy would evict tasks of the stack."""
    return sorted(
        node.description.hostname or node.id
        for node in view.nodes.all()
        if not has_source_guard(node)
        and any(
            task.service_labels.get(STACK_LABEL) == stack
            and task.desired_state <= TaskState.COMPLETE
            and not task.status.state.terminal
            for task in view.tasks.by("node", node.id)
        )
    )
