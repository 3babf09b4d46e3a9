"""Sends the ordinary requests of a declaration, within this process and as the client that has sent it.

1. Each request has the client's credential, so a declaration can read and write only what the client could.
2. Each goes to the API that has received the declaration, which may be that of a draft.
3. The keys of the writes derive from the declaration's idempotency key. A receipt for one of them shows that
   the client is repeating a declaration whose response it has lost.
4. Once a write may have taken effect, a request waits for an election instead of failing.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from swarm_agent.core.api import write_keys
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.readiness import STALE_HEADER
from swarm_agent.core.http.server import Request, Response, error_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import NoLeader, SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.shared import api_errors

ELECTION_S: Final = 20.0
PAUSE_S: Final = 0.5
_DERIVED_KEYS: Final = 4  # the first write that commits is among these
_LOGIN: Final = "X-Registry-Auth"


class CallRefused(Exception):
    """The error response to one of the requests."""

    def __init__(self, status: int, body: Json) -> None:
        super().__init__(api_errors.strip_rpc_prefix(str(body["message"])))
        self.status, self.body = status, body
        self.cause = api_errors.read_api_error(body)

    @classmethod
    def of(cls, error: SwarmError, option: str = "") -> CallRefused:
        """``option``: the one at fault, which the message already names."""
        body = msgspec.json.decode(error_response(error).body)
        return cls(error.http_status, body | ({"option": option} if option else {}))

    @property
    def is_in_use(self) -> bool:
        return self.cause == Cause.IN_USE or "in use by" in str(self)  # the previous release has no code


def build_path(collection: str, name: str, verb: str = "") -> str:
    return f"{collection}/{quote(name, safe='')}{verb}"


class CallerApi:
    """The API as the client of one declaration may use it. Collects the warnings for that client."""

    def __init__(self, backend: Reader, request: Request, *, is_check: bool) -> None:
        self._backend, self._request = backend, request
        self._keys: list[str] = []
        self._may_have_written = False
        self.is_check = is_check
        self.is_repeated = False
        self.has_login = bool(request.header(_LOGIN))
        self.warnings: list[str] = []
        self.notices: list[Json] = []

    async def recall(self) -> None:
        """Apply rule 3. Raises SwarmError."""
        text, store = self._request.header(write_keys.KEY_HEADER), get_unscoped(self._backend).store
        if (own := await write_keys.read_key(self._request, text)) is None:
            return
        write_keys.check_fresh(store, own)
        keys = [f"{own.index}.{own.id}-{number}" for number in range(_DERIVED_KEYS)]
        ids = (write_keys.compute_id(self._request, key) for key in keys)
        self.is_repeated = self._may_have_written = any(map(store.tables[WriteReceipt].get, ids))
        self._keys = [] if self.is_repeated else keys

    async def get(self, path: str, query: Json | None = None, *, with_login: bool = False) -> Any:
        return await self._call("GET", path, query, None, self._list_login(with_login))

    async def find(self, path: str, query: Json | None = None) -> Any:
        """Like ``get``, but return None if there is no such object."""
        try:
            return await self.get(path, query)
        except CallRefused as error:
            if error.status != 404:
                raise
            return None

    async def ask(self, path: str, query: Json | None, body: Json) -> Any:
        """Send a POST that changes nothing."""
        return await self._call("POST", path, query, body, {})

    async def write(
        self, method: str, path: str, query: Json | None = None, body: Any = None, *, with_login: bool = False
    ) -> Json:
        """Return the response, whose warnings are passed on."""
        headers = self._list_login(with_login)
        if self._request.header(write_keys.KEY_HEADER):
            headers[write_keys.KEY_HEADER] = next(iter(self._keys), "") or write_keys.make_key(self._backend)
        response: Json = await self._call(method, path, query, body, headers) or {}
        self._may_have_written = True
        del self._keys[:1]
        self.warnings += response.get("Warnings") or ()
        self.notices += response.get("Notices") or ()
        return response

    async def remove(self, path: str, query: Json | None = None) -> None:
        try:
            await self.write("DELETE", path, query)
        except CallRefused as error:
            if error.status != 404:  # else another client has removed it just now
                raise

    def _list_login(self, is_needed: bool) -> dict[str, str]:
        return {_LOGIN: self._request.header(_LOGIN)} if is_needed and self.has_login else {}

    async def _call(self, method: str, path: str, query: Json | None, body: Any, headers: Json) -> Any:
        target = path + (f"?{urlencode(query)}" if query else "")
        data = b"" if body is None else msgspec.json.encode(body)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + ELECTION_S
        while True:
            try:
                return _decode(await self._request.forward(method, target, data, headers))
            except SwarmError as error:
                refusal = CallRefused.of(error)
            except CallRefused as error:
                refusal = error
            if refusal.cause == api_errors.OUTCOME_UNKNOWN and write_keys.KEY_HEADER in headers:
                self._may_have_written = True
            elif refusal.cause != api_errors.NO_LEADER or not self._may_have_written:
                raise refusal
            if loop.time() >= deadline:
                raise CallRefused(refusal.status, refusal.body | {"cause": api_errors.OUTCOME_UNKNOWN})
            await asyncio.sleep(PAUSE_S)


def _decode(response: Response) -> Any:
    """Raises CallRefused, and NoLeader for a response that may be out of date."""
    if any(name == STALE_HEADER for name, _value in response.headers):
        raise NoLeader
    body = msgspec.json.decode(response.body) if response.body.strip() else None
    if response.status >= 400:
        raise CallRefused(response.status, body or {"message": f"status {response.status}"})
    return body
