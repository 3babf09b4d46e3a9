"""What is asked of external CAs, and which of their certificates are used. ``tests/cluster/test_external_ca.py`` asks a real one."""

from __future__ import annotations

import asyncio
import io
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from swarm_agent.core.ca import ca, external
from swarm_agent.core.ca.ca import SYSTEM, Subject, moment
from swarm_agent.core.ca.external import ExternalSigner
from swarm_agent.core.ca.root import descended, given_root, make_root, successor
from swarm_agent.core.ca.tokens import new_tokens
from swarm_agent.core.objects.errors import InvalidSpec, Unavailable
from swarm_agent.core.objects.spec.specs import CAConfig, ClusterSpec, ExternalCA
from swarm_agent.core.objects.stored.records import Cluster, RootCA
from tests.lib.own_roots import own_root

WORKER = Subject("n1", "worker", "c")
HOUR_NS = 3600 * 10**9
THEIRS = make_root()
URL = "https://ca.example.org:8888"


def without_key(root: RootCA) -> RootCA:
    return msgspec.structs.replace(root, key=b"")


def config(root: RootCA, url: str = URL, **more: Any) -> CAConfig:
    return CAConfig(external_cas=(ExternalCA(protocol="cfssl", url=url, ca_cert=root.cert.decode()),), **more)


def cluster(root: RootCA, ca_config: CAConfig = CAConfig()) -> Cluster:  # noqa: B008 - frozen
    return Cluster(
        id="c", spec=ClusterSpec(ca_config=ca_config), root_ca=root, join_tokens=new_tokens(root.digest)
    )


class Server:
    """Answers like cfssl, with the given root. ``subject``: whom it signs for instead."""

    def __init__(self, root: RootCA = THEIRS, subject: Subject | None = None) -> None:
        self.root, self.subject = root, subject
        self.asked: list[tuple[str, dict[str, Any]]] = []
        self.signer = ExternalSigner(lambda: None, self)

    def __call__(self, url: str, body: bytes, context: ssl.SSLContext) -> bytes:
        wanted = json.loads(body)
        self.asked.append((url, wanted))
        if "down" in url:
            raise ConnectionRefusedError("connection refused")
        if wanted.get("profile") == "CA":
            new = next(
                root
                for root in (NEXT,)
                if ca.key_digest(root.cert) == ca.key_digest(wanted["certificate_request"].encode())
            )
            cert = successor(self.root, new).cross_signed
        else:
            names = wanted["subject"]["names"][0]
            subject = self.subject or Subject(
                wanted["subject"]["CN"], names["OU"].removeprefix("swarm-"), names["O"]
            )
            assert self.subject or tuple(wanted["hosts"]) == ca.names_of(subject)
            cert, _ = ca.sign(self.root, wanted["certificate_request"].encode(), subject, HOUR_NS)
        return json.dumps({"success": True, "result": {"certificate": cert.decode()}, "errors": []}).encode()


NEXT = make_root()


def signed(server: Server, ca_config: CAConfig, root: RootCA = THEIRS) -> bytes:
    _, csr = ca.make_request()
    cert, _ = asyncio.run(
        external.sign(cluster(without_key(root), ca_config), csr, WORKER, SYSTEM, server.signer)
    )
    return cert


def test_the_first_that_answers_signs() -> None:
    server = Server()
    two = CAConfig(
        external_cas=(
            *(config(THEIRS, "https://down/sign").external_cas or ()),
            *(config(THEIRS).external_cas or ()),
        )
    )
    assert ca.issued_by(signed(server, two), THEIRS.cert)
    assert [url for url, _ in server.asked] == ["https://down/sign", f"{URL}/api/v1/cfssl/sign"]


@pytest.mark.parametrize(
    ("server", "why"),
    [
        (lambda: Server(make_root()), "not signed by the swarm's root"),
        (lambda: Server(subject=Subject("n1", "manager", "c")), "not for Subject"),
        (lambda: Server(subject=Subject("n2", "worker", "c")), "not for Subject"),
    ],
)
def test_another_certificate_than_wanted_is_not_used(server: Callable[[], Server], why: str) -> None:
    with pytest.raises(Unavailable, match=f"no external CA has signed a certificate: {URL}/.*{why}"):
        signed(server(), config(THEIRS))


@pytest.mark.parametrize(
    "answer", [b"", b"{}", b"[]", b'{"success":false,"errors":[{"code":1,"message":"no"}]}', b"\xff"]
)
def test_a_refusal_names_the_server(answer: bytes) -> None:
    signer = ExternalSigner(lambda: None, lambda *_: answer)
    _, csr = ca.make_request()
    with pytest.raises(Unavailable, match=URL):
        asyncio.run(external.sign(cluster(without_key(THEIRS), config(THEIRS)), csr, WORKER, SYSTEM, signer))


def test_external_cas_of_another_root_are_not_asked() -> None:
    server, own = Server(), make_root()
    _, csr = ca.make_request()
    cert, _ = asyncio.run(external.sign(cluster(own, config(THEIRS)), csr, WORKER, SYSTEM, server.signer))
    assert ca.issued_by(cert, own.cert)
    assert not server.asked


