"""Compares two sets of results field by field, and applies the list of accepted differences."""

import json
import re
import tomllib
from pathlib import Path
from typing import NamedTuple

ABSENT = object()
ACCEPTED = tomllib.loads(Path(__file__).with_name("accepted.toml").read_text())["difference"]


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


def find_entry(difference):
    """Return the accepted entry that covers the path and both values, if any."""
    for entry in ACCEPTED:
        if any(all(map(re.fullmatch, patterns, difference)) for patterns in entry["match"]):
            return entry
    return None


def find_unexplained(path, docker, ours):
    return [one for one in find_differences(path, docker, ours) if not find_entry(one)]
