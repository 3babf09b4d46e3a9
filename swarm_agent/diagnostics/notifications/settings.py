"""Checks and applies changes to the settings. Pure. No error quotes a URL, or text that may be one."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from msgspec.structs import replace

from swarm_agent.core.objects.commands import ConfigureNotifications, SilenceNotifications
from swarm_agent.core.objects.errors import NotFound, UserError
from swarm_agent.core.objects.stored.notification_records import (
    HEARTBEAT,
    NOTIFICATIONS_ID,
    Notifications,
    Silence,
)
from swarm_agent.diagnostics.notifications import outbox

MAX_RECEIVERS = 8  # each may have a process at the same time
MAX_URL = 4096
MAX_SILENCES = 1000
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
_SCHEME = re.compile(r"([A-Za-z0-9]{1,20})://")


def get_scheme(url: str) -> str:
    match = _SCHEME.match(url)
    return match[1].lower() if match else ""


def check_name(name: str) -> None:
    if not _NAME.fullmatch(name):
        raise UserError("invalid receiver name: use up to 63 letters, digits, '_', '.' and '-', such as ops")


def check_request(command: ConfigureNotifications) -> None:
    """Check all that can be checked without Apprise."""
    _check_count(sum(url is not None for url in command.receivers.values()))
    for name, url in command.receivers.items():
        check_name(name)
        if name == HEARTBEAT:
            raise UserError(f"the name {HEARTBEAT} is reserved for the heartbeat URL")
        if url is not None:
            _check_url(url, f"the URL of receiver {name}")
    if url := command.heartbeat_url:
        _check_url(url, "the heartbeat URL")
        try:
            parts = urlsplit(url)
            valid = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
        except ValueError:
            valid = False
        if not valid:
            raise UserError("the heartbeat URL must have the form http[s]://HOST[:PORT]/PATH")


def _check_url(url: str, subject: str) -> None:
    if len(url) > MAX_URL:
        raise UserError(f"{subject} has {len(url)} characters, but the limit is {MAX_URL}")
    if not get_scheme(url):
        raise UserError(f"{subject} must begin with a scheme, such as https:// or ntfys://")
    if " " in url or not url.isprintable():
        raise UserError(f"{subject} contains a space or a control character: write a space as %20")


def _check_count(count: int) -> None:
    if count > MAX_RECEIVERS:
        raise UserError(f"a swarm may have at most {MAX_RECEIVERS} receivers, not {count}")


def configure(stored: Notifications | None, command: ConfigureNotifications) -> Notifications:
    before = stored or Notifications(id=NOTIFICATIONS_ID)
    for name, url in command.receivers.items():
        if url is None and name not in before.receivers and not command.replace:
            raise NotFound(f"there is no receiver {name}; see swarmctl notify ls")
    merged = {**({} if command.replace else before.receivers), **command.receivers}
    receivers = {name: url for name, url in sorted(merged.items()) if url is not None}
    _check_count(len(receivers))
    heartbeat_url = before.heartbeat_url if command.heartbeat_url is None else command.heartbeat_url
    after = replace(before, receivers=receivers, heartbeat_url=heartbeat_url)
    return replace(after, journal=outbox.keep_receivers(after.journal, after.urls))


def list_changes(before: dict[str, str], after: dict[str, str]) -> list[str]:
    """Describe the difference between two sets of URLs by their names."""
    return [
        f"{name if name == HEARTBEAT else f'receiver {name}'} "
        + ("added" if name not in before else "changed" if name in after else "removed")
        for name in sorted({*before, *after})
        if before.get(name) != after.get(name)
    ]


def silence(stored: Notifications, command: SilenceNotifications, now: int) -> Notifications:
    """Replace the silences of the same nodes and reason. A length of 0 without a reason ends every one."""
    nodes = command.nodes or ("",)

    def is_replaced(one: Silence) -> bool:
        if command.length:
            return one.node in nodes and one.reason == command.reason
        return (not command.nodes or one.node in nodes) and command.reason in ("", one.reason)

    silences = [one for one in stored.silences if now < one.until and not is_replaced(one)]
    if command.length:
        silences += [Silence(node=node, reason=command.reason, until=now + command.length) for node in nodes]
    if len(silences) > MAX_SILENCES:
        raise UserError(f"a swarm may have at most {MAX_SILENCES} silences: silence the whole swarm instead")
    return replace(stored, silences=tuple(silences))
