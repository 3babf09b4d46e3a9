"""swarmctl on another host's agent, through ssh; here a program stands for ssh that connects with a socket of the test's own."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from swarm_agent import cli
from swarm_agent.cli import client
from tests.unit.api.backend_double import House, play

SSH = f"""#!{sys.executable}
import os, socket, sys, threading
open({{log!r}}, "a").write(" ".join(sys.argv[1:]) + "\\n")
if "nobody" in sys.argv:
    sys.exit("ssh: no such host")
agent = socket.socket(socket.AF_UNIX)
agent.connect({{agent!r}})
def up():
    while data := os.read(0, 65536):
        agent.sendall(data)
    agent.shutdown(socket.SHUT_WR)
threading.Thread(target=up, daemon=True).start()
while data := agent.recv(65536):
    os.write(1, data)
"""


def test_calls_go_through_ssh(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    log = tmp_path / "log"

    async def story(home: House) -> None:
        program = tmp_path / "ssh"
        program.write_text(SSH.format(log=str(log), agent=home.path))
        program.chmod(0o755)
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
        monkeypatch.delenv("DOCKER_HOST", raising=False)
        await asyncio.to_thread(cli.main, ["--host", "ssh://ann@there:2222", "stack", "history", "x"])

    with pytest.raises(SystemExit):  # there is no stack, says the agent
        play(tmp_path, story)
    assert "stack x not found" in capsys.readouterr().err
    assert log.read_text().split(" docker ")[0] == "-T -o ConnectTimeout=30 -l ann -p 2222 -- there"

    monkeypatch.setenv("DOCKER_HOST", "ssh://nobody")
    with pytest.raises(SystemExit):
        cli.main(["status"])
    assert "cannot reach swarm-agent at ssh://nobody" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("code", "advice"),
    [(255, "ssh failed. Check"), (1, "Is it running"), (1, "the group docker"), (127, "Run the playbook")],
)
def test_advice_depends_on_whether_ssh_itself_failed(tmp_path, monkeypatch, capsys, code, advice):
    (tmp_path / "ssh").write_text(f"#!/bin/sh\nexit {code}\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(SystemExit):
        cli.main(["--host", "ssh://swarm@manager.test", "why", "web"])
    error = capsys.readouterr().err
    assert (advice in error, "systemctl" in error) == (True, code == 1)


@pytest.mark.parametrize(("url", "said"), [("tcp://x", "only hosts like"), ("ssh://", "is not like"), ("ssh://a:b@c", "is not like"), ("ssh://a:99999", "Port")])  # fmt: skip
def test_wrong_urls(url: str, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli.main(["--host", url, "status"])
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    ("address", "host"),
    [("MyVPS", "MyVPS"), ("a@b@MyVPS:22", "MyVPS"), ("a@[2001:db8::1]:22", "2001:db8::1")],
)
def test_host_keeps_its_spelling(address, host, monkeypatch):
    monkeypatch.setattr(client, "_open_tunnel", lambda command: command)
    assert client._over_ssh(f"ssh://{address}")[-2] == host
