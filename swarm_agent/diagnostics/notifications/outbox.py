"""The queue of messages, with a position for each receiver. Pure."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.stored.notification_records import (
    HEARTBEAT,
    DeliveryStatus,
    NotificationJournal,
    OutgoingMessage,
)
from swarm_agent.status.findings import finding

MAX_MESSAGES = 50
_RETRY_DELAYS_S = (10.0, 20.0, 40.0, *[60.0] * 12, 300.0)


def append(journal: NotificationJournal, message: OutgoingMessage) -> NotificationJournal:
    number = journal.last_number + 1
    messages = (*journal.outbox, replace(message, number=number))
    dropped = messages[0].number if len(messages) > MAX_MESSAGES else journal.dropped
    return replace(journal, outbox=messages[-MAX_MESSAGES:], last_number=number, dropped=dropped)


def add_receiver(journal: NotificationJournal, name: str) -> NotificationJournal:
    status = DeliveryStatus(delivered=journal.last_number)
    return replace(journal, deliveries={**journal.deliveries, name: status})


def keep_receivers(journal: NotificationJournal, names: Collection[str]) -> NotificationJournal:
    """Forget all other receivers, and the messages that none of these needs."""
    kept = {name: status for name, status in journal.deliveries.items() if name in names}
    journal = replace(journal, deliveries=kept)
    needed = {message.number for name in kept for message in list_pending(journal, name)}
    return replace(journal, outbox=tuple(message for message in journal.outbox if message.number in needed))


def list_pending(journal: NotificationJournal, name: str) -> list[OutgoingMessage]:
    status = journal.deliveries.get(name)
    if status is None or name == HEARTBEAT:
        return []
    return [one for one in journal.outbox if one.number > status.delivered and one.only_to in ("", name)]


def find_next(journal: NotificationJournal, name: str) -> OutgoingMessage | None:
    """Return the oldest message that a receiver lacks, with a note if older ones were dropped."""
    pending = list_pending(journal, name)
    if not pending:
        return None
    first = pending[0]
    if journal.deliveries[name].delivered >= journal.dropped:
        return first
    note = "Older messages were dropped while this receiver was failing. See swarmctl doctor."
    return replace(first, body=f"{first.body}\n{note}")


def record_attempt(
    journal: NotificationJournal, name: str, number: int, error: str, now: int
) -> NotificationJournal:
    """``number``: of the message; 0 for a heartbeat. ``error``: "" for success."""
    before = journal.deliveries.get(name, DeliveryStatus(delivered=journal.last_number))
    if error:
        status = replace(before, error=error, failing_since=before.failing_since or now)
    else:
        status = DeliveryStatus(delivered=max(before.delivered, number))
    deliveries = {**journal.deliveries, name: status}
    return keep_receivers(replace(journal, deliveries=deliveries), deliveries)


def get_retry_delay_s(failures: int) -> float:
    return _RETRY_DELAYS_S[min(failures, len(_RETRY_DELAYS_S)) - 1]


def find_failures(journal: NotificationJournal) -> list[Finding]:
    found = []
    for name, status in journal.deliveries.items():
        if status.error:
            entry = "the heartbeat URL" if name == HEARTBEAT else f"receiver {name}"
            what = f"notifications to {entry} fail: {status.error}"
            found.append(finding("NOTIFICATION_FAILED", "", entry, what, since=status.failing_since))
    return found
