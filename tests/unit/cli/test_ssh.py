"""swarmctl on another host's agent, through ssh; here a program stands for ssh that connects with a socket of the test's own."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from swarm_agent import cli
from swarm_agent.cli import client, contexts, tasks
from swarm_agent.cli.links import link, ssh, ssh_options
from swarm_agent.cli.manager_choice import choose_manager
from swarm_agent.core.config import AgentConfig
from tests.unit.core.api.backend_double import House, play

SSH = f"""#!/usr/bin/env -S '{sys.executable}'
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
    assert log.read_text().splitlines()[-1].split(" docker ")[0].endswith(" -l ann -p 2222 -- there")

    monkeypatch.setenv("DOCKER_HOST", "ssh://nobody")
    with pytest.raises(SystemExit):
        cli.main(["status"])
    assert "cannot reach swarm-agent at ssh://nobody" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("code", "advice"),
    [
        (255, "ssh failed. Check"),
        (1, "Is it running"),
        (1, "the group docker"),
        (1, "ssh -O exit ssh://swarm@manager.test"),
        (127, "Run the playbook"),
    ],
)
def test_advice_depends_on_whether_ssh_itself_failed(tmp_path, monkeypatch, capsys, code, advice):
    (tmp_path / "ssh").write_text(f"#!/bin/sh\nexit {code}\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(SystemExit):
        cli.main(["--host", "ssh://swarm@manager.test", "why", "web"])
    error = capsys.readouterr().err
    assert (advice in error, "systemctl" in error) == (True, code == 1)


@pytest.mark.parametrize(("url", "said"), [("tcp://x", "use an SSH address such as"), ("ssh://", "must have the form"), ("ssh://a:b@c", "must have the form"), ("ssh://a:99999", "Port")])  # fmt: skip
def test_wrong_urls(url: str, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli.main(["--host", url, "status"])
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    ("address", "host"),
    [("MyVPS", "MyVPS"), ("a@b@MyVPS:22", "MyVPS"), ("a@[2001:db8::1]:22", "2001:db8::1")],
)
def test_host_keeps_its_spelling(address, host):
    assert ssh_options.parse_destination(f"ssh://{address}")[-1] == host


def test_host_may_be_written_as_for_init():
    arguments = cli.arguments_parser().parse_args(["-H", "root@MyVPS:2222", "status"])
    assert contexts.choose_endpoint(arguments) == "ssh://root@MyVPS:2222"


@pytest.mark.parametrize(
    ("configuration", "expected"),
    [
        ("", ("5", "24", "25")),
        ("BatchMode yes", ("5", "24", "25")),
        ("ServerAliveInterval 2\nConnectTimeout 90", ("2", "3", "90")),
        ("ServerAliveInterval 60", ("5", "24", "25")),
        ("ServerAliveInterval 2\nServerAliveCountMax 0", ("5", "24", "25")),
    ],
)
@pytest.mark.skipif(not shutil.which("ssh"), reason="needs ssh")
def test_timeouts_of_the_user_are_kept_unless_they_hide_a_dead_link(tmp_path, configuration, expected):
    def read(*options):
        command = ["ssh", "-F", tmp_path / "config", "-G", *options, "server.test"]
        return ssh_options.parse_settings(subprocess.check_output(command, text=True))

    (tmp_path / "config").write_text(configuration)
    settings = read(*ssh_options.list_options(read("-T")))
    assert (
        tuple(map(settings.get, ("serveraliveinterval", "serveralivecountmax", "connecttimeout"))) == expected
    )


@pytest.mark.parametrize(
    ("response", "remark"),
    [(r"HTTP/1.1 101 UPGRADED\r\n\r\n", "output is incomplete"), ("HTTP/", client.OUTCOME_UNKNOWN)],
)
def test_exec_that_loses_its_link_has_an_unknown_outcome(tmp_path, monkeypatch, capsys, response, remark):
    """The command may have succeeded meanwhile, but its output is truncated."""
    (tmp_path / "ssh").write_text(f"#!/bin/sh\nread -r request\nprintf '{response}'\nsleep 0.2\nexit 255\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(tasks, "find_tasks", lambda *_: [{"ID": "task", "Status": {"State": "running"}}])
    monkeypatch.setattr(tasks, "call", lambda *_: {"Id": "exec", "ExitCode": 0})
    with pytest.raises(SystemExit) as exited:
        cli.main(["-H", "root@manager.test", "exec", "-T", "db", "pg_dump"])
    assert (exited.value.code, remark in capsys.readouterr().err) == (4, True)


def test_context_that_goes_silent_is_lost(tmp_path, monkeypatch):
    (tmp_path / "docker").write_text(
        f"#!/bin/sh\nread -r request\nmkdir {tmp_path}/once 2>/dev/null &&\n"
        "printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n'\nexec cat 3>&1 >/dev/null\n"
    )
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(link, "HEARTBEAT_S", 0.2)
    monkeypatch.setattr(link, "SILENCE_S", 0.1)
    client.call("context://prod", "GET", "/_ping")
    with pytest.raises(client.ConnectionLost, match="may have arrived"):
        client.call("context://prod", "DELETE", "/services/web")


def test_default_socket_is_that_of_the_agent():
    assert AgentConfig().socket == client.AGENT_SOCKET


@pytest.mark.parametrize(
    ("hosts", "setting", "attempts", "waits"),
    [("a", "", "aa", 1), ("ab", "", "aba", 1), ("a", "proxyjump jump", "a", 0)],
)
def test_rejected_connection_is_tried_once_more_after_the_other_managers(
    tmp_path, monkeypatch, capsys, hosts, setting, attempts, waits
):
    (tmp_path / "ssh").write_text(f"""#!/bin/sh
        if [ "$1" = -G ]; then printf 'controlmaster no\\n{setting}'; exit; fi
        for host; do :; done
        printf $host >>attempts
        echo "ssh: connect to host $host port 22: Connection refused" >"$3"
        exit 255""")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(ssh, "_LIMIT_WINDOW_S", 0.01)
    try:
        url = choose_manager([f"ssh://{host}" for host in hosts])
        with pytest.raises(client.Failed, match=r"ufw limit ssh.*Connection refused") as failed:
            client.call(url, "GET", "/nodes")
    finally:
        client.close_links()
    errors = capsys.readouterr().err
    assert ((tmp_path / "attempts").read_text(), errors.count("trying again")) == (attempts, waits)
    assert errors.count("ControlMaster auto") == waits
    assert "key" not in f"{errors}{failed.value}"
