"""Finds a new service that would be a second database server on data that only its image locates.

Earlier releases accepted these, so a deployed service gets only the doctor's finding.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.databases.server_data import needs_image, states_directory
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.notices import Notice
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.data.api.image_facts import read_image_facts
from swarm_agent.data.operations import admission


async def check_new_servers(
    backend: Reader, view: View, services: Iterable[Service], logins: Mapping[str, str] | None
) -> list[str]:
    """Raise InvalidSpec for a second server, or return a warning if its data directory is only inferred.

    It may wait for nodes and registries, so the store may change meanwhile.
    """
    specs = [(one, defaults.container(one.spec.task_template)) for one in services]
    servers = [(one, container) for one, container in specs if needs_image(container)]
    new = [
        one for one, _ in servers if backend.store.services.get(one.id) is None and admission.is_placed(one)
    ]
    if not new:
        return []
    images = await read_image_facts(backend, [one.spec for one, _ in servers], logins)
    inferred = {
        container.image
        for _, container in servers
        if (facts := images.get(container.image or "")) and not states_directory(container, facts)
    }
    stated = {name: facts for name, facts in images.items() if name not in inferred}
    warnings: list[str] = []
    for service in new:
        admission.check_server(view, service, stated)
        try:
            admission.check_server(view, service, images)
        except InvalidSpec as err:
            text = f"{err}. Ignore this if each server has a data directory of its own"
            warnings.append(Notice(text, Cause.SECOND_WRITER))
    return warnings
