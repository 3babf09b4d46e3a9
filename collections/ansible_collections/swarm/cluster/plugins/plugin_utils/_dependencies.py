# SPDX-License-Identifier: Apache-2.0
"""Decide on the controller where a host may fetch the agent's dependencies, and which ones it needs."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.module_utils import _pip_settings, _wheels

PIP_LOCK = Path(__file__).resolve().parents[2] / "roles/swarm_agent/files/pip.lock"
_PIN = re.compile(r"([\w.-]+)==([\w.!+]+)\s*(?:;(.*?))?((?:\s+--hash=sha256:[0-9a-f]{64})+)")
_MAX_CA_BYTES = 32_000  # a larger file is a system's bundle, and hosts have their own


def read_pins(lock: Path) -> list[_wheels.Pin] | None:
    """Return the locked packages and the installer, or None if a line is one that only pip understands."""
    # ansible-core requires this package, but ansible-test imports plugins without it.
    from packaging.markers import InvalidMarker, Marker  # noqa: PLC0415

    text = "\n".join(path.read_text(encoding="utf-8") for path in (lock, PIP_LOCK))
    text = re.sub(r"(^|\s)#.*", "", text.replace("\\\n", " "))
    pins = []
    for line in filter(None, map(str.strip, text.splitlines())):
        match = _PIN.fullmatch(line)
        try:
            if not match:
                return None
            if not match[3] or Marker(match[3]).evaluate():  # for the controller, as in pip download
                hashes = re.findall(r"sha256:(\w+)", match[4])
                pins.append(_wheels.Pin(_wheels.normalize(match[1]), match[2], hashes))
        except InvalidMarker:
            return None
    return pins


def _can_share(url: str) -> bool:
    """Whether a URL of the controller has no credentials, and means the same server on a host."""
    try:
        host = urlsplit(url).hostname or ""
    except ValueError:
        return False
    return not re.search("[@?]", url) and not re.fullmatch(r"(.*\.)?localhost|127\..*|::1?|0\.0\.0\.0|", host)


def _read_ca(path: str) -> str:
    with contextlib.suppress(OSError, UnicodeError):
        if Path(path).stat().st_size <= _MAX_CA_BYTES:
            pattern = r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----"  # never a key
            return "\n".join(re.findall(pattern, Path(path).read_text(encoding="utf-8")))
    return ""


def offer_index(setting: str, settings: Mapping[str, str], *, is_offline: bool) -> dict[str, Any]:
    """Return the indexes for a host, given ``swarm_agent_index`` and the controller's pip settings.

    The host's own pip settings replace them, unless ``is_final`` is set.
    """
    if setting not in ("auto", "none") and not re.fullmatch(r"https?://[^\s/?#][^\s?#]*", setting):
        raise AnsibleActionFail(
            "swarm_agent_index must be auto, none, or an http or https URL without a query, "
            f"such as {_pip_settings.PYPI}"
        )
    if is_offline or setting == "none" or (setting == "auto" and _pip_settings.is_offline(settings)):
        return {"urls": [], "is_final": True, "ca": ""}
    ca = _read_ca(settings.get("cert", ""))
    if setting != "auto":
        return {"urls": [setting], "is_final": True, "ca": ca}
    return {
        "urls": list(filter(_can_share, _pip_settings.list_indexes(settings))),
        "is_final": False,
        "ca": ca,
    }
