"""Roots: those of users, and what follows a change of them. Chains are checked by OpenSSL and by gRPC's own library, as both meet them."""

from __future__ import annotations

import asyncio
import datetime
import functools
import ssl
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from swarm_agent.core.ca import ca, tls
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.root import Roots, given_root, make_root, successor, wanted_roots
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError
from swarm_agent.core.objects.spec.specs import CAConfig
from swarm_agent.core.objects.stored.records import RootCA
from swarm_agent.core.rpc.grpc import Grpc, Method
from swarm_agent.core.rpc.messages import Nothing
from tests.lib.own_roots import own_root, pem_of

NOW = datetime.datetime.now(datetime.UTC)
DAY = datetime.timedelta(days=1)
HOUR_NS = 3600 * 10**9
SIGNS_NOTHING = x509.KeyUsage(True, False, False, False, False, False, False, False, False)
ONLY_EXAMPLE = x509.NameConstraints([x509.DNSName("example.org")], None)


def identity_of(signer: RootCA, trusted: RootCA, node_id: str = "n1", role: str = "manager") -> NodeIdentity:
    key, csr = ca.make_request()
    cert, _ = ca.sign(signer, csr, Subject(node_id, role, "c"), HOUR_NS)
    return NodeIdentity(key, cert, trusted.cert)


@pytest.mark.parametrize(
    "make",
    [
        lambda: rsa.generate_private_key(65537, 2048),
        lambda: ec.generate_private_key(ec.SECP256R1()),
        lambda: ec.generate_private_key(ec.SECP521R1()),
    ],
)
def test_a_root_of_ones_own(make: Callable[[], Any]) -> None:
    cert, key = own_root(make())
    root = given_root(cert, key, NOW)
    identity = identity_of(root, root)
    assert ca.issued_by(identity.cert, root.cert)
    assert tls.refusal(identity, identity) == ""


@pytest.mark.parametrize(
    ("cert_and_key", "said"),
    [
        (lambda: ("", own_root()[1]), "the signing CA cert must also be provided"),
        (lambda: ("nonsense", own_root()[1]), "invalid CA certificate"),
        (lambda: (own_root()[0] * 2, own_root()[1]), "cannot contain multiple certificates"),
        (lambda: (own_root()[0], ""), "private key of the desired CA certificate is missing"),
        (lambda: (own_root()[0], "nonsense"), "invalid CA key"),
        (lambda: (own_root()[0], own_root()[1]), "certificate key mismatch"),
        (lambda: (own_root()[0], pem_of(ec.generate_private_key(ec.SECP256R1()), b"word")), "unencrypted PEM"),
        (lambda: own_root(rsa.generate_private_key(65537, 1024)), "too short: 1024 bits"),
        (lambda: own_root(ec.generate_private_key(ec.SECP256K1())), "is on the curve secp256k1"),
        (lambda: own_root(ed25519.Ed25519PrivateKey.generate()), "neither an ECDSA nor an RSA key"),
        (lambda: own_root(days=364), "expires too soon: .* more than 365 days from now"),
        (lambda: own_root(starts=DAY), "is not valid before"),
        (lambda: own_root(is_ca=False), "is not the certificate of a CA"),
        (lambda: own_root(plain=True), "is not the certificate of a CA"),
        (lambda: own_root(below=0), "has a path length limit"),
        (lambda: own_root(more=SIGNS_NOTHING), "nodes would refuse certificates of the desired CA"),
        (lambda: own_root(more=ONLY_EXAMPLE), "nodes would refuse certificates of the desired CA"),
        (lambda: own_root(hashed=hashes.SHA224()), "unsupported signature algorithm"),
    ],
)  # fmt: skip
def test_a_root_that_cannot_be_used(cert_and_key: Callable[[], tuple[str, str]], said: str) -> None:
    with pytest.raises(InvalidSpec, match=said) as refused:
        given_root(*cert_and_key(), NOW)
    assert refused.value.path in ("CAConfig.SigningCACert", "CAConfig.SigningCAKey")


