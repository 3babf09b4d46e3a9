"""``/swarm-agent/notifications``. ``diagnostics.api.notification_writes`` does the rest."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import (
    ConfigureNotifications,
    SendTestNotification,
    SilenceNotifications,
)
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.notification_records import NOTIFICATIONS_ID, Notifications
from swarm_agent.diagnostics.api import notification_views
from swarm_agent.diagnostics.notifications import settings

MAX_SILENCE_DAYS = 30
MAX_REASON = 200

T = TypeVar("T")


class _Json(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class NotificationsRequest(_Json, frozen=True):
    """A receiver whose URL is null is removed; with Replace, all that are not listed. An empty HeartbeatURL
    removes that."""

    receivers: dict[str, str | None] = {}
    replace: bool = False
    heartbeat_url: str | None = msgspec.field(default=None, name="HeartbeatURL")


class NotificationTestRequest(_Json, frozen=True):
    """Without a receiver, all are tested."""

    receiver: str = ""


class SilenceRequest(_Json, frozen=True):
    """For is in nanoseconds, and 0 ends silences. Without nodes, it applies to the whole swarm."""

    length: int = msgspec.field(name="For")
    nodes: tuple[str, ...] = ()
    reason: str = ""


async def inspect(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    stored = backend.store.notifications or Notifications(id=NOTIFICATIONS_ID)
    return json_response(notification_views.describe(stored, backend.now()))


async def parse_configure(backend: Reader, request: Request) -> ConfigureNotifications:  # noqa: ARG001
    given = await _read(request, NotificationsRequest)
    command = ConfigureNotifications(given.receivers, given.replace, given.heartbeat_url)
    settings.check_request(command)
    return command


async def parse_test(backend: Reader, request: Request) -> SendTestNotification:  # noqa: ARG001
    given = await _read(request, NotificationTestRequest)
    if given.receiver:
        settings.check_name(given.receiver)
    return SendTestNotification(given.receiver)


async def parse_silence(backend: Reader, request: Request) -> SilenceNotifications:  # noqa: ARG001
    given = await _read(request, SilenceRequest)
    if not 0 <= given.length <= MAX_SILENCE_DAYS * 24 * 3600 * SECOND:
        raise HttpError(400, f"a silence must last between 0 and {MAX_SILENCE_DAYS} days")
    if len(given.reason) > MAX_REASON:
        raise HttpError(
            400, f"the field Reason has {len(given.reason)} characters, but the limit is {MAX_REASON}"
        )
    return SilenceNotifications(given.length, given.nodes, given.reason)


async def _read(request: Request, into: type[T]) -> T:
    body = parse_json(await request.body())
    try:
        return msgspec.convert(body, into)
    except msgspec.ValidationError as error:
        # An unknown key may be a misplaced URL.
        cause = "it has an unknown field" if "unknown field" in str(error) else error
        raise HttpError(400, f"invalid request: {cause}") from None
