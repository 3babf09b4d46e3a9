"""The jobs against Pebble, which validates at a responder that behaves like the reverse proxy."""

import asyncio
import base64
import contextlib
import json
import time
from types import SimpleNamespace

import pytest
from acme.client import _renewal_info_path_component
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store
from msgspec.structs import replace

from swarm_agent.core.ca import ca
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings
from swarm_agent.https.certificates import acme_client, bundles, jobs, settings
from tests.lib.pebble import Pebble, QuietServer, find_free_port

pytestmark = pytest.mark.part("programs")
HOST = "shop.example.com"


@contextlib.contextmanager
def start(folder, **options):
    lab = SimpleNamespace(key=ca.key_pem(ca.SYSTEM.key()))

    def respond(handler):
        return 200, {}, f"{handler.path.rpartition('/')[2]}.{lab.account.thumbprint}".encode()

    with (
        QuietServer(("127.0.0.1", 0), respond) as responder,
        Pebble(folder, http_port=responder.server_port, **options) as lab.pebble,
    ):
        lab.front = lab.pebble.front
        lab.pebble.set_addresses(HOST, "127.0.0.1")
        configure(lab)
        yield lab


def configure(lab, stored=None, **more):
    given = AcmeSettings(**{"directory": lab.pebble.directory, "trusted_roots": lab.pebble.ca_cert, **more})
    lab.account = settings.configure(stored, settings.normalize(given), ca.SYSTEM, 1)


@pytest.fixture
def lab(tmp_path):
    with start(tmp_path) as lab:
        yield lab


def execute(job):
    return acme_client.execute(job, jobs.TIMEOUT_S)


def place(lab, host=HOST, run=execute, replaces=b""):
    result = run(jobs.PlaceOrder(lab.account, host, replaces))
    lab.account = replace(lab.account, url=result.account_url)
    return result


def finish(lab, order, host=HOST, run=execute):
    assert order.order_url, order.error
    return run(jobs.FinishOrder(lab.account, host, order.order_url, lab.key))


def verify(lab, result, host=HOST):
    assert not result.error
    bundles.check_bundle(bundles.read_bundle(result.chain + lab.key, "acme"), host, time.time_ns())
    leaf, *chain = ca.certificates_in(result.chain)
    roots = Store(ca.certificates_in(lab.pebble.fetch_root().encode()))
    PolicyBuilder().store(roots).build_server_verifier(x509.DNSName(host)).verify(leaf, chain)


def problem(status, kind, **headers):
    body = json.dumps({"type": f"urn:ietf:params:acme:error:{kind}", "detail": "no\n\x1b[31mway"}).encode()
    return lambda _: (status, {"Content-Type": "application/problem+json", **headers}, body)


def test_one_process_places_an_order_and_another_finishes_it(lab):
    def run(job):
        return asyncio.run(jobs.run_job(job))

    verify(lab, finish(lab, place(lab, run=run), run=run))
    assert (lab.front.count("sign-me-up") > 0, bool(lab.account.url)) == (True, True)


def test_rejected_nonces_are_retried(tmp_path):
    with start(tmp_path, bad_nonces=40) as lab:
        for _ in range(3):
            verify(lab, finish(lab, place(lab)))


def test_name_longer_than_a_common_name_is_issued(lab):
    host = f"{'a' * 60}.{'b' * 20}.example.com"
    lab.pebble.set_addresses(host, "127.0.0.1")
    verify(lab, finish(lab, place(lab, host), host), host)


@pytest.mark.parametrize("step", ["chalZ", "finalize", "certZ"])
def test_order_survives_a_response_that_is_lost_after_its_effect(tmp_path, step):
    with start(tmp_path, bad_nonces=0) as lab:
        order = place(lab)
        lab.front.faults[step] = lambda forward: forward() and None  # closes the connection
        failed = finish(lab, order)
        assert failed.error == "cannot reach the ACME directory: the connection failed"
        lab.front.faults.clear()
        verify(lab, finish(lab, failed))
        assert (lab.front.count("order-plz"), lab.front.count("finalize")) == (1, 1)


def test_hanging_directory_ends_at_the_timeout_and_keeps_the_order(lab):
    order = place(lab)
    lab.front.hold("dir")
    failed = finish(lab, order, run=lambda job: asyncio.run(jobs.run_job(job, timeout_s=3)))
    assert (failed.error, failed.unavailable) == ("no result within 3 s", True)
    lab.front.release()
    verify(lab, finish(lab, failed))


@pytest.mark.parametrize(("addresses", "cause"), [(["127.0.0.2"], "(connection)"), ([], HOST)])
def test_failed_validation_ends_the_order_with_the_cause(lab, addresses, cause):
    lab.pebble.set_addresses(HOST, *addresses)
    order = place(lab)
    for _ in range(2):  # the second is a new leader that did not get the result
        result = finish(lab, order)
        assert result.error.startswith("the CA could not validate the name: ")
        assert cause in result.error
        assert (result.order_url, result.unavailable) == ("", False)


