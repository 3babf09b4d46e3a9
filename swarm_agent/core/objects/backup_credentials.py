"""Turns the secrets of a volume backup into restic's environment. Errors never quote a secret. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import quote

_SENSITIVE = re.compile("KEY|PASS|SECRET|TOKEN|SAS")
_RECOGNIZABLE = 8  # characters of a truncated secret


def locate_repository(base: str, volume: str) -> str:
    """Each volume has a repository of its own, so that pruning one never locks out another."""
    if base.startswith("b2:") and base.count(":") == 1:
        base += ":"
    return base + volume if base.endswith((":", "/")) else f"{base}/{volume}"


def build_environment(location: str, password: str, variables: Mapping[str, str]) -> dict[str, str]:
    if location.startswith("rest:") and "RESTIC_REST_USERNAME" in variables:  # restic 0.14 needs them here
        login = (quote(variables.get(f"RESTIC_REST_{key}", ""), safe="") for key in ("USERNAME", "PASSWORD"))
        location = re.sub("://([^/@]*@)?", f"://{':'.join(login)}@", location, count=1)
    return {**variables, "RESTIC_REPOSITORY": location, "RESTIC_PASSWORD": password}


def redact(text: str, environment: Mapping[str, str]) -> str:
    values = {value for name, value in environment.items() if value and _SENSITIVE.search(name)}
    for value in sorted(values | {quote(value, safe="") for value in values}, key=len, reverse=True):
        for length in range(len(value), min(len(value), _RECOGNIZABLE) - 1, -1):
            text = text.replace(value[:length], "***")
    return re.sub(r"(://[^/\s:@]*):[^/\s]*@", r"\1:***@", text)