# --- a change of roots ---------------------------------------------------------------------------------------------------
def roots_in_a_row(count: int) -> list[RootCA]:
    """Made here and given by a user in turns."""
    roots = [make_root()]
    for number in range(1, count):
        new = make_root() if number % 2 else given_root(*own_root(name=f"root {number}"), NOW)
        roots.append(successor(roots[-1], new))
    return roots


def test_nodes_understand_each_other_whichever_of_the_two_roots_they_trust() -> None:
    old, new = roots_in_a_row(2)
    during = [identity_of(new, old), identity_of(new, new)]
    for one in during:
        for other in during:
            assert tls.refusal(one, other) == ""
    before = identity_of(old, old)
    assert tls.refusal(before, during[0]) == tls.refusal(during[0], before) == ""
    assert "certificate" in tls.refusal(before, during[1]), "the old root alone is no longer enough"
    assert "certificate" in tls.refusal(identity_of(make_root(), old), during[0])


def test_grpc_follows_the_chain_as_well() -> None:
    """It has a TLS library of its own."""
    old, new = roots_in_a_row(2)

    async def answer(caller: Subject, request: Nothing) -> Nothing:
        return request

    async def story() -> None:
        for trusted in (old, new):
            manager = identity_of(new, trusted)
            methods = [Method("Leave", False, False, True, answer)]
            server = Grpc().server(functools.partial(lambda shown: shown, manager), lambda *_: None, methods)
            port = await server.start("127.0.0.1:0")
            try:
                for accepted in (identity_of(new, old, "w", "worker"), identity_of(new, new, "w", "worker")):
                    client = Grpc().client(f"127.0.0.1:{port}", accepted)
                    assert await client.unary("Leave", Nothing()) == Nothing()
                    await client.close()
                client = Grpc().client(f"127.0.0.1:{port}", identity_of(new, make_root(), "w", "worker"))
                with pytest.raises(SwarmError, match="cannot reach"):
                    await client.unary("Leave", Nothing(), 2.0)
                await client.close()
            finally:
                await server.stop()

    asyncio.run(story())


def test_one_that_slept_through_three_changes_still_knows_the_managers() -> None:
    roots = [make_root()]
    for number in (1, 2, 3):
        own = given_root(*own_root(name=f"own {number}"), NOW)
        roots.append(successor(roots[-1], own))
    first, last = roots[0], roots[-1]
    assert ca.issued_by(identity_of(last, last).cert, first.cert)
    assert tls.refusal(identity_of(last, first), identity_of(last, last)) == ""


def test_what_an_update_asks_for() -> None:
    now, before = Roots(make_root(), None), CAConfig(force_rotate=1)
    for nothing_new in (CAConfig(), CAConfig(force_rotate=1), CAConfig(force_rotate=0)):
        assert wanted_roots(now, before, nothing_new) == now
    new = wanted_roots(now, before, CAConfig(force_rotate=2))
    assert new.now == now.now
    assert new.next is not None
    assert wanted_roots(new, before, CAConfig()) == new
    assert wanted_roots(new, before, given(now.now)) == now, "the present one ends the rotation"
    assert wanted_roots(new, before, given(new.next)) == new, "it is on its way already"
    cert, key = own_root(ca.private_key(now.now.key))
    with pytest.raises(InvalidSpec, match="identical key"):
        wanted_roots(now, before, CAConfig(signing_ca_cert=cert, signing_ca_key=key))


def test_renewal_takes_effect_at_once() -> None:
    cert, key = own_root(days=400)
    old = successor(make_root(), given_root(cert, key, NOW))
    renewed, _ = own_root(ca.private_key(old.key))
    wanted = CAConfig(signing_ca_cert=renewed, signing_ca_key=key)
    new, following = wanted_roots(Roots(old, None), CAConfig(), wanted)
    assert (new.cert.decode(), new.cross_signed, following) == (renewed, old.cross_signed, None)
    assert new.digest != old.digest
    assert tls.refusal(identity_of(old, old), identity_of(new, new)) == ""


