# SPDX-License-Identifier: Apache-2.0
"""Give writes idempotency keys, and decide when to repeat them.

1. A write gets a key only if a recent response had ``INDEX_HEADER``. A swarm whose upgrade is incomplete
   sends none.
2. A write is *in doubt* once an attempt may have reached the leader without a response.
3. A write in doubt that has a key is repeated until the swarm responds, for at most ``REPEAT_S``.
4. Any write that is still in doubt then is reported with ``OUTCOME_UNKNOWN``.
"""

from __future__ import annotations

import os
import re
import time

KEY_HEADER = "Idempotency-Key"
INDEX_HEADER = "Swarm-Write-Index"
INDEX_TARGET = "/swarm?noTokens=1"  # a cheap read that every role may make
OUTCOME_UNKNOWN = "The request may have arrived. Check whether it took effect before you repeat it."
REPEAT_S = 60.0
FIRST_PAUSE_S, LAST_PAUSE_S = 1.0, 8.0  # firewalls limit the rate of SSH logins
FRESH_S = 60.0  # the swarm refuses a key whose index is too old
_LEADER_PATHS = re.compile(
    r"/(services|secrets|configs|nodes|swarm/update|networks/(?!prune$)[^/]+$"
    r"|swarm-agent/(acme|certificates|configs|declare|departures|drafts|dry-run|identities|logins|mutes"
    r"|notifications|plan|policies|port-probes|rebalance|restored-data|secrets"
    r"|services(?!/control/progress)|stacks|state-backup|trusted-fronts|volumes"
    r"|runs/[^/]+/(start|renew)|images/(?!blobs/|fetch$|missing$)[^/]+))(/|$)"
)
_READING_POSTS = re.compile(
    r"/swarm-agent/(compose|stacks/[^/]+/plan|volumes/[^/]+/restore-plan|services/control/progress"
    r"|runs/[^/]+/renew)$"
)
_DRAFT = re.compile(r"^(/swarm-agent/drafts/[^/]+(?=/))+")


def _get_route(target: str) -> str:
    return _DRAFT.sub("", target.partition("?")[0])


def is_read(method: str, target: str) -> bool:
    """Return whether a request can be repeated without a key."""
    return method == "GET" or _READING_POSTS.match(_get_route(target)) is not None


def takes_key(method: str, target: str) -> bool:
    """Return whether the leader serves this write. No other request is protected by a key."""
    return method != "GET" and _LEADER_PATHS.match(_get_route(target)) is not None


class KeySource:
    """Makes the keys for one swarm from the index in its latest successful response."""

    def __init__(self) -> None:
        self._index = ""
        self._seen_at: float | None = None  # on the wall clock, which also counts a laptop's sleep

    def note_success(self, index: str | None) -> None:
        if index and index.isdecimal():
            self._index, self._seen_at = index, time.time()
        elif self._seen_at is None:
            self._seen_at = time.time()

    @property
    def needs_read(self) -> bool:
        """Whether the client has to get ``INDEX_TARGET`` before it makes a key."""
        return self._seen_at is None or (bool(self._index) and abs(time.time() - self._seen_at) > FRESH_S)

    def make_headers(self) -> dict[str, str]:
        return {KEY_HEADER: f"{self._index}.{os.urandom(16).hex()}"} if self._index else {}


class Repetition:
    """Follows the attempts of one write."""

    def __init__(self, *, may_repeat: bool) -> None:
        self._may_repeat = may_repeat
        self._deadline: float | None = None
        self._pause_s = FIRST_PAUSE_S
        self.is_in_doubt = False

    def wait_after_loss(self, *, may_have_arrived: bool) -> bool:
        """Take an attempt without a response. Pause and return True if the write should be sent again."""
        self.is_in_doubt = self.is_in_doubt or may_have_arrived
        if not (self.is_in_doubt and self._may_repeat):
            return False
        if self._deadline is None:
            self._deadline = time.monotonic() + REPEAT_S
        if time.monotonic() >= self._deadline:
            return False
        time.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s, LAST_PAUSE_S)
        return True

    def wait_after_response(self, status: int, cause: str) -> bool:
        """Like ``wait_after_loss``, for a response. One from the leader ends the doubt."""
        is_lost = cause == "outcome_unknown" or status in (502, 504)  # these come from a proxy
        if is_lost or status == 503 or cause == "no_leader":
            return self.wait_after_loss(may_have_arrived=is_lost)
        if status not in (401, 403) and cause != "key_expired":  # these can hide a receipt
            self.is_in_doubt = False
        return False
