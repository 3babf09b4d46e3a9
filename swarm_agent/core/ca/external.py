"""External CAs: servers that keep the key of a swarm's root certificate, and sign node certificates by the protocol of cfssl (behaviour.md 20.10).

Each certificate is checked before it is used: it has to be for the node, role and key that were asked for, and of the swarm's root. So an external CA decides who gets a
certificate, but cannot change what for.
"""

from __future__ import annotations

import asyncio
import ssl
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from swarm_agent.core.ca import ca, root, tls
from swarm_agent.core.ca.ca import Source, Subject
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.root import Roots
from swarm_agent.core.objects.errors import UNDECODABLE, InvalidSpec, Unavailable
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import CAConfig, ExternalCA
from swarm_agent.core.objects.stored.records import Cluster, RootCA
from swarm_agent.core.system.web_clients import USER_AGENT, create_client_context

TIMEOUT_S: Final = 5.0  # for each server
MAX_ANSWER: Final = 256 << 10
CROSS_SIGNING: Final = "CA"  # the profile of the servers that signs certificates of CAs, as in Docker Swarm
SIGN: Final = "/api/v1/cfssl/sign"  # where cfssl serves it; for URLs without a path

Post = Callable[[str, bytes, ssl.SSLContext], bytes]


class _Name(msgspec.Struct):
    O: str  # noqa: E741 - cfssl's words
    OU: str


class _SubjectFields(msgspec.Struct):
    CN: str
    names: tuple[_Name, ...] = ()


class _SignRequest(msgspec.Struct, omit_defaults=True):
    certificate_request: str
    subject: _SubjectFields | None = None
    hosts: tuple[str, ...] = ()
    profile: str = ""


class _Signed(msgspec.Struct):
    certificate: str = ""


class _Said(msgspec.Struct):
    message: str = ""


class _Answer(msgspec.Struct):
    success: bool = False
    result: _Signed | None = None
    errors: tuple[_Said, ...] | None = None


def checked(config: CAConfig, present: RootCA) -> CAConfig:
    """With the certificate of the root that each external CA signs for: those that name none mean the present one. Raises InvalidSpec."""
    if not config.external_cas:
        return config
    for number, external in enumerate(config.external_cas):
        path = f"CAConfig.ExternalCAs[{number}]"
        if (external.protocol or "cfssl") != "cfssl":
            raise InvalidSpec(f'invalid protocol: "{external.protocol}"', f"{path}.Protocol")
        if urllib.parse.urlsplit(external.url or "").scheme != "https":
            raise InvalidSpec(
                f'invalid URL of an external CA: "{external.url}": it has to begin with https://',
                f"{path}.URL",
            )
        try:
            _fingerprint((external.ca_cert or "").encode() or present.cert)
        except ValueError as err:
            raise InvalidSpec(f"invalid CA certificate of an external CA: {err}", f"{path}.CACert") from err
    named = tuple(
        msgspec.structs.replace(external, ca_cert=external.ca_cert or present.cert.decode())
        for external in config.external_cas
    )
    return msgspec.structs.replace(config, external_cas=named)


def urls_for(used: RootCA, externals: Iterable[ExternalCA] | None) -> tuple[str, ...]:
    """Of the external CAs that sign for this root."""
    wanted = _fingerprint(used.cert) if externals else b""
    return tuple(
        _url(one) for one in externals or () if one.ca_cert and _fingerprint(one.ca_cert.encode()) == wanted
    )


def _url(external: ExternalCA) -> str:
    parts = urllib.parse.urlsplit(external.url or "")
    return parts.geturl() if parts.path.strip("/") else parts._replace(path=SIGN).geturl()


def _fingerprint(pem: bytes) -> bytes:
    return ca.certificates_in(pem)[0].fingerprint(hashes.SHA256())


async def sign(
    cluster: Cluster, csr: bytes, subject: Subject, source: Source, signer: ExternalSigner
) -> tuple[bytes, int]:
    """A node certificate of the cluster's root, like ``ca.sign``: by external CAs, if there are any for this root. Raises also Unavailable."""
    used = cluster.next_root or cluster.root_ca
    if urls := urls_for(used, cluster.spec.ca_config.external_cas):
        return await signer.node_certificate(used, urls, csr, subject)
    return ca.sign(used, csr, subject, defaults.node_cert_expiry(cluster.spec), source)


async def wanted_roots(cluster: Cluster, wanted: CAConfig, source: Source, signer: ExternalSigner) -> Roots:
    """The cluster's roots after an update, like ``root.wanted_roots``. External CAs that are new have to sign a certificate that nodes accept.

    Raises:
        InvalidSpec: they do not, or the given root cannot be used.
        Unavailable: the present root's external CAs do not sign the new root's certificate.
    """
    now, before = Roots(cluster.root_ca, cluster.next_root), cluster.spec.ca_config
    roots = root.wanted_roots(now, before, wanted, source)
    if roots.next is not None and roots.next != now.next and not roots.now.key:
        urls = urls_for(roots.now, before.external_cas)
        cross_signed = await signer.cross_certificate(roots.now, urls, roots.next)
        roots = Roots(roots.now, root.descended(roots.now, roots.next, cross_signed))
    used = roots.next or roots.now
    urls = urls_for(used, wanted.external_cas)
    if urls != urls_for(used, before.external_cas) or not (urls or used.key):
        await _try(signer, used, urls)
    return roots