class Later(ca.Source):
    def now(self) -> int:
        return super().now() + 401 * 24 * HOUR_NS


@pytest.mark.parametrize("was_rotating", [False, True])
def test_expired_root_is_extended_for_its_rotation(was_rotating: bool) -> None:
    old, wanted = given_root(*own_root(days=400), NOW), given_root(*own_root(name="next"), NOW)
    roots = Roots(old, successor(old, wanted) if was_rotating else None)
    extended, new = wanted_roots(roots, CAConfig(), given(wanted), Later())
    assert new is not None
    assert (ca.as_issuer(extended.cert), new.cert) == (ca.as_issuer(old.cert), wanted.cert)
    assert min(ca.life_of(extended.cert).ends, ca.life_of(new.cross_signed).ends) > Later().now()
    assert tls.refusal(identity_of(old, old), identity_of(new, extended)) == ""


def test_expired_root_of_an_external_ca_has_to_be_renewed() -> None:
    old = given_root(own_root(days=400)[0], "", NOW, external=True)
    with pytest.raises(InvalidSpec, match="First pass a renewed certificate"):
        wanted_roots(Roots(old, None), CAConfig(), CAConfig(force_rotate=1), Later())


def test_primes_of_an_rsa_key_are_never_tested(monkeypatch: pytest.MonkeyPatch) -> None:
    """That test would block the event loop, for 0.3 s with 4096 bits."""
    cert, key = own_root(rsa.generate_private_key(65537, 2048))
    load = Mock(wraps=serialization.load_pem_private_key)
    monkeypatch.setattr(serialization, "load_pem_private_key", load)
    root = given_root(cert, key, NOW)
    identity_of(root, root)
    assert {call.kwargs.get("unsafe_skip_rsa_key_validation") for call in load.call_args_list} == {True}


@pytest.mark.parametrize("damaged", ["p", "q", "d", "dmp1", "dmq1", "iqmp"])
def test_damaged_rsa_key_is_refused(damaged: str) -> None:
    key = rsa.generate_private_key(65537, 2048)
    good = key.private_numbers()
    numbers = {name: getattr(good, name) for name in ("p", "q", "d", "dmp1", "dmq1", "iqmp")}
    der = key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    size = (numbers[damaged].bit_length() + 7) // 8
    der = der.replace(numbers[damaged].to_bytes(size, "big"), (numbers[damaged] ^ 2).to_bytes(size, "big"))
    pem = ssl.DER_cert_to_PEM_cert(der).replace("CERTIFICATE", "PRIVATE KEY")
    with pytest.raises(InvalidSpec, match="invalid CA key"):
        given_root(own_root(key)[0], pem, NOW)


def given(root: RootCA) -> CAConfig:
    return CAConfig(signing_ca_cert=root.cert.decode(), signing_ca_key=root.key.decode())


# --- a new certificate for an old one ----------------------------------------------------------------------------------
def test_only_the_owner_of_a_certificate_proves_it() -> None:
    root = make_root()
    own, other = identity_of(root, root), identity_of(root, root)
    _, csr = ca.make_request()
    proof = ca.prove(own.key, csr)
    assert ca.is_proof(own.cert, csr, proof)
    assert not ca.is_proof(other.cert, csr, proof)
    assert not ca.is_proof(own.cert, ca.make_request()[1], proof)
    assert not ca.is_proof(own.cert, csr, b"")
    with pytest.raises(ValueError, match="PEM"):
        ca.is_proof(b"nonsense", csr, proof)


def test_keys_are_not_shown() -> None:
    assert "PRIVATE" not in repr(make_root())
