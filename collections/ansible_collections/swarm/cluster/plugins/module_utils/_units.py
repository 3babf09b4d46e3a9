# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: convert quantities as people write them to the API's units."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, nanoseconds, size, text, text_map

__all__ = ["Invalid", "nanoseconds", "size", "text", "text_map"]


def nano_cpus(value, path):
    try:
        nano = round(float(value) * 10**9)
    except ValueError:
        raise Invalid(path, "%r is not a number of CPUs; write it like 0.5" % value) from None
    if nano < 10**6:
        raise Invalid(path, "%s CPUs is less than the minimum, 0.001" % value)
    return nano


def permissions(value, path):
    """``"0400"``; or a number, which YAML has read as octal already."""
    try:
        bits = int(value, 8) if isinstance(value, str) else int(value)
    except (TypeError, ValueError):
        bits = -1
    if not 0 <= bits <= 0o7777:
        raise Invalid(path, '%r is not an octal number of permissions; write it like "0400"' % (value,))
    return bits
