import datetime
import ssl
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.verification import PolicyBuilder, Store

from swarm_agent.core.ca import ca
from swarm_agent.https.certificates import private_ca
from swarm_agent.https.certificates.bundles import BadBundle, check_bundle, read_bundle

HOST = "shop.example.com"
DAY = 86400 * 10**9
ROOT = private_ca.create_root("cluster", ca.SYSTEM)


def make_pem(host=HOST, days=90, key=None):
    """Return a certificate and its key."""
    source = ca.Source()
    if key is not None:
        source.key = lambda: key
    return private_ca.issue(ROOT, host, source, datetime.timedelta(days=days))


def split(pem):
    position = pem.index(b"-----BEGIN PRIVATE")
    return pem[:position], pem[position:]


CERT, KEY = split(make_pem())


def accept(pem, host=HOST, later=0):
    return check_bundle(read_bundle(pem, "secret:a.1"), host, time.time_ns() + later)


def test_blocks_are_ordered_and_cleaned_for_the_proxy(tmp_path):
    pem = b"\n\n".join([b"Bag Attributes", KEY, ROOT.certificate, CERT, CERT]).replace(b"\n", b"\r\n")
    assert accept(pem).pem == CERT + ROOT.certificate + KEY
    (tmp_path / "pem").write_bytes(accept(pem).pem)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(tmp_path / "pem")


def test_wildcard_covers_one_label():
    pem = make_pem("*.Example.com")
    assert accept(pem).issuer == "swarm-agent private CA cluster"
    for host in ("example.com", "a.shop.example.com", "shopexample.com"):
        with pytest.raises(BadBundle, match=rf"for \*.example.com, not for {host}"):
            accept(pem, host)


def encrypt(key):
    encryption = serialization.BestAvailableEncryption(b"x")
    return ca.private_key(key).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption
    )


BAD = {
    "no PEM certificate": KEY,
    "no private keys": CERT,
    "2 private keys": CERT + KEY + KEY,
    "encrypted private key": CERT + encrypt(KEY),
    "damaged private key": CERT + KEY[:40] + KEY[60:],
    "damaged certificate": CERT[:40] + CERT[60:] + KEY,
    "belongs to none": CERT + split(make_pem())[1],
    "needs an RSA key": CERT + ca.key_pem(ed25519.Ed25519PrivateKey.generate()),
    "P-256": make_pem(key=ec.generate_private_key(ec.SECP256K1())),
    "no DNS name": ROOT.certificate + ROOT.key,
    "the limit is 15000": CERT + KEY + b"".join(split(make_pem())[0] for _ in range(30)),
}


@pytest.mark.parametrize("cause", BAD)
def test_bad_pem_is_rejected_without_quoting_it(cause):
    with pytest.raises(BadBundle, match=cause) as caught:
        accept(BAD[cause])
    assert KEY.splitlines()[1][:12].decode() not in str(caught.value)


def test_validity_is_checked():
    with pytest.raises(BadBundle, match="expired at"):
        accept(CERT + KEY, later=91 * DAY)
    with pytest.raises(BadBundle, match="not valid before"):
        accept(CERT + KEY, later=-DAY)
    assert accept(make_pem(days=2_000_000)).not_after < 2**63


def test_rsa_key_is_checked():
    key = rsa.generate_private_key(65537, 2048)
    cert, _ = split(pem := make_pem(key=key))
    assert accept(pem).pem == pem
    n = key.private_numbers()
    wrong = rsa.RSAPrivateNumbers(n.p, n.q, n.d + 2, n.dmp1, n.dmq1, n.iqmp, n.public_numbers)
    with pytest.raises(BadBundle, match="damaged private key"):
        accept(cert + ca.key_pem(wrong.private_key(unsafe_skip_rsa_key_validation=True)))


@pytest.mark.parametrize("host", ["wiki.internal", f"{'a' * 63}.{'b' * 63}.internal"])
def test_private_certificate_passes_a_strict_verifier(host):
    builder = PolicyBuilder().store(Store(ca.certificates_in(ROOT.certificate)))
    assert (
        len(builder.build_server_verifier(x509.DNSName(host)).verify(ca.certificate_in(make_pem(host)), []))
        == 2
    )
