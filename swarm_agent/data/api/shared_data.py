"""Refuses a change that would start tasks on data that the service's Compose original still writes to.

For each container that a node reports, the first rule that applies decides:

1. The constraints exclude its node, and it is not of the stack's own project: it is ignored.
2. It is stopped or unrelated: a warning.
3. It is a second server of the database, or the service does not run with this mount yet: a refusal.
4. A warning, so that a service which already shares its files can still be updated.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader.interruptions import add_warnings
from swarm_agent.core.api.leader.writes import is_idle
from swarm_agent.core.http.server import Response
from swarm_agent.core.objects.data_surveys import (
    DataQuery,
    DataReport,
    OtherWriter,
    WritableMount,
    list_writable,
)
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import View
from swarm_agent.data.api import scoped_surveys

MAX_NAMED = 10


class SharedDataCheck:
    """Lives for one command, and asks the nodes about each mount only once."""

    def __init__(self, backend: Reader) -> None:
        self._backend = backend
        self._checked: set[WritableMount] = set()
        self._warnings: list[str] = []

    async def check(self, specs: Iterable[ServiceSpec]) -> bool:
        """Return whether the nodes were asked. Raises FailedPrecondition."""
        by_name = {spec.name or "": spec for spec in specs}
        mounts = [one for spec in by_name.values() for one in _list_mounts(spec) if one not in self._checked]
        if not mounts:
            return False
        reports = await scoped_surveys.survey_data(self._backend, DataQuery(mounts=tuple(mounts)))
        asked = {one.service: by_name[one.service] for one in mounts}
        refusals, warnings = judge_reports(self._backend.store, asked, reports)
        if refusals:
            raise FailedPrecondition(
                "the change is refused, because a second writer can destroy data. Stop the other "
                "container, or make the mount read-only:\n" + "\n".join(_shorten(refusals))
            )
        self._checked.update(mounts)
        self._warnings += warnings
        return True

    def add_warnings(self, response: Response) -> Response:
        """Return the command's response, which is empty or a JSON object, with this check's warnings."""
        return add_warnings(response, list(_shorten(self._warnings)))


def judge_reports(
    view: View, specs: Mapping[str, ServiceSpec], reports: Mapping[str, DataReport]
) -> tuple[list[str], list[str]]:
    """Return the refusals and the warnings."""
    refusals: list[str] = []
    warnings: list[str] = []
    for node in filter(None, map(view.nodes.get, reports)):
        report, host = reports[node.id], node.description.hostname
        if report.error and any(_may_run(spec, node) for spec in specs.values()):
            warnings.append(f"cannot check whether containers on {host} use the same data: {report.error}")
        for writer in report.writers:
            spec = specs.get(writer.service)
            if spec and (_may_run(spec, node) or writer.project == spec.labels.get(STACK_LABEL)):
                text = f"service {writer.service}: {writer.describe(host)}"
                (refusals if _is_refused(view, writer) else warnings).append(text)
    return refusals, warnings


def _is_refused(view: View, writer: OtherWriter) -> bool:
    if writer.relation == "unrelated" or not writer.is_running:
        return False
    stored = view.services.by("name", writer.service.lower())
    mounted = {mount.source for service in stored for mount in _list_mounts(service.spec)}
    return writer.relation == "database" or writer.source not in mounted


def _may_run(spec: ServiceSpec, node: Node) -> bool:
    return node_matches(defaults.constraints(spec.task_template), node)


def _list_mounts(spec: ServiceSpec) -> Iterable[WritableMount]:
    return () if is_idle(spec) else list_writable(spec.name or "", spec.labels, spec.task_template)


def _shorten(lines: Iterable[str]) -> list[str]:
    unique = list(dict.fromkeys(lines))
    more = len(unique) - MAX_NAMED
    return [*unique[:MAX_NAMED], f"and {more} more warnings about shared data"] if more > 0 else unique
