"""The jobs against the behaviour of Let's Encrypt and ZeroSSL that Pebble lacks."""

import contextlib
import time

import pytest
from msgspec.structs import replace

from swarm_agent.core.ca import ca
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings, SiteCertificate
from swarm_agent.https.certificates import acme_client, bundles, jobs, outcomes, settings
from swarm_agent.https.certificates.sources import CertificateSource
from tests.lib.public_ca import Boulder, ZeroSsl, build_problem, refuse

HOST = "shop.example.com"
CLOSED_PORT = build_problem("connection", "Timeout during connect (likely firewall problem)")
REASON = "Timeout during connect (likely firewall problem) (connection)"


class Leader:
    def __init__(self, server):
        self.ca, self.key = server, ca.key_pem(ca.SYSTEM.key())
        binding = {"eab_key_id": "id", "eab_hmac_key": "A" * 43} if isinstance(server, ZeroSsl) else {}
        wanted = AcmeSettings(directory=f"{server.url}/directory", **binding)
        self.account = settings.configure(None, wanted, ca.SYSTEM, 1)

    def place(self, replaces=b""):
        result = acme_client.execute(jobs.PlaceOrder(self.account, HOST, replaces), jobs.TIMEOUT_S)
        self.account = replace(self.account, url=result.account_url)
        return result

    def finish(self, order, timeout_s=jobs.TIMEOUT_S):
        assert order.order_url, order.error
        return acme_client.execute(jobs.FinishOrder(self.account, HOST, order.order_url, self.key), timeout_s)

    def obtain(self, order):
        result = self.finish(order)
        assert not result.error
        bundles.check_bundle(bundles.read_bundle(result.chain + self.key, "acme"), HOST, time.time_ns())
        return result.chain


@pytest.fixture
def start(monkeypatch):
    def start(kind=Boulder):
        server = kind()
        stack.enter_context(server.server)
        monkeypatch.setattr(acme_client, "time", server)
        return Leader(server)

    with contextlib.ExitStack() as stack:
        yield start


@pytest.mark.parametrize("kind", [Boulder, ZeroSsl])
def test_first_attempt_succeeds_and_a_renewal_reuses_the_authorization(start, kind):
    leader = start(kind)
    chain = leader.obtain(leader.place())
    assert leader.obtain(leader.place(chain)) != chain
    assert [leader.ca.steps.count(step) for step in ("challenge", "finalize")] == [1, 2]


@pytest.mark.parametrize("kind", [Boulder, ZeroSsl])
@pytest.mark.parametrize("timeout_s", [0, 9])
def test_new_leader_finishes_an_order(start, kind, timeout_s):
    leader = start(kind)
    unfinished = leader.finish(leader.place(), timeout_s)
    assert (unfinished.error, unfinished.retry_after) == ("the CA is still working on the order", 0)
    leader.obtain(unfinished)
    assert (len(leader.ca.orders), leader.ca.steps.count("finalize")) == (1, 1)


def test_failed_validation_shows_the_reason_and_the_next_order_is_new(start):
    leader = start()
    leader.ca.validation_error = CLOSED_PORT
    order = leader.place()
    for _ in range(2):  # the second is a new leader that did not get the result
        result = leader.finish(order)
        assert (result.error, result.order_url) == (f"the CA could not validate the name: {REASON}", "")
    leader.ca.validation_error = None
    leader.obtain(leader.place())


def test_validation_that_fails_just_before_a_new_leader_responds_shows_the_reason(start):
    leader = start()
    leader.ca.validation_error = CLOSED_PORT
    order = leader.finish(leader.place(), 0)
    leader.ca.before["challenge"] = [lambda: leader.ca.sleep(10)]
    assert leader.finish(order).error.endswith(REASON)


def test_validation_that_the_ca_repeats_shows_the_reason_and_is_retried(start):
    leader = start(ZeroSsl)
    leader.ca.validation_error = CLOSED_PORT
    result = leader.finish(leader.place())
    assert result.error == f"the CA could not validate the name yet: {REASON}"
    assert leader.ca.steps.count("challenge") == 1
    leader.ca.validation_error = None
    leader.obtain(result)


def test_order_that_never_ends_is_replaced(start):
    leader = start(ZeroSsl)
    leader.ca.validation_s = 10**9
    result, source = leader.finish(leader.place(), 0), CertificateSource("acme", "directory")

    def count_attempts(result):
        record = outcomes.record_order(SiteCertificate(id=HOST), source, result.order_url, leader.key)
        while record.issuance.order_url and record.issuance.failures < 20:
            record = outcomes.record_failure(record, source, result, 1)
        return record.issuance.failures

    assert (count_attempts(result), count_attempts(replace(result, unavailable=True))) == (6, 20)


