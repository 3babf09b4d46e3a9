"""``/swarm-agent/trusted-fronts``: the CDNs and load balancers that may report a client's address."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import ConfigureFronts
from swarm_agent.core.objects.labels.http_routes import parse_ranges
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.certificate_records import TrustedFronts


class FrontsView(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Addresses and subnets. In a request, each list replaces the stored one, and a missing list keeps it."""

    headers: tuple[str, ...] | None = None
    proxy_protocol: tuple[str, ...] | None = None


async def inspect(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    issuers = backend.store.issuers
    fronts = (issuers.fronts if issuers is not None else None) or TrustedFronts()
    return json_response(FrontsView(fronts.headers, fronts.proxy_protocol))


async def parse_configure(backend: Reader, request: Request) -> ConfigureFronts:  # noqa: ARG001
    body = parse_json(await request.body())
    try:
        given = msgspec.convert(body, FrontsView)
        return ConfigureFronts(_normalize(given.headers), _normalize(given.proxy_protocol))
    except (msgspec.ValidationError, ValueError) as error:
        raise HttpError(400, f"invalid trusted fronts: {error}") from None


def _normalize(given: tuple[str, ...] | None) -> tuple[str, ...] | None:
    if not given:
        return given
    ranges = tuple(sorted(parse_ranges(",".join(given))))
    for subnet in ranges:
        if subnet.endswith("/0"):
            raise ValueError(
                f"{subnet} would let every client forge its address: list only the addresses of your CDN or "
                "load balancer"
            )
    return ranges
