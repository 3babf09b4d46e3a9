"""``/swarm-agent/routes``, ``certificates`` and ``acme``. ``https.api.certificate_writes`` does the rest."""

from __future__ import annotations

import asyncio

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import ConfigureAcme, RenewCertificate
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings, DnsProvider
from swarm_agent.core.rpc.messages import UsageQuery
from swarm_agent.https.api import certificate_views
from swarm_agent.https.certificates import dns_settings, settings

USAGE_TIMEOUT_S = 3.0
ROUTES_PER_SLICE = 50


class AcmeRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """It replaces all settings, and an empty Directory removes them. CACert is PEM, and is trusted for the
    directory in place of the host's roots. DNSNames are ordered through DNS-01, with the credentials in the
    secret DNSSecret."""

    directory: str
    agree_to_terms: bool = False
    email: str = ""
    ca_cert: str = msgspec.field(default="", name="CACert")
    eab_key_id: str = msgspec.field(default="", name="EABKeyID")
    eab_hmac_key: str = msgspec.field(default="", name="EABHMACKey")
    dns_provider: str = msgspec.field(default="", name="DNSProvider")
    dns_secret: str = msgspec.field(default="", name="DNSSecret")
    dns_names: tuple[str, ...] = msgspec.field(default=(), name="DNSNames")
    dns_resolvers: tuple[str, ...] = msgspec.field(default=(), name="DNSResolvers")


async def load_routes(backend: Reader) -> list[certificate_views.HttpRouteView]:
    store = backend.store
    routes: list[certificate_views.HttpRouteView] = []
    try:
        async with asyncio.timeout(USAGE_TIMEOUT_S):
            usage = (await backend.query_usage(UsageQuery())).nodes
        samples = {node_id: sample for node_id, sample in usage.items() if sample.routes}
    except (SwarmError, TimeoutError):
        samples = None
    for number, listed in enumerate(certificate_views.list_routed(store), 1):
        service = store.services.get(listed.id)  # it may have changed during a pause
        if service is not None and HOSTS_LABEL in service.spec.labels:
            routes += (
                certificate_views.describe_route(store, service, route, samples, backend.now())
                for route in options(service.spec.labels).routes
            )
        if number % ROUTES_PER_SLICE == 0:
            await asyncio.sleep(0)
    return routes


async def list_routes(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    return json_response(await load_routes(backend))


async def inspect(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    return json_response(certificate_views.describe_certificates(backend.store, backend.now()))


async def parse_configure(backend: Reader, request: Request) -> ConfigureAcme:  # noqa: ARG001
    body = parse_json(await request.body())
    try:
        given = msgspec.convert(body, AcmeRequest)
    except msgspec.ValidationError as error:
        raise HttpError(400, f"invalid request: {error}") from None
    wanted = AcmeSettings(
        directory=given.directory,
        email=given.email,
        trusted_roots=given.ca_cert,
        eab_key_id=given.eab_key_id,
        eab_hmac_key=given.eab_hmac_key,
    )
    if not given.directory:
        return ConfigureAcme(None)
    wanted = settings.normalize(wanted)
    if given.dns_provider or given.dns_secret or given.dns_names or given.dns_resolvers:
        provider = DnsProvider(
            name=given.dns_provider, secret=given.dns_secret, resolvers=given.dns_resolvers
        )
        wanted = dns_settings.add_provider(wanted, provider, given.dns_names)
    if not given.agree_to_terms:
        raise HttpError(
            400, "an ACME account needs your consent to the CA's terms: set swarm_acme_agree_to_terms to true"
        )
    return ConfigureAcme(wanted)


async def parse_renew(backend: Reader, request: Request, wanted: str) -> RenewCertificate:  # noqa: ARG001
    return RenewCertificate(wanted.lower())
