"""How much others can make this process hold or do: every limit in one place. Pure.

Others are strangers who reach a port, and members in wrong hands. ``tests/unit/test_limits.py`` names the test that reaches each of these.
"""

from __future__ import annotations

from typing import Final

import msgspec

KIB, MIB = 1 << 10, 1 << 20


# --- connections that have not proved themselves yet (``connection_limiter``) -------------------------------------------
class GateLimits(msgspec.Struct, frozen=True):
    """``seconds``: from being accepted to a handshake with a member's certificate, or a complete request."""

    seconds: float = 10.0
    waiting: int = 1024
    per_source: int = 512
    speaking: int = 64
    starts_per_second: float = 200.0


JOIN_PORT: Final = GateLimits(seconds=10.0, starts_per_second=100.0)
RPC_PORT: Final = GateLimits(
    seconds=5.0, starts_per_second=500.0
)  # all nodes connect to a new leader within seconds
RAFT_PORT: Final = GateLimits(seconds=5.0, speaking=32, starts_per_second=100.0)
API_SOCKET: Final = GateLimits(seconds=30.0, speaking=64, starts_per_second=10_000.0)
"""Heads of requests may be large, so ``speaking`` limits the memory they take."""
API_PORT: Final = GateLimits(seconds=10.0, starts_per_second=200.0)
METRICS_PORT: Final = GateLimits(seconds=5.0, waiting=256, per_source=256, speaking=32)

JOIN_BODY: Final = 64 * KIB
API_HEAD: Final = 1 * MIB  # it may hold registry credentials and filters
API_BODY: Final = 8 * MIB  # for calls that are answered here; what is passed to the engine is not limited
STACK_BODY: Final = 48 * MIB  # of an admin's Compose files in base64, or of their specs
STACK_BYTES: Final = 16 * MIB  # of a stack's specs, contents and registry credentials, as JSON
STACK_SERVICE_BYTES: Final = 1 * MIB  # the control loop writes three copies of a spec into one log entry
DRAFTS: Final = 32  # that are open at the leader; an admin may open more
DRAFTS_AN_IDENTITY: Final = 8
DRAFT_IDLE_S: Final = 1800.0  # after its last request
DRAFT_BYTES: Final = 64 * MIB  # of all writes to a draft
DRAFT_BODY: Final = 23 * MIB  # of an admin's request in a draft, which has to fit into the call "Execute"
IDENTITY_HEAD: Final = 64 * KIB  # this and the next four apply to viewers and deployers
IDENTITY_FILTER_VALUES: Final = 1000  # each is compared with each row
IDENTITY_VALUES: Final = 50_000  # in a JSON body
IDENTITY_SPECS: Final = 1 * MIB  # in a request, without the data of secrets and configs that are no templates
IDENTITY_LABEL: Final = 16 * KIB  # characters of a label that the swarm parses
DASHBOARD_VIEWERS: Final = 50  # pages that are kept live by one manager
PAST_CHANGES: Final = 20_000  # of tasks and nodes that a manager remembers, up to 300 bytes each
WHAT_IF_PAIRS: Final = 2000  # of hosts that are supposed lost in one question: all of 63 hosts
WHAT_IF_S: Final = 300.0  # for the answer
API_IDLE: Final = 1000  # connections between two requests; beyond that, the one idle for longest is closed
DISCOVERY_CONNECTIONS: Final = 256  # to the discovery socket, of all tasks of a node
DISCOVERY_FILTER_VALUES: Final = 32  # in one request to it


# --- members -------------------------------------------------------------------------------------------------------------
CONNECTIONS_A_MEMBER: Final = 256  # one for the session, some for calls, one for each log that is read
CALLS_A_CONNECTION: Final = {
    "manager": 10_000,
    "worker": 100,
}  # at a time, by role; more wait on the caller's side

