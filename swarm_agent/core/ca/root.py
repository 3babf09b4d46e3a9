"""Root certificates: one made here or given by the user, and a successor that nodes accept before they know it (behaviour.md 20.2 and 20.8).

The certificate of a new root is signed by the root before it, too. Nodes present it along with their own certificate, so that a node that
still trusts only the former root accepts them. This is also how a node that was off during the change finds back.

A *renewal* is another certificate for the present root's name and key. It verifies all existing node certificates, so it takes effect at once.
"""

from __future__ import annotations

import datetime
from typing import NamedTuple

import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID

from swarm_agent.core.ca import tls
from swarm_agent.core.ca.ca import (
    BACK_DATED,
    SYSTEM,
    CertificateKey,
    Source,
    Subject,
    as_issuer,
    certificate_in,
    certificates_in,
    extension_of,
    key_id,
    key_pem,
    key_usage,
    make_request,
    moment,
    private_key,
    public_bytes,
    sign,
    signed,
)
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.tokens import root_digest
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.specs import CAConfig
from swarm_agent.core.objects.stored.records import RootCA

ROOT_YEARS = 20
SHORTEST_REST = datetime.timedelta(days=365)  # of the validity of a root that a user gives
EXTENSION = datetime.timedelta(days=365)  # of an expired root, for the rotation that replaces it
FORMER_ROOTS = 3  # so many changes of the root may pass while a node is off
TRIAL_NS = 3600 * 10**9
_HASHES = ("sha256", "sha384", "sha512")
_CERT, _KEY = "CAConfig.SigningCACert", "CAConfig.SigningCAKey"


