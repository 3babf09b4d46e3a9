# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the label that carries C(secret_env), which Docker's spec lacks."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, text_map

LABEL = "swarm-agent.secret-env"


def assign_label(
    found: list[Assignment], variables: dict[str, Any] | None, before: dict[str, Any]
) -> list[Assignment]:
    """Add the label to the assignments. Without ``variables``, the service keeps those that it has."""
    labels = next((one for one in found if one.path == ("Labels",)), None)
    if labels and LABEL in labels.value:
        raise Invalid("labels", f"cannot have {LABEL}: use the option secret_env")
    value = stored = (before.get("Labels") or {}).get(LABEL)
    if variables is not None:
        entries = sorted(map("=".join, text_map(variables, "secret_env").items()))
        if any(re.search("[,\n]|=.*=", entry) for entry in entries):
            raise Invalid("secret_env", "must map the names of variables to the names of secrets")
        # Another spelling is no change, which would run a job again.
        if entries != sorted(filter(None, re.split("[,\n]", (stored or "").replace(" ", "")))):
            value = ", ".join(entries) or None
    if labels and value:
        return [Assignment(one.path, {**one.value, LABEL: value}) if one is labels else one for one in found]
    return found if labels or value == stored else [*found, Assignment(("Labels", LABEL), value)]


def omit_secrets(spec: dict[str, Any], is_omitted: Callable[[str], bool]) -> Assignment:
    """Return the label without the variables of some secrets, for a dry run that leaves those out."""
    labels, container = spec.get("Labels") or {}, spec["TaskTemplate"].get("ContainerSpec") or {}
    prefix = f"{labels.get('com.docker.stack.namespace')}_"
    names = {
        name
        for one in container.get("Secrets") or ()
        if is_omitted(one["SecretName"])
        for name in (one["SecretName"], one["SecretName"].removeprefix(prefix), one["File"]["Name"])
    }
    entries = re.split("[,\n]", labels.get(LABEL, ""))
    kept = [entry for entry in entries if entry.partition("=")[2].strip() not in names]
    return Assignment(("Labels", LABEL), ",".join(kept) or None)
