"""DNS-01 with the real processes, Pebble and Knot, in namespaces that have nothing but loopback."""

import asyncio
import contextlib
import dataclasses
import functools
import socket
import ssl
import sys
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarm_agent.core.ca import ca
from swarm_agent.core.network.model.proxy_view import HostCertificate, ProxyView
from swarm_agent.core.objects.stored.certificate_records import DnsProvider
from swarm_agent.https.api.certificate_views import describe_certificate
from swarm_agent.https.certificates import jobs, outcomes, rules
from swarm_agent.https.certificates.dns_client import ChallengeRecord, DnsFailure
from swarm_agent.https.certificates.keeper import CertificateKeeper
from swarm_agent.https.proxy.configuration import ProxyListeners
from tests.cluster.https.loopback import run_proxy_host
from tests.cluster.programs import require
from tests.lib.name_server import KEY, TOKEN, NameServer, PowerDnsApi, fail_after_effect, hang_after_effect
from tests.lib.pebble import Pebble, QuietServer
from tests.unit.https.certificates.test_dns_names import ORIGINAL, WILDCARD, declare, put_secret
from tests.unit.https.certificates.test_whole_order import create_swarm, run_isolated, until

pytestmark = pytest.mark.part("programs")
HOST, RECORD = "a.apps.example.com", "_acme-challenge.apps.example.com"
RFC_2136 = f"ddns_server=127.0.0.1\nauth_token=hmac-sha256:acme:{KEY}\n"
POWER_DNS = f"pdns_server=http://127.0.0.1:8081\nauth_token={TOKEN}\n"


@dataclasses.dataclass
class Lab:
    folder: Path
    pebble: Pebble
    server: NameServer
    api: PowerDnsApi


def lead(swarm, timeout_s=jobs.TIMEOUT_S):
    run_job = functools.partial(jobs.run_job, timeout_s=timeout_s)
    return asyncio.create_task(CertificateKeeper(swarm.store, swarm.propose, ca.SYSTEM, run_job).run())


def get_record(swarm, name=ORIGINAL):
    return swarm.keeper._get_record(name)


def renew(swarm):
    swarm.backend.put(outcomes.request_renewal(get_record(swarm), time.time_ns()))


async def issue_and_renew_through_rfc_2136(lab):
    swarm, store, _ = create_swarm(lab.pebble)
    hosts, trusting = (HOST, "b.apps.example.com"), ssl.create_default_context(cadata=lab.pebble.fetch_root())
    lab.server.replace(RECORD, "TXT", "foreign")
    put_secret(swarm, RFC_2136)
    declare(swarm, WILDCARD, "wiki.example.com", provider="ddns")
    swarm.deploy("web", *hosts, "wiki.example.com")
    leader, seen = lead(swarm), [None]

    def fetch_certificate(host):
        """Return the serial number of a trusted certificate; None until the proxy has one."""
        with (
            contextlib.suppress(OSError),
            socket.create_connection(("127.0.0.2", 443), 10) as plain,
            trusting.wrap_socket(plain, server_hostname=host) as tls,
        ):
            return int(tls.getpeercert()["serialNumber"], 16)

    with run_proxy_host(ProxyListeners(("127.0.0.2",), 80, 443)) as proxy:
        for _ in ("first", "renewal"):
            await until(lambda: all(get_record(swarm, one).current not in seen for one in hosts))
            await until(lambda: get_record(swarm, "wiki.example.com").current)
            await until(lambda: not any(record.challenges for record in store.certificates.all()))
            seen.append(get_record(swarm, HOST).current)
            served = [one for one in store.certificates.all() if one.id == one.name]
            proxy.take(ProxyView((), (), tuple(HostCertificate(one.id, one.current.pem) for one in served)))
            serial = ca.certificate_in(seen[-1].chain).serial_number
            await until(lambda serial=serial: set(map(fetch_certificate, hosts)) == {serial})
            await until(lambda serial=serial: fetch_certificate("wiki.example.com") not in (None, serial))
            assert lab.server.list_texts(RECORD) == ['"foreign"']
            assert lab.server.list_texts("_acme-challenge.wiki.example.com") == []
            assert lab.pebble.front.count("order-plz") == len(seen)
            renew(swarm)
    leader.cancel()


