"""Surveys the nodes' paths and data for a handler, if its caller is an admin."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.objects.data_surveys import DataQuery, DataReport
from swarm_agent.core.objects.stored.path_records import PathSurvey
from swarm_agent.data.leader.parts import Surveys


async def survey_paths(backend: Reader, paths: Sequence[str]) -> dict[str, PathSurvey]:
    """Find out which nodes have these host paths. Raises SwarmError."""
    if isinstance(backend, ScopedBackend):  # only admins may examine the hosts' files
        return dict.fromkeys(paths, PathSurvey(unknown=tuple(node.id for node in backend.store.nodes.all())))
    return await get_unscoped(backend).manager.parts.get(Surveys).survey_paths(paths)


async def survey_data(backend: Reader, query: DataQuery) -> dict[str, DataReport]:
    """Return the nodes' reports by id. Raises SwarmError."""
    if isinstance(backend, ScopedBackend):  # only admins may search the hosts' files
        return {}
    return await get_unscoped(backend).manager.parts.get(Surveys).survey_data(query)
