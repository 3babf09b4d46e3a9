# SPDX-License-Identifier: Apache-2.0
"""Compares images regardless of the digests that their tags were resolved to."""

from __future__ import annotations


def strip_digest(image: str | None) -> str:
    """Return an image's name and tag. No tag means latest."""
    name = (image or "").partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"
