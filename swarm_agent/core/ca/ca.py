"""Node certificates: how a root signs them, and what they say (behaviour.md 20.3). A certificate may be followed by others, in the same PEM, that
lead from its issuer to former roots (``ca.root``)."""

from __future__ import annotations

import datetime
import hashlib
import secrets
import time
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes, PublicKeyTypes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.records import Cluster, RootCA

T = TypeVar("T")
E = TypeVar("E", bound=x509.ExtensionType)
BACK_DATED = datetime.timedelta(hours=1)  # clocks differ a little
SERVER_NAME = "swarm-manager"  # what clients expect of a manager's certificate
OU = {"manager": "swarm-manager", "worker": "swarm-worker"}
_ROLES = {ou: role for role, ou in OU.items()}


class Subject(NamedTuple):
    """The node that a certificate identifies."""

    node_id: str
    role: str
    cluster_id: str


class Source:
    """The source of keys, serial numbers and times for certificates: the operating system, or a seed in simulations."""

    def now(self) -> int:
        """Nanoseconds since the epoch."""
        return time.time_ns()

    def key(self) -> ec.EllipticCurvePrivateKey:
        return ec.generate_private_key(ec.SECP256R1())

    def bits(self, count: int) -> int:
        """``count`` random bits, for secrets."""
        return secrets.randbits(count)

    def entropy(self, count: int) -> bytes:
        """``count`` random bytes, for keys and nonces."""
        return self.bits(count * 8).to_bytes(count, "big")

    def serial(self) -> int:
        return x509.random_serial_number()


SYSTEM = Source()


CertificateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


def private_key(pem: bytes) -> CertificateKey:
    """The key of a root. Raises ValueError, TypeError if it is encrypted."""
    key = serialization.load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
    if isinstance(key, rsa.RSAPrivateKey) and not is_consistent(key.private_numbers()):
        raise ValueError("the parameters of the RSA key are inconsistent")
    if not isinstance(key, CertificateKey):
        raise ValueError("it is neither an ECDSA nor an RSA key")  # noqa: TRY004 - of the text, like all other faults
    return key


