"""The wire format of DNS messages: parses queries, packs answers. Pure; standard library only.

Supports the few record types we answer (RFC 1035) and the message size of RFC 6891. Parsing accepts arbitrary bytes; for anything that is not a
query with one question it raises ``NotAQuestion`` and nothing else.
"""

from __future__ import annotations

import ipaddress
import re
import socket
import struct
from collections.abc import Sequence
from typing import NamedTuple

A, PTR, AAAA, OPT, ANY = 1, 12, 28, 41, 255
IN = 1
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = 0, 1, 2, 3, 4, 5
PLAIN_UDP, LARGEST_UDP, LARGEST_TCP = 512, 1232, 65535
_REVERSED_IPV4, _REVERSED_IPV6 = ".in-addr.arpa", ".ip6.arpa"
REVERSED = (_REVERSED_IPV4, _REVERSED_IPV6)
"""Suffixes of the names that stand for addresses."""
_HEADER = struct.Struct("!6H")
_NAME_POINTER = b"\xc0\x0c"  # the question's name always begins at byte 12


class NotAQuestion(ValueError):
    """The bytes are not a query with exactly one question. ``reply``: the answer to send; empty for none."""

    def __init__(self, why: str, reply: bytes = b"") -> None:
        super().__init__(why)
        self.reply = reply


class Question(NamedTuple):
    """``name`` is in lower case without a trailing dot. ``section`` is the question section as received, to be repeated in the answer."""

    id: int
    flags: int
    name: str
    kind: int
    klass: int
    section: bytes
    size: int = PLAIN_UDP


def _refuse(data: bytes, code: int, why: str) -> NotAQuestion:
    identifier, flags = struct.unpack_from("!2H", data)
    return NotAQuestion(why, _HEADER.pack(identifier, 0x8000 | flags & 0x7900 | 0x80 | code, 0, 0, 0, 0))


def read_question(data: bytes) -> Question:
    if len(data) < 12:
        raise NotAQuestion("shorter than a header")
    identifier, flags, questions, answers, authorities, additional = _HEADER.unpack_from(data)
    if flags & 0x8000:
        raise NotAQuestion("an answer")
    if flags & 0x7800:
        raise _refuse(data, NOTIMP, "not a standard query")
    if questions != 1 or answers or authorities:
        raise _refuse(data, FORMERR, "not exactly one question")
    labels: list[bytes] = []
    at, total = 12, 0
    while True:
        if at >= len(data):
            raise _refuse(data, FORMERR, "truncated name")
        length = data[at]
        at += 1
        if length == 0:
            break
        total += length + 1
        if length > 63 or at + length > len(data) or total > 254:
            raise _refuse(data, FORMERR, "bad label")
        labels.append(data[at : at + length])
        at += length
    if at + 4 > len(data):
        raise _refuse(data, FORMERR, "truncated question")
    kind, klass = struct.unpack_from("!2H", data, at)
    at += 4
    size = PLAIN_UDP
    # Clients send their OPT record first or alone among the additional records; other records there are ignored.
    if additional and at + 11 <= len(data) and data[at] == 0 and data[at + 1 : at + 3] == b"\0\x29":
        size = max(PLAIN_UDP, min(LARGEST_UDP, struct.unpack_from("!H", data, at + 3)[0]))
    name = b".".join(labels).decode("latin-1").lower()
    return Question(identifier, flags, name, kind, klass, data[12 : 12 + total + 5], size)


def is_failure(reply: bytes) -> bool:
    """Whether a response is missing, or neither confirms nor denies the name."""
    return len(reply) < 12 or reply[3] & 0xF in (SERVFAIL, REFUSED)


def answer(
    question: Question, records: Sequence[tuple[int, bytes]], *, code: int = NOERROR, ttl: int = 0, limit: int
) -> bytes:
    """An answer with ``records``, pairs of (type, data) for the question's name. If they exceed ``limit`` bytes, the truncated bit is set."""
    body = bytearray()
    count = 0
    flags = 0x8480 | question.flags & 0x0100 | code  # answer, authoritative, recursion available
    for kind, data in records:
        packed = _NAME_POINTER + struct.pack("!HHIH", kind, IN, ttl, len(data)) + data
        if 12 + len(question.section) + len(body) + len(packed) > limit:
            flags |= 0x0200
            break
        body += packed
        count += 1
    return _HEADER.pack(question.id, flags, 1, count, 0, 0) + question.section + bytes(body)


def failure(question: Question, code: int) -> bytes:
    """An answer with only an error code; not authoritative."""
    flags = 0x8080 | question.flags & 0x0100 | code
    return _HEADER.pack(question.id, flags, 1, 0, 0, 0) + question.section


def pack_name(name: str) -> bytes:
    """Labels longer than 63 bytes are cut, and a name longer than 254 becomes empty: a wrong name is better than no answer."""
    packed = b""
    for label in name.encode("latin-1", "replace").split(b"."):
        if label:
            packed += bytes([len(label[:63])]) + label[:63]
    return packed[:254] + b"\0" if len(packed) <= 254 else b"\0"


def pack_address(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)


def reversed_address(name: str) -> str:
    """ "4.3.2.1.in-addr.arpa" -> "1.2.3.4", likewise for 32 hexadecimal digits before ".ip6.arpa"; empty for any other name."""
    if name.endswith(_REVERSED_IPV6):
        digits = name.removesuffix(_REVERSED_IPV6)[::-1].replace(".", "")
        if len(name) != 63 + len(_REVERSED_IPV6) or not re.fullmatch("[0-9a-f]{32}", digits):
            return ""
        return str(ipaddress.IPv6Address(int(digits, 16)))
    if not name.endswith(_REVERSED_IPV4):
        return ""
    parts = name.removesuffix(_REVERSED_IPV4).split(".")
    if len(parts) != 4 or not all(part.isascii() and part.isdigit() and len(part) <= 3 for part in parts):
        return ""
    return ".".join(str(int(part)) for part in reversed(parts))


# --- client side


def query(identifier: int, name: str, kind: int, *, size: int = 0) -> bytes:
    additional = b"\0" + struct.pack("!HHIH", OPT, size, 0, 0) if size else b""
    header = _HEADER.pack(identifier, 0x0100, 1, 0, 0, 1 if size else 0)
    return header + pack_name(name) + struct.pack("!2H", kind, IN) + additional
