"""The group swarm_proxies on hosts with systemd: a manager and a worker."""

import contextlib
import ipaddress
import json

import pytest

from devtools.hosts import engine
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.shell import run
from devtools.hosts.swarm import Swarm, play
from tests.cluster.https.proxy_lab import (
    DIRECTORY,
    WEB,
    HttpsLoad,
    build_create_command,
    build_password_file,
    build_web_image,
)
from tests.cluster.network.lab import until

pytestmark = [pytest.mark.part("https"), pytest.mark.timeout(1800)]
NUMBERS = (1, 2)
HOST = "shop.internal"
TRACES = f"ls -d {DIRECTORY} /etc/*/swarm-agent-proxy* /etc/systemd/system/*proxy*; id swarm-agent-proxy"


@pytest.fixture
def hosts():
    subnet = ipaddress.IPv4Network(TEST_SUBNET)
    made = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    made.down()
    try:
        made.up(NUMBERS)
        yield made
    finally:
        for number in NUMBERS:
            print(made.ssh(number, "journalctl -n 25 -u swarm-agent-proxy -u swarm-agent", check=False))
        made.down()


def test_proxy_is_installed_serves_across_restarts_and_is_removed(hosts, tmp_path):
    swarm = Swarm(hosts)

    def run_playbook(proxies, *words, playbook="site.yml", code=0):
        inventory = hosts.write_inventory([1], [2])
        groups = json.loads(inventory.read_text())
        groups["swarm_proxies"] = {"hosts": dict.fromkeys(map(hosts.name, proxies))}
        inventory.write_text(json.dumps(groups))
        result = play(inventory, *words, playbook=playbook, timeout=900)
        assert result.code == code, result.said
        return result

    def show(number, unit, *properties):
        return [hosts.ssh(number, f"systemctl show --value -p {one} {unit}").strip() for one in properties]

    def is_served(number, path="/", options=""):
        target = f"--resolve {HOST}:443:{hosts.address(number)} https://{HOST}{path} {options}"
        return not run(f"curl -fsk -m 3 --noproxy * {target}".split(), check=False).returncode

    for number in NUMBERS:
        hosts.ssh(number, "systemd-run --unit=other python3 -m http.server 80")
        until(lambda number=number: ":80 " in hosts.ssh(number, "ss -ltn"), "the other server")
    assert "a proxy host needs port 80/tcp, but process" in run_playbook(NUMBERS, code=2).said
    for number in NUMBERS:
        hosts.ssh(number, "systemctl stop other")

    run_playbook(NUMBERS, '--extra-vars={"swarm_trusted_fronts": ["192.0.2.0/24"]}')
    assert "headers: 192.0.2.0/24" in hosts.ssh(1, "swarmctl route fronts")
    archive = build_web_image(tmp_path)
    for number in NUMBERS:
        state = show(number, "haproxy", "UnitFileState", "ActiveEnterTimestampMonotonic")
        assert state == ["disabled", "0"]
        assert set(hosts.ssh(number, "ps -C haproxy -o user:30=").split()) == {"swarm-agent-proxy"}
        ssh = f"{hosts.directory}/bin/ssh {hosts.name(number)}"
        run(["sh", "-c", f"{ssh} docker import - {WEB} <{archive}"])
    hosts.ssh(1, f"echo '{build_password_file('hush')}' >/run/users")
    swarm.docker(1, "secret", "create", "users", "/run/users")
    swarm.docker(1, *build_create_command("admin", HOST, path="/admin", auth="secret:users"))
    swarm.docker(1, *build_create_command("shop", HOST, "--mode=global"))
    until(lambda: all(map(is_served, NUMBERS)), "responses of both hosts", 120)
    until(lambda: all(is_served(n, "/admin", "-uann:hush") for n in NUMBERS), "logins on both hosts", 120)
    assert not any(is_served(number, "/admin", "-uann:wrong") for number in NUMBERS)
    until(lambda: hosts.ssh(1, "swarmctl route logs admin").count("missing or wrong") == 2, "both records")
    (tmp_path / "root.pem").write_text(hosts.ssh(1, "swarmctl certificate root"))

    addresses = [hosts.address(number) for number in NUMBERS]
    with contextlib.closing(HttpsLoad([], tmp_path, HOST, tmp_path / "root.pem", addresses)) as load:
        load.check()
        agent = show(2, "swarm-agent", "MainPID")
        debug = "--extra-vars=swarm_agent_log_level=debug"
        run_playbook(NUMBERS, debug, "--extra-vars=cluster_engine=false", playbook="playbooks/upgrade.yml")
        changed = run_playbook(NUMBERS, debug).changed
        assert not [task for task, _ in changed if "proxy" in task.lower()]
        assert show(2, "swarm-agent", "MainPID") != agent
        load.check()
        assert not load.list_events("closed")

    hosts.ssh(2, "systemctl stop swarm-agent; systemctl kill -s KILL swarm-agent-proxy")
    until(lambda: show(2, "swarm-agent-proxy", "NRestarts") == ["1"] and is_served(2), "a restart", 60)
    hosts.ssh(2, "systemctl reload swarm-agent-proxy; systemctl start swarm-agent")
    until(lambda: is_served(2), "a response after the reload")

    run_playbook([1], debug)
    assert swarm.nodes(1)[hosts.name(2)]["Spec"]["Labels"]["swarm-agent.proxy"] == "false"
    assert (hosts.ssh(2, TRACES, check=False), is_served(2), is_served(1)) == ("", False, True)
    run_playbook([1], "--extra-vars=cluster_assume_yes=true", playbook="playbooks/reset.yml")
    assert (hosts.ssh(1, TRACES, check=False), is_served(1)) == ("", False)
