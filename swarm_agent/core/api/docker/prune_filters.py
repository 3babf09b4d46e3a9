"""Which networks to prune: Docker's filters ``label``, ``label!`` and ``until``."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Mapping

import msgspec

from swarm_agent.core.api.filters import Filters, label_matches, parse_filters
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.network.host.engine_networks import OPTION
from swarm_agent.core.objects.commands import PruneNetworks
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.shared.durations import parse_duration

_KEYS = ("label", "label!", "until")
_SECONDS = re.compile(r"\d{1,12}(?:\.\d{1,9})?")


def parse(request: Request, now: int) -> PruneNetworks:
    filters = parse_filters(request.query.get("filters", ""), _KEYS)
    return PruneNetworks(
        tuple(filters.get("label", ())), tuple(filters.get("label!", ())), _until(filters, now)
    )


def is_meant(command: PruneNetworks, labels: Mapping[str, str], created_at: int) -> bool:
    """Whether the filters choose a network with these labels that was created at this time, nanoseconds since the epoch."""
    return (
        (command.until is None or created_at <= command.until)
        and all(label_matches(labels, wanted) for wanted in command.labels)
        and not any(label_matches(labels, unwanted) for unwanted in command.other_labels)
    )


def for_engine(request: Request) -> str:
    """The same filters for the engine, which must also keep the local ends of the swarm's networks: the next task needs them."""
    filters = parse_filters(request.query.get("filters", ""), _KEYS)
    filters["label!"] = [*filters.get("label!", []), OPTION]
    return msgspec.json.encode(filters).decode()


def _until(filters: Filters, now: int) -> int | None:
    """Nanoseconds since the epoch: a time, or a duration before now."""
    given = filters.get("until", [])
    if not given:
        return None
    if len(given) > 1:
        raise HttpError(400, "more than one until filter specified")
    text = given[0]
    if _SECONDS.fullmatch(text):
        return round(float(text) * SECOND)
    try:
        return now - parse_duration(text)
    except ValueError:
        pass
    try:
        moment = dt.datetime.fromisoformat(text)
    except ValueError as err:
        raise HttpError(
            400, f"invalid until filter {text!r}: neither a duration such as 24h nor a time"
        ) from err
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=dt.UTC)
    return round(moment.timestamp() * SECOND)
