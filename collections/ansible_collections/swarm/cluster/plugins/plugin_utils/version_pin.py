# SPDX-License-Identifier: Apache-2.0
"""Compare ``swarm_agent_version`` with the version that a run would install. Pure."""

from __future__ import annotations

VARIABLE = "swarm_agent_version"


def describe_mismatch(pin: object, installation: str) -> str:
    """Return the error if the pin names another version, and otherwise "".

    ``installation`` is like ``0.12.0+SOURCES.PACKAGES``. A pin names the release, or the sources too.
    """
    stated = "" if pin is None else str(pin).strip()
    release, _plus, digests = installation.partition("+")
    version = f"{release}+{digests.partition('.')[0]}"
    if stated in ("", release, version, installation):
        return ""
    new = version if "+" in stated else release
    return (
        f"this run would install swarm-agent {version}, but {VARIABLE} is {stated}. To keep that version, "
        f"install it on this controller. To change it, first read the changelog, and then set "
        f'{VARIABLE}: "{new}" (in an INI inventory: {VARIABLE}={new})'
    )
