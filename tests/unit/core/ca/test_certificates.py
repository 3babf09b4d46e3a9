"""The fields of the certificates that the swarm makes, and which chains it accepts."""

from __future__ import annotations

import datetime
import ssl

import pytest
from cryptography import x509
from cryptography.x509.oid import NameOID

from swarm_agent.core.ca import ca, client_credentials, tls
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.root import make_root, successor
from swarm_agent.core.objects.stored.records import RootCA
from tests.lib.direct_log import make_cluster

SECOND = 10**9
NOW_S = 1_800_000_000
DAY_S = 86_400
WORKER = Subject("n1", "worker", "c")


class FixedSource(ca.Source):
    def now(self):
        return NOW_S * SECOND


SOURCE = FixedSource()
ROOT = make_root(SOURCE)


def make_identity(root=ROOT, subject=WORKER):
    key, csr = ca.make_request()
    return NodeIdentity(key, ca.sign(root, csr, subject, 3600 * SECOND, SOURCE)[0], root.cert)


def read_extensions(pem):
    return {type(one.value): (one.value, one.critical) for one in ca.certificate_in(pem).extensions}


def make_usage(**allowed):
    names = "digital_signature content_commitment key_encipherment data_encipherment key_agreement"
    names += " key_cert_sign crl_sign encipher_only decipher_only"
    return x509.KeyUsage(**dict.fromkeys(names.split(), False) | allowed)


@pytest.mark.parametrize(
    ("role", "names"), [("worker", ["swarm-worker", "n1"]), ("manager", ["swarm-manager", "n1", "swarm-ca"])]
)
def test_node_certificate(role, names):
    cert, ends = ca.sign(ROOT, ca.make_request()[1], Subject("n1", role, "c"), 90 * DAY_S * SECOND, SOURCE)
    assert ca.life_of(cert) == ((NOW_S - 3600) * SECOND, ends)
    assert ends == (NOW_S + 90 * DAY_S) * SECOND
    found = read_extensions(cert)
    assert found.pop(x509.BasicConstraints) == (x509.BasicConstraints(False, None), True)
    assert found.pop(x509.KeyUsage) == (make_usage(digital_signature=True), True)
    assert found[x509.SubjectAlternativeName][0].get_values_for_type(x509.DNSName) == names
    assert not any(is_critical for _, is_critical in found.values())


@pytest.mark.parametrize(
    "pem", [ROOT.cert, successor(ROOT, make_root(SOURCE), SOURCE).cross_signed], ids=["root", "cross"]
)
def test_certificate_of_a_root(pem):
    assert ca.life_of(pem) == ((NOW_S - 3600) * SECOND, (NOW_S + 20 * 365 * DAY_S) * SECOND)
    found = read_extensions(pem)
    assert found.pop(x509.BasicConstraints) == (x509.BasicConstraints(True, None), True)
    assert found.pop(x509.KeyUsage) == (make_usage(key_cert_sign=True, crl_sign=True), True)
    assert not any(is_critical for _, is_critical in found.values())


def test_root_expiry_is_zero_without_a_root():
    clusters = (None, make_cluster(), make_cluster(root_ca=ROOT))
    assert list(map(ca.read_root_expiry, clusters)) == [0, 0, ca.life_of(ROOT.cert).ends]


def test_chain_leads_through_roots_to_the_trusted_one():
    second = successor(ROOT, make_root())
    third = successor(second, make_root())
    cert = make_identity(third).cert
    assert all(ca.issued_by(cert, root.cert) for root in (ROOT, second, third))
    assert not ca.issued_by(cert, make_root().cert)
    assert ca.issuer_of(cert, ROOT.cert) == ca.as_issuer(third.cert)
    assert ca.issuer_of(make_identity().cert, third.cert) is None


def test_node_certificate_is_no_link_of_a_chain():
    node = make_identity()
    below = make_identity(RootCA(cert=node.cert, key=node.key, digest="", cross_signed=node.cert))
    assert not ca.issued_by(below.cert, ROOT.cert)


def test_derived_key_depends_on_the_key_and_the_purpose():
    other = make_root().key
    keys = [
        ca.derived_key(*pair) for pair in ((ROOT.key, "a"), (ROOT.key, "a"), (ROOT.key, "b"), (other, "a"))
    ]
    assert (keys[0] == keys[1], len(set(keys)), len(keys[0])) == (True, 3, 32)
    assert len(SOURCE.entropy(32).lstrip(b"\0")) > 20


def test_members_require_tls_1_3_and_each_others_certificates():
    identity = make_identity(subject=Subject("m1", "manager", "c"))
    for context in (tls.mutual_client(identity), tls.mutual_server(identity)):
        assert (context.minimum_version, context.verify_mode) == (ssl.TLSVersion.TLSv1_3, ssl.CERT_REQUIRED)
    assert tls.refusal(make_identity(), identity) == ""
    assert "Hostname mismatch" in tls.refusal(identity, make_identity())
    stranger = make_identity(make_root())
    assert "verify failed" in tls.refusal(NodeIdentity(stranger.key, stranger.cert, ROOT.cert), identity)


@pytest.mark.parametrize(
    ("unit", "issuer", "name", "expected"),
    [
        ("staff", "company", "ann", None),
        ("users", "the company", "ann", None),
        (client_credentials.MARKER, "company", "ann", "ann"),
        ("staff", client_credentials.CA_NAME, "ann", "ann"),
        (client_credentials.MARKER, "company", "", ""),
    ],
)
def test_client_certificate_names_an_identity_by_its_unit_or_its_issuer(unit, issuer, name, expected):
    key, begins = SOURCE.key(), ca.moment(SOURCE)
    fields = {NameOID.ORGANIZATIONAL_UNIT_NAME: unit, NameOID.COMMON_NAME: name}
    subject = x509.Name([x509.NameAttribute(oid, value) for oid, value in fields.items() if value])
    issuer_name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)])
    builder = x509.CertificateBuilder(
        issuer_name, subject, key.public_key(), 1, begins, begins + datetime.timedelta(1)
    )
    credential = client_credentials.read_credential(ca.signed(builder, key))
    fingerprint = client_credentials.compute_fingerprint(key.public_key())
    assert credential == (
        None if expected is None else client_credentials.ClientCredential(expected, fingerprint)
    )
