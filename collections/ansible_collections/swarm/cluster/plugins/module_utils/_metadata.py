# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether a host is a cloud's, and whether its tasks reach the metadata service.

The vendor comes from the firmware's tables. Nothing is sent to a metadata service.
"""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Iterable
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

SETTING = "swarm-agent-metadata-services"  # a label of the swarm
DMI = Path("/sys/class/dmi/id")
_FIELDS = ("sys_vendor", "product_name", "chassis_asset_tag", "bios_version")
_VENDORS = re.compile(
    r"Amazon|Google|Alibaba|Tencent|HUAWEICLOUD|OracleCloud|OpenStack|OpenTelekomCloud|CloudStack|CloudSigma"
    r"|DigitalOcean|Hetzner|Linode|Akamai|Vultr|Scaleway|UpCloud|Exoscale|Outscale|ibmcloud|Yandex"
    r"|SAP CCloud|Samsung Cloud",
    re.IGNORECASE,
)
_AZURE_TAG = "7783-7084-3265-9085-8269-3286-77"  # its vendor is that of every Hyper-V guest
_CLOSING_RELEASE, _CLOSING_LEVEL = (0, 14), 16


def find_cloud(dmi: Path = DMI) -> str:
    """Return the cloud's name as the firmware has it; "" on other hosts."""
    for field in _FIELDS:
        with contextlib.suppress(OSError):
            text = (dmi / field).read_text(errors="replace").strip()
            if text == _AZURE_TAG:
                return "Microsoft Azure"
            if _VENDORS.search(text):
                return text
    return ""


def is_open(versions: Iterable[str], level: int | None) -> bool:
    """``versions``: of a member's running and installed agent. ``level``: the swarm's, if known."""
    releases = filter(None, (re.match(r"(\d+)\.(\d+)", version) for version in versions))
    is_old = any(tuple(map(int, release.groups())) < _CLOSING_RELEASE for release in releases)
    return is_old or (level is not None and level < _CLOSING_LEVEL)


def build_label(services: Iterable[str]) -> str:
    """Return the label's value. The names are checked here, because a manager of 0.13 stores any text."""
    names = sorted(set(map(str.strip, services)))
    for name in names:
        if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_-]*", name):
            raise Invalid("metadata_services", f"has {name!r}, which is not the full name of a service")
    return ",".join(names)


def check_names(label: str, stored: str, services: set[str], version: str) -> list[str]:
    """Return warnings about the names that no service has. ``version``: of the manager's agent.

    A service may be listed before it is deployed. Such a name is refused only if the list also takes the
    access from a service, because that is what a misspelt name does.
    """
    listed, before = (set(filter(None, text.split(","))) for text in (label, stored))
    unknown = sorted(listed - services)
    losing = (services if is_open([version], None) else services & before) - listed
    if losing and (new := [name for name in unknown if name not in before]):
        close = difflib.get_close_matches(new[0], losing, n=1)
        raise Invalid(
            "metadata_services",
            f"there is no service {new[0]}{f'; did you mean {close[0]}' if close else ''}. Correct the name, "
            "or add it in a later run, because this one takes the metadata service from other services",
        )
    return [f"metadata_services lists {name}, but there is no such service yet" for name in unknown]
