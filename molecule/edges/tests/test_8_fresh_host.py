"""Playbooks on a swarm of one fresh host with Engine 28, from an INI inventory with string booleans."""

import json

import pytest

from devtools.hosts.image import Kind
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play, tasks

HOST = 9
SMOKE_TEST = "Start a container on it and resolve a name"
INVENTORY = """
[managers]
{name} ansible_host={address}
[workers]
[all:vars]
ansible_user=root
ansible_ssh_private_key_file={hosts.key}
ansible_ssh_common_args=-o UserKnownHostsFile={hosts.directory}/ssh/known_hosts -o IdentitiesOnly=yes
swarm_engine_guest=false
swarm_engine_upgrade=no
swarm_engine_install=true
swarm_engine_settings={{"debug": false}}
swarm_agent_forward_ipv6=false
swarm_agent_smoke_test=yes
swarm_begin_without_all=false
cluster_engine=false
cluster_backup_key={hosts.directory}/backups/swarm.key
"""
START_BYSTANDER = """
tar -ch /bin/sleep $(ldd /bin/sleep | grep -o '/[^ ]*') | docker import - sleep &&
docker run --detach --name bystander sleep /bin/sleep infinity
"""


@pytest.fixture
def echo():
    """Replaces the scenario's service, which these tests do not need."""


@pytest.fixture
def ssh(hosts):
    hosts.up([HOST], kinds={HOST: Kind.parse("engine28-api144")}, with_registry=False)
    yield lambda command: hosts.ssh(HOST, command).strip()
    hosts.remove(HOST)


@pytest.fixture
def run(hosts, ssh, tmp_path):
    inventory = tmp_path / "hosts.ini"
    inventory.write_text(INVENTORY.format(hosts=hosts, name=hosts.name(HOST), address=hosts.address(HOST)))

    def run_playbook(name, *arguments, error="", **variables):
        result = play(inventory, *arguments, "-e", json.dumps(variables), playbook=f"playbooks/{name}.yml")
        assert result.code == (2 if error else 0), result.said
        assert error in " ".join(result.said.split()), result.said
        return result

    return run_playbook


def restart_engine(ssh, settings):
    ssh(f"echo '{json.dumps(settings)}' >/etc/docker/daemon.json")
    ssh("systemctl reset-failed docker && systemctl restart docker")


def test_broken_engine_fails_every_run_until_it_is_repaired(run, ssh):
    assert SMOKE_TEST in tasks(run("site").said)
    assert SMOKE_TEST not in tasks(run("upgrade").said)
    list_objects = "docker ps -aq; docker images -aq; docker network ls -q --filter driver=overlay"
    objects = ssh(list_objects)
    assert len(objects.split()) == 1, "only the ingress network"

    settings = json.loads(ssh("cat /etc/docker/daemon.json"))
    restart_engine(ssh, {**settings, "runtimes": {"bad": {"path": "/bin/false"}}, "default-runtime": "bad"})
    assert SMOKE_TEST not in tasks(run("site", "--check").said)
    run("site", error="cannot run a container on an overlay network with Docker Engine 28")
    # This label marks a host whose upgrade is not finished.
    ssh("docker node update --label-add swarm-agent.before-maintenance=active $(hostname)")
    run("upgrade", error="the host stays drained")
    assert ssh("docker node ls --format '{{.Availability}}'") == "Drain"
    # While the engine is broken, the agent repeatedly creates and removes its probe.
    wait_for("no leftovers of the smoke test", lambda: ssh(list_objects) == objects, timeout=30)

    restart_engine(ssh, settings)
    assert SMOKE_TEST in tasks(run("upgrade").said)
    assert ssh("docker node ls --format '{{.Availability}}'") == "Active"


def test_engine_settings_apply_without_stopping_containers(run, ssh):
    ssh(START_BYSTANDER)
    inspect = "docker inspect --format '{{.State.Pid}}' bystander"
    list_pools = "docker info --format '{{json .DefaultAddressPools}}'"
    before = ssh(inspect), ssh(list_pools)
    run("site")
    assert (ssh(inspect), ssh(list_pools)) == before
    assert "swarm_" in ssh("curl --silent --fail http://127.0.0.1:9323/metrics")

    metrics = {"metrics-addr": "0.0.0.0:9323"}
    run("site", swarm_engine_settings=metrics)
    assert "engine_daemon_" in ssh("curl --silent --fail http://127.0.0.1:9323/metrics")
    assert ssh("curl --silent --fail http://127.0.0.1:9324/healthz")
    assert run("site", swarm_engine_settings=metrics).changed == set()

    store = {"features": {"containerd-snapshotter": True}}
    assert run("site", swarm_engine_settings=store, error="would lose track").changed == set()
    assert (ssh(inspect), ssh(list_pools)) == before

    ssh("docker rm --force bystander")
    run("reset")
    assert ssh(list_pools) == before[1]


def test_other_writer_of_daemon_json_is_noticed(run, ssh):
    def is_reported():
        return "LIVE_RESTORE_OFF" in ssh("swarmctl doctor || true")

    settings = json.loads(ssh("cat /etc/docker/daemon.json"))
    run("site")
    restart_engine(ssh, settings)
    wait_for("the finding", is_reported, timeout=90)
    output = run("site").said
    assert "geerlingguy.docker: debug: false; live-restore: true" in " ".join(output.split()), output
    wait_for("the end of the finding", lambda: not is_reported(), timeout=90)
    assert "geerlingguy" not in run("site").said


def test_unfit_host_is_refused_unchanged(run, ssh):
    ssh("systemd-run --quiet --socket-property=ListenStream=127.0.0.1:9323 /bin/true")
    assert run("site", error="the metrics address 127.0.0.1:9323 is used by process").changed == set()
    assert "live-restore" not in ssh("cat /etc/docker/daemon.json")
