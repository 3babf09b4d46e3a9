"""A command's exit code and output match what has happened."""

import argparse
import asyncio
import io

import pytest

from swarm_agent.cli.client import OUTCOME_UNKNOWN, UNKNOWN_ROUTE
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_logins import registry
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.data.backups.api.test_state_backup_commands import fail
from tests.unit.https.api.test_certificates import HOST, deploy

ACCEPTED = b"HTTP/1.1 200 OK\r\nSwarm-Min-Level: 99\r\nContent-Length: 0\r\n\r\n"
TRUNCATED = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"


def build_response(status, body):
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def fail_against(tmp_path, capsys, response, *words, code=2):
    """Return the error of a command whose server sends these bytes, and then closes the connection."""

    async def respond(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0] or 0))
        writer.write(ACCEPTED if head.startswith(b"GET /swarm?") else response)
        writer.close()

    async def run():
        path = str(tmp_path / "socket")
        async with await asyncio.start_unix_server(respond, path):
            return await fail(argparse.Namespace(path=path), capsys, *words, code=code)

    return asyncio.run(run())


@pytest.mark.parametrize("response", [b"", TRUNCATED, b"SSH-2.0\r\n"])
def test_lost_response_leaves_the_outcome_of_a_change_open(tmp_path, capsys, response):
    assert OUTCOME_UNKNOWN in fail_against(tmp_path, capsys, response, "identity", "rm", "ann", code=4)
    assert OUTCOME_UNKNOWN not in fail_against(tmp_path, capsys, response, "identity", "ls")


def test_change_that_was_never_sent_has_a_known_outcome(tmp_path, capsys):
    missing = argparse.Namespace(path=str(tmp_path / "missing"))
    error = asyncio.run(fail(missing, capsys, "identity", "rm", "ann"))
    assert ("cannot reach" in error, OUTCOME_UNKNOWN in error) == (True, False)


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (502, b"<h1>Bad Gateway</h1>", "status 502: '<h1>Bad Gateway</h1>'"),
        (500, b"{}", "status 500"),
        (404, b'{"message": "page not found"}', UNKNOWN_ROUTE),
        (200, b"<html>", UNKNOWN_ROUTE),
    ],
)
def test_response_of_another_server_is_a_clear_error(tmp_path, capsys, status, body, cause):
    assert cause in fail_against(tmp_path, capsys, build_response(status, body), "policy", "ls")


def test_truncated_backup_does_not_replace_the_previous_one(tmp_path, capsys):
    file = tmp_path / "swarm.backup"
    file.write_text("previous")
    words = ("backup", str(file), "--key-file", str(tmp_path / "key"))
    assert "no backup was made" in fail_against(tmp_path, capsys, TRUNCATED, *words)
    assert file.read_text() == "previous"


@pytest.mark.parametrize("name", ["key", "link"])
def test_backup_does_not_overwrite_its_key(tmp_path, capsys, name):
    key = tmp_path / "key"
    key.write_text("the key")
    (tmp_path / "link").symlink_to(key)
    words = ("backup", str(key), "--key-file", str(tmp_path / name))
    assert "overwrite its own key" in fail_against(tmp_path, capsys, build_response(200, b"data"), *words)
    assert key.read_text() == "the key"


def test_exec_does_not_skip_a_command_beside_allow(tmp_path, capsys):
    async def scenario(home):
        before = home.backend.store.cluster
        assert "only change a setting" in await fail(home, capsys, "exec", "--allow", "web", "--", "migrate")
        assert home.backend.store.cluster == before

    play(tmp_path, scenario)


def test_certificate_from_a_secret_is_not_renewed(tmp_path, capsys):
    async def scenario(home):
        await home.ask("POST", "/secrets/create", {"Name": "tls", "Data": "eA=="})
        await deploy(home, certificate="secret:tls")
        assert "swarmctl secret set tls" in await fail(home, capsys, "certificate", "renew", HOST)

    play(tmp_path, scenario)


def test_unverified_login_is_not_called_logged_in(tmp_path, capsys, monkeypatch):
    async def scenario(home):
        home.engine.answers["/auth"] = registry("500 Error", {"message": "no route to host"})
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"hush")))
        output = await swarmctl(home, capsys, "registry", "login", "-u", "ann", "--password-stdin")
        assert output == "docker.io: stored the unverified login of ann\n"

    play(tmp_path, scenario)
