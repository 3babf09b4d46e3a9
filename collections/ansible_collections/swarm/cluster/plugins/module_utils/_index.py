# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: fetch pinned wheels from Python package indexes, or give up within seconds.

The controller uploads whatever is left, so nothing is retried, and a slow index counts as a failed one.
"""

from __future__ import annotations

import base64
import hashlib
import html
import http.client
import queue
import re
import ssl
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils import _pip_settings, _wheels

PATIENCE_S = 3.0  # for silence, and before the rate counts
MIN_BYTES_PER_S = 2_000_000
MAX_DURATION_S = 15.0
MAX_BYTES = 128_000_000  # of all responses; five times the size of the wheels
CONNECTIONS = 12
_LINK = re.compile(r"""href=["']([^"']*\.whl(?:[?#][^"']*)?)["']""", re.IGNORECASE)


class FetchError(Exception):
    """A download failed. The text contains no credentials."""


class IndexAccess(NamedTuple):
    urls: Sequence[str]
    proxy: str = ""  # instead of the environment's
    ca_path: str = ""  # trusted in addition to the system's CAs
    ca_text: str = ""  # likewise


class FetchedWheel(NamedTuple):
    name: str
    data: bytes


def choose_access(offer: Mapping[str, Any], settings: Mapping[str, str]) -> IndexAccess:
    """Combine the controller's offer with the host's pip settings, which win unless the offer is final."""
    access = IndexAccess(offer["urls"], settings.get("proxy", ""), settings.get("cert", ""), offer["ca"])
    if not offer["is_final"] and (_pip_settings.names_index(settings) or _pip_settings.is_offline(settings)):
        return access._replace(urls=_pip_settings.list_indexes(settings), ca_text="")
    return access


def judge_progress(elapsed_s: float, silent_s: float, received: int) -> str:
    """Return the reason to give up, or "" to continue."""
    if silent_s > PATIENCE_S:
        return f"no response for {PATIENCE_S:g} s"
    if received > MAX_BYTES:
        return "the responses are too large"
    if elapsed_s > min(PATIENCE_S + received / MIN_BYTES_PER_S, MAX_DURATION_S):
        return f"too slow ({received / 1e6:.1f} MB in {elapsed_s:.0f} s)"
    return ""


def _get_origin(url: str) -> str:
    """Return the scheme, host and port. The rest of a URL may hold a password or a token."""
    match = re.match(r"(https?://)(?:.*@)?([\w.:\[\]-]+)", url)
    return match[1] + match[2] if match else "the index"


def _describe(error: BaseException) -> str:
    """Describe an error without its own text, which may quote the URL of the index or the proxy."""
    if isinstance(error, FetchError):
        return str(error)
    if isinstance(error, urllib.error.HTTPError):
        return f"HTTP status {error.code}"
    if isinstance(error, urllib.error.URLError) and isinstance(error.reason, BaseException):
        return _describe(error.reason)
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    if refusal := re.match(r"Tunnel connection failed: (\d+)", str(error)):
        return f"HTTP status {refusal[1]} from the proxy"
    return f"the request failed ({type(error).__name__})"


class _Login(urllib.request.BaseHandler):
    """Sends an index's credentials to its own origin only, whatever its links and redirects point to."""

    def __init__(self, url: str) -> None:
        parts = urllib.parse.urlsplit(url)
        login, _at, host = parts.netloc.rpartition("@")
        self.url = parts._replace(netloc=host).geturl().rstrip("/")
        self._origin = (parts.scheme, host)
        self._login = urllib.parse.unquote_to_bytes(login if ":" in login or not login else login + ":")

    def http_request(self, request: urllib.request.Request) -> urllib.request.Request:
        if self._login and urllib.parse.urlsplit(request.full_url)[:2] == self._origin:
            request.add_unredirected_header(
                "Authorization", "Basic " + base64.b64encode(self._login).decode()
            )
        return request

    https_request = http_request


