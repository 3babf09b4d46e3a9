"""A site from the inventory's lists is rehearsed beside production, and then restored by one command."""

import contextlib
import json
import re
import socketserver
import threading

import pytest

from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import play
from tests.cluster import backup_programs, test_disaster_recovery
from tests.cluster.test_site_recovery import HOST, LOGIN, POSTGRES

pytestmark = [pytest.mark.host, pytest.mark.engine, pytest.mark.part("cluster-volumes")]

hosts = test_disaster_recovery.hosts  # a fixture
SECRETS = {"restic": "for-volumes", "state": "for-managers", "login": LOGIN}
OUTSIDE_PORT = 8099
LISTEN = "busybox nc -ll -p 7000 -e sh -c 'read v; echo $$v >>/data/schema; echo ok'"
SERVE = "echo up >/uploads/index.html; exec busybox httpd -f -p 8000 -h /uploads"


@contextlib.contextmanager
def serve_outside(address):
    """Yield the client and the path of each HTTP request, and "dns" for each query."""
    calls = set()

    class Web(socketserver.StreamRequestHandler):
        def handle(self):
            calls.add((self.client_address[0], self.rfile.readline().split()[1].decode()[1:]))
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")

    class Dns(socketserver.BaseRequestHandler):
        def handle(self):
            calls.add((self.client_address[0], "dns"))

    class Reusing(socketserver.ThreadingTCPServer):
        allow_reuse_address = True

    with Reusing((address, OUTSIDE_PORT), Web) as web, socketserver.UDPServer((address, 53), Dns) as dns:
        for server in (web, dns):
            threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield calls
        finally:
            web.shutdown()
            dns.shutdown()


def build_variables(location, outside):
    def call(name):
        return f"echo GET /{name} | busybox nc -w 2 {outside} {OUTSIDE_PORT}"

    def keep_calling(name):
        return ["sh", "-c", f"while :; do {call(name)}; nslookup -timeout=1 pay.example.com; sleep 5; done"]

    def service(script, **more):
        return {
            "image": POSTGRES,
            "init": True,
            "stop_grace_period": "0s",
            "entrypoint": ["sh", "-c", script],
            **more,
        }

    backup = {"swarm-agent.volume.backup.target": "offsite", "swarm-agent.volume.backup.consistency": "stop"}
    require = {"swarm-agent.volume-affinity": "require"}
    route = {"swarm-agent.http.hosts": HOST, "swarm-agent.http.port": "8000"}
    services = {
        "db": service(LISTEN, volumes=["data:/data", "/srv/exports:/exports"], deploy={"labels": backup}),
        "migrate": service(
            "until echo step | busybox nc -w 3 db 7000; do sleep 1; done",
            depends_on=["db"],
        ),
        "web": service(
            SERVE,
            volumes=["uploads:/uploads"],
            depends_on={"migrate": {"condition": "service_completed_successfully"}},
            deploy={"replicas": 2, "labels": route | require},
        ),
        "worker": service(
            keep_calling("worker")[2], volumes=["uploads:/uploads"], dns=[outside], deploy={"labels": require}
        ),
        "invoices": service(
            call("invoices"),
            deploy={"mode": "replicated-job", "labels": {"swarm-agent.schedule": "* * * * *"}},
        ),
    }
    plain = {
        "bare": {},
        "ported": {"publish": [{"published_port": 8081, "target_port": 80}]},
        "probe": {"networks": ["host"]},
    }
    target = {
        "repository": location,
        "schedule": "@yearly",
        "secret": "restic",
        "env_secret": "login",
        "state_secret": "state",
    }
    return {
        "swarm_agent_volumes": True,
        "swarm_backup_targets": {"offsite": target},
        "swarm_notification_heartbeat_url": f"http://{outside}:{OUTSIDE_PORT}/heartbeat",
        "swarm_secrets": [{"name": name, "data": data} for name, data in SECRETS.items()],
        "swarm_services": [
            {"name": name, "image": POSTGRES, "command": keep_calling(name), "dns": [outside], **more}
            for name, more in plain.items()
        ],
        "swarm_stacks": [
            {"name": "shop", "compose": [{"services": services, "volumes": {"data": {}, "uploads": {}}}]}
        ],
    }


def list_running(hosts, number):
    return sorted(hosts.ssh(number, "docker ps --format '{{.Names}}' | grep -v 'invoices\\|migrate'").split())


