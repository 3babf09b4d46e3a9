"""Changes the ACME settings and the trusted fronts, and makes a certificate due for ``CertificateKeeper``."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import ConfigureAcme, ConfigureFronts, RenewCertificate
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, SECRET
from swarm_agent.core.objects.stored.certificate_records import (
    DNS,
    ISSUERS_ID,
    CertificateIssuers,
    SiteCertificate,
    TrustedFronts,
)
from swarm_agent.core.store import Group, Put, rehearsal
from swarm_agent.https.api.certificate_views import AcmeChangedView, FrontsChangedView
from swarm_agent.https.certificates import outcomes, settings
from swarm_agent.https.certificates.sources import find_dns_source, select_source
from swarm_agent.https.control.http_admission import list_front_warnings


async def configure(backend: Leader, command: ConfigureAcme) -> Response:
    """The directory is not contacted until a name needs a certificate from it."""
    while True:
        stored = backend.store.issuers or CertificateIssuers(id=ISSUERS_ID)
        changes = settings.list_changes(stored.acme.settings if stored.acme else None, command.settings)
        account = None
        if command.settings is not None:
            account = settings.configure(stored.acme, command.settings, backend.certificates, backend.now())
        group = Group(stored.id, (Put(replace(stored, acme=account), stored.version),))
        set_result(backend, response := json_response(AcmeChangedView(changes)))
        if not changes or (await backend.propose((group,))).accepted[0]:
            return response


async def configure_fronts(backend: Leader, command: ConfigureFronts) -> Response:
    while True:
        stored = backend.store.issuers or CertificateIssuers(id=ISSUERS_ID)
        old = stored.fronts or TrustedFronts()
        new = TrustedFronts(
            headers=old.headers if command.headers is None else command.headers,
            proxy_protocol=old.proxy_protocol if command.proxy_protocol is None else command.proxy_protocol,
        )
        before, after = _describe_fronts(old), _describe_fronts(new)
        changes = [
            f"trusted front {one} {'added' if one in after else 'removed'}" for one in sorted(before ^ after)
        ]
        group = Group(stored.id, (Put(replace(stored, fronts=new if after else None), stored.version),))
        response = json_response(FrontsChangedView(changes, list_front_warnings(backend.store, new)))
        set_result(backend, response)
        if not changes or (await backend.propose((group,))).accepted[0]:
            return response


def _describe_fronts(fronts: TrustedFronts) -> set[str]:
    lists = {"headers": fronts.headers, "PROXY protocol": fronts.proxy_protocol}
    return {f"{subnet} ({kind})" for kind, subnets in lists.items() for subnet in subnets}


async def renew(backend: Leader, command: RenewCertificate) -> Response:
    store, host = backend.store, command.host
    rehearsal.refuse(store, "renew certificates")
    while True:
        source = select_source(store, host, backend.now()) if host != ANY_HOST else None
        shared = find_dns_source(store, host) if source is None or source.kind == DNS else None
        if shared is not None and (source is not None or shared.detail == host):
            host, source = shared.id, select_source(store, shared.id, backend.now())
        if source is None:
            raise NotFound(f"no route has the host name {host[:253]}; see swarmctl route ls")
        if source.error:
            raise FailedPrecondition(source.error)
        if source.kind == SECRET:
            raise FailedPrecondition(
                f"the certificate of {host} comes from secret {source.name}, so the swarm cannot renew it: "
                f"store a new one with swarmctl secret set {source.name}"
            )
        record = store.certificates.get(host) or SiteCertificate(id=host)
        group = Group(host, (Put(outcomes.request_renewal(record, backend.now()), record.version),))
        set_result(backend, Response(204))
        if (await backend.propose((group,))).accepted[0]:
            return Response(204)
