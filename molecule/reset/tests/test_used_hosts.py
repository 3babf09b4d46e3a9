"""The playbooks keep what they find on hosts that were in use before. Each host forms its own swarm."""

import json

import pytest

from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.swarm import play

USED, FLAGGED = 7, 8
USE = """set -e
docker context create swarm --docker host=unix:///run/mine.sock
echo mine >/usr/local/bin/swarmctl
echo TOKEN=secret >>/etc/environment; chmod 600 /etc/environment
mkdir -p /opt/swarm-agent/backups; echo mine >/opt/swarm-agent/backups/swarm.key
"""
ADD_FLAG = r"""set -e
mkdir -p /etc/systemd/system/docker.service.d
start=$(systemctl cat docker | grep ^ExecStart= | tail -1)
printf '[Service]\nExecStart=\n%s --live-restore\n' "$start" >/etc/systemd/system/docker.service.d/zz.conf
systemctl daemon-reload; systemctl restart docker
"""
# Only /var/lib/docker of a test host is on a file system that the engine can use.
DATA_ROOT = {"data-root": "/var/lib/docker/moved"}
RUN = f"docker run --detach --name plain --volume rows:/rows {REGISTRY_NAME}:{OPEN_PORT}/echo:latest"


@pytest.fixture(scope="module")
def run(hosts, inventory):
    def run_playbook(name, managers, *words, **variables):
        written = hosts.write_inventory(managers, [])
        return play(written, *words, "--extra-vars", json.dumps(variables), playbook=f"playbooks/{name}.yml")

    before = (inventory / "hosts.yml").read_text()
    for number in (USED, FLAGGED):
        hosts.remove(number)
    hosts.up([USED, FLAGGED])
    hosts.ssh(USED, USE)
    hosts.ssh(FLAGGED, ADD_FLAG)
    yield run_playbook
    (inventory / "hosts.yml").write_text(before)
    for number in (USED, FLAGGED):
        hosts.remove(number)


@pytest.fixture(scope="module", autouse=True)
def _installed(hosts, run):
    done = run("site", [USED], swarm_agent_socket="replace", swarm_engine_settings=DATA_ROOT)
    assert done.code == 0, done.said
    done = run("site", [FLAGGED])
    assert done.code == 0, done.said
    hosts.ssh(USED, RUN)


def test_backup_replaces_only_a_backup_of_its_own_swarm(run, tmp_path):
    file = tmp_path / "today's backup"
    for _ in range(2):
        done = run("backup", [USED], cluster_backup=str(file), cluster_images=False)
        assert done.code == 0, done.said
    saved = file.read_bytes()
    refused = run("backup", [FLAGGED], cluster_backup=str(file), cluster_images=False)
    assert (refused.code, file.read_bytes() == saved) == (2, True), refused.said


def test_engine_with_the_live_restore_flag_can_restart(hosts):
    hosts.ssh(FLAGGED, "systemctl restart docker")
    assert hosts.ssh(FLAGGED, "docker info --format '{{.LiveRestoreEnabled}}'").strip() == "true"


@pytest.mark.parametrize("limit", [True, False])
def test_manager_of_another_swarm_is_not_reset(hosts, run, limit):
    refused = run("reset", [USED, FLAGGED], *(["--limit", hosts.name(FLAGGED)] if limit else []))
    assert "is a manager of another swarm" in " ".join(refused.said.split())
    assert (refused.code, refused.changed) == (2, set()), refused.said


@pytest.fixture(scope="module")
def _reset(run):
    done = run("reset", [USED])
    assert done.code == 0, done.said


@pytest.mark.usefixtures("_reset")
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("docker ps --format '{{.Names}}'", "plain"),
        ("docker volume ls --quiet", "rows"),
        ("docker context inspect swarm --format '{{.Endpoints.docker.Host}}'", "unix:///run/mine.sock"),
        ("docker context ls --quiet", "default\nswarm"),
        ("cat /usr/local/bin/swarmctl", "mine"),
        ("stat --format %a /etc/environment", "600"),
        ("cd /opt/swarm-agent && ls -A && cat backups/swarm.key", "backups\nmine"),
    ],
)
def test_installation_and_reset_keep_what_is_the_users(hosts, command, expected):
    assert hosts.ssh(USED, command).strip() == expected
