"""The keeper with its real processes, Pebble and DNS, in namespaces in which ports 53 and 80 are free."""

import asyncio
import subprocess
import sys
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from devtools.hosts.hosts import ROOT
from swarm_agent.core.ca import ca
from swarm_agent.core.network.model.proxy_view import HostCertificate, ProxyRoute, ProxyView
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings, SiteCertificate
from swarm_agent.https.certificates import jobs, outcomes, settings
from swarm_agent.https.certificates.keeper import CertificateKeeper
from swarm_agent.https.certificates.sources import get_kind
from swarm_agent.https.proxy.configuration import ProxyListeners
from tests.cluster.https.loopback import run_proxy_host
from tests.cluster.programs import require
from tests.lib.pebble import Pebble, QuietServer
from tests.unit.https.certificates.test_keeper import Swarm

pytestmark = pytest.mark.part("programs")
HOST = "shop.example.com"


def test_order_follows_dns_and_a_new_leader_finishes_the_renewal(tmp_path):
    run_isolated(issue_and_renew, tmp_path)


def test_first_certificate_is_issued_behind_a_redirect_to_https(tmp_path):
    require("haproxy")
    run_isolated(issue_behind_redirect, tmp_path)


def run_isolated(story, tmp_path):
    require("pebble")
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    script = 'ip link set lo up && mount --bind "$2/resolv.conf" /etc/resolv.conf && exec "$0" -m "$@"'
    subprocess.run(
        ["unshare", "-nm", "sh", "-c", script, sys.executable, story.__module__, tmp_path, story.__name__],
        cwd=ROOT,
        check=True,
    )


async def until(condition):
    async with asyncio.timeout(200):
        while not condition():
            await asyncio.sleep(0.05)


def create_swarm(pebble):
    swarm = Swarm("127.0.0.1")
    swarm.backend.now = time.time_ns
    wanted = AcmeSettings(directory=pebble.directory, trusted_roots=pebble.ca_cert)
    account = settings.configure(None, wanted, ca.SYSTEM, 0)
    swarm.backend.put(replace(swarm.store.issuers, acme=account))
    return swarm, swarm.store, account


async def issue_behind_redirect(pebble):
    """At the name's address, port 80 redirects and port 443 is HAProxy's."""
    (swarm, store, account), sources = create_swarm(pebble), {}

    def update_proxy(*_):
        record = store.certificates.get(HOST)
        served = ()
        if record is not None and record.current is not None:
            sources[get_kind(record.current.source)] = record.check_unreliable
            served = (HostCertificate(HOST, record.current.pem),)
        proxy.take(ProxyView((ProxyRoute("web", "web", (HOST,)),), (), served, account.thumbprint))

    with (
        QuietServer(("127.0.0.2", 80), lambda it: (301, {"Location": f"https://{HOST}{it.path}"}, b"")),
        run_proxy_host(ProxyListeners(("127.0.0.2",), 8080, 443)) as proxy,
    ):
        store.watch(update_proxy, SiteCertificate)
        pebble.set_addresses(HOST, "127.0.0.2")
        swarm.deploy("web", HOST)
        leader = asyncio.create_task(CertificateKeeper(store, swarm.propose, ca.SYSTEM, jobs.run_job).run())
        await until(lambda: "acme" in sources)
        leader.cancel()
    assert (sources, pebble.front.count("order-plz")) == ({"interim": False, "acme": False}, 1)


async def issue_and_renew(pebble):
    swarm, store, account = create_swarm(pebble)

    def lead():
        return asyncio.create_task(CertificateKeeper(store, swarm.propose, ca.SYSTEM, jobs.run_job).run())

    def respond(handler):
        return 200, {}, f"{handler.path.rpartition('/')[2]}.{account.thumbprint}".encode()

    def get_record():
        return store.certificates.get(HOST)

    with QuietServer(("127.0.0.1", 80), respond), QuietServer(("127.0.0.2", 80), lambda _: (404, {}, b"")):
        pebble.set_addresses(HOST, "127.0.0.2")
        swarm.deploy("web", HOST)
        leader = lead()
        await until(get_record)
        foreign = "which gives a response that does not come from this swarm (HTTP 404)"
        assert get_record().check_error.startswith(f"{HOST} resolves to 127.0.0.2, {foreign}")
        assert not pebble.front.requests
        pebble.set_addresses(HOST, "127.0.0.1")
        await until(lambda: get_record().current)
        first = get_record().current
        assert (first.issuer.startswith("Pebble"), get_record().check_unreliable) == (True, False)

        pebble.front.hold("finalize")
        swarm.backend.put(outcomes.request_renewal(get_record(), time.time_ns()))
        await until(lambda: pebble.front.count("finalize") == 2)
        leader.cancel()
        await asyncio.wait([leader])
        pebble.front.release()
        assert get_record().current == first
        leader = lead()
        await until(lambda: get_record().current != first)
        assert (pebble.front.count("order-plz"), pebble.front.count("sign-me-up")) == (2, 1)


if __name__ == "__main__":
    with Pebble(Path(sys.argv[1]), dns_port=53, bad_nonces=0) as started:
        asyncio.run(globals()[sys.argv[2]](started))
