"""Reads the settings of a node under their former names: in agent.toml, membership.json and its unit."""

from __future__ import annotations

import codecs
import logging
import os
from collections.abc import Mapping
from typing import Any

from swarm_agent.core.objects.errors import InvalidSpec

log = logging.getLogger(__name__)

RENAMED_KEYS = {"front_door_port": "join_port"}
# Units that releases up to 0.12 installed set these instead of the keys.
_VARIABLES: dict[str, tuple[str, dict[str, object]]] = {
    "SWARM_AGENT_TASK_SOCKET": ("task_socket", {"swarm": "swarm", "engine": "engine"}),
    "SWARM_AGENT_FOLLOW_ADDRESS": ("follow_address", {"true": True, "false": False}),
}


def recode_config(data: bytes) -> bytes:
    """Return agent.toml as UTF-8, which up to 0.12 could also be UTF-16. Raises UnicodeError."""
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16").encode() if is_wide else data


def rename_keys(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return the document with present names. Raises ValueError if two names of a key disagree."""
    for old, new in RENAMED_KEYS.items():
        if old in document and document.get(new, document[old]) != document[old]:
            raise ValueError(f"{old} is the former name of {new}, and their values differ: remove {old}")
    return {RENAMED_KEYS.get(key, key): value for key, value in document.items()}


def convert_config(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of agent.toml with present names, and those that the unit's variables stand for."""
    for old in RENAMED_KEYS.keys() & document.keys():
        log.warning("agent.toml: %s is deprecated, use %s", old, RENAMED_KEYS[old])
    converted = rename_keys(document)
    for name, (key, values) in _VARIABLES.items():
        if value := os.environ.get(name):
            if value not in values:
                raise InvalidSpec(f"{name}: {value!r} is neither {' nor '.join(values)}")
            converted.setdefault(key, values[value])
    return converted