async def _try(signer: ExternalSigner, used: RootCA, urls: tuple[str, ...]) -> None:
    if not urls and used.key:
        return
    key, csr = ca.make_request()
    try:
        cert, _ = await signer.node_certificate(used, urls, csr, Subject("trial", "manager", "trial"))
        why = tls.refusal(NodeIdentity(key, cert, used.cert), NodeIdentity(key, cert, used.cert))
    except Unavailable as err:
        why = str(err)
    if why:
        raise InvalidSpec(
            f"there must be at least one valid, reachable external CA corresponding to the desired CA certificate: {why}",
            "CAConfig.ExternalCAs",
        )


class ExternalSigner:
    """``identity``: what this node shows to the servers, which may insist on a client's certificate; None if it has none yet."""

    def __init__(self, identity: Callable[[], NodeIdentity | None], post: Post | None = None) -> None:
        self._identity = identity
        self._post = post or _posted

    async def node_certificate(
        self, used: RootCA, urls: tuple[str, ...], csr: bytes, subject: Subject
    ) -> tuple[bytes, int]:
        """Like ``ca.sign``, by the first of the servers that does it.

        Raises:
            InvalidSpec: the request is not a valid CSR.
            Unavailable: none of them signed; the message has their reasons.
        """
        try:
            key = ca.key_digest(csr)
        except ValueError as err:
            raise InvalidSpec(f"invalid certificate signing request: {err}") from err
        wanted = _SignRequest(
            csr.decode(),
            _SubjectFields(subject.node_id, (_Name(subject.cluster_id, ca.OU[subject.role]),)),
            ca.names_of(subject),
        )

        def fault(cert: bytes) -> str:
            found = ca.presented(cert)
            if found.subject != subject or found.key != key:
                return f"the certificate is for {found.subject}, not for {subject}"
            return (
                ""
                if ca.issued_by(cert, used.cert)
                else "the certificate was not signed by the swarm's root CA"
            )

        cert = await self._ask(used, urls, wanted, fault)
        return cert + used.cross_signed, ca.life_of(cert).ends

    async def cross_certificate(self, used: RootCA, urls: tuple[str, ...], new: RootCA) -> bytes:
        """The certificate of a new root, signed by the present one. Raises Unavailable."""
        (after,) = ca.certificates_in(new.cert)
        request = (
            x509.CertificateSigningRequestBuilder()
            .subject_name(after.subject)
            .sign(ca.private_key(new.key), hashes.SHA256())
        )
        key = ca.key_digest(new.cert)

        def fault(cert: bytes) -> str:
            if ca.key_digest(cert) != key:
                return "the certificate is for a different key than was requested"
            if not ca.is_of_ca(cert):
                return (
                    f'the certificate is not a CA certificate: the profile "{CROSS_SIGNING}" must sign CA '
                    "certificates"
                )
            return (
                ""
                if ca.issued_by(cert, used.cert)
                else "the certificate was not signed by the swarm's root CA"
            )

        pem = request.public_bytes(serialization.Encoding.PEM)
        return await self._ask(used, urls, _SignRequest(pem.decode(), profile=CROSS_SIGNING), fault)

    async def _ask(
        self, used: RootCA, urls: tuple[str, ...], wanted: _SignRequest, fault: Callable[[bytes], str]
    ) -> bytes:
        """``fault``: what is wrong with a certificate, or ""; it may raise ValueError."""
        context = create_client_context()  # a company's own CA is usually among the host's roots
        context.load_verify_locations(cadata=used.cert.decode())
        identity = self._identity()
        if identity is not None:
            tls.load_pair(context, identity)
        reasons = []
        for url in urls:
            try:
                answer = msgspec.json.decode(
                    await asyncio.to_thread(self._post, url, msgspec.json.encode(wanted), context),
                    type=_Answer,
                )
                cert = answer.result.certificate.encode() if answer.result is not None else b""
                why = (
                    fault(cert)
                    if cert
                    else "; ".join(said.message for said in answer.errors or ()) or "no certificate"
                )
            except (*UNDECODABLE, OSError, ValueError) as err:
                why = str(err) or type(err).__name__
            if not why:
                return cert
            reasons.append(f"{url}: {why}")
        raise Unavailable(f"no external CA has signed a certificate: {'; '.join(reasons)}")


def _posted(url: str, body: bytes, context: ssl.SSLContext) -> bytes:
    """Blocks. Refusals with an HTTP status have the answer that says why."""
    headers = {"Content-Type": "application/json", "User-Agent": USER_AGENT}
    request = urllib.request.Request(url, body, headers)  # noqa: S310 - ``checked`` lets in https alone
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=context) as answer:  # noqa: S310
            return _read(answer)
    except urllib.error.HTTPError as refusal:
        with refusal:
            return _read(refusal)


def _read(answer: Any) -> bytes:
    data: bytes = answer.read(MAX_ANSWER + 1)
    if len(data) > MAX_ANSWER:
        raise ValueError("the answer is too long")
    return data