async def outlast_a_provider_that_refuses_fails_and_hangs(lab):
    swarm, store, _ = create_swarm(lab.pebble)
    put_secret(swarm, POWER_DNS.replace(TOKEN, "hush-wrong"))
    declare(swarm, WILDCARD, provider="powerdns")
    swarm.deploy("web", HOST)
    leader = lead(swarm, timeout_s=24)

    async def expect(cause):
        await until(lambda: cause in get_record(swarm, HOST).error)
        (found,) = swarm.keeper.find_problems()
        assert (found.code, cause in found.what) == ("ROUTE_CERTIFICATE_FAILED", True)
        assert "hush" not in found.what
        assert (store.issuers.acme.paused_until, lab.pebble.front.count("chalZ")) == (0, 0)

    await expect("HTTP 401; check that the credentials in secret dns may change the zone example.com")
    put_secret(swarm, POWER_DNS)
    for fault, cause in ((hang_after_effect, "did not respond in time"), (fail_after_effect, "HTTP 502")):
        lab.server.replace(RECORD, "TXT")
        lab.api.faults = [fault, lambda _: (503, {}, b"")]
        renew(swarm)
        await expect(cause)
        assert lab.server.list_texts(RECORD) == [f'"{get_record(swarm).challenges[0].value}"']
    renew(swarm)
    await until(lambda: "did not remove" in describe_certificate(store, HOST, time.time_ns()).error)
    assert describe_certificate(store, HOST, time.time_ns()).state == "valid"
    assert (lab.api.changes, lab.pebble.front.count("order-plz")) == (2, 1)
    await until(lambda: not get_record(swarm).challenges)
    assert lab.server.list_texts(RECORD) == []
    leader.cancel()


async def remove_the_record_of_a_former_leader(lab):
    swarm, store, _ = create_swarm(lab.pebble)
    put_secret(swarm, POWER_DNS)
    declare(swarm, WILDCARD, provider="powerdns")
    lab.api.faults, leader = [hang_after_effect], lead(swarm)
    await until(lambda: lab.api.changes)
    leader.cancel()
    await asyncio.wait([leader])
    swarm.backend.put(replace(store.issuers, acme=None))
    assert len(lab.server.list_texts(RECORD)) == 1
    leader = lead(swarm)
    await until(lambda: not get_record(swarm).challenges)
    assert lab.server.list_texts(RECORD) == []
    leader.cancel()


def open_record(credentials=RFC_2136, host=WILDCARD, resolvers=()):
    provider = DnsProvider(name="ddns", secret="dns", resolvers=resolvers)
    return ChallengeRecord(host, jobs.DnsAccess(provider, credentials.encode(), "v"), time.monotonic() + 6)


async def observe_the_authoritative_servers(lab):
    with pytest.raises(DnsFailure, match="PeerBadSignature; check") as refusal:
        open_record(RFC_2136.replace(KEY, KEY[::-1][1:] + "=")).add()
    assert KEY[:8] not in str(refusal.value)
    with pytest.raises(DnsFailure, match="cannot find the DNS zone"):
        open_record(host="shop.example.org")
    with pytest.raises(DnsFailure, match="is missing"):
        open_record("").remove(is_settled=False)
    open_record("").remove(is_settled=True)

    open_record(host="delegated.example.com").add()
    assert lab.server.list_texts("_acme-challenge.delegated.example.com") == ['"v"']

    lab.server.replace("*.example.com", "CNAME", "lb.example.net.")
    lab.server.replace("ns.example.com", "A", "127.0.0.1", "127.0.0.3", "127.0.0.4")  # the last one is down
    with NameServer(address="127.0.0.3").run(lab.folder) as secondary:
        with pytest.raises(DnsFailure, match=r"name server 127\.0\.0\.3 of the zone example\.com lacks"):
            open_record().add()
        secondary.replace(RECORD, "TXT", "v")
        open_record().add()
        with pytest.raises(DnsFailure, match="is missing"):
            open_record("").remove(is_settled=True)
        with pytest.raises(DnsFailure, match=r"127\.0\.0\.3 .* still has"):
            open_record().remove(is_settled=False)
        open_record(RFC_2136.replace(".0.1", ".0.3"), resolvers=("127.0.0.3",)).remove(is_settled=False)
        assert secondary.list_texts(RECORD) == []


@pytest.mark.parametrize(
    "story",
    [
        issue_and_renew_through_rfc_2136,
        outlast_a_provider_that_refuses_fails_and_hangs,
        remove_the_record_of_a_former_leader,
        observe_the_authoritative_servers,
    ],
)
def test_dns_01(story, tmp_path):
    require("knot")
    require("haproxy")
    run_isolated(story, tmp_path)


if __name__ == "__main__":
    folder, rules.DNS_SPREAD = Path(sys.argv[1]), (1,)
    with NameServer().run(folder) as knot, Pebble(folder, resolver="127.0.0.1:53", bad_nonces=0) as started:
        mock = PowerDnsApi(knot, RECORD)
        with QuietServer(("127.0.0.1", 8081), mock.respond):
            asyncio.run(globals()[sys.argv[2]](Lab(folder, started, knot, mock)))
