"""Tells damage in a repository from errors of its storage, by the output of restic. Pure.

restic has one exit code for both, and ends any failed check with "repository contains errors". So only a line
that reports corrupt data, or a file that the storage's listing lacks, counts as damage.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable

_ID = "[0-9a-f]{64}"
_DAMAGE = re.compile(
    "|".join(
        (
            "ciphertext verification failed",
            "invalid data returned",
            "returned invalid hash",
            "wrong data returned",
            "file is too short",
            "(Pack|Blob) ID does not match",
            "unexpected pack id",
            f"pack {_ID}: (does not exist|unexpected file size)",
            "not (be )?found in (the )?(repository|index)",
            r"[Uu]nknown blob <?(data/)?[0-9a-f]{8}",
            r"blob <?(data/|tree/)?[0-9a-f]{8,64}>? not found",
            "pack files which are missing from the repository",  # prune, like the next
            "pack size does not match calculated size",
        )
    )
)
_BAD_PACK = re.compile(
    rf"(?:Pack ID does not match, want |pack )({_ID})(?:,| contains|: unexpected file size)"
)
_BAD_SNAPSHOT = re.compile(r"<snapshot/([0-9a-f]{8})")
_FAILED_LOAD = re.compile(r"Load\(<data/([0-9a-f]+)>, \d+, \d+\) (failed|returned error)")
_RETRIES = 10  # restic before 0.17 gives up after these, without a message


def shows_damage(line: str) -> bool:
    """A truncated lock is no damage to a backup, and a read that is repeated may yet succeed."""
    return bool(_DAMAGE.search(line)) and "<lock/" not in line and "retrying after" not in line


def find_damaged_pack(line: str) -> str:
    """Return the id of a pack that exists, and that this line of a check reports as corrupt or truncated."""
    match = _BAD_PACK.search(line)
    return match[1] if match and shows_damage(line) else ""


def list_damaged_snapshots(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the short ids of the snapshots whose own file is corrupt."""
    matches = (_BAD_SNAPSHOT.search(line) for line in lines if shows_damage(line))
    return tuple(dict.fromkeys(match[1] for match in matches if match))


def list_unread_packs(lines: Iterable[str]) -> set[str]:
    """Return the beginnings of the ids of the packs that restic has given up reading."""
    attempts = Counter(
        (match[0], match[1], match[2]) for line in lines if (match := _FAILED_LOAD.search(line))
    )
    return {
        pack for (_, pack, outcome), count in attempts.items() if outcome == "failed" or count >= _RETRIES
    }
