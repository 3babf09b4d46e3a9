"""swarmctl init, with Ansible itself as the reader of its inventory."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from swarm_agent.cli import main


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_ansible_reads_the_inventory():
    main(["init", "--letsencrypt", "root@one.example.com", " ssh://admin@192.0.2.12:2222/"])
    command = [Path(sys.executable).with_name("ansible-inventory"), "-i", "hosts.ini", "--list"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=True)
    listed = json.loads(done.stdout)
    assert listed["managers"]["hosts"] == ["one.example.com", "192.0.2.12"]
    assert listed["swarm_proxies"]["children"] == ["managers"]
    first, second = map(listed["_meta"]["hostvars"].get, listed["managers"]["hosts"])
    assert second == first | {"ansible_user": "admin", "ansible_become": "true", "ansible_port": 2222}
    assert first["ansible_ssh_extra_args"] == "-o ServerAliveInterval=5 -o ServerAliveCountMax=4"
    assert first["swarm_defaults"] == "recommended"
    assert first["swarm_acme_directory"] == "https://acme-v02.api.letsencrypt.org/directory"


def test_one_server_takes_eleven_lines(capsys):
    main(["init", "--letsencrypt", "admin@server:2222"])
    assert len(Path("hosts.ini").read_text().splitlines()) <= 11
    assert "ssh://admin@server:2222 sudo usermod -aG docker admin" in capsys.readouterr().out


def test_no_terms_are_accepted_without_the_option(capsys):
    main(["init", "root@server"])
    assert "acme" not in Path("hosts.ini").read_text()
    assert "private CA" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["server"], "not like USER@HOST"),
        (["root:hunter2@server"], "not like USER@HOST"),
        (["root@a", "root@b\n[workers]"], "server 2 is not like"),
        (["{{x}}@server"], "not like USER@HOST"),
        (["root@-oProxyCommand"], "not like USER@HOST"),
        (["root@server:0"], "between 1 and 65535"),
        (["root@server", "admin@Server"], "named twice"),
        (["root@server", "-o", "hosts.yml"], "name it hosts.ini"),
        (["root@server", "-o", "missing/hosts"], "No such file"),
    ],
)
def test_invalid_input_is_rejected(words, cause, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["init", *words])
    error = capsys.readouterr().err
    assert cause in error
    assert "hunter2" not in error
    assert not list(Path().iterdir())


def test_existing_inventory_is_kept(capsys):
    Path("hosts.ini").write_text("mine")
    with pytest.raises(SystemExit, match="2"):
        main(["init", "root@server"])
    assert "exists" in capsys.readouterr().err
    assert Path("hosts.ini").read_text() == "mine"