def test_renewal_needs_no_key() -> None:
    cert, key = own_root(days=400)
    old = given_root(cert, key, moment(SYSTEM))
    new = given_root(*own_root(ca.private_key(old.key)), moment(SYSTEM))
    wanted = config(new, signing_ca_cert=new.cert.decode())
    now = cluster(without_key(old), config(old))
    roots = asyncio.run(external.wanted_roots(now, wanted, SYSTEM, Server(new).signer))
    assert roots == (without_key(new), None)


def test_there_and_back_again() -> None:
    own = make_root()
    wanted = config(THEIRS, signing_ca_cert=THEIRS.cert.decode())
    roots = asyncio.run(external.wanted_roots(cluster(own), wanted, SYSTEM, Server().signer))
    assert roots.next is not None
    assert (roots.next.cert, roots.next.key) == (THEIRS.cert, b"")
    assert ca.issued_by(THEIRS.cert + roots.next.cross_signed, own.cert), (
        "nodes that know the old root accept it"
    )

    now = cluster(msgspec.structs.replace(roots.next, cross_signed=b""), config(THEIRS))
    back = config(THEIRS, signing_ca_cert=NEXT.cert.decode(), signing_ca_key=NEXT.key.decode())
    roots = asyncio.run(external.wanted_roots(now, back, SYSTEM, Server().signer))
    assert roots.next is not None
    assert ca.issued_by(NEXT.cert + roots.next.cross_signed, THEIRS.cert)
    other = make_root()
    with pytest.raises(InvalidSpec, match="from one external CA to a different"):
        asyncio.run(
            external.wanted_roots(
                now, config(other, signing_ca_cert=other.cert.decode()), SYSTEM, Server().signer
            )
        )

    known = config(THEIRS, signing_ca_cert=THEIRS.cert.decode(), signing_ca_key=THEIRS.key.decode())
    roots = asyncio.run(external.wanted_roots(now, known, SYSTEM, Server().signer))
    assert (roots.now.key, roots.next) == (THEIRS.key, None), "the key comes to the swarm"


def test_an_external_ca_that_does_not_sign_never_becomes_the_only_one() -> None:
    own = make_root()
    for ca_config, server in (
        (config(THEIRS, signing_ca_cert=THEIRS.cert.decode()), Server(make_root())),
        (config(THEIRS, "https://down", signing_ca_cert=THEIRS.cert.decode()), Server()),
        (config(own), Server()),  # it signs with another root than it says
    ):
        with pytest.raises(InvalidSpec, match="at least one valid, reachable external CA"):
            asyncio.run(external.wanted_roots(cluster(own), ca_config, SYSTEM, server.signer))
    with pytest.raises(
        InvalidSpec, match="at least one valid, reachable external CA"
    ):  # nobody could sign any more
        asyncio.run(
            external.wanted_roots(
                cluster(without_key(THEIRS), config(THEIRS)), CAConfig(), SYSTEM, Server().signer
            )
        )


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ({"protocol": "acme", "url": URL}, 'invalid protocol: "acme"'),
        ({"url": "http://ca.example.org"}, "has to begin with https://"),
        ({"url": URL, "ca_cert": "nonsense"}, "invalid CA certificate of an external CA"),
    ],
)
def test_what_is_no_external_ca(given: dict[str, Any], why: str) -> None:
    with pytest.raises(InvalidSpec, match=why) as refused:
        external.checked(CAConfig(external_cas=(ExternalCA(**given),)), THEIRS)
    assert refused.value.path.startswith("CAConfig.ExternalCAs[0]")


def test_one_without_a_certificate_is_for_the_present_root() -> None:
    (found,) = external.checked(CAConfig(external_cas=(ExternalCA(url=URL),)), THEIRS).external_cas or ()
    assert found.ca_cert == THEIRS.cert.decode()
    assert given_root(THEIRS.cert.decode(), "", moment(SYSTEM), external=True).key == b""
    assert descended(THEIRS, NEXT, b"").cross_signed == b""


def test_verification_is_not_stricter_on_newer_pythons(monkeypatch):
    default = ssl.create_default_context()
    default.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda: default)
    used = []

    def post(url, body, context):
        used.append(
            (context.verify_flags & ssl.VERIFY_X509_STRICT, context.verify_mode, context.check_hostname)
        )
        raise ConnectionRefusedError

    with pytest.raises(Unavailable):
        asyncio.run(ExternalSigner(lambda: None, post)._ask(THEIRS, (URL,), external._SignRequest(""), str))
    assert used == [(0, ssl.CERT_REQUIRED, True)]


@pytest.mark.parametrize("is_refusal", [False, True])
def test_answer_is_read_up_to_its_limit_whatever_its_status(monkeypatch, is_refusal):
    def post(size):
        def open_url(request, **_options):
            if is_refusal:
                raise urllib.error.HTTPError(request.full_url, 400, "", {}, body)
            return body

        monkeypatch.setattr(urllib.request, "urlopen", open_url)
        with io.BytesIO(bytes(size)) as body:
            return external._posted(URL, b"", None)

    assert len(post(256 * 1024)) == 256 * 1024
    with pytest.raises(ValueError, match="too long"):
        post(256 * 1024 + 1)
