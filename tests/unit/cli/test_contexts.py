"""Which agent swarmctl connects to. The docker CLI writes the contexts."""

import http.server
import subprocess
import threading

import pytest

from swarm_agent.cli import arguments_parser, contexts
from swarm_agent.cli.client import Failed, call

pytestmark = pytest.mark.part("cluster-core")


@pytest.fixture(autouse=True)
def isolate(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(contexts, "AGENT_CONFIG", tmp_path / "agent")
    monkeypatch.setattr(contexts, "AGENT_SOCKET", f"{tmp_path}/local.sock")
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "SWARM_AGENT_SOCKET"):
        monkeypatch.delenv(name, raising=False)


def create_context(name, host):
    subprocess.run(["docker", "context", "create", name, "--docker", f"host={host}"], check=True)


def choose(*options):
    return contexts.choose_endpoint(arguments_parser().parse_args([*options, "status"]))


def test_precedence(tmp_path, monkeypatch):
    assert choose() == f"{tmp_path}/local.sock"
    create_context("remote", "ssh://root@manager.test")
    create_context("other", "unix:///other.sock")
    subprocess.run(["docker", "context", "use", "remote"], check=True)
    assert choose() == "ssh://root@manager.test"
    monkeypatch.setenv("DOCKER_CONTEXT", "other")
    assert choose() == "/other.sock"
    (tmp_path / "agent").mkdir()
    assert choose() == f"{tmp_path}/local.sock"
    monkeypatch.setenv("DOCKER_HOST", "ssh://third.test")
    assert choose() == "ssh://third.test"
    assert choose("--context", "other") == "/other.sock"


def test_unknown_context_is_rejected():
    with pytest.raises(Failed, match="context 'missing' not found"):
        choose("--context", "missing")


def test_tcp_context_is_dialled(tmp_path, monkeypatch):
    (tmp_path / "info").write_text('{"ID": "a"}')
    monkeypatch.chdir(tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            create_context("tcp", f"tcp://127.0.0.1:{server.server_port}")
            assert call(choose("--context", "tcp"), "GET", "/info") == {"ID": "a"}
        finally:
            server.shutdown()
