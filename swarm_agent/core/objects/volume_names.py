"""The name that a kept volume gets when its service is removed, on which leader and node agree. Pure."""

from __future__ import annotations


def build_aside_name(volume: str, service_id: str) -> str:
    return f"{volume}-removed-{service_id[:12]}"
