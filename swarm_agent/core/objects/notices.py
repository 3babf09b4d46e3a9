"""Typed warnings: a text with its code and the remedies that it offers."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.remedies import AnyRemedy, get_syntax


class Notice(str):
    """It is a string, because Docker's API has warnings as strings. A record needs ``str(notice)``."""

    __slots__ = ("code", "remedies")
    code: str
    remedies: tuple[AnyRemedy, ...]

    def __new__(cls, text: str, code: str = Cause.NOTE, *remedies: AnyRemedy) -> Notice:  # noqa: PYI034
        notice = super().__new__(cls, text)
        notice.code, notice.remedies = code, remedies
        return notice


class NoticeView(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """One of the ``Warnings``, with its code and its remedies."""

    code: str
    text: str
    remedies: tuple[AnyRemedy, ...] = ()


def with_code(code: Cause, warnings: Iterable[str]) -> list[str]:
    """Give a code to the warnings that have none."""
    return [one if isinstance(one, Notice) else Notice(one, code) for one in warnings]


def with_prefix(prefix: str, warning: str) -> str:
    """Put text before a warning, which keeps its code and remedies."""
    if isinstance(warning, Notice):
        return Notice(prefix + warning, warning.code, *warning.remedies)
    return prefix + warning


def list_views(warnings: Iterable[str]) -> list[NoticeView]:
    """Return the ``Notices`` of a response: none for Docker's clients, which read only the text."""
    if not get_syntax().reads_codes:
        return []
    typed = (one if isinstance(one, Notice) else Notice(one) for one in warnings)
    return [NoticeView(one.code, str(one), one.remedies) for one in typed]
