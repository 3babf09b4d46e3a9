"""A response that its task cuts off is an error for the client. Real HAProxy, on loopback."""

import subprocess

import pytest

from tests.cluster.https.dying_task import PROTOCOLS, serve_dying_task
from tests.cluster.https.loopback import run_proxy_host


def check_cut_response(host, protocol):
    done = subprocess.run([*host.build_curl(protocol, "/cut"), "-m30"], capture_output=True, check=False)
    assert (done.stdout, done.returncode in (18, 56, 92)) == (b"half", True), done


def test_cut_response_is_an_error_on_the_oldest_release(tmp_path):
    with run_proxy_host() as host, serve_dying_task(host, tmp_path, "http"):
        check_cut_response(host, "2")


@pytest.mark.part("programs")
@pytest.mark.parametrize("kind", PROTOCOLS)
def test_cut_response_is_an_error(host, tmp_path, kind):
    with serve_dying_task(host, tmp_path, kind):
        for protocol in ("1.1", "2"):
            check_cut_response(host, protocol)
