"""The API for routes, certificates and the ACME account, and what proxy hosts and viewers get."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.access.identities.visibility import ReadScope, select_rows
from swarm_agent.core.objects.samples import NodeSample, TrafficSample, UsageSample
from swarm_agent.core.objects.stored.certificate_records import SiteCertificate
from swarm_agent.core.rpc.messages import UsageResponse
from swarm_agent.core.store import Change
from swarm_agent.diagnostics.metrics.manager_metrics import collect_certificates
from swarm_agent.https.certificates import outcomes
from swarm_agent.https.certificates.bundles import read_bundle
from swarm_agent.https.certificates.sources import select_source
from swarm_agent.https.control import route_findings
from swarm_agent.https.control.proxy_part import ProxyPart
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.https.api.test_http_routes import routed
from tests.unit.https.certificates.test_bundles import DAY, ROOT, make_pem

HOST = "shop.example.com"
ACME = {"Directory": "https://ca.example.com/dir", "AgreeToTerms": True}
BINDING = {"EABKeyID": "kid", "EABHMACKey": "hushhush"}


async def deploy(home, name="web", hosts=HOST, **more):
    labels = {f"swarm-agent.http.{k}": v for k, v in {"hosts": hosts, "port": "8000", **more}.items()}
    spec = {"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "web"}}}
    status, created = await home.ask("POST", "/services/create", spec)
    assert status == 201, created
    return created["ID"]


def store_certificate(home, host=HOST, days_left=80, source="private", issuer="Example CA"):
    now, certificate = home.backend.now(), read_bundle(make_pem(host), source).certificate
    end = now + days_left * DAY
    certificate = replace(certificate, not_before=end - 90 * DAY, not_after=end, issuer=issuer)
    home.backend.put(outcomes.record_certificate(SiteCertificate(id=host), certificate, now))
    return certificate


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"AgreeToTerms": False}, "consent"),
        ({"Directory": "http://ca.example.com/dir"}, "https://HOST"),
        ({"Directory": "https://ann:hush@ca.example.com"}, "https://HOST"),
        ({"Directory": "https://ca.example.com:x"}, "https://HOST"),
        ({"Directory": "https://ca/" + "x" * 1000}, "1000 ASCII"),
        ({"Email": "a@example.com,b@example.com"}, "NAME@DOMAIN"),
        ({"CACert": "/etc/ca.crt"}, "PEM text"),
        ({"EABHMACKey": "hush"}, "both a key id"),
        ({**BINDING, "EABHMACKey": "hush!"}, "base64"),
        ({"Terms": True}, "unknown field"),
    ],
)
def test_invalid_acme_settings_are_rejected(tmp_path, change, cause):
    async def story(home):
        status, response = await home.ask("POST", "/swarm-agent/acme", ACME | change)
        assert (status, home.backend.store.issuers) == (400, None)
        assert cause in response["message"]
        assert "hush" not in response["message"]

    play(tmp_path, story)


def test_acme_settings_report_changes_and_keep_the_account(tmp_path):
    async def story(home):
        async def post(body, path="/swarm-agent/acme"):
            return (await home.ask("POST", path, body))[1]["Changes"]

        store, wanted = home.backend.store, ACME | BINDING | {"CACert": ROOT.certificate.decode()}
        assert await post(wanted, "/swarm-agent/dry-run/swarm-agent/acme") == ["ACME directory added"]
        assert (await post(wanted), await post(wanted)) == (["ACME directory added"], [])
        key = store.issuers.acme.key
        assert await post(wanted | {"Email": "ops@example.com"}) == ["ACME e-mail address changed"]
        assert store.issuers.acme.key == key
        assert "hush" not in json.dumps(await home.get("/swarm-agent/certificates"))
        await post(wanted | {"Directory": "https://other.example.com/dir"})
        assert store.issuers.acme.key != key
        assert (await post({"Directory": ""}), store.issuers.acme) == (["ACME directory removed"], None)

    play(tmp_path, story)


def test_source_follows_label_name_and_directory(tmp_path):
    async def story(home):
        def select(*hosts):
            found = (select_source(home.backend.store, host, home.backend.now()) for host in hosts)
            return [(one.kind, bool(one.error)) for one in found]

        await deploy(home, hosts=f"{HOST},wiki.internal,wiki")
        await deploy(home, "asks", "ca.internal", certificate="acme")
        assert select(HOST, "ca.internal") == [("private", False), ("acme", True)]
        await home.ask("POST", "/swarm-agent/acme", ACME)
        assert select(HOST, "ca.internal") == [("acme", False)] * 2
        assert select("wiki.internal", "wiki") == [("private", False)] * 2
        store_certificate(home, source=f"acme:{ACME['Directory']}")
        await home.ask("POST", "/swarm-agent/acme", {"Directory": ""})
        assert select(HOST) == [("acme", True)]  # a private certificate would break its clients

    play(tmp_path, story)


def test_routes_have_certificates_and_the_traffic_of_all_proxy_hosts(tmp_path):
    async def story(home):
        service_id = await deploy(home, hosts=f"{HOST},new.example.com", path="/api")
        certificate = store_certificate(home, days_left=14)
        traffic = {"a": TrafficSample(30, 1, 0.01), "b": TrafficSample(10, 0, 0.05)}

        async def query_usage(_):
            host = UsageSample(0, 0)
            return UsageResponse({k: NodeSample(host, routes={service_id: v}) for k, v in traffic.items()})

        home.backend.query_usage = query_usage
        (route,) = await home.get("/swarm-agent/routes")
        assert route["Traffic"] == {"RequestsPerSecond": 40, "ErrorsPerSecond": 1, "LatencySeconds": 0.02}
        assert (route["Path"], [one["State"] for one in route["Certificates"]]) == (
            "/api",
            ["expiring", "pending"],
        )
        samples = collect_certificates(home.backend.store).samples
        expected = {HOST: certificate.not_after // 10**9, "new.example.com": 0}
        assert {one.labels["host"]: one.value for one in samples} == expected
        for host in ("other.example.com", "*"):
            assert (await home.ask("POST", f"/swarm-agent/certificates/{host}/renew"))[0] == 404

    play(tmp_path, story)


def test_service_has_one_finding_for_all_its_names(tmp_path):
    async def story(home):
        await deploy(home, hosts="a.example.com,b.example.com,c.example.com")
        for host, days in (("a", 3), ("b", -1), ("c", 16), ("unrouted", -1)):
            store_certificate(home, f"{host}.example.com", days)
        (found,) = route_findings.find_in_certificates(home.backend.store, home.backend.now())
        assert (found.code, found.severity) == ("ROUTE_CERTIFICATE_EXPIRING", "critical")
        assert (
            found.what
            == "2 host names are affected. For example, the certificate of b.example.com has expired"
        )

    play(tmp_path, story)


def test_proxy_hosts_get_the_keys_of_routed_names_and_viewers_none(tmp_path):
    async def story(home):
        store, service_id = home.backend.store, await deploy(home)
        await home.ask("POST", "/swarm-agent/acme", ACME | BINDING)
        home.backend.put(replace(store.issuers, private=ROOT))
        served, _ = store_certificate(home), store_certificate(home, "unrouted.example.com")
        proxy = ProxyPart(store, lambda part, key, value: part.put(key, value))
        sent = b"".join(entry.data for entry in proxy.part.entries.values())
        assert (served.pem in sent, sent.count(b"BEGIN PRIVATE KEY")) == (True, 1)
        assert store.issuers.acme.thumbprint.encode() in sent

        visible = msgspec.msgpack.encode(list(select_rows(store, ReadScope(frozenset("*"), True))))
        assert (served.chain in visible, b"PRIVATE KEY" in visible, b"hush" in visible) == (
            True,
            False,
            False,
        )

        removal = Change(store.services.get(service_id), None)
        await home.ask("DELETE", "/services/web")
        proxy.apply(removal)
        assert list(proxy.part.entries) == ["thumbprint"]

    play(tmp_path, story)


def test_swarmctl_lists_renews_and_prints_the_root(tmp_path, capsys):
    async def story(home):
        store = home.backend.store
        await deploy(home, path="/api")
        await home.ask("POST", "/swarm-agent/acme", ACME)
        home.backend.put(replace(store.issuers, private=ROOT))
        store_certificate(home)
        row = (await swarmctl(home, capsys, "route", "ls")).splitlines()[1].split()
        assert row[:5] == [f"{HOST}/api", "web:8000", "0", "valid", "(private)"]
        assert "Example CA" in await swarmctl(home, capsys, "certificate", "ls")
        assert await swarmctl(home, capsys, "certificate", "root") == ROOT.certificate.decode()
        await swarmctl(home, capsys, "certificate", "renew", HOST.upper())
        assert store.certificates.get(HOST).renew_at <= home.backend.now()

    play(tmp_path, story)


def test_module_is_idempotent_and_supports_check_mode(tmp_path, capsys):
    async def story(home):
        async def declare(check=False, **acme):
            result = await Modules(home, capsys).run("swarm_settings", check=check, acme=acme)
            assert "hush" not in str(result)
            return result.get("msg") or result["changed"]

        acme = {"directory": ACME["Directory"], "eab_key_id": "kid", "eab_hmac_key": "hushhush"}
        assert "swarm_acme_agree_to_terms" in await declare(**acme)
        assert [await declare(check, **acme, agree_to_terms=True) for check in (True, False, False)] == [
            True,
            True,
            False,
        ]
        assert home.backend.store.issuers.acme.settings.eab_hmac_key == "hushhush"
        assert [await declare(directory=""), await declare(directory="")] == [True, False]

    play(tmp_path, story)


def test_public_name_without_acme_is_reported(tmp_path):
    async def story(home):
        async def warns(name, host, **more):
            _, created = await home.ask("POST", "/services/create", routed(name, host, **more))
            return any("set swarm_acme_directory" in text for text in created.get("Warnings") or ())

        assert await warns("a", "a.example.com")
        assert not await warns("b", "b.internal")
        assert not await warns("c", "c.example.com", certificate="private")
        await home.ask("POST", "/swarm-agent/acme", ACME)
        assert not await warns("d", "d.example.com")

    play(tmp_path, story)
