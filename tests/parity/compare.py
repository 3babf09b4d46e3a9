"""Compares two sets of results field by field, and applies the list of accepted differences."""

import json
import re
import tomllib
from pathlib import Path
from typing import NamedTuple

ABSENT = object()
ACCEPTED = tomllib.loads(Path(__file__).with_name("accepted.toml").read_text())["difference"]
_PATTERNS = [
    re.compile("\n".join(f"(?:{part})" for part in row)) for entry in ACCEPTED for row in entry["match"]
]

# The recordings are from Debian's Engine 28. These differences come from a later engine, not from the swarm.
_DROPPED_IN_29 = (
    "Config/OnBuild|NetworkSettings/(Bridge|HairpinMode|EndpointID|MacAddress|Gateway|IPv6Gateway|IPAddress"
    "|IPPrefixLen|(Global|LinkLocal)IPv6(Address|PrefixLen)|SecondaryIP(v6)?Addresses)"
)
_ENGINE_29 = re.compile(
    rf'.*/inspect [^/]+/({_DROPPED_IN_29})\n(null|false|0|"")\nabsent'
    r"|.*/Engine/Plugins/Log gcplogs\nabsent\ntrue"  # Debian builds without this driver
)


class Difference(NamedTuple):
    path: str  # scenario/observation/field/...
    docker: str  # JSON, or "absent"
    ours: str

    def __str__(self):
        return f"{self.path}\n    Docker: {self.docker}\n    ours:   {self.ours}"


def find_differences(path, docker, ours):
    if isinstance(docker, dict) and isinstance(ours, dict):
        for key in docker | ours:
            yield from find_differences(f"{path}/{key}", docker.get(key, ABSENT), ours.get(key, ABSENT))
    elif _is_table(docker) and _is_table(ours) and len(docker) == len(ours):
        yield from find_differences(path, dict(enumerate(docker)), dict(enumerate(ours)))
    elif docker != ours or isinstance(docker, bool) != isinstance(ours, bool):
        yield Difference(path, _format(docker), _format(ours))


def _is_table(value):
    return isinstance(value, list) and all(isinstance(item, dict) for item in value)


def _format(value):
    return "absent" if value is ABSENT else json.dumps(value, sort_keys=True)


def is_accepted(difference):
    """Whether an entry covers the path and both values."""
    text = "\n".join(difference)
    return any(pattern.fullmatch(text) for pattern in _PATTERNS)


def is_from_engine_29(difference):
    return bool(_ENGINE_29.fullmatch("\n".join(difference)))


def ends_sequence(path, docker):
    """Whether this result is a known failure of Docker, after which the two swarms' states differ."""
    rows = [row for entry in ACCEPTED if entry.get("ends_sequence") for row in entry["match"]]
    return any(re.fullmatch(row[0], path) and re.fullmatch(row[1], _format(docker)) for row in rows)


def find_unexplained(path, docker, ours):
    return [one for one in find_differences(path, docker, ours) if not is_accepted(one)]