def is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Return whether the numbers of an RSA key match each other.

    OpenSSL's own check also tests the primes, which would block the leader for up to a second.
    """
    p, q, e = key.p, key.q, key.public_numbers.e
    return (
        min(p, q) > 1
        and p * q == key.public_numbers.n
        and (key.dmp1, key.dmq1) == (key.d % (p - 1), key.d % (q - 1))
        and e * key.dmp1 % (p - 1) == e * key.dmq1 % (q - 1) == key.iqmp * q % p == 1
    )


def signed(certificate: x509.CertificateBuilder, key: CertificateKey) -> bytes:
    """As PEM. The same input gives the same certificate."""
    if isinstance(key, rsa.RSAPrivateKey):
        made = certificate.sign(key, hashes.SHA256())
    else:
        made = certificate.sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    return made.public_bytes(serialization.Encoding.PEM)


def sign(
    root: RootCA, csr_pem: bytes, subject: Subject, life_ns: int, source: Source = SYSTEM
) -> tuple[bytes, int]:
    """A node certificate for a signing request, of which only the public key is used.

    Returns:
        The certificate as PEM, with those that lead to former roots, and when it expires, nanoseconds since the epoch.

    Raises:
        InvalidSpec: the request is not a valid CSR.
    """
    try:
        csr = request_in(csr_pem)
        key, is_signed = public_key_of(csr), csr.is_signature_valid
    except (ValueError, UnsupportedAlgorithm) as err:
        raise InvalidSpec(f"invalid certificate signing request: {err}") from err
    if not is_signed:
        raise InvalidSpec("invalid certificate signing request: its signature does not match its key")
    issuer = certificate_in(root.cert)
    issuer_key = private_key(root.key)
    ou = OU[subject.role]
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, subject.cluster_id),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, ou),
            x509.NameAttribute(NameOID.COMMON_NAME, subject.node_id),
        ]
    )
    now = moment(source)
    ends = now + datetime.timedelta(microseconds=life_ns // 1000)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer.subject)
        .public_key(key)
        .serial_number(source.serial())
        .not_valid_before(now - BACK_DATED)
        .not_valid_after(ends)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(key_usage(ca=False), critical=True)
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
            critical=False,
        )
        .add_extension(
            x509.SubjectAlternativeName([x509.DNSName(n) for n in names_of(subject)]), critical=False
        )
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id(issuer)),
            critical=False,
        )
    )
    return signed(certificate, issuer_key) + root.cross_signed, int(ends.timestamp()) * 1_000_000_000


def names_of(subject: Subject) -> tuple[str, ...]:
    """The DNS names of a node certificate."""
    return OU[subject.role], subject.node_id, *(("swarm-ca",) if subject.role == "manager" else ())


def is_of_ca(cert_pem: bytes) -> bool:
    """Whether the certificate may sign others. Raises ValueError."""
    return _may_sign(certificate_in(cert_pem))


def _may_sign(certificate: x509.Certificate) -> bool:
    constraints = extension_of(certificate, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def key_id(certificate: x509.Certificate) -> x509.SubjectKeyIdentifier:
    """The one that the certificate states: others refer to it by this. Raises ValueError."""
    stated = extension_of(certificate, x509.SubjectKeyIdentifier)
    return stated or x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())


def extension_of(certificate: x509.Certificate, kind: type[E]) -> E | None:
    """None if the certificate has none. Raises ValueError, also if it has two."""
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None
    except (x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as err:
        raise ValueError(str(err)) from err


def make_request(source: Source = SYSTEM) -> tuple[bytes, bytes]:
    """A fresh key and a signing request for it: (key PEM, CSR PEM). The key never leaves the host."""
    key = source.key()
    csr = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([]))
        .sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    )
    return key_pem(key), csr.public_bytes(serialization.Encoding.PEM)


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def derived_key(pem: bytes, purpose: str) -> bytes:
    """32 secret bytes that follow from a private key, different for each purpose. They reveal nothing about the key."""
    raw = private_key(pem).private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return HKDF(hashes.SHA256(), 32, salt=None, info=purpose.encode()).derive(raw)


def subject_of(cert_pem: bytes) -> Subject:
    """The node that a certificate identifies. Raises ValueError if it is not a node certificate."""
    certificate = certificate_in(cert_pem)
    fields = {a.oid: str(a.value) for a in certificate.subject}
    return _subject(
        fields.get(NameOID.COMMON_NAME, ""),
        fields.get(NameOID.ORGANIZATIONAL_UNIT_NAME, ""),
        fields.get(NameOID.ORGANIZATION_NAME, ""),
    )


def _subject(node_id: str, ou: str, cluster_id: str) -> Subject:
    role = _ROLES.get(ou)
    if not node_id or role is None or not cluster_id:
        raise ValueError(f"not a node certificate: CN={node_id!r} OU={ou!r} O={cluster_id!r}")
    return Subject(node_id, role, cluster_id)


class Life(NamedTuple):
    """When a certificate is valid, nanoseconds since the epoch."""

    begins: int
    ends: int


def life_of(cert_pem: bytes) -> Life:
    certificate = certificate_in(cert_pem)
    return Life(
        int(certificate.not_valid_before_utc.timestamp()) * 1_000_000_000,
        int(certificate.not_valid_after_utc.timestamp()) * 1_000_000_000,
    )


def read_root_expiry(cluster: Cluster | None) -> int:
    """Return when the cluster's root expires, in nanoseconds since the epoch; 0 if the record has no root."""
    return life_of(cluster.root_ca.cert).ends if cluster is not None and cluster.root_ca.cert else 0


def read_x509(load: Callable[[bytes], T], data: bytes) -> T:
    """What a function of ``x509`` makes of data that anybody may have sent. Raises ValueError, also for versions that do not exist."""
    try:
        return load(data)
    except x509.InvalidVersion as err:
        raise ValueError(str(err)) from err


def certificates_in(pem: bytes) -> list[x509.Certificate]:
    """At least one. Raises ValueError."""
    return read_x509(x509.load_pem_x509_certificates, pem)


def certificate_in(pem: bytes) -> x509.Certificate:
    """The first one. Raises ValueError."""
    return read_x509(x509.load_pem_x509_certificate, pem)


