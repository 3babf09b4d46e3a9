"""swarmctl init, with Ansible itself as the reader of its inventory."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from swarm_agent.cli import inventory, main
from swarm_agent.cli.projects.ini_managers import list_managers
from swarm_agent.cli.projects.project_file import ProjectFile, read_project


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_ansible_reads_the_inventory():
    main(["init", "--letsencrypt", "root@one.example.com", " ssh://admin@192.0.2.12:2222/"])
    with open("hosts.ini", "a") as file:
        file.write("[workers]\nadded.example.com ansible_user=root\n")
    command = [Path(sys.executable).with_name("ansible-inventory"), "-i", "hosts.ini", "--list"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=True)
    listed = json.loads(done.stdout)
    assert listed["managers"]["hosts"] == ["one.example.com", "192.0.2.12"]
    assert listed["swarm_proxies"]["children"] == ["managers"]
    first, second = map(listed["_meta"]["hostvars"].get, listed["managers"]["hosts"])
    assert second == first | {"ansible_user": "admin", "ansible_become": "true", "ansible_port": 2222}
    assert first["ansible_ssh_extra_args"] == "-o ServerAliveInterval=5 -o ServerAliveCountMax=24"
    assert first["ansible_pipelining"] == "true"
    assert listed["_meta"]["hostvars"]["added.example.com"] == first
    assert first["swarm_defaults"] == "recommended"
    assert first["swarm_acme_directory"] == "https://acme-v02.api.letsencrypt.org/directory"


def test_one_server_takes_thirteen_lines(capsys):
    main(["init", "--letsencrypt", "admin@server:2222"])
    assert sum(not line.startswith("#") for line in Path("hosts.ini").read_text().splitlines()) <= 13
    output = capsys.readouterr().out
    assert "ssh://admin@server:2222 sudo usermod -aG docker admin" in output
    assert "ssh -O exit ssh://admin@server:2222" in output


@pytest.mark.parametrize("existing", ["notes", "ansible.cfg", ".ansible.cfg", "playbooks/group_vars/all.yml"])
def test_only_a_new_project_gets_the_vars_plugin(tmp_path, monkeypatch, existing):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("ANSIBLE_CONFIG", raising=False)
    monkeypatch.setattr(inventory, "_ANSIBLE_CONFIGS", inventory._ANSIBLE_CONFIGS[:2])  # not the machine's
    Path(existing).parent.mkdir(parents=True, exist_ok=True)
    Path(existing).touch()
    main(["init", "root@server"])
    config = "".join(path.read_text() for path in tmp_path.glob("ansible.cfg"))
    assert ("= host_group_vars,swarm.cluster.playbook_vars\n" in config) == (existing == "notes")


def test_no_terms_are_accepted_without_the_option(capsys):
    main(["init", "root@server"])
    assert "acme" not in Path("hosts.ini").read_text()
    assert "private CA" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["server"], "must have the form USER@HOST"),
        (["root:hunter2@server"], "must have the form USER@HOST"),
        (["root@a", "root@b\n[workers]"], "server 2 must have the form"),
        (["{{x}}@server"], "must have the form USER@HOST"),
        (["root@-oProxyCommand"], "must have the form USER@HOST"),
        (["root@a", "root@b", "--workers", "2"], "between 0 and 1"),
        (["root@a", "--stack", "a b"], "only letters"),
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


def test_project_file_names_the_stack_and_the_inventory(capsys):
    main(["init", "--stack", "shop", "root@a", "admin@b:2222", "root@c"])
    assert read_project() == ProjectFile("shop", inventory="hosts.ini")
    assert list_managers("hosts.ini") == ("ssh://root@a", "ssh://admin@b:2222", "ssh://root@c")
    assert "  swarmctl stack deploy\n" in capsys.readouterr().out
    main(["init", "root@staging", "-o", "staging.ini"])
    printed = capsys.readouterr()
    assert "swarmctl.toml exists and was not changed" in printed.err
    assert "swarmctl -H ssh://root@staging stack deploy NAME" in printed.out
    assert read_project().inventory == "hosts.ini"


def test_two_servers_stay_managers_without_a_terminal(capsys):
    main(["init", "root@a", "root@b"])
    assert len(list_managers("hosts.ini")) == 2
    error = capsys.readouterr().err
    assert "the majority of two is both" in error
    assert "--workers 1" in error


def test_worker_serves_https_too(capsys):
    main(["init", "root@a", "root@b", "--workers", "1"])
    text = Path("hosts.ini").read_text()
    assert "[workers]\nb ansible_user=root" in text
    assert "[swarm_proxies:children]\nmanagers\nworkers\n" in text
    assert not capsys.readouterr().err


@pytest.mark.parametrize(("typed", "managers"), [(b"\n", 1), (b"what\nn\n", 2), (b"\x04", 2)])
def test_terminal_is_offered_a_worker(monkeypatch, typed, managers):
    keyboard, line = os.openpty()
    with open(keyboard, "wb", 0) as keys, open(line) as reader, open(os.dup(line), "w") as writer:
        keys.write(typed)
        with monkeypatch.context() as patch:
            for name, file in (("stdin", reader), ("stdout", writer), ("stderr", writer)):
                patch.setattr(sys, name, file)
            main(["init", "root@a", "root@b"])
    assert len(list_managers("hosts.ini")) == managers


def test_text_is_wrapped_to_the_terminal(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "60")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    main(["init", "root@one.test", "root@two.test"])
    printed = "".join(capsys.readouterr())
    assert max(map(len, printed.splitlines())) <= 60
    assert "the majority of two is both. If either server fails, running containers" in " ".join(
        printed.split()
    )