CHANNEL: Final = {"manager": 32 * MIB, "worker": 4 * MIB}
"""Bytes of any message from this role. gRPC enforces it from the length prefix, before it reads the message."""
REPLY: Final = 64 * MIB  # managers are trusted, and a plan of thousands of tasks is a single reply
CALLS: Final = {
    "Logs": 2 * MIB,
    "Tunnel": 2 * MIB,
    "AskNode": 1 * MIB,
    "Examined": 1 * MIB,  # with a path to each other node
    "Execute": 24 * MIB,  # the largest stack, and some margin
    "Attach": 64 * KIB,
    "FindImage": 4 * KIB,
    "AwaitCopy": 4 * KIB,
    "FilterImages": 256 * KIB,
    "ReadBlob": 4 * KIB,
    "CopyBlobs": 128 * KIB,
    "Repository": 512 * KIB,
    "JoinRaft": 16 * KIB,
    "LeaveRaft": 1 * KIB,
    "Renew": 64 * KIB,
    "Issue": 128 * KIB,  # the join server's limit, encoded once more
    "Leave": 1 * KIB,
    "Health": 1 * KIB,
    "Usage": 64 * KIB,
    "Paths": 1 * MIB,
    "Data": 1 * MIB,
    "DataChecked": 1 * MIB,
    "Findings": 1 * KIB,
    "Discovery": 1 * KIB,
}
"""Bytes of a message, by call."""
TUNNEL_PIECE: Final = CALLS["Tunnel"] // 2  # bytes of data in a message
SESSION: Final = {
    "hello": 1536 * KIB,
    "described": 1536 * KIB,
    "statuses": 4 * MIB,
    "beat": 1 * KIB,
    "leaving": 1 * KIB,
    "networks-wanted": 1 * KIB,
    "pausing": 1 * KIB,
    "usage": 512 * KIB,
    "check": 1 * MIB,
    "paths-checked": 1 * MIB,
    "volume-reports": 4 * MIB,
}
"""Bytes of a session's message, by kind."""
UNKNOWN: Final = 64 * KIB  # a kind from a later release; it is refused or ignored after decoding

# What a session may cause. Whoever goes beyond is not refused, but read more slowly. A status costs one unit.
UNITS_A_SECOND: Final = 1000
UNITS_AT_ONCE: Final = 20_000
DESCRIPTION_UNITS: Final = 500  # every manager stores a new description, and some of it goes to other nodes
HELLO_UNITS: Final = 2000  # the node is sent everything again, also when it asks for its networks
LONGEST_PAUSE_S: Final = 90.0  # of an agent that restarts on a slow host; systemd waits as long
LONGEST_RESTART_S: Final = 300.0  # of a planned restart, which may include a rollback

# What is stored of it.
TEXT: Final = 4096  # characters of a text, such as the error of a task
ADDRESSES: Final = 256  # of a host; likewise of its subnets and of its ports in use
LISTED: Final = 10_000  # of anything else that a node has, such as volumes
USAGE_TASKS: Final = 2000  # in one node's usage report
USAGE_TASK_SERIES: Final = 32_000  # tasks with a usage history, about 700 bytes each
USAGE_HISTORIES: Final = 200  # in one request

# --- stored images ---------------------------------------------------------------------------------------
IMAGE_BYTES: Final = 20 << 30  # of all blobs of an image
IMAGE_BLOBS: Final = 1000
IMAGE_DOCUMENT: Final = 4 * MIB  # a manifest, index or configuration
IMAGE_RESERVE: Final = 1 << 30  # bytes that blobs leave free for Raft
SMALL_UPLOAD: Final = 32 << 20  # bytes; such an upload may be the fix for a filling disk, ...
SMALL_UPLOAD_RESERVE: Final = 128 << 20  # ... so it leaves only so many free

# --- between managers ------------------------------------------------------------------------------------------------------
RAFT_FRAME: Final = 16 * MIB
RAFT_BACKLOG: Final = (
    32 * MIB
)  # bytes that may wait for a peer to accept them; beyond that, frames are dropped
RAFT_QUEUED: Final = (
    64  # frames that wait for a link; beyond that the oldest are dropped, and Raft sends them again
)