def make_root(source: Source = SYSTEM) -> RootCA:
    """A new self-signed root: ECDSA P-256, 20 years."""
    key = source.key()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "swarm-ca")])
    now = moment(source)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(source.serial())
        .not_valid_before(now - BACK_DATED)
        .not_valid_after(now + datetime.timedelta(days=365 * ROOT_YEARS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(key_usage(ca=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    pem = signed(certificate, key)
    return RootCA(cert=pem, key=key_pem(key), digest=root_digest(pem))


def given_root(cert: str, key: str, now: datetime.datetime, *, external: bool = False) -> RootCA:
    """A user's own root, PEM. ``external``: the key may be missing, because external CAs have it (``external``).

    Raises:
        InvalidSpec: it cannot sign certificates that nodes would accept for a year.
    """
    if not cert:
        raise InvalidSpec("if a signing CA key is provided, the signing CA cert must also be provided", _CERT)
    try:
        found = certificates_in(cert.encode())
    except ValueError as err:
        raise InvalidSpec(f"invalid CA certificate: {err}", _CERT) from err
    if len(found) != 1:
        raise InvalidSpec("the desired CA certificate cannot contain multiple certificates", _CERT)
    (certificate,) = found
    if not key and not external:
        raise InvalidSpec(
            "the private key of the desired CA certificate is missing: give it (--ca-key), or an external CA that has it (--external-ca)",
            _KEY,
        )
    try:
        private = private_key(key.encode()) if key else None
    except (ValueError, TypeError, UnsupportedAlgorithm) as err:
        raise InvalidSpec(f"invalid CA key, which has to be an unencrypted PEM: {err}", _KEY) from err
    try:
        if private is not None:
            _check_key(private, certificate)
        _check(certificate, now)
    except (ValueError, UnsupportedAlgorithm) as err:
        raise InvalidSpec(f"invalid CA certificate: {err}", _CERT) from err
    pem = certificate.public_bytes(serialization.Encoding.PEM)
    if private is None:
        return RootCA(cert=pem, key=b"", digest=root_digest(pem))
    plain = private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    root = RootCA(cert=pem, key=plain, digest=root_digest(pem))
    _try(root)
    return root


def _try(root: RootCA) -> None:
    """Raises InvalidSpec if nodes would refuse each other's certificates, now or after the next change of the root."""
    for signer in (root, successor(root, make_root())):
        key, csr = make_request()
        cert, _ = sign(signer, csr, Subject("trial", "manager", "trial"), TRIAL_NS)
        node = NodeIdentity(key, cert, root.cert)
        if why := tls.refusal(node, node):
            raise InvalidSpec(f"nodes would refuse certificates of the desired CA: {why}", _CERT)


def _check_key(private: CertificateKey, certificate: x509.Certificate) -> None:
    if isinstance(private, rsa.RSAPrivateKey) and private.key_size < 2048:
        raise InvalidSpec(f"the CA key is too short: {private.key_size} bits instead of 2048", _KEY)
    if isinstance(private, ec.EllipticCurvePrivateKey) and private.curve.name not in (
        "secp256r1",
        "secp384r1",
        "secp521r1",
    ):
        raise InvalidSpec(f"the CA key is on the curve {private.curve.name}: use P-256, P-384 or P-521", _KEY)
    if public_bytes(certificate.public_key()) != public_bytes(private.public_key()):
        raise InvalidSpec("certificate key mismatch: the CA key does not belong to the CA certificate", _KEY)


def _check(certificate: x509.Certificate, now: datetime.datetime) -> None:
    hashed = certificate.signature_hash_algorithm
    if hashed is None or hashed.name not in _HASHES:
        raise InvalidSpec(f"unsupported signature algorithm: {certificate.signature_algorithm_oid}", _CERT)
    if certificate.not_valid_after_utc < now + SHORTEST_REST:
        raise InvalidSpec(
            f"CA certificate expires too soon: on {certificate.not_valid_after_utc:%Y-%m-%d}; it has to be valid for more than {SHORTEST_REST.days} days from now",
            _CERT,
        )
    if certificate.not_valid_before_utc > now:
        raise InvalidSpec(
            f"CA certificate is not valid before {certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC", _CERT
        )
    try:
        constraints = extension_of(certificate, x509.BasicConstraints)
    except ValueError as err:
        raise InvalidSpec(f"invalid CA certificate: {err}", _CERT) from err
    if constraints is None or not constraints.ca:
        raise InvalidSpec("the desired CA certificate is not the certificate of a CA", _CERT)
    if constraints.path_length is not None and constraints.path_length < FORMER_ROOTS:
        raise InvalidSpec(
            f"the desired CA certificate has a path length limit (pathlen) of {constraints.path_length}, "
            f"but later rotations of the root need {FORMER_ROOTS}",
            _CERT,
        )
    try:
        certificate.verify_directly_issued_by(certificate)
    except Exception as err:
        raise InvalidSpec(
            "the desired CA certificate is not a root: it has to be signed by its own key", _CERT
        ) from err


def successor(now: RootCA, new: RootCA, source: Source = SYSTEM) -> RootCA:
    """``new`` as the root after ``now``: with its certificate signed by ``now``."""
    (before,), (after,) = certificates_in(now.cert), certificates_in(new.cert)
    key = private_key(now.key)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(after.subject)
        .issuer_name(before.subject)
        .public_key(after.public_key())
        .serial_number(source.serial())
        .not_valid_before(moment(source) - BACK_DATED)
        .not_valid_after(min(before.not_valid_after_utc, after.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(key_usage(ca=True), critical=True)
        .add_extension(key_id(after), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id(before)), critical=False
        )
    )
    return descended(now, new, signed(certificate, key))


def descended(now: RootCA, new: RootCA, cross_signed: bytes) -> RootCA:
    """``cross_signed``: the certificate of ``new``, signed by ``now``."""
    chain = (cross_signed, *_split(now.cross_signed))
    return msgspec.structs.replace(new, cross_signed=b"".join(chain[:FORMER_ROOTS]))


def without_root(config: CAConfig) -> CAConfig:
    """As it is kept in the spec: a client that reads the spec, changes it and writes it back must not bring an older root again."""
    return msgspec.structs.replace(config, signing_ca_cert=None, signing_ca_key=None)


class Roots(NamedTuple):
    """The cluster's root, and the one that is to take its place."""

    now: RootCA
    next: RootCA | None


def wanted_roots(roots: Roots, before: CAConfig, wanted: CAConfig, source: Source = SYSTEM) -> Roots:
    """The roots after an update of the cluster's spec. A new one is made if ``force_rotate`` has another value than before, unless one is given.
    If an external CA has the present root's key, it has still to sign the new root's certificate (``descended``).
    An expired root is extended for the rotation, because nodes report their new certificates over connections that it has to verify.

    Raises:
        InvalidSpec: the given root cannot be used.
    """
    if wanted.signing_ca_cert or wanted.signing_ca_key:
        new = given_root(
            wanted.signing_ca_cert or "",
            wanted.signing_ca_key or "",
            moment(source),
            external=bool(wanted.external_cas),
        )
    elif (wanted.force_rotate or before.force_rotate) == before.force_rotate:
        return roots
    else:
        new = make_root(source)
    if new.cert == roots.now.cert:
        known = msgspec.structs.replace(roots.now, key=new.key or roots.now.key)
        return Roots(known, None)  # a rotation that has begun is taken back
    if as_issuer(new.cert).public_key == as_issuer(roots.now.cert).public_key:
        return Roots(_renew(roots.now, new), None)
    if certificate_in(roots.now.cert).not_valid_after_utc <= moment(source):
        roots = Roots(_extend(roots.now, source), None)
    if roots.next is not None and new.cert == roots.next.cert:
        return roots
    if roots.now.key:
        return Roots(roots.now, successor(roots.now, new, source))
    if not new.key:
        raise InvalidSpec(
            "rotating from one external CA to a different external CA is not supported: first rotate to a "
            "root CA that the swarm generates",
            _CERT,
        )
    return Roots(roots.now, new)


def _renew(now: RootCA, new: RootCA) -> RootCA:
    """Return ``now`` with the certificate of ``new``, which has the same key. Raises InvalidSpec if nodes' certificates would not match it."""
    before, after = certificate_in(now.cert), certificate_in(new.cert)
    if (after.subject, key_id(after)) != (before.subject, key_id(before)):
        raise InvalidSpec(
            "Cannot update to a cert with an identical key, but another subject or subject key identifier. "
            "Renew the current certificate with openssl x509 -in OLD -signkey KEY -days 3650 -out NEW",
            _CERT,
        )
    return msgspec.structs.replace(new, key=new.key or now.key, cross_signed=now.cross_signed)


def _extend(now: RootCA, source: Source) -> RootCA:
    """Return a renewal of an expired root. Raises InvalidSpec if only an external CA has its key."""
    before = certificate_in(now.cert)
    if not now.key:
        raise InvalidSpec(
            f"the root CA expired on {before.not_valid_after_utc:%Y-%m-%d}, and only an external CA has its "
            "key. First pass a renewed certificate for that key, with --ca-cert and --external-ca",
            _CERT,
        )
    certificate = x509.CertificateBuilder(
        issuer_name=before.subject,
        subject_name=before.subject,
        public_key=before.public_key(),
        serial_number=source.serial(),
        not_valid_before=before.not_valid_before_utc,
        not_valid_after=moment(source) + EXTENSION,
        # an authority key identifier may name the old serial number
        extensions=[e for e in before.extensions if not isinstance(e.value, x509.AuthorityKeyIdentifier)],
    )
    pem = signed(certificate, private_key(now.key))
    return msgspec.structs.replace(now, cert=pem, digest=root_digest(pem))


def _split(pem: bytes) -> list[bytes]:
    return [found.public_bytes(serialization.Encoding.PEM) for found in certificates_in(pem)] if pem else []
