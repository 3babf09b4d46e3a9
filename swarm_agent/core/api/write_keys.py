"""Makes and reads idempotency keys, and finds the result that the swarm has stored for one.

A key is ``INDEX.RANDOM``. The index is the store's before the first attempt, which clients take from the
response header ``Swarm-Write-Index``. It tells a new key from one whose receipt has expired, without a clock.
"""

from __future__ import annotations

import re
import zlib
from hashlib import blake2b
from typing import Final

import msgspec

from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.receipt_records import WriteKey, WriteReceipt
from swarm_agent.core.store import Store, receipts

KEY_HEADER: Final = "Idempotency-Key"
INDEX_HEADER: Final = "Swarm-Write-Index"
MAX_RESPONSE_BYTES = 64 << 10  # compressed
_KEY: Final = re.compile(r"([0-9]{1,18})\.[A-Za-z0-9_-]{16,64}")


def list_index_header(store: Store) -> tuple[tuple[str, str], ...]:
    """Return the header that invites keys."""
    return ((INDEX_HEADER, str(store.index)),)


def make_key(backend: Reader) -> str:
    store = get_unscoped(backend).store
    return f"{store.index}.{backend.new_id()}"


async def read_key(request: Request, text: str) -> WriteKey | None:
    """Bind a key to its request and identity. Returns None for "". Raises SwarmError."""
    if not text:
        return None
    if (match := _KEY.fullmatch(text)) is None:
        raise HttpError(
            400,
            f"{KEY_HEADER} must be the value of the response header {INDEX_HEADER}, a dot, and 16 to 64 "
            "random letters or digits",
        )
    head = (text, request.method, request.target, request.header("X-Registry-Auth"))
    digest = await request.parse_body(lambda body: _hash((*head, body)))
    return WriteKey(compute_id(request, text), digest, int(match[1]))


def compute_id(request: Request, text: str) -> str:
    """Return the id of the receipt that the request's client gets for a key."""
    return _hash(("" if request.credential is None else request.credential.name, text)).hex()


def _hash(parts: tuple[str | bytes, ...]) -> bytes:
    return blake2b(msgspec.msgpack.encode(parts), digest_size=16).digest()


async def recall(backend: Reader, request: Request, text: str) -> Response | None:
    """Return the stored result of a request, if this manager has it. Raises SwarmError.

    A handler that checks the state before it asks the leader calls this when that check fails, because the
    request's own first attempt may be the cause.
    """
    key = await read_key(request, text)
    return None if key is None else find_result(get_unscoped(backend).store, key)


def find_result(store: Store, key: WriteKey) -> Response | None:
    """Return the response to the key's request; None if it has no receipt. Raises SwarmError."""
    receipt = store.tables[WriteReceipt].get(key.id)
    if receipt is None:
        return None
    if receipt.digest != key.digest:
        refusal = HttpError(422, f"this {KEY_HEADER} was used for a different request: make a new one")
        raise refusal.with_cause(Cause.KEY_REUSED)
    if not receipt.response:
        lost = SwarmError("the request has taken effect, but its response was not kept: do not repeat it")
        raise lost.with_cause(Cause.RESPONSE_LOST)
    return msgspec.msgpack.decode(zlib.decompress(receipt.response), type=Response)


def check_fresh(store: Store, key: WriteKey) -> None:
    """Raise HttpError unless the lack of a receipt proves that the key's request was never applied.

    An index above the store's is from another swarm, or from before a restore.
    """
    if not receipts.get_horizon(store.tables[WriteReceipt]) <= key.index <= store.index:
        raise HttpError(
            410,
            "the swarm no longer knows whether this request was already applied, so it is refused: check "
            "the present state, and then make a new request",
        ).with_cause(Cause.KEY_EXPIRED)


def make_receipt(key: WriteKey, response: Response | None) -> WriteReceipt:
    data = b"" if response is None else zlib.compress(msgspec.msgpack.encode(response))
    return WriteReceipt(
        id=key.id, digest=key.digest, response=data if len(data) <= MAX_RESPONSE_BYTES else b""
    )
