"""Parses the password file that the label ``swarm-agent.http.auth`` names. No error quotes its content."""

from __future__ import annotations

import re
from typing import Final

MAX_BYTES: Final = 16_000  # every proxy host receives it for each of its routes
MAX_BCRYPT_COST: Final = 14  # about a second for each attempt

_CHAR = rb"[./A-Za-z0-9]"
_BCRYPT = re.compile(rb"\$2[aby]\$(0[4-9]|[123][0-9])\$%b{53}" % _CHAR)
_ROUNDS = rb"(?:rounds=[1-9][0-9]{3,5}\$)?"
_HASHES = (
    _BCRYPT,
    re.compile(rb"\$(?:apr1|1)\$%b{1,8}\$%b{22}" % (_CHAR, _CHAR)),
    re.compile(rb"\$5\$%b%b{1,16}\$%b{43}" % (_ROUNDS, _CHAR, _CHAR)),
    re.compile(rb"\$6\$%b%b{1,16}\$%b{86}" % (_ROUNDS, _CHAR, _CHAR)),
    re.compile(rb"\{SHA\}[A-Za-z0-9+/]{27}="),
)


def parse_users(data: bytes) -> dict[bytes, bytes]:
    """Return the hash of each user's password. Raises ValueError."""
    if len(data) > MAX_BYTES:
        raise ValueError(f"it has {len(data)} bytes, but the limit is {MAX_BYTES}")
    users: dict[bytes, bytes] = {}
    for number, line in enumerate(map(bytes.strip, data.removeprefix(b"\xef\xbb\xbf").splitlines()), 1):
        if not line or line.startswith(b"#"):
            continue
        user, hashed, *_ = (*line.split(b":"), b"")  # a third field is a comment
        if problem := "repeats a user" if user in users else _find_problem(user, hashed):
            raise ValueError(f"line {number} {problem}")
        users[user] = hashed
    if not users:
        raise ValueError("it has no user: create a line with htpasswd -nB USER")
    return users


def _find_problem(user: bytes, hashed: bytes) -> str:
    if not user or not hashed:
        return "does not have the form USER:HASH"
    if hashed.startswith(b"$$"):
        return "has doubled dollar signs, which only a Compose file needs"
    if not any(pattern.fullmatch(hashed) for pattern in _HASHES):
        return "has a damaged or unsupported hash: create it with htpasswd -nB USER"
    if (bcrypt := _BCRYPT.fullmatch(hashed)) and int(bcrypt[1]) > MAX_BCRYPT_COST:
        return f"has a bcrypt cost above {MAX_BCRYPT_COST}"
    return ""
