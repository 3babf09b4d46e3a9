"""Recognizes the files of databases, of which a copy is inconsistent if they change meanwhile."""

from __future__ import annotations

import re

from swarm_agent.core.objects.databases.catalogue import PRODUCTS

HEADER_SIZE = 20
# A directory belongs to a database if it has a name for each of these patterns.
_DIRECTORIES = [
    (one.files_title or one.title, *names.split()) for one in PRODUCTS.values() for names in one.signatures
]
_HEADERS = [(one.title, *one.magic) for one in PRODUCTS.values() if one.magic]
_PATTERNS = {pattern: re.compile(pattern) for _, *patterns in _DIRECTORIES for pattern in patterns}
_ANY = re.compile("|".join(_PATTERNS))


def match_name(name: str) -> set[str]:
    """Return what a directory's entry contributes to ``identify_directory``."""
    if not _ANY.fullmatch(name):
        return set()
    return {text for text, pattern in _PATTERNS.items() if pattern.fullmatch(name)}


def identify_directory(matches: set[str]) -> str:
    return next((title for title, *patterns in _DIRECTORIES if matches >= set(patterns)), "")


def identify_file(header: bytes) -> str:
    """Return the database, other than SQLite, whose files begin so."""
    return next((title for title, offset, magic in _HEADERS if header.startswith(magic, offset)), "")