@pytest.mark.parametrize(
    ("authorization", "reason"),
    [
        ({"status": "expired"}, "the authorization is expired"),
        ({"status": "deactivated"}, "the authorization is deactivated"),
        (
            {"status": "invalid", "challenges": [{"type": "other", "error": {}}]},
            "the authorization is invalid",
        ),
    ],
)
def test_authorization_that_ends_without_a_reason_ends_the_order(start, authorization, reason):
    leader = start()
    leader.ca.before["authorization"] = [lambda: (200, {}, authorization)]
    result = leader.finish(leader.place())
    assert (result.error, result.order_url) == (f"the CA could not validate the name: {reason}", "")


def test_order_that_the_old_leader_finalizes_meanwhile_is_downloaded(start):
    leader = start()
    order, finalize = leader.place(), leader.ca.finalize
    leader.ca.finalize = lambda *request: finalize(*request) and finalize(*request)
    leader.obtain(order)


@pytest.mark.parametrize("step", ["order", "authorization", "certificate"])
def test_object_that_a_replica_lacks_for_a_moment_is_requested_again(start, step):
    leader = start()
    leader.ca.before[step] = [lambda: refuse(404, "malformed", "Not found")]
    leader.obtain(leader.place())


@pytest.mark.parametrize(("step", "status"), [("order", 404), ("challenge", 400), ("finalize", 409)])
def test_lasting_refusal_ends_the_order_with_its_reason(start, step, status):
    leader = start()
    leader.ca.before[step] = [lambda: refuse(status, "malformed", "No")] * 3
    result = leader.finish(leader.place())
    assert (result.error, result.order_url) == (f"the CA responded with HTTP {status}: No (malformed)", "")


def test_failure_after_finalization_shows_its_subproblems(start):
    leader = start()
    part = build_problem("caa", "CAA record prevents issuance", identifier={"type": "dns", "value": HOST})
    leader.ca.issuance_error = build_problem("caa", "Rechecking CAA failed", subproblems=[part])
    assert leader.finish(leader.place()).error == (
        "the CA rejected the order: Rechecking CAA failed; CAA record prevents issuance (caa)"
    )


def test_renewal_whose_order_was_not_stored_gets_the_same_order(start):
    leader = start()
    chain = leader.obtain(leader.place())
    lost, again = leader.place(chain), leader.place(chain)
    assert lost.order_url == again.order_url
    leader.obtain(again)


@pytest.mark.parametrize("status", [400, 401, 403, 404])
def test_certificate_that_cannot_be_replaced_is_ordered_anew(start, status):
    leader = start()
    chain = leader.obtain(leader.place())
    leader.ca.before["new_order"] = [lambda: refuse(status, "unauthorized", "Not this account's")]
    leader.obtain(leader.place(chain))


def test_link_that_lifts_a_pause_is_shown_whole(start):
    leader, link = start(), f"https://portal.example.org/sfe/v1/unpause?jwt={'x' * 500}"
    detail = f"Your account is temporarily prevented from requesting certificates. Please visit: {link}"
    leader.ca.before["new_order"] = [lambda: refuse(429, "rateLimited", detail)]
    result = leader.place()
    assert f" {link} " in redact(result.error)
    assert result.rate_limited


@pytest.mark.parametrize(
    ("response", "seconds"),
    [
        (refuse(429, "rateLimited", "too many certificates", 86400), 86400),
        (refuse(503, "rateLimited", "Service busy; retry later.", 120), 120),
        (refuse(500, "serverInternal", "Error finalizing order", 60), 60),
        ((429, {"Retry-After": 5}, b"<html>"), 5),
        ((200, {"Retry-After": 86400}, b"<html>"), 0),
    ],
)
def test_retry_after_is_binding_only_with_an_error(start, response, seconds):
    leader = start()
    leader.ca.before["order"] = [lambda: response]
    result = leader.finish(leader.place())
    assert result.retry_after == seconds * SECOND
    leader.obtain(result)


def test_used_binding_still_finds_its_own_account(start):
    leader = start(ZeroSsl)
    url, wanted = leader.place().account_url, replace(leader.account.settings, email="ops@example.com")
    leader.account = settings.configure(leader.account, wanted, ca.SYSTEM, 2)
    assert (leader.place().account_url, leader.ca.steps.count("account")) == (url, 1)
    assert "not awaiting external account binding" in Leader(leader.ca).place().error
