"""The key of the swarm's backup is kept outside the project, and is neither printed nor left on a host."""

import base64
import http.server
import json
import os
import pty
import socketserver
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.plugin_utils import backup_keys

from swarm_agent import __version__
from swarm_agent.core.manager.backup import parse_backup_key
from swarm_agent.data.backups.repository.restic import DUMP, TAG
from tests.lib.ansible_modules import COLLECTIONS

TASKS = Path(COLLECTIONS, "ansible_collections/swarm/cluster/playbooks/tasks")
SWARM = "a" * 25
BACKUP = b"SWARMBAK\0\0\0\x24cluster_id\xb9" + SWARM.encode() + b"sealed-state"
SLOW = pytest.mark.part("programs")


def test_restore_finds_the_key_of_its_swarm(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    backup, default = tmp_path / "backup", backup_keys.locate_default(SWARM)
    backup.write_bytes(BACKUP)
    backup_keys.create_key(backup_keys.locate_default("b" * 25))
    with pytest.raises(AnsibleActionFail, match="set cluster_backup_key"):
        backup_keys.find_for_backup(None, backup)
    for key, stated in ((default, None), (tmp_path / "swarm.key", None), (tmp_path / "k", f"{tmp_path}/k")):
        backup_keys.create_key(key)
        assert backup_keys.find_for_backup(stated, backup) == key
    assert parse_backup_key(default.read_text())
    assert [path.stat().st_mode & 0o777 for path in (default, default.parent)] == [0o600, 0o700]
    with pytest.raises(FileExistsError):
        backup_keys.create_key(default)


class Agent(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        swarm = {
            "LocalNodeState": self.server.state,
            "ControlAvailable": self.server.state == "active",
            "NodeID": "n",
        }
        others = {"openapi.json": {"info": {"version": __version__}}, "identities": []}
        info = {"Swarm": {**swarm, "Cluster": self.server.cluster}}
        self.respond(json.dumps(others.get(self.path.rpartition("/")[2], info)).encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        is_backup = self.path.endswith("/backup")
        self.server.keys.append(json.loads(body)["Key"] if is_backup else self.headers["X-Backup-Key"])
        self.respond(BACKUP if is_backup else b'"n"')

    def respond(self, data):
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_arguments):
        pass


@pytest.fixture
def agent(tmp_path):
    with socketserver.ThreadingUnixStreamServer(str(tmp_path / "socket"), Agent) as server:
        server.keys, server.state, server.cluster = [], "active", {"ID": SWARM}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def run(folder, tasks, *, on_terminal=False, pipelining=True, **variables):
    """Return the exit code and the output of a verbose run in ``folder/project``."""
    (folder / "project").mkdir(exist_ok=True)
    program, root = folder / "swarmctl", Path(COLLECTIONS).parent
    program.write_text(f'#!/bin/sh\nPYTHONPATH="{root}" exec "{sys.executable}" -m swarm_agent.cli "$@"\n')
    program.chmod(0o755)
    variables |= {"ansible_python_interpreter": sys.executable, "cluster_images": False}
    play = {"hosts": "all", "gather_facts": False, "vars": variables, "tasks": tasks}
    (folder / "book.yml").write_text(json.dumps([play]))
    environment = {
        "PATH": f"{folder}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "LC_ALL": "C.UTF-8",
        "HOME": str(folder / "home"),
        "SWARM_AGENT_SOCKET": str(folder / "socket"),
        "ANSIBLE_COLLECTIONS_PATH": COLLECTIONS,
        "ANSIBLE_REMOTE_TMP": str(folder / "host"),
        "ANSIBLE_PIPELINING": str(pipelining),
    }
    words = ["ansible-playbook", "-vvvvv", "--diff", "-i", "m1,", "-c", "local", str(folder / "book.yml")]
    primary, secondary = pty.openpty()
    with open(primary), open(secondary) as terminal:
        done = subprocess.run(
            ["setsid", "--wait", *(["--ctty"] if on_terminal else []), *words],
            stdin=terminal if on_terminal else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=folder / "project",
            env=environment,
            text=True,
            check=False,
        )
    return done.returncode, done.stdout


def assert_private(folder, output, key):
    for secret in (key, base64.b64encode(f"{key}\n".encode()).decode(), base64.b64encode(BACKUP).decode()):
        assert secret not in output
    assert not list((folder / "host").rglob("*"))


SAVE = [{"ansible.builtin.import_tasks": str(TASKS / "save_state.yml")}]


@SLOW
def test_new_key_needs_a_terminal_and_stays_in_use(tmp_path, agent):
    code, output = run(tmp_path, SAVE)
    assert (code, agent.keys, list((tmp_path / "project").iterdir())) == (2, [], [])
    assert "Set cluster_backup_key" in output
    default = tmp_path / f"home/.local/share/swarm-agent/backup-keys/{SWARM}.key"
    for options in ({"on_terminal": True}, {"pipelining": False}):
        code, output = run(tmp_path, SAVE, **options)
        assert code == 0, output
        assert_private(tmp_path, output, agent.keys[-1])
    assert agent.keys == [default.read_text().strip()] * 2
    saved = list((tmp_path / "project/backups").iterdir())
    assert {(path.read_bytes(), path.stat().st_mode & 0o777) for path in saved} == {(BACKUP, 0o600)}


@SLOW
def test_existing_key_is_used_without_a_leader(tmp_path, agent):
    key, agent.cluster = tmp_path / "project/backups/swarm.key", None
    backup_keys.create_key(key)
    code, output = run(tmp_path, SAVE)
    assert (code, agent.keys[-1]) == (0, key.read_text().strip()), output


@SLOW
def test_reset_stops_without_a_place_for_the_key(tmp_path, agent):
    tasks = [{"ansible.builtin.import_tasks": str(TASKS / "confirm_reset.yml")}]
    code, output = run(tmp_path, tasks, cluster_manager="m1")
    assert (code, "Nothing was removed" in output) == (2, True), output
    code, output = run(tmp_path, tasks, cluster_manager="m1", cluster_backup_key=str(tmp_path / "key"))
    assert (code, agent.keys) == (0, [(tmp_path / "key").read_text().strip()]), output
    agent.state = "locked"
    code, output = run(tmp_path, tasks, cluster_manager="m1")
    assert (code, "No backup was saved: swarm_state" in output) == (0, True), output


@SLOW
def test_recovery_takes_the_key_as_an_option(tmp_path, agent):
    agent.state = "inactive"
    (tmp_path / "backup").write_bytes(BACKUP)
    backup_keys.create_key(tmp_path / "key")
    options = {"path": str(tmp_path / "backup"), "key": f"{{{{ lookup('file', '{tmp_path}/key') }}}}"}
    code, output = run(tmp_path, [{"swarm.cluster.swarm_recover": options}], pipelining=False)
    assert (code, agent.keys) == (0, [(tmp_path / "key").read_text().strip()]), output
    assert_private(tmp_path, output, agent.keys[0])


@SLOW
def test_fetch_from_a_target_leaves_only_the_backup(tmp_path):
    key, content = backup_keys.generate_key(), tmp_path / "content"
    content.mkdir()
    (content / "swarm.backup").write_bytes(BACKUP)
    (content / "swarm.key").write_text(key)
    (tmp_path / "password").write_text("open-sesame")
    with (tmp_path / "tar").open("wb") as tar:
        subprocess.run(["tar", "c", "swarm.backup", "swarm.key"], cwd=content, stdout=tar, check=True)
    restic = [
        "restic",
        "--no-cache",
        f"--repo={tmp_path}/target/_swarm",
        f"--password-file={tmp_path}/password",
    ]
    subprocess.run([*restic, "init"], check=True)
    with (tmp_path / "tar").open("rb") as tar:
        subprocess.run(
            [*restic, "backup", f"--tag={TAG}", "--stdin", f"--stdin-filename={DUMP}"], stdin=tar, check=True
        )
    check = {"that": f"cluster_fetched.key == lookup('file', '{content}/swarm.key')"}
    tasks = [
        {"ansible.builtin.import_tasks": str(TASKS / "fetch_state.yml")},
        {"ansible.builtin.assert": check},
    ]
    code, output = run(
        tmp_path,
        tasks,
        cluster_scratch=str(tmp_path / "scratch"),
        cluster_backup_target="offsite",
        cluster_backup_password_file=str(tmp_path / "password"),
        swarm_backup_targets={"offsite": {"repository": str(tmp_path / "target")}},
    )
    assert (code, "open-sesame" in output) == (0, False), output
    assert_private(tmp_path, output, key)
    assert [path.name for path in (tmp_path / "scratch").iterdir()] == ["swarm.backup"]
