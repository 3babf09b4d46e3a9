"""The stored settings and state of notifications."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from swarm_agent.core.objects.base import Record

NOTIFICATIONS_ID: Final = "notifications"
HEARTBEAT: Final = "heartbeat"  # stands for the heartbeat URL among the names of receivers

MessageKind = Literal["failure", "warning", "success", "info"]  # Apprise's types


class _Part(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    pass


class Silence(_Part, frozen=True, kw_only=True):
    """Maintenance that postpones messages. Silences with different reasons do not end each other."""

    node: str = ""  # host name; "" for the whole swarm
    reason: str = ""
    until: int


class ReportedProblem(_Part, frozen=True, kw_only=True):
    """A finding that was reported. It is kept for a while after its end, to detect flapping."""

    code: str
    headline: str
    critical: bool = False
    node: str = ""  # set if the problem is the node's own
    service: str = ""
    hosts: tuple[str, ...] = ()
    reported_at: tuple[int, ...]  # recent reports, oldest first
    resolved: bool = False


class OutgoingMessage(_Part, frozen=True, kw_only=True):
    number: int = 0
    kind: MessageKind
    title: str
    body: str
    only_to: str = ""  # a receiver's name; "" for all


class DeliveryStatus(_Part, frozen=True, kw_only=True):
    delivered: int = 0  # the number of the last message that needs no further attempt
    error: str = ""  # of the last attempt; contains no part of the URL
    failing_since: int = 0


class NotificationJournal(_Part, frozen=True, kw_only=True):
    """What was reported, and what remains to be delivered."""

    problems: dict[str, ReportedProblem] = {}  # by the finding's key
    outbox: tuple[OutgoingMessage, ...] = ()
    last_number: int = 0
    dropped: int = 0  # the number of the last message that a full outbox lost
    deliveries: dict[str, DeliveryStatus] = {}  # by receiver
    events: dict[str, int] = {}  # When each recent event was reported, by its key.


class Notifications(Record, frozen=True, kw_only=True, tag="notifications"):
    """Exists only while there is a URL. The API writes the settings, and the leader the journal."""

    receivers: dict[str, str] = {}  # Apprise URLs by name
    heartbeat_url: str = ""
    silences: tuple[Silence, ...] = ()
    journal: NotificationJournal = NotificationJournal()

    @property
    def urls(self) -> dict[str, str]:
        """By name, including the heartbeat."""
        return {**self.receivers, HEARTBEAT: self.heartbeat_url} if self.heartbeat_url else self.receivers

    def __repr__(self) -> str:
        return f"Notifications({sorted(self.urls)})"  # the URLs are secrets
