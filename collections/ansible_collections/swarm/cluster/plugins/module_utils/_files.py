# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: compare files and links with their desired state."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

ARGUMENT = {
    "type": "list",
    "elements": "dict",
    "options": {
        "path": {"type": "path", "required": True},
        "state": {
            "type": "str",
            "choices": ["file", "link", "absent", "not_empty", "line", "no_line"],
            "default": "file",
        },
        "content": {"type": "str"},
        "target": {"type": "path"},
        "mode": {"type": "str", "default": "0644"},
        "marker": {"type": "str"},
        "apply": {"type": "list", "elements": "str"},
    },
    "required_if": [("state", "file", ("content",)), ("state", "link", ("target",))],
}


def read(path: Path) -> str | None:
    """Return the contents of a regular file, or None for anything else."""
    return path.read_text(encoding="utf-8", errors="replace") if path.is_file() else None


def expand(item: dict[str, Any]) -> list[dict[str, Any]]:
    """Return an item for each path that the name of an absent item matches, if that is a pattern."""
    path = Path(item["path"])
    if item["state"] != "absent" or "*" not in path.name:
        return [item]
    return [{**item, "path": str(match)} for match in sorted(path.parent.glob(path.name))]


def is_foreign(item: dict[str, Any]) -> bool:
    """Return whether the path has somebody else's file or link, which lacks the item's marker."""
    path = Path(item["path"])
    if not item.get("marker") or not os.path.lexists(path):
        return False
    return item["marker"] not in (str(path.readlink()) if path.is_symlink() else read(path) or "")


def edit_lines(item: dict[str, Any]) -> bytes | None:
    """Return a file's contents with or without the item's line, or None if they are as desired."""
    path, line = Path(item["path"]), str(item["content"]).encode()
    lines = path.read_bytes().splitlines(keepends=True) if path.exists() else []
    others = [one for one in lines if one.rstrip(b"\r\n") != line]
    if (others != lines) == (item["state"] == "line"):
        return None
    text = b"".join(others)
    if item["state"] == "no_line":
        return text
    return text + (b"" if text.endswith(b"\n") or not text else b"\n") + line + b"\n"


def compare(item: dict[str, Any]) -> tuple[str, str] | None:
    """Return the present and the desired state as text, or None if there is nothing to change."""
    if is_foreign(item):
        return None
    path, state = Path(item["path"]), item["state"]
    link = os.readlink(path) if path.is_symlink() else None  # noqa: PTH115 - Path would normalise it
    if state in ("line", "no_line"):  # the other lines are not shown, because they may hold passwords
        without, with_line = "", item["content"] + "\n"
        change = (without, with_line) if state == "line" else (with_line, without)
        return None if edit_lines(item) is None else change
    if state == "not_empty":
        empty = link is None and path.is_dir() and not os.path.ismount(path) and not any(path.iterdir())
        return (f"{path} is there, empty\n", "") if empty else None
    if state == "absent":
        is_emptied = os.path.ismount(path) and not any(path.iterdir())
        return (f"{path} is there\n", "") if os.path.lexists(path) and not is_emptied else None
    if state == "link":
        shown = f"link to {link}\n" if link is not None else (read(path) or "")
        return None if link == item["target"] else (shown, f"link to {item['target']}\n")
    content = None if link is not None else read(path)
    if content != item["content"]:
        return (content or "", item["content"])
    mode, desired = path.stat().st_mode & 0o7777, int(item["mode"], 8)
    return None if mode == desired else (f"mode {mode:04o}\n", f"mode {desired:04o}\n")
