"""Parses the labels with which a route changes its responses, and checks its maintenance page."""

from __future__ import annotations

import re
from typing import Final

MAX_COMPRESSING: Final = 200
"""Routes of all services. Each needs a backend in HAProxy, which costs memory even while it is unused."""
MAX_HEADERS: Final = 16
MAX_HEADER_BYTES: Final = 3000
"""Of all lines. HAProxy keeps room for them in each response's buffer."""
MAX_PAGE_BYTES: Final = 50_000
"""The page and its headers must fit into one of HAProxy's buffers."""

_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_FRAMING: Final = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"}
    | {"content-encoding", "content-length", "content-range", "sec-websocket-accept"}
)


def parse_headers(value: str) -> tuple[tuple[str, str], ...]:
    """Return the name, in lower case, and the value of each line. Blank lines are skipped."""
    if (size := len(value.encode())) > MAX_HEADER_BYTES:
        raise ValueError(f"the headers have {size} bytes, but at most {MAX_HEADER_BYTES} are allowed")
    lines = enumerate(re.split(r"\r?\n", value), 1)
    headers = tuple(_parse_header(number, line) for number, line in lines if line.strip(" \t"))
    if not 0 < len(headers) <= MAX_HEADERS:
        raise ValueError(f"write 1 to {MAX_HEADERS} headers, one on each line, such as X-Frame-Options: DENY")
    return headers


def _parse_header(number: int, line: str) -> tuple[str, str]:
    name, colon, value = line.lstrip(" \t").partition(":")
    if not colon or not _NAME.fullmatch(name):
        raise ValueError(f"line {number} does not have the form Name: value")
    if name.lower() in _FRAMING:
        raise ValueError(f"{name} determines how a response is transferred, so a route cannot set it")
    if control := _CONTROL.search(value):
        raise ValueError(f"the value of {name} has the control character {control[0]!r}, which HTTP forbids")
    return name.lower(), value.strip(" \t")


def parse_page(value: str) -> str:
    """Return the config's name."""
    if not re.fullmatch(r"config:[A-Za-z0-9][A-Za-z0-9_.-]*", value):
        raise ValueError("write config:NAME, and put the page's HTML into that config")
    return value.partition(":")[2]


def check_page(data: bytes) -> None:
    """Raise ValueError if the proxy cannot serve this page."""
    if len(data) > MAX_PAGE_BYTES:
        raise ValueError(
            f"it has {len(data)} bytes, and the proxy serves at most {MAX_PAGE_BYTES}: "
            "load large images from another address"
        )
    if b"\0" in data or data.decode(errors="replace").encode() != data:
        raise ValueError("it is not text in UTF-8")