def count_migrations(hosts, number):
    return hosts.ssh(number, "docker exec $(docker ps -qf name=shop_db) cat /data/schema").count("step")


def read_page(address):
    return run(f"curl -fsk -m 10 --noproxy * --resolve {HOST}:443:{address} https://{HOST}/".split()).stdout


@pytest.mark.timeout(2400)
def test_site_is_rehearsed_unnoticed_and_then_restored(hosts, tmp_path):
    outside, log = str(hosts.subnet[1]), tmp_path / "requests"
    for name in ("state", "login"):
        (tmp_path / name).write_text(SECRETS[name])
    restore = {
        "cluster_backup_target": "offsite",
        "cluster_backup_password_file": str(tmp_path / "state"),
        "cluster_backup_env_file": str(tmp_path / "login"),
    }
    rehearse = restore | {"cluster_rehearsal": True}

    def run_playbook(number, playbook, options=None, *, code=0):
        inventory = hosts.write_inventory([number], [])
        groups = json.loads(inventory.read_text())
        groups["swarm_proxies"] = {"hosts": {hosts.name(number): None}}
        groups["all"]["children"]["swarm"]["vars"] |= build_variables(location, outside)
        inventory.write_text(json.dumps(groups))
        done = play(
            inventory, "-e", json.dumps(options or {}), playbook=f"playbooks/{playbook}.yml", timeout=900
        )
        print(done.said[-4000:])
        assert done.code == code
        return done.said

    def list_calls(number):
        return {what for client, what in set(calls) if client == hosts.address(number)}

    served = backup_programs.serve_repositories(tmp_path / "served", outside, f"--log={log}")
    with served as location, serve_outside(outside) as calls:
        hosts.up([1, 2])
        run_playbook(1, "site")
        hosts.ssh(1, "swarmctl volume backup shop_data", timeout=300)
        wait_for("the database", lambda: "shop_db" in str(list_running(hosts, 1)), timeout=120)
        hosts.ssh(1, "docker service update -d --force shop_migrate")
        states = "docker service ps --format '{{.CurrentState}}' shop_migrate"
        wait_for("the migration", lambda: hosts.ssh(1, states).count("Complete") == 2, timeout=120)
        hosts.ssh(1, "swarmctl backup", timeout=300)
        every = {"worker", "bare", "ported", "probe", "invoices", "heartbeat", "dns"}
        wait_for("production's calls", lambda: list_calls(1) == every, timeout=120)
        watch = (
            f"chain in {{ type filter hook prerouting priority -400; ip saddr {hosts.address(2)} counter; }}"
        )
        hosts.ssh(1, f"nft 'table ip watch {{ {watch}; }}'")
        assert "Nothing was changed" in run_playbook(1, "restore", rehearse, code=2)

        output = run_playbook(2, "restore", rehearse, code=2)
        assert "The volume shop_uploads of shop_web, shop_worker has no backup" in output
        assert "The host path /srv/exports of shop_db has no backup" in output
        assert re.search(r"volume +shop_data +restored +[0-9a-f]{8} +20\S+Z +\d+m", output)
        hosts.ssh(2, "systemctl restart swarm-agent")
        output = run_playbook(2, "restore", rehearse | {"cluster_skip_missing": True})
        assert re.search(r"probe +NOT STARTED", output)
        assert read_page(hosts.address(2)) == "up\n"
        assert "stays one" in run_playbook(2, "restore", restore, code=2)
        assert list_calls(2) == set()
        requests = [line for line in log.read_text().splitlines() if line.startswith(f"{hosts.address(2)} ")]
        assert {line.split('"')[1].split()[0] for line in requests} == {"GET", "HEAD"}
        assert "packets 0 " in hosts.ssh(1, "nft list table ip watch")
        assert "BACKUP_SECOND_WRITER" not in hosts.ssh(1, "swarmctl doctor", check=False)

        hosts.remove(1)
        hosts.remove(2)
        hosts.up([3])
        output = run_playbook(3, "restore", restore | {"cluster_skip_missing": True})
        assert read_page(hosts.address(3)) == "up\n"
        assert "docker service update --force shop_migrate" in output
        running = list_running(hosts, 3)
        assert (len(running), count_migrations(hosts, 3)) == (7, 1)
        run_playbook(3, "site")
        assert (list_running(hosts, 3), count_migrations(hosts, 3)) == (running, 2)
