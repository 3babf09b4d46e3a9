"""Text that swarmctl reads, as editors and PowerShell save it."""

import asyncio
import io
import json

import pytest

from swarm_agent import cli
from tests.unit.access.test_identities import make_ssh_key
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_logins import registry
from tests.unit.core.api.test_swarmctl_calls import SPEC, swarmctl
from tests.unit.data.backups.api.test_state_backup_commands import fail

URL = "json://example.com/hush"
IDENTITY = ("identity", "set", "ann", "--role=viewer", "--stack=shop", "--expires=9d", "--ssh-key")
ENCODINGS = ["utf-8", "utf-8-sig"]


def encode(text, encoding):
    return f"{text}\r\n".encode(encoding)


@pytest.fixture
def feed(monkeypatch):
    return lambda data: monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_each_command_reads_the_same_text(tmp_path, capsys, feed, encoding):
    async def scenario(home):
        store, key = home.backend.store, make_ssh_key()
        feed(encode(URL, encoding))
        await swarmctl(home, capsys, "notify", "add", "ops")
        assert store.notifications.receivers == {"ops": URL}
        home.engine.answers["/auth"] = registry("200 OK", {})
        feed(encode("pässword", encoding))
        await swarmctl(home, capsys, "registry", "login", "-u", "ann", "--password-stdin")
        assert [login.password for login in store.logins.all()] == ["pässword"]
        feed(encode(json.dumps(SPEC), encoding))
        assert (await swarmctl(home, capsys, "plan", "web", "--spec", "-")).startswith("web would be created")
        feed(encode("max_tasks: 7", encoding))
        await swarmctl(home, capsys, "policy", "set", "shop", "-")
        assert await swarmctl(home, capsys, "policy", "show", "shop") == "max_tasks: 7\n"
        (tmp_path / "key.pub").write_bytes(encode(key, encoding))
        await swarmctl(home, capsys, *IDENTITY, str(tmp_path / "key.pub"))
        assert "SHA256:" in await swarmctl(home, capsys, "identity", "ls", "--keys")

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("words", "data", "cause"),
    [
        (("notify", "add", "ops"), f"{URL}é".encode("cp1252"), "standard input: line 1 is not UTF-8"),
        (("notify", "add", "ops"), URL.encode("utf-16-le"), "NUL bytes"),
        (("notify", "add", "ops"), f"# ops\n{URL}".encode(), "several lines"),
        (("policy", "set", "shop", "-"), b"ports: 80\nports: 81", "line 2: the key ports is repeated"),
        (("policy", "set", "shop", "-"), b"[a]: 80", "is not YAML"),
    ],
)
def test_unreadable_input_is_rejected_without_its_content(tmp_path, capsys, feed, words, data, cause):
    async def scenario(home):
        feed(data)
        error = await fail(home, capsys, *words)
        assert (cause in error, "hush" in error) == (True, False)

    play(tmp_path, scenario)


def test_key_file_without_a_key_causes_a_warning(tmp_path, capsys):
    async def scenario(home):
        (tmp_path / "key.pub").touch()
        await asyncio.to_thread(cli.main, ["--socket", home.path, *IDENTITY, str(tmp_path / "key.pub")])
        assert "key.pub has no key" in capsys.readouterr().err

    play(tmp_path, scenario)