class _Downloads:
    """What the threads share. They only fill memory, so a hanging one can be abandoned."""

    def __init__(self, access: IndexAccess, tags: Sequence[str]) -> None:
        self._access, self._tags = access, tags
        self._context = ssl.create_default_context()
        if access.ca_path and Path(access.ca_path).is_dir():
            self._context.load_verify_locations(capath=access.ca_path)
        elif access.ca_path:
            self._context.load_verify_locations(cafile=access.ca_path)
        if access.ca_text:
            self._context.load_verify_locations(cadata=access.ca_text)
        self._lock = threading.Lock()
        self.received = 0
        self.received_at = time.monotonic()
        self.is_abandoned = False
        self.results: queue.SimpleQueue[tuple[str, FetchedWheel | str]] = queue.SimpleQueue()

    def work(self, pins: queue.SimpleQueue[_wheels.Pin]) -> None:
        while not self.is_abandoned:
            try:
                pin = pins.get_nowait()
            except queue.Empty:
                return
            self.results.put((pin.project, self._try_indexes(pin)))

    def _try_indexes(self, pin: _wheels.Pin) -> FetchedWheel | str:
        problems = []
        for url in self._access.urls:
            try:
                return self._fetch_wheel(_Login(url), pin)
            except (FetchError, OSError, ValueError, http.client.HTTPException, zlib.error) as error:
                problems.append(f"{_get_origin(url)}: {_describe(error)}")
                if isinstance(error, urllib.error.HTTPError):
                    error.close()
        return problems[0]

    def _fetch_wheel(self, login: _Login, pin: _wheels.Pin) -> FetchedWheel:
        base, page = self._get(login, f"{login.url}/{pin.project}/", {"Accept-Encoding": "gzip"})
        candidates = []
        for link in _LINK.findall(page.decode(errors="replace")):
            if pin.version not in urllib.parse.unquote(link):  # a page has up to 10,000 links
                continue
            parts = urllib.parse.urlsplit(urllib.parse.urljoin(base, html.unescape(link)))
            name = urllib.parse.unquote(parts.path.rpartition("/")[2])
            algorithm, _equals, listed = parts.fragment.partition("=")
            rank = _wheels.rank_wheel(name, pin, self._tags)
            if rank is not None and (algorithm != "sha256" or listed in pin.hashes):
                candidates.append((rank, name, parts._replace(fragment="").geturl()))
        if not candidates:
            raise FetchError(f"it has no wheel of {pin.project} {pin.version} that the lock file allows")
        _rank, name, url = min(candidates)
        data = self._get(login, url, {})[1]
        if hashlib.sha256(data).hexdigest() not in pin.hashes:
            raise FetchError(f"the SHA-256 of {name} does not match the lock file")
        return FetchedWheel(name, data)

    def _open(self, login: _Login, request: urllib.request.Request) -> Any:
        proxy = self._access.proxy
        opener = urllib.request.OpenerDirector()  # without the usual handlers of file: and ftp:
        for handler in (
            login,
            urllib.request.ProxyHandler({"http": proxy, "https": proxy} if proxy else None),
            urllib.request.HTTPHandler(),
            urllib.request.HTTPSHandler(context=self._context),
            urllib.request.HTTPRedirectHandler(),
            urllib.request.HTTPErrorProcessor(),
            urllib.request.HTTPDefaultErrorHandler(),
            urllib.request.UnknownHandler(),
        ):
            opener.add_handler(handler)
        return opener.open(request, timeout=MAX_DURATION_S)

    def _get(self, login: _Login, url: str, headers: Mapping[str, str]) -> tuple[str, bytes]:
        """Return the URL after redirects, and the body."""
        common = {"User-Agent": "swarm-agent", "Accept": "text/html, */*;q=0.1"}
        chunks = []
        request = urllib.request.Request(url, headers={**common, **headers})  # noqa: S310
        with self._open(login, request) as response:
            while not self.is_abandoned and (chunk := response.read1(1 << 18)):
                chunks.append(chunk)
                with self._lock:
                    self.received += len(chunk)
                    self.received_at = time.monotonic()
            if response.length:
                raise FetchError("a response was truncated")
            body = b"".join(chunks)
            if response.headers.get("Content-Encoding") == "gzip":
                body = zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(body, MAX_BYTES)
            return response.url, body


def fetch(
    access: IndexAccess, pins: Sequence[_wheels.Pin], tags: Sequence[str]
) -> tuple[dict[str, FetchedWheel], list[str]]:
    """Return the verified wheels by project, and the distinct reasons why others are missing."""
    if not access.urls or not pins:
        return {}, []
    try:
        downloads = _Downloads(access, tags)
    except (OSError, ValueError, TypeError) as error:
        return {}, [f"the CA certificates of pip's settings cannot be loaded: {_describe(error)}"]
    waiting: queue.SimpleQueue[_wheels.Pin] = queue.SimpleQueue()
    for pin in sorted(pins, key=lambda pin: -len(pin.hashes)):  # the large, compiled packages first
        waiting.put(pin)
    started = time.monotonic()
    for _number in range(min(CONNECTIONS, len(pins))):
        threading.Thread(target=downloads.work, args=(waiting,), daemon=True).start()
    results: dict[str, FetchedWheel | str] = {}
    reason = ""
    while len(results) < len(pins) and not reason:
        try:
            results.update([downloads.results.get(timeout=0.05)])
        except queue.Empty:
            now = time.monotonic()
            reason = judge_progress(now - started, now - downloads.received_at, downloads.received)
    downloads.is_abandoned = True
    problems = {result for result in results.values() if isinstance(result, str)}
    if reason:
        problems.add(f"{', '.join(map(_get_origin, access.urls))}: {reason}")
    return {name: one for name, one in results.items() if isinstance(one, FetchedWheel)}, sorted(problems)
