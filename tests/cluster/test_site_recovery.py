"""All hosts are destroyed, and a site that was built from source returns from its backup target alone."""

import json
import os
import subprocess
import time
from datetime import datetime

import pytest

from devtools.hosts import registry
from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import play
from tests.cluster import backup_programs, test_disaster_recovery
from tests.cluster.test_disaster_recovery import Site

pytestmark = [pytest.mark.host, pytest.mark.engine, pytest.mark.part("cluster-volumes")]

hosts, repository = test_disaster_recovery.hosts, test_disaster_recovery.repository  # fixtures

HOST = "shop.internal"
POSTGRES = f"{REGISTRY_NAME}:{registry.OPEN_PORT}/postgres:15"
LOGIN = f"RESTIC_REST_USERNAME={backup_programs.USER}\nRESTIC_REST_PASSWORD={backup_programs.PASSWORD}\n"
SECRETS = {"restic": "first-volume-password", "state": "only-for-managers", "login": LOGIN}
NEW_PASSWORD, DB_PASSWORD = "second-volume-password", "database-password"
DOCKERFILE = f"""FROM {POSTGRES}
COPY app.cgi /www/cgi-bin/app
RUN busybox chmod +x /www/cgi-bin/app
CMD ["busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
"""
APP = """#!/bin/sh
export PGPASSWORD=$(cat /run/secrets/password)
busybox printf 'Content-Type: text/plain\\r\\n\\r\\n'
echo "release RELEASE: $(psql -h db -U postgres -Atc 'select count(*), sum(n) from orders')"
"""
BACKUP = {
    "target": "offsite",
    "schedule": "* * * * *",
    "consistency": "dump",
    "command": "pg_basebackup -U postgres -D - -F tar -X fetch -c fast",
    "restore-command": "busybox tar -x",
}
COMPOSE = {
    "services": {
        "web": {
            "build": ".",
            "secrets": ["password"],
            "stop_grace_period": "0s",
            "deploy": {"labels": {"swarm-agent.http.hosts": HOST, "swarm-agent.http.port": "8000"}},
        },
        "db": {
            "image": POSTGRES,
            "environment": {"POSTGRES_PASSWORD_FILE": "/run/secrets/password"},
            "secrets": ["password"],
            "volumes": ["data:/var/lib/postgresql/data"],
            "healthcheck": {"test": "pg_isready -h 127.0.0.1", "interval": "2s", "start_period": "2m"},
            "deploy": {"labels": {f"swarm-agent.volume.backup.{k}": v for k, v in BACKUP.items()}},
        },
    },
    "volumes": {"data": None},
    "secrets": {"password": {"file": "password.txt"}},
}


def run_playbook(hosts, numbers, location, playbook, *options, code=0):
    """Run a playbook on a new manager, which is also the proxy, and a new worker."""
    hosts.up(numbers)
    inventory = hosts.write_inventory(numbers[:1], numbers[1:])
    groups = json.loads(inventory.read_text())
    groups["swarm_proxies"] = {"hosts": {hosts.name(numbers[0]): None}}
    secrets = {"secret": "restic", "env_secret": "login", "state_secret": "state"}
    groups["all"]["children"]["swarm"]["vars"] |= {
        "swarm_agent_volumes": True,
        "swarm_agent_smoke_test": False,
        # Only a change can cause a backup of the state.
        "swarm_backup_targets": {
            "offsite": {"repository": location, "schedule": "@yearly", "keep": "daily=7", **secrets}
        },
    }
    inventory.write_text(json.dumps(groups))
    done = play(inventory, *options, playbook=f"playbooks/{playbook}.yml", timeout=1200)
    assert done.code == code, done.said[-5000:]
    return done.said


def deploy(site, release):
    # The BuildKit of Engine 20.10 does not read certs.d.
    site.hosts.ssh(1, f"mkdir -p shop && docker pull -q {POSTGRES}", timeout=300)
    files = {
        "compose.yaml": json.dumps(COMPOSE),
        "Dockerfile": DOCKERFILE,
        "app.cgi": APP.replace("RELEASE", str(release)),
        "password.txt": DB_PASSWORD,
    }
    for name, text in files.items():
        site.send(text, f"cat >shop/{name}")
    site.hosts.ssh(1, "cd shop && swarmctl stack deploy shop", timeout=600)


