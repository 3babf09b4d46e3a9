"""The playbooks bring uploaded images back on a new host."""

import json
import shlex

import pytest

from devtools.hosts import images, registry
from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play
from tests.cluster import backup_programs
from tests.cluster.test_disaster_recovery import open_hosts

pytestmark = [pytest.mark.host, pytest.mark.engine, pytest.mark.part("cluster-services")]

SOURCE = f"{REGISTRY_NAME}:{registry.OPEN_PORT}/echo"
UPLOADED = "swarm.internal/shop/web:1"


@pytest.fixture
def hosts():
    with open_hosts(images.build()) as found:
        yield found


def run(hosts, number, playbook, **variables):
    variables |= {"swarm_agent_smoke_test": False}
    inventory = hosts.write_inventory([number], [])
    done = play(inventory, "-e", json.dumps(variables), playbook=f"playbooks/{playbook}.yml")
    assert done.code == 0, done.said[-5000:]
    return {task for task, _ in done.changed}


def deploy(hosts):
    hosts.ssh(1, f"docker pull {SOURCE} && docker tag {SOURCE} {UPLOADED} && swarmctl image push {UPLOADED}")
    Swarm(hosts).docker(1, "service", "create", "-d", "--name=uploaded", UPLOADED)


def test_images_return_on_a_new_host(hosts, tmp_path):
    swarm = Swarm(hosts)
    hosts.up([1])
    run(hosts, 1, "site")
    deploy(hosts)
    files = {"cluster_backup": str(tmp_path / "swarm.backup"), "cluster_backup_key": str(tmp_path / "key")}
    assert "Fetch the uploaded images" in run(hosts, 1, "backup", **files)
    hosts.remove(1)

    hosts.up([2])
    assert "Restore the uploaded images" in run(hosts, 2, "restore", cluster_force=True, **files)
    assert hosts.name(2) in swarm.running(2, "uploaded")
    assert "IMAGE_" not in hosts.ssh(2, "swarmctl doctor || test $? = 3")


@pytest.mark.part("cluster-volumes")
def test_images_return_from_the_target_after_the_state(hosts, tmp_path):
    login = f"RESTIC_REST_USERNAME={backup_programs.USER}\nRESTIC_REST_PASSWORD={backup_programs.PASSWORD}"
    secrets = {"restic": "for-volumes", "login": login, "state": "only-for-managers"}
    with backup_programs.serve_repositories(tmp_path / "served", str(hosts.subnet[1])) as repository:
        target = {"repository": repository, "secret": "restic", "env_secret": "login", "schedule": "@yearly"}
        variables = {
            "swarm_agent_volumes": True,
            "swarm_backup_targets": {"offsite": target | {"state_secret": "state"}},
        }
        hosts.up([1])
        run(hosts, 1, "site", **variables)
        deploy(hosts)
        for name, text in secrets.items():
            (tmp_path / name).write_text(text)
            hosts.ssh(1, f"printf %s {shlex.quote(text)} | docker secret create {name} -")
        log = "journalctl -u swarm-agent"
        wait_for("the backup", lambda: "state was backed up" in hosts.ssh(1, log), timeout=120, every=2)
        hosts.remove(1)

        hosts.up([2])
        variables |= {
            "cluster_backup_target": "offsite",
            "cluster_backup_password_file": str(tmp_path / "state"),
            "cluster_backup_env_file": str(tmp_path / "login"),
            "cluster_force": True,
        }
        run(hosts, 2, "restore", cluster_images=False, **variables)  # like a run that ended before them
        assert "IMAGE_UNAVAILABLE" in hosts.ssh(2, "swarmctl doctor || true")
        assert "Restore the uploaded images from the target" in run(hosts, 2, "restore", **variables)
        assert hosts.name(2) in Swarm(hosts).running(2, "uploaded")
