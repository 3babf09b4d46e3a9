"""``/swarm-agent/mutes``: findings of the doctor that are not shown for a while. ``diagnostics.api.mute_writes`` carries changes out."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import MuteFinding, UnmuteFinding
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.diagnostics.findings import mutes

LONGEST_DAYS = 366  # people would forget a mute that never ends
MOST_WORDS = 1000  # characters of a reason


class MuteRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """``length``: nanoseconds."""

    code: str | None = None
    node: str | None = None
    service: str | None = None
    length: int | None = msgspec.field(default=None, name="For")
    because: str | None = None


async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    valid = mutes.valid(backend.store.cluster, backend.now())
    return json_response([views.mute(mute) for _, mute in sorted(valid.items())])


async def parse_mute(backend: Reader, request: Request) -> MuteFinding:  # noqa: ARG001
    given = normalise(parse_json(await request.body()), MuteRequest)
    length, because = given.length or 0, given.because or ""
    if not given.code:
        raise HttpError(400, "the field Code is required: name the code of the findings to mute")
    if not SECOND <= length <= LONGEST_DAYS * 24 * 3600 * SECOND:
        raise HttpError(400, f"findings can be muted for between one second and {LONGEST_DAYS} days")
    if len(because) > MOST_WORDS:
        raise HttpError(
            400, f"the field Because has {len(because)} characters, but the limit is {MOST_WORDS}"
        )
    return MuteFinding(given.code, given.node or "", given.service or "", length, because)


async def parse_unmute(backend: Reader, request: Request, wanted: str) -> UnmuteFinding:  # noqa: ARG001
    return UnmuteFinding(wanted, request.query.get("node", ""), request.query.get("service", ""))
