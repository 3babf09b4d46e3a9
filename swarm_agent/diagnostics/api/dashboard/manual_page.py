"""The dashboard's page with a section of the manual."""

from __future__ import annotations

import asyncio

from swarm_agent.core.http.server import HttpError, Response
from swarm_agent.diagnostics.api.dashboard.serving import headed
from swarm_agent.diagnostics.dashboard.layout import render
from swarm_agent.diagnostics.manual import UnknownTopic, read_topic
from swarm_agent.diagnostics.views.overview import SwarmFacts


async def show_topic(topic: str, facts: SwarmFacts) -> Response:
    try:
        heading, *blocks = await asyncio.to_thread(read_topic, topic)
    except UnknownTopic as err:
        raise HttpError(404, str(err)) from err
    headline = "".join(span.text for span in heading.rows[0][0])
    return headed(await asyncio.to_thread(render, "manual", facts, headline=headline, blocks=blocks))