def test_rate_limit_reports_retry_after(lab):
    order = place(lab)
    lab.front.faults["order-plz"] = lab.front.faults["finalize"] = problem(
        429, "rateLimited", **{"Retry-After": "7200"}
    )
    for result, kept in ((place(lab), ""), (finish(lab, order), order.order_url)):
        assert result.error == "the CA responded with HTTP 429: no [31mway (rateLimited)"
        assert (result.rate_limited, result.retry_after, result.order_url) == (True, 7200 * SECOND, kept)


@pytest.mark.parametrize("response", [(503, {}, b"<html>"), (200, {}, b"<html>"), (200, {}, b"{}")])
def test_directory_that_is_no_acme_server_pauses_the_account(lab, response):
    lab.front.faults["dir"] = lambda _: response
    result = place(lab)
    assert result.error == f"the directory's response (HTTP {response[0]}) is not valid ACME"
    assert result.unavailable


def test_untrusted_or_closed_directory_is_explained(lab):
    configure(lab, trusted_roots="")
    assert "its TLS certificate is not trusted" in place(lab).error
    configure(lab, directory=f"https://127.0.0.1:{find_free_port()}/dir")
    assert place(lab).error == "cannot reach the ACME directory: connection refused"


def test_changed_email_updates_the_same_account(lab):
    url = place(lab).account_url
    configure(lab, lab.account, email="ops@example.com")
    assert place(lab).account_url == url
    assert read_payloads(lab, "my-account")[-1] == {"contact": ["mailto:ops@example.com"]}


def test_account_that_the_ca_has_lost_is_created_again(lab):
    lab.account = replace(lab.account, url=lab.pebble.directory.replace("/dir", "/my-account/99"))
    verify(lab, finish(lab, place(lab)))


def test_unknown_order_is_dropped(lab):
    result = finish(lab, replace(order := place(lab), order_url=order.order_url + "x"))
    assert (bool(result.error), result.order_url, result.unavailable) == (True, "", False)


def test_external_account_binding(tmp_path):
    key = settings.encode_base64url(bytes(range(200, 248)))
    binding = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"kid-1": key}}
    with start(tmp_path, **binding) as lab:
        refused = place(lab)
        assert ("externalAccountRequired" in refused.error, refused.unavailable) == (True, True)
        configure(lab, eab_key_id="kid-1", eab_hmac_key=key[::-1])
        assert "HTTP 403" in place(lab).error
        configure(lab, eab_key_id="kid-1", eab_hmac_key=key)
        verify(lab, finish(lab, place(lab)))


def read_payloads(lab, word):
    payloads = (json.loads(body)["payload"] for path, body in lab.front.requests if word in path)
    return [json.loads(base64.urlsafe_b64decode(payload + "==")) for payload in payloads]


def test_renewal_information(lab):
    """Debian's Pebble has none, so the front adds it."""
    chain = finish(lab, place(lab)).chain
    fetch = jobs.FetchRenewalInfo(lab.account, {HOST: chain})
    assert (execute(fetch).windows, execute(fetch).error) == ({}, "")

    def extend(forward):
        status, headers, body = forward()
        more = {"renewalInfo": lab.pebble.directory.replace("/dir", "/ari")}
        return status, headers, json.dumps(json.loads(body) | more).encode()

    identifier = _renewal_info_path_component(ca.certificate_in(chain))
    window = {"suggestedWindow": {"start": "1970-01-01T00:01:00Z", "end": "1970-01-01T01:02:00+01:00"}}
    lab.front.faults[f"/ari/{identifier}"] = lambda _: (
        200,
        {"Retry-After": "9"},
        json.dumps(window).encode(),
    )
    lab.front.faults["/dir"] = extend
    assert execute(fetch).windows == {HOST: jobs.RenewalWindow(60 * SECOND, 120 * SECOND, 9 * SECOND)}

    def refuse_replacement(forward):
        replaces = "replaces" in read_payloads(lab, "order-plz")[-1]
        return problem(409, "alreadyReplaced")(forward) if replaces else forward()

    lab.front.faults["order-plz"] = refuse_replacement
    verify(lab, finish(lab, place(lab, replaces=chain)))
    assert identifier in [one.get("replaces") for one in read_payloads(lab, "order-plz")]


@pytest.mark.parametrize(
    ("value", "seconds"),
    [("", 0), ("12", 12), ("-1", 0), ("Thu, 01 Jan 1970 02:00:00 +0100", 3500), ("9" * 30, 8 * 86400)],
)
def test_retry_after_is_parsed(value, seconds):
    assert acme_client.parse_retry_after(value, 100) == seconds
