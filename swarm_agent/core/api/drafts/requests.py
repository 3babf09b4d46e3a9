"""Turns the requests about a draft into commands for the leader."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.write_keys import KEY_HEADER
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects import features, limits
from swarm_agent.core.objects.commands import CommitDraft, DiscardDraft, OpenDraft, RequestInDraft
from swarm_agent.core.objects.errors import UNDECODABLE, Unimplemented
from swarm_agent.core.objects.remedies import CLIENT_HEADER

_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
_HEADERS: Final = ("Content-Type", "X-Registry-Auth", KEY_HEADER, CLIENT_HEADER)


class CommitRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Both have ids of services. Those in Dropped stay, but the client no longer declares them.

    The draft has removed those in Deferrable, and the commit keeps each one that is in no change's way.
    """

    dropped: tuple[str, ...] = ()
    deferrable: tuple[str, ...] = ()


def _check_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise HttpError(400, "the name of a draft has up to 64 letters, digits, hyphens and underscores")
    return name


async def parse_open(backend: Reader, request: Request, wanted: str) -> OpenDraft:
    await _check_leader(get_unscoped(backend))
    return OpenDraft(_check_name(wanted), flag(request, "simulate"))


async def _check_leader(backend: Reader) -> None:
    """Refuse a leader of the previous release. Drafts store nothing new, so a pinned level allows them."""
    if backend.is_leader or features.is_upgraded(backend.store.feature_level):
        return
    for id_, health in (await backend.manager_health()).items():
        if health.leader and (node := backend.store.nodes.get(id_)) and features.has_previous_release(node):
            name = node.description.hostname
            raise Unimplemented(f"the leader {name} runs a release without drafts: {features.UPGRADE}")


async def parse_discard(backend: Reader, request: Request, wanted: str) -> DiscardDraft:  # noqa: ARG001
    return DiscardDraft(_check_name(wanted))


async def parse_commit(backend: Reader, request: Request, wanted: str) -> CommitDraft:  # noqa: ARG001
    try:
        given = msgspec.json.decode(await request.body() or b"{}", type=CommitRequest)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request for a commit: {err}") from err
    return CommitDraft(_check_name(wanted), given.dropped, given.deferrable)


async def parse_request(backend: Reader, request: Request, wanted: str, path: str) -> RequestInDraft:  # noqa: ARG001
    is_admin = request.identity is None or request.identity.is_admin
    body = await request.body(limits.DRAFT_BODY if is_admin else limits.API_BODY)
    headers = tuple((name, value) for name in _HEADERS if (value := request.header(name)))
    # Not from ``path``, which is decoded.
    target = "/" + request.target.partition("/swarm-agent/drafts/")[2].partition("/")[2]
    return RequestInDraft(_check_name(wanted), request.method, target, headers, body)
