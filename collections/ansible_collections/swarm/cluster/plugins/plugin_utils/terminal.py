# SPDX-License-Identifier: Apache-2.0
"""Find out whether a person attends the run."""

from __future__ import annotations

import os

from ansible.errors import AnsiblePromptNoninteractive
from ansible.utils.display import Display


def is_automated() -> bool:
    """Some CI systems and ansible-runner (AWX) provide a terminal without a user."""
    return os.environ.get("CI", "").lower() in ("true", "1") or "AWX_ISOLATED_DATA_DIR" in os.environ


def show_on_terminal(text: str) -> bool:
    """Print a text if a person attends, and return whether one does. Only a prompt reaches the terminal."""
    if is_automated():
        return False
    try:
        Display().prompt_until(text, seconds=0)
    except AnsiblePromptNoninteractive:
        return False
    return True
