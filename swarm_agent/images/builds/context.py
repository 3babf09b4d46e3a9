"""Computes a digest of a build's context: its files' names, modes and contents, but no times or owners.

It covers every file that Docker would send, and in doubt more. A pattern of ``.dockerignore`` that builders
may read differently therefore excludes nothing.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
import os
import posixpath
import re
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.objects.wildcards import translate_path, translate_segment

MAX_ENTRIES = 50_000
MAX_BYTES = 256 << 20  # every deployment reads them
_CHUNK_BYTES = 1 << 16
_UNSUPPORTED = re.compile(r"[\[\]\\^]|[^/]\*\*|\*\*[^/]")


class _Rule(NamedTuple):
    """``pattern`` matches a path with a final slash, and ``leading`` the segments before any ``**``."""

    pattern: re.Pattern[str]
    leading: list[re.Pattern[str]]
    is_unbounded: bool
    is_exception: bool
    text: str

    def may_match_below(self, path: str) -> bool:
        names = path.split("/")
        is_deeper = self.is_unbounded or len(self.leading) > len(names)
        return is_deeper and all(one.fullmatch(name) for one, name in zip(self.leading, names, strict=False))


def compute_context_digest(context: Path, dockerfile: Path | None) -> str:
    """Return "" if the context is too large. Raises OSError."""
    found = _list_entries(context, dockerfile, MAX_ENTRIES)
    size = sum(one.st_size for one in found.values() if stat.S_ISREG(one.st_mode))
    if len(found) > MAX_ENTRIES or size > MAX_BYTES:
        return ""
    hashed = hashlib.sha256()
    for path, status in sorted(found.items()):
        content = _read(f"{context}/{path}", status.st_mode)  # a Path costs as much as a small file's hash
        hashed.update(f"{path!a} {status.st_mode} {content!a}\n".encode())
    return hashed.hexdigest()


def list_context(context: Path, dockerfile: Path | None) -> dict[str, os.stat_result]:
    """Return every path that Docker may send, however many. Raises OSError."""
    return _list_entries(context, dockerfile, math.inf)


def find_ignore_file(context: Path, dockerfile: Path | None) -> Path:
    """Return the file of rules that BuildKit reads, which may not exist."""
    own = dockerfile and dockerfile.with_name(f"{dockerfile.name}.dockerignore")
    return own if own and own.exists() else context / ".dockerignore"


def find_last_pattern(ignore_file: Path, name: str) -> str:
    """Return the last pattern that matches a path or one of its folders, with its ``!``; "" without one."""
    paths = [f"{name[: found.end()]}/" for found in re.finditer("[^/]+", name)]
    rules = (rule for rule in reversed(_read_rules(ignore_file)) if any(map(rule.pattern.fullmatch, paths)))
    return next((f"{'!' * rule.is_exception}{rule.text}" for rule in rules), "")


def _list_entries(context: Path, dockerfile: Path | None, limit: float) -> dict[str, os.stat_result]:
    found = dict(_walk(context, _read_rules(context / ".dockerignore"), limit))
    own = dockerfile and dockerfile.with_name(f"{dockerfile.name}.dockerignore")
    if own and own.exists():  # only BuildKit prefers it
        found |= _walk(context, _read_rules(own), limit)
    return found


def _read(path: str, mode: int) -> bytes:
    if stat.S_ISLNK(mode):
        return os.fsencode(os.readlink(path))  # noqa: PTH115 - a Path would normalize it
    if not stat.S_ISREG(mode):
        return b""
    hashed = hashlib.sha256()  # file_digest() would clear a buffer of 256 KiB for each file
    with open(path, "rb", buffering=0) as file:
        while chunk := file.read(_CHUNK_BYTES):
            hashed.update(chunk)
    digest = hashed.digest()
    with contextlib.suppress(OSError, AttributeError):  # COPY keeps them; only Linux has any
        digest += os.getxattr(path, "security.capability")
    return digest


def _read_rules(file: Path) -> list[_Rule]:
    rules = []
    for line in file.read_text("utf-8-sig", "surrogateescape").split("\n") if file.exists() else ():
        text, is_exception = line.strip().removeprefix("!").strip(), line.strip().startswith("!")
        if line.startswith("#") or not text:
            continue
        text = posixpath.normpath(text).lstrip("/")
        if not _UNSUPPORTED.search(text):
            rules.append(_compile(text.split("/"), is_exception=is_exception))
        elif is_exception:
            rules.clear()
    return rules


def _compile(segments: list[str], *, is_exception: bool) -> _Rule:
    pattern = translate_path([*segments, "*"] if segments[-1] == "**" else segments)
    count = segments.index("**") if "**" in segments else len(segments)
    leading = [re.compile(translate_segment(segment)) for segment in segments[:count]]
    return _Rule(re.compile(pattern), leading, "**" in segments, is_exception, "/".join(segments))


def _walk(context: Path, rules: Sequence[_Rule], limit: float) -> Iterator[tuple[str, os.stat_result]]:
    """Yield what is not excluded, and stop beyond ``limit`` entries.

    The last rule that matches a path decides, and otherwise its folder. An exception for a folder also
    overrules the earlier rules for its contents.
    """
    pending, count = [("", rules, False)], 0
    while pending and count <= limit:
        folder, rules, is_folder_excluded = pending.pop()
        if limit == math.inf and not os.access(f"{context}/{folder}", os.R_OK | os.X_OK):
            continue  # the listing goes on, because BuildKit reads only what a Dockerfile uses
        for entry in list(os.scandir(f"{context}/{folder}")):
            path, inner, is_excluded = folder + entry.name, rules, is_folder_excluded
            for index, rule in enumerate(rules):
                if rule.pattern.fullmatch(f"{path}/"):
                    is_excluded = not rule.is_exception
                    inner = rules[index:] if rule.is_exception else inner
            is_entered = entry.is_dir(follow_symlinks=False) and (
                not is_excluded or any(one.is_exception and one.may_match_below(path) for one in inner)
            )
            if is_entered:
                pending.append((f"{path}/", inner, is_excluded))
            if is_entered or not is_excluded:
                count += 1
                yield path, entry.stat(follow_symlinks=False)
