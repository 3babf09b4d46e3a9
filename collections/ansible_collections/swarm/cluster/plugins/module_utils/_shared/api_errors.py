# SPDX-License-Identifier: Apache-2.0
"""Read the API's error responses. The causes are those of ``core.objects.causes.codes``."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

NO_LEADER, OUTCOME_UNKNOWN, UNKNOWN_ROUTE = "no_leader", "outcome_unknown", "unknown_route"
_RPC_PREFIX = re.compile(r"rpc error: code = \w+ desc = ")
_NO_LEADER = ("does not have a leader", "is not the leader")
_LOST_LEADER = ("cannot reach the manager at", "leadership was lost before")


def strip_rpc_prefix(message: str) -> str:
    """Remove the gRPC prefix that the API adds for Docker's clients, wherever a message quotes it."""
    return _RPC_PREFIX.sub("", message)


def read_api_error(body: Mapping[str, Any]) -> str:
    """Return the cause in the body of an error response.

    The engine, which gets the paths that agents do not know, sends none. Nor does an error that came by RPC.
    """
    message = str(body["message"])
    if body.get("cause"):
        return str(body["cause"])
    if message == "page not found":
        return UNKNOWN_ROUTE
    if any(text in message for text in _LOST_LEADER):
        return OUTCOME_UNKNOWN
    return NO_LEADER if any(text in message for text in _NO_LEADER) else ""
