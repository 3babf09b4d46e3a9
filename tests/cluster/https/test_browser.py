"""Chromium as a client of the real HAProxy."""

import base64
import hashlib

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.sync_api import expect, sync_playwright

from tests.browser.test_pages import CHROMIUM
from tests.cluster.https.loopback import HOST, issue_once, route, run_proxy_host, serve
from tests.cluster.https.test_route_responses import HSTS, HTML, TEXT, build_response, task  # noqa: F401

pytestmark = pytest.mark.part("programs")


def hash_key():
    key = x509.load_pem_x509_certificate(issue_once(HOST).pem).public_key()
    digest = hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
    return base64.b64encode(digest).decode()


@pytest.mark.skipif(not CHROMIUM, reason="needs chromium-headless-shell")
def test_browser_loads_a_compressed_page_with_hsts_and_then_the_maintenance_page(task):  # noqa: F811
    options = {"compress": True, "headers": HSTS, "page": "<h1>Zurück um 10:00</h1>".encode()}
    with run_proxy_host() as host, sync_playwright() as play:
        serve(host, route(task, **options))
        rules = f"MAP {HOST}:443 127.0.0.1:{host.listeners.https_port}, MAP * ~NOTFOUND"
        arguments = [
            "--no-sandbox",
            "--no-proxy-server",
            f"--host-resolver-rules={rules}",
            f"--ignore-certificate-errors-spki-list={hash_key()}",
        ]
        page = play.chromium.launch(executable_path=CHROMIUM, args=arguments).new_page()
        task.send(build_response(HTML), None)
        response = page.goto(f"https://{HOST}/")
        expect(page.locator("p")).to_have_count(200)
        sizes = page.evaluate("performance.getEntriesByType('navigation')[0].toJSON()")
        assert sizes["encodedBodySize"] * 10 < sizes["decodedBodySize"] == len(TEXT)
        assert response.header_value("strict-transport-security") == "max-age=60"

        serve(host, route(task, maintenance=True, **options))
        # Port 80 is unreachable, so only HSTS can lead to the page.
        response = page.goto(f"http://{HOST}/")
        assert (page.url, response.status) == (f"https://{HOST}/", 503)
        expect(page.get_by_role("heading")).to_have_text("Zurück um 10:00")
