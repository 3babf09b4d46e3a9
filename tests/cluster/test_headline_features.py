"""One site that uses each headline feature with its real program: BuildKit, Pebble, HAProxy and restic."""

import contextlib
import json

import pytest

from tests.cluster.builds.workstation import Workstation
from tests.cluster.https.proxy_lab import run_proxies
from tests.cluster.https.test_three_hosts import Site
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, swarm_lab
from tests.cluster.swarms import join_managers

pytestmark = [pytest.mark.engine, pytest.mark.host]

HOST = "notes.example.com"
DOCKERFILE = f"""FROM {SHELL}
COPY index.html /www/
COPY note /www/cgi-bin/
RUN busybox chmod +x /www/cgi-bin/note
CMD ["busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
"""
NOTE = """#!/bin/sh
test -z "$QUERY_STRING" || echo "$QUERY_STRING" >/data/note
busybox printf 'Content-Type: text/plain\\r\\n\\r\\n'
cat /data/note
"""


def write_project(folder, repository):
    labels = {
        "swarm-agent.http.hosts": HOST,
        "swarm-agent.http.port": "8000",
        "swarm-agent.volume.backup.repository": str(repository),
        "swarm-agent.volume.backup.secret": "restic",
        "swarm-agent.volume.backup.consistency": "stop",
    }
    web = {"build": ".", "volumes": ["data:/data"], "stop_grace_period": "0s", "deploy": {"labels": labels}}
    compose = json.dumps({"services": {"web": web}, "volumes": {"data": None}})
    files = {"compose.yaml": compose, "Dockerfile": DOCKERFILE, "note": NOTE, "index.html": "built here"}
    for name, text in files.items():
        (folder / name).write_text(text)


@pytest.fixture
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    with swarm_lab(folder, (1,), engines={1: "28"}, volumes=True) as lab, contextlib.ExitStack() as stack:
        join_managers(lab)
        stack.enter_context(run_proxies(lab, folder, lab.hosts))
        yield Site(lab, folder, stack)


def test_built_site_serves_https_and_returns_to_its_backup(site, tmp_path, tmp_path_factory):
    host = site.lab[1]

    def fetch(path):
        return site.fetch(HOST, host.address, "--fail", "--request-target", path).strip()

    write_project(tmp_path, tmp_path_factory.mktemp("repository"))
    site.add_to_dns(HOST)
    host.swarm("secret", "create", "restic", "-", input="password")
    Workstation(host).swarmctl("--socket", host.socket, "stack", "deploy", "notes", cwd=tmp_path)
    assert "Pebble" in site.wait_for_certificate(HOST)
    assert fetch("/") == "built here"

    assert fetch("/cgi-bin/note?saved") == "saved"
    host.ctl("volume", "backup", "notes_data")
    until(lambda: fetch("/cgi-bin/note?overwritten") == "overwritten", "the site after the backup", 60)
    host.ctl("volume", "restore", "notes_data")
    assert until(lambda: fetch("/cgi-bin/note"), "the site after the restore", 60) == "saved"
