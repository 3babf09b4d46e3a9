# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: convert quantities as people write them to the API's units."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import (
    Invalid,
    nanoseconds,
    text_map,
)

__all__ = ["Invalid", "nanoseconds", "text_map"]