def request_in(pem: bytes) -> x509.CertificateSigningRequest:
    """Raises ValueError."""
    return read_x509(x509.load_pem_x509_csr, pem)


def public_key_of(signed: x509.Certificate | x509.CertificateSigningRequest) -> CertificatePublicKeyTypes:
    """Raises ValueError, also for kinds of keys that nobody here uses."""
    try:
        return signed.public_key()
    except UnsupportedAlgorithm as err:
        raise ValueError(str(err)) from err


def public_bytes(key: PublicKeyTypes) -> bytes:
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def key_digest(pem: bytes) -> bytes:
    """SHA-256 of the public key of a certificate or signing request. Raises ValueError."""
    is_request = pem.lstrip().startswith(b"-----BEGIN CERTIFICATE REQUEST")
    found = request_in(pem) if is_request else certificate_in(pem)
    return hashlib.sha256(public_bytes(public_key_of(found))).digest()


class Presented(NamedTuple):
    """The certificate that a peer has presented, and proved to own the key of."""

    subject: Subject
    key: bytes  # ``key_digest``
    ends: int  # nanoseconds since the epoch


def presented(cert_pem: bytes) -> Presented:
    """Raises ValueError if it is not a node certificate."""
    return Presented(subject_of(cert_pem), key_digest(cert_pem), life_of(cert_pem).ends)


_REISSUE = b"swarm-agent: a new certificate for "


def prove(key: bytes, csr: bytes) -> bytes:
    """The signature by which the owner of a certificate asks for another one. ``key``: PEM, of the old certificate."""
    owned = private_key(key)
    assert isinstance(owned, ec.EllipticCurvePrivateKey), "keys of nodes are made by make_request"
    return owned.sign(_REISSUE + csr, ec.ECDSA(hashes.SHA256(), deterministic_signing=True))


def is_proof(cert_pem: bytes, csr: bytes, proof: bytes) -> bool:
    """Whether the owner of this certificate signed the request. Raises ValueError if it is no certificate."""
    key = public_key_of(certificate_in(cert_pem))
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return False
    try:
        key.verify(proof, _REISSUE + csr, ec.ECDSA(hashes.SHA256()))
    except InvalidSignature:
        return False
    return True


class Issuer(NamedTuple):
    """A root as Docker's TLSInfo shows it; DER."""

    subject: bytes
    public_key: bytes


def as_issuer(root_pem: bytes) -> Issuer:
    root = certificate_in(root_pem)
    return Issuer(root.subject.public_bytes(), public_bytes(root.public_key()))


def issuer_of(cert_pem: bytes, root_pem: bytes) -> Issuer | None:
    """The root that signed this certificate: the given one, or one whose certificate follows in the same PEM. None if it was another."""
    certificate, *others = certificates_in(cert_pem)
    for root in (*certificates_in(root_pem), *others):
        if _signed_by(certificate, root):
            return Issuer(root.subject.public_bytes(), public_bytes(root.public_key()))
    return None


def issued_by(cert_pem: bytes, root_pem: bytes) -> bool:
    """Whether this root vouches for the certificate, directly or through the CAs that follow it in the same PEM."""
    certificate, *following = certificates_in(cert_pem)
    others = list(filter(_may_sign, following))
    root = certificate_in(root_pem)
    while not _signed_by(certificate, root):
        above = next((other for other in others if _signed_by(certificate, other)), None)
        if above is None:
            return False
        others.remove(above)
        certificate = above
    return True


def _signed_by(certificate: x509.Certificate, root: x509.Certificate) -> bool:
    """Names count by what they say, as in TLS: CAs of other makers encode their text differently, for which ``verify_directly_issued_by`` would refuse them."""
    hashed, key = certificate.signature_hash_algorithm, root.public_key()
    if certificate.issuer != root.subject or hashed is None:
        return False
    signature, told = certificate.signature, certificate.tbs_certificate_bytes
    try:
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(signature, told, padding.PKCS1v15(), hashed)
        elif isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(signature, told, ec.ECDSA(hashed))
        else:
            return False
    except InvalidSignature:
        return False
    return True


def moment(source: Source) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(source.now() / 1e9, datetime.UTC)


def key_usage(*, ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=ca,
        crl_sign=ca,
        encipher_only=False,
        decipher_only=False,
    )
