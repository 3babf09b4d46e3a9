"""Identities on real hosts: site.yml, sshd, the TLS port, and a revocation on another manager."""

import ipaddress
import json
import os
import subprocess

import pytest

from devtools.hosts import engine
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play

pytestmark = pytest.mark.part("cluster-api")

MANAGERS = (1, 2)


@pytest.fixture
def hosts():
    subnet = ipaddress.IPv4Network(TEST_SUBNET)
    found = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    found.down()
    try:
        found.up(MANAGERS)
        yield found
    finally:
        found.down()


def run_site(hosts, directory, variables):
    (directory / "variables.yml").write_text(variables)
    done = play(hosts.write_inventory(MANAGERS, ()), "-e", f"@{directory}/variables.yml")
    (hosts.directory / "site.log").write_text(done.said)
    assert done.code == 0, done.said[-4000:]
    return done


def test_viewer_follows_logs_until_it_is_revoked(hosts, tmp_path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    (tmp_path / "ssh").write_text(
        f"#!/bin/sh\nexec /usr/bin/ssh -F /dev/null -i {tmp_path}/key -o IdentitiesOnly=yes -o BatchMode=yes "
        '-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR "$@"\n'
    )
    (tmp_path / "ssh").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "DOCKER_CONFIG": str(tmp_path / "docker")}

    def run(command):
        done = subprocess.run(
            ["sh", "-c", command],
            env=environment,
            input="",
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    variables = f"""
        swarm_agent_api_addr: 0.0.0.0:2376
        swarm_identities:
          support:
            role: viewer
            stacks: [shop]
            expires: 2090-06-30
            ssh_keys: [{json.dumps((tmp_path / "key.pub").read_text())}]
    """
    run_site(hosts, tmp_path, variables)
    for stack in ("shop", "other"):
        hosts.ssh(
            1,
            f"docker service create --detach --name {stack}_web --label com.docker.stack.namespace={stack} "
            f"--no-healthcheck --entrypoint sh {REGISTRY}/web:v1 -c 'while echo tick; do sleep 1; done'",
        )
    second = hosts.address(2)
    archive = hosts.ssh(2, "swarmctl identity issue support --output - | base64")
    assert run(f"printf %s '{archive}' | base64 -d | docker context import prod -")[0] == 0
    clients = ("docker --context prod", f"docker -H ssh://swarm@{second}")
    for client in clients:
        wait_for("the logs", lambda c=client: "tick" in run(f"{c} service logs shop_web")[1], timeout=90)
        assert run(f"{client} service ls --format '{{{{.Name}}}}'") == (0, "shop_web\n")
        assert "needs the role admin" in run(f"{client} ps")[1]
    assert "uid=" not in run(f"ssh swarm@{second} id")[1]
    assert run(f"ssh -W 127.0.0.1:9323 swarm@{second}")[0] != 0
    assert "identity support over SSH" in hosts.ssh(1, "swarmctl audit")

    words = " service logs --follow shop_web"
    streams = [
        subprocess.Popen((c + words).split(), env=environment, stdout=subprocess.PIPE) for c in clients
    ]
    try:
        assert all(b"tick" in stream.stdout.readline() for stream in streams)
        hosts.ssh(1, "swarmctl identity revoke support")
        for stream in streams:
            stream.communicate(timeout=30)
    finally:
        for stream in streams:
            stream.kill()

    again = run_site(hosts, tmp_path, variables)
    assert (again.changed, "stays revoked" in " ".join(again.said.split())) == (frozenset(), True)
    assert "was revoked on" in run(f"{clients[0]} service ls")[1]
    assert "Permission denied" in run(f"{clients[1]} service ls")[1]

    run_site(hosts, tmp_path, "swarm_agent_ssh_account: ''")
    assert not hosts.ssh(2, "getent passwd swarm; ls /etc/ssh/sshd_config.d | grep swarm-agent", check=False)