def read_page(address, root):
    target = f"--cacert {root} --resolve {HOST}:443:{address} https://{HOST}/cgi-bin/app"
    return run(f"curl -fs -m 10 --noproxy * {target}".split(), check=False).stdout.strip()


def run_restic(directory, password, *words):
    argv = ["restic", "--no-cache", "--no-lock", "--repo", directory, *words]
    environment = {"PATH": os.defpath, "RESTIC_PASSWORD": password}
    return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=120, check=False)


def read_start(snapshot):
    """A dump is older than its snapshot, so its tag counts."""
    started = dict(tag.partition("=")[::2] for tag in snapshot["tags"]).get("started")
    return int(started) / 1e9 if started else datetime.fromisoformat(snapshot["time"]).timestamp()


def list_backups(directory, password):
    listed = run_restic(directory, password, "snapshots", "--json", "--tag=swarm-agent").stdout
    return json.loads(listed or "[]")


def wait_for_backup(directory, password, since):
    """Wait until the storage itself has a backup that started after ``since``."""

    def is_stored():
        return any(read_start(snapshot) > since for snapshot in list_backups(directory, password))

    wait_for(f"a backup in {directory.name}", is_stored, timeout=300, every=3)


@pytest.mark.timeout(2400)
def test_site_returns_from_its_target_on_other_addresses(hosts, repository, tmp_path):
    served, root = tmp_path / "served", tmp_path / "root.pem"
    run_playbook(hosts, [1, 2], repository, "site")
    old = Site(hosts, worker=2)
    for name, text in SECRETS.items():
        old.send(text, f"docker secret create {name} -")
    deploy(old, 1)
    root.write_text(hosts.ssh(1, "swarmctl certificate root"))
    old.query("db", "create table orders as select generate_series(1, 5000) n")
    wait_for("the site", lambda: read_page(hosts.address(1), root) == "release 1: 5000|12502500", timeout=60)
    wait_for_backup(served / "shop_data", SECRETS["restic"], 0)

    old.send(NEW_PASSWORD, "swarmctl secret set restic -")
    hosts.ssh(1, "swarmctl volume rekey shop_data --remove-old", timeout=600)
    assert "wrong password" in run_restic(served / "shop_data", SECRETS["restic"], "snapshots").stderr
    deploy(old, 2)
    deployed_at = time.time()
    old.query("db", "insert into orders select generate_series(5001, 10000)")
    written_at, expected = time.time(), "release 2: 10000|50005000"
    assert read_page(hosts.address(1), root) == expected
    wait_for_backup(served / "shop_data", NEW_PASSWORD, written_at)
    wait_for_backup(served / "_swarm", SECRETS["state"], deployed_at)
    output = old.read_logs()
    for number in old.numbers:
        hosts.remove(number)

    for name in ("state", "login"):
        (tmp_path / name).write_text(SECRETS[name])
    options = {"target": "offsite", "password_file": tmp_path / "state", "env_file": tmp_path / "login"}
    words = [f"--extra-vars=cluster_backup_{key}={value}" for key, value in options.items()]
    stored = list_backups(served / "_swarm", SECRETS["state"])
    oldest, *_, newest = (snapshot["short_id"] for snapshot in sorted(stored, key=read_start))
    output += run_playbook(hosts, [3, 4], repository, "restore", *words)
    # The playbook's success is the promise, so there is no wait.
    assert read_page(hosts.address(3), root) == expected
    assert f"The state was restored from backup {newest} of" in output
    words.append(f"--extra-vars=cluster_backup_id={oldest}")
    assert "Nothing was restored" in run_playbook(hosts, [3, 4], repository, "restore", *words, code=2)
    findings = hosts.ssh(3, "swarmctl doctor || test $? = 3")
    assert not [code for code in ("VOLUME_", "IMAGE_", "STATE_BACKUP") if code in findings], findings
    hosts.ssh(3, "swarmctl volume backup shop_data && swarmctl volume verify shop_data", timeout=300)
    output += "".join(hosts.ssh(number, "journalctl -u swarm-agent") for number in (3, 4))
    passwords = (SECRETS["restic"], SECRETS["state"], NEW_PASSWORD, DB_PASSWORD, backup_programs.PASSWORD)
    assert not [password for password in passwords if password in output]
