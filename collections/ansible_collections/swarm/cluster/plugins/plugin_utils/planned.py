# SPDX-License-Identifier: Apache-2.0
"""The hosts and optional tasks of the plays of ``site.yml``.

A play's ``hosts`` can read no registered result, and Ansible cannot empty a group for a second import of the
playbook. So these lists are in a file of the run's private directory.
"""

from __future__ import annotations

import json
from pathlib import Path

from ansible import constants


def _get_path() -> Path:
    return Path(constants.DEFAULT_LOCAL_TMP, "swarm-plan.json")


def write(lists: dict[str, list[str]]) -> None:
    _get_path().write_text(json.dumps(lists), encoding="utf-8")


def read() -> dict[str, list[str]] | None:
    """Return None if no task has run, as with ``--list-hosts``."""
    try:
        return dict(json.loads(_get_path().read_text(encoding="utf-8")))
    except FileNotFoundError:
        return None
