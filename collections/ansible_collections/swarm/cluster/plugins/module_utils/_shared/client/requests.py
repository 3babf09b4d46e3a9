# SPDX-License-Identifier: Apache-2.0
"""Send requests to the agent. swarmctl and the modules add only their connections and their wording."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from http.client import HTTPResponse
from types import MappingProxyType
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from .. import api_errors
from . import repetition

Json = dict[str, Any]
SYNTAX_HEADER = "Swarm-Client"
_T = TypeVar("_T")


class ApiError(Exception):
    """A request, or a sequence of requests, has failed. The message is for the user."""

    status = 0  # of the error response, if there was one
    cause = ""  # its code
    path = ""  # the field of a spec that was refused
    conflicts: Sequence[Json] = ()
    remedies: Sequence[Json] = ()
    body: Mapping[str, Any] = MappingProxyType({})  # of the error response
    may_have_arrived = False  # the request was sent, and got no response

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(api_errors.strip_rpc_prefix(message))
        self.status = status

    def offers(self, option: str) -> bool:
        """Return whether the message advises to repeat the request with this option of a module."""
        return any((one["Action"], one.get("Name")) == ("set_option", option) for one in self.remedies)


class Unreachable(ApiError):
    """Nothing listens at the address, or the agent did not respond."""


def read_refusal(status: int, content: bytes) -> ApiError:
    """Return the exception for an error response, which may come from a proxy or an engine instead."""
    try:
        body = json.loads(content)
        error = ApiError(str(body["message"]).strip(), status)
    except (ValueError, LookupError, TypeError):
        text = content[:200].decode(errors="replace").strip()
        return ApiError(f"the server responded with status {status}: {text!r}", status)
    error.cause, error.path = api_errors.read_api_error(body), body.get("path") or ""
    error.body = body
    error.conflicts, error.remedies = body.get("conflicts") or (), body.get("remedies") or ()
    return error


def build_path(kind: str, name: str, verb: str = "") -> str:
    """Return the path of an object in our own API, such as ``/swarm-agent/stacks/shop/deploy``."""
    return f"/swarm-agent/{kind}/{quote(name, safe='')}{verb and '/'}{verb}"


def build_target(path: str, query: Mapping[str, Any] | None) -> str:
    if not query:
        return path
    plain = {key: json.dumps(value) if isinstance(value, dict) else value for key, value in query.items()}
    return f"{path}?{urlencode(plain, doseq=True)}"


class AgentClient:
    """What the sequences of this package send their requests through."""

    syntax = ""  # in which the agent writes its remedies

    def __init__(self, path: str, keys: repetition.KeySource) -> None:
        self.path = path
        self._keys = keys

    # -- what each client supplies

    def exchange(
        self, method: str, target: str, data: bytes | None, headers: Mapping[str, str]
    ) -> tuple[HTTPResponse, bytes]:
        """Send one request, and return the response of any status with its body. Raises ``Unreachable``."""
        raise NotImplementedError

    def check_response(self, response: HTTPResponse, content: bytes) -> None:
        """Raise the client's exception if the response is an error, or too stale to use."""
        raise NotImplementedError

    def report_doubt(self, error: ApiError) -> ApiError:
        """Return the client's exception for a write whose outcome has stayed unknown."""
        raise NotImplementedError

    def poll(self, read: Callable[[], _T], timeout_s: float) -> _T:  # noqa: ARG002
        """Return ``read()``, which follows work in the swarm. A client may repeat it during an outage."""
        return read()

    @property
    def may_repeat(self) -> bool:
        return True

    # -- requests

    def get(self, path: str, query: Json | None = None, headers: Mapping[str, str] | None = None) -> Any:
        return self.call("GET", path, query, headers=headers)

    def change(self, method: str, path: str, query: Json | None = None, body: Any = None) -> Any:
        """Send a write. A client that only predicts changes overrides this."""
        return self.call(method, path, query, body)

    def find(self, path: str) -> Json:
        """Return an object, or an empty dict if there is none."""
        try:
            return dict(self.get(path))
        except ApiError as error:
            if error.status != 404:
                raise
            return {}

    def call(
        self,
        method: str,
        path: str,
        query: Json | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        raw: bool = False,
    ) -> Any:
        """Return the decoded response, or with ``raw`` its bytes. Raises ``ApiError`` unless it succeeds."""
        target, data = build_target(path, query), body
        headers = {SYNTAX_HEADER: self.syntax, **(headers or {})}
        if isinstance(body, bytes):
            headers["Content-Type"] = "application/x-tar"
        elif body is not None:
            data, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        send = self._send if repetition.is_read(method, target) else self._send_write
        response, content = send(method, target, data, headers)
        self.check_response(response, content)
        if raw:
            return content
        try:
            return json.loads(content) if content.strip() else None
        except ValueError as error:
            text = f"the response of {self.path} is not JSON: is swarm-agent listening there?"
            raise ApiError(text, response.status) from error

    def _send(
        self, method: str, target: str, data: bytes | None, headers: Mapping[str, str]
    ) -> tuple[HTTPResponse, bytes]:
        response, content = self.exchange(method, target, data, headers)
        if response.status < 300:
            self._keys.note_success(response.getheader(repetition.INDEX_HEADER))
        return response, content

    def _make_key(self, method: str, target: str) -> dict[str, str]:
        if not repetition.takes_key(method, target):
            return {}
        if self._keys.needs_read:
            self._send("GET", repetition.INDEX_TARGET, None, {})
        return self._keys.make_headers()

    def _send_write(
        self, method: str, target: str, data: bytes | None, headers: Mapping[str, str]
    ) -> tuple[HTTPResponse, bytes]:
        """Send a write, and repeat it with its key until its outcome is known."""
        key = self._make_key(method, target)
        attempts = repetition.Repetition(may_repeat=bool(key) and self.may_repeat)
        while True:
            try:
                response, content = self._send(method, target, data, {**headers, **key})
            except ApiError as error:
                if not isinstance(error, Unreachable):  # such as a refused login, which is never repeated
                    attempts.is_in_doubt |= error.may_have_arrived
                elif attempts.wait_after_loss(may_have_arrived=error.may_have_arrived):
                    continue
                if attempts.is_in_doubt:
                    raise self.report_doubt(error) from error
                raise
            refusal = read_refusal(response.status, content) if response.status >= 400 else None
            if attempts.wait_after_response(response.status, refusal.cause if refusal else ""):
                continue
            if refusal and attempts.is_in_doubt:
                raise self.report_doubt(refusal)
            return response, content
