"""Changes the settings of notifications, and sends test messages."""

from __future__ import annotations

import asyncio

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import mark_resumable, set_result
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import (
    ConfigureNotifications,
    SendTestNotification,
    SilenceNotifications,
)
from swarm_agent.core.objects.errors import NotFound, UserError
from swarm_agent.core.objects.stored.notification_records import HEARTBEAT
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Delete, Group, Put, rehearsal
from swarm_agent.diagnostics.api.notification_views import (
    NotificationsChangedView,
    NotificationTestView,
    list_silences,
)
from swarm_agent.diagnostics.notifications import settings, texts
from swarm_agent.diagnostics.notifications.notifier import NotifierContext
from swarm_agent.diagnostics.notifications.sender import Transmission


async def configure(backend: Leader, command: ConfigureNotifications) -> Response:
    """Store new URLs once Apprise has accepted their form. Nothing is sent to them."""
    stored = backend.store.notifications
    for name, url in settings.configure(stored, command).receivers.items():
        is_new = stored is None or stored.receivers.get(name) != url
        if is_new and (
            error := await backend.manager.parts.get(NotifierContext).transmit(Transmission("check", url))
        ):
            raise UserError(f"receiver {name}: {error}")
    while True:
        stored = backend.store.notifications
        wanted = settings.configure(stored, command)
        changes = settings.list_changes(stored.urls if stored is not None else {}, wanted.urls)
        write = (
            Put(wanted, wanted.version) if wanted.urls else Delete("notifications", wanted.id, wanted.version)
        )
        set_result(backend, response := json_response(NotificationsChangedView(changes)))
        if not changes or (await backend.propose((Group(wanted.id, (write,)),))).accepted[0]:
            return response


async def silence(backend: Leader, command: SilenceNotifications) -> Response:
    """Return the silences in force. Without receivers, there are none, and nothing is written."""
    stored = backend.store.notifications
    silenced = {one.node for one in stored.silences} if stored is not None else ()  # even if removed since
    hostnames = {
        one if one in silenced else resolve(backend.store, Node, one).description.hostname
        for one in command.nodes
    }
    command = msgspec.structs.replace(command, nodes=tuple(sorted(hostnames)))
    while (stored := backend.store.notifications) is not None:
        wanted = settings.silence(stored, command, backend.now())
        group = Group(wanted.id, (Put(wanted, stored.version),))
        set_result(backend, response := json_response(list_silences(wanted, backend.now())))
        if wanted == stored or (await backend.propose((group,))).accepted[0]:
            return response
    return json_response([])


async def send_test(backend: Leader, command: SendTestNotification) -> Response:
    rehearsal.refuse(backend.store, "send notifications")
    stored, context = backend.store.notifications, backend.manager.parts.get(NotifierContext)
    if stored is None:
        raise NotFound("there are no receivers: add one with swarmctl notify add")
    if command.receiver and command.receiver not in stored.urls:
        raise NotFound(f"there is no receiver {command.receiver}; see swarmctl notify ls")

    async def test(name: str, url: str) -> NotificationTestView:
        message = texts.sign(texts.describe_test(name), context.format_origin(), backend.now())
        request = Transmission("send", url, message.kind, message.title, message.body)
        error = await context.transmit(Transmission("ping", url) if name == HEARTBEAT else request)
        return NotificationTestView(name, error)

    mark_resumable(backend)
    chosen = [test(name, url) for name, url in stored.urls.items() if command.receiver in ("", name)]
    return json_response(await asyncio.gather(*chosen))
