"""The findings and the past that a handler with a ``Reader`` gets, filtered for its caller.

A ``ScopedBackend`` refuses access to the manager's parts that hold them.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.access.identities import redaction
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.objects.findings import FindingSet
from swarm_agent.core.objects.ports import hide_holders
from swarm_agent.core.objects.stored.records import Node, Task
from swarm_agent.diagnostics.leader.parts import Diagnostics
from swarm_agent.diagnostics.views.past import Past, PastNode, PastTask, PastView


async def query_findings(backend: Reader) -> FindingSet:
    """An identity with named stacks gets no findings about hosts, which name other services and volumes."""
    current = await get_unscoped(backend).manager.parts.get(Diagnostics).query_findings()
    if not isinstance(backend, ScopedBackend):
        return current
    names = _list_service_names(backend)
    findings = [one for one in current.findings if backend.sees_all or one.service in names]
    if not backend.sees_all:
        findings = [replace(one, caused_by="", what=hide_holders(one.what)) for one in findings]
    if backend.scope.is_viewer:
        findings = list(map(redaction.hide_in_finding, findings))
    return replace(current, findings=tuple(findings))


def read_past(backend: Reader) -> PastView:
    whole = get_unscoped(backend).manager.parts.get(Past).view()
    if not isinstance(backend, ScopedBackend):
        return whole
    store, names = backend.store, _list_service_names(backend)
    changes = tuple(
        change._replace(before=_redact(backend, change.before), after=_redact(backend, change.after))
        for change in whole.changes
        if not isinstance(row := change.after or change.before, PastTask)
        or backend.sees_all
        or row.service in names
    )
    rows: tuple[Task | Node, ...] = (*store.nodes.all(), *store.tasks.all())
    return PastView(whole.since, rows, changes)


def _redact(backend: ScopedBackend, row: PastTask | PastNode | None) -> PastTask | PastNode | None:
    if not backend.sees_all and isinstance(row, PastTask):
        row = row._replace(why=hide_holders(row.why))
    if backend.scope.is_viewer and isinstance(row, PastTask) and row.why:
        return row._replace(why=redaction.hide_in_text(row.why))
    return row


def _list_service_names(backend: ScopedBackend) -> set[str | None]:
    return {service.spec.name for service in backend.store.services.all()}
