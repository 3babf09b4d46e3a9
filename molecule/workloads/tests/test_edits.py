"""Each edit of the inventory is one run of site.yml, which --check predicts and which costs no request.

The tests build on each other, and run only in order.
"""

import json
import re
from functools import partial

import pytest

from devtools.hosts.calls import calling
from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import play

REGISTRY = f"{REGISTRY_NAME}:{OPEN_PORT}"
PRIVATE = f"{REGISTRY_NAME}:5001"
MANAGERS, NEW = (1, 2, 3), 4
PORT, ADMIN_PORT, STACK_PORT = 8080, 8081, 8082
PASSWORDS = ("first-password", "second-password", "demo-password")
COMPOSE = f"""
services:
  api:
    image: {REGISTRY}/web:${{TAG}}
    ports: ["{STACK_PORT}:8080"]
    secrets: [password]
    deploy: {{replicas: 2}}
secrets:
  password: {{external: true}}
"""


class Repository:
    def __init__(self, swarm, inventory, folder):
        self.swarm, self.inventory, self.folder = swarm, inventory, folder
        self.web = {
            "name": "web",
            "image": f"{REGISTRY}/web:v1",
            "replicas": 3,
            "networks": ["back"],
            "secrets": [{"secret_name": "password"}],
            "publish": [{"published_port": port, "target_port": 8080} for port in (PORT, ADMIN_PORT)],
        }
        stack = {
            "name": "shop",
            "project_dir": "shop",
            "compose": ["compose.yaml"],
            "environment": {"TAG": "v1"},
        }
        anonymous = [{"type": "volume", "target": "/data"}]
        self.variables = {
            "password": PASSWORDS[0],
            "swarm_prune_workloads": True,
            "swarm_registry_logins": [{"registry": PRIVATE, "username": "demo", "password": PASSWORDS[2]}],
            "swarm_networks": [{"name": "back"}],
            "swarm_secrets": [{"name": "password", "data": "{{ password }}"}],
            "swarm_stacks": [stack],
            "swarm_services": [
                self.web,
                {"name": "private", "image": f"{PRIVATE}/private/echo:latest"},
                {"name": "cache", "image": f"{REGISTRY}/echo:latest", "mounts": anonymous},
            ],
        }
        (folder / "shop").mkdir()
        (folder / "shop/compose.yaml").write_text(COMPOSE)
        (folder / "site.yml").write_text("- import_playbook: swarm.cluster.site\n")

    def run(self, *words):
        (self.inventory / "group_vars").mkdir(exist_ok=True)
        (self.inventory / "group_vars/all.yml").write_text(json.dumps(self.variables))
        done = play(self.inventory, *words, playbook=str(self.folder / "site.yml"), timeout=1200)
        assert done.code == 0, done.said
        assert not any(password in done.said for password in PASSWORDS)
        return done

    def apply(self):
        """Return the changes of the workloads, and the output."""
        predicted = self.run("--check", "--diff")
        done = self.run("-vvv")
        changes = re.findall(r"(?m)^change: \[\S+\] (.*)$", done.said)
        assert re.findall(r"(?m)^would change: \[\S+\] (.*)$", predicted.said) == changes
        assert {host for _task, host in predicted.changed} == {host for _task, host in done.changed}
        again = self.run()
        assert not again.changed, again.said
        return [change.partition(": ")[0] for change in changes], " ".join(again.said.split())

    def apply_while_serving(self):
        with calling(self.swarm, MANAGERS, PORT) as web, calling(self.swarm, (1,), STACK_PORT) as stack:
            result = self.apply()
        outcome = web.lost, stack.lost, min(web.answered, stack.answered) > 0
        assert outcome == ([], [], True), self.read_diagnostics()
        return result

    def read_diagnostics(self):
        logs = (self.swarm.hosts.ssh(n, "journalctl -u 'swarm-agent*' --since -4min") for n in MANAGERS)
        return "\n".join((self.swarm.docker(1, "service", "ps", "web", "shop_api"), *logs))


@pytest.fixture(scope="module")
def repository(swarm, inventory, tmp_path_factory):
    yield Repository(swarm, inventory, tmp_path_factory.mktemp("repository"))
    (inventory / "group_vars/all.yml").unlink(missing_ok=True)


def read_passwords(swarm, name):
    command = (
        f"for id in $(docker ps -q -f name=^{name}); do docker exec $id cat /run/secrets/password; echo; done"
    )
    return [line for number in MANAGERS for line in swarm.hosts.ssh(number, command).split()]


def test_first_run_creates_everything(repository, swarm):
    changes, _output = repository.apply()
    assert changes[0] == f"create login {PRIVATE}"
    assert len(changes) == 7
    assert "@sha256:" in swarm.get(1, "/services/private")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    for number in MANAGERS:
        for port in (PORT, ADMIN_PORT, STACK_PORT):
            wait_for(f"port {port} of host {number}", partial(swarm.answer, number, port), timeout=30)


def test_release(repository, swarm):
    repository.web["image"] = f"{REGISTRY}/web:v2"
    repository.variables["swarm_stacks"][0]["environment"]["TAG"] = "v2"
    assert repository.apply_while_serving()[0] == ["update stack shop", "update service web"]
    assert all("v2" in swarm.answer(number, port) for number in MANAGERS for port in (PORT, STACK_PORT))


def test_rotated_password(repository, swarm):
    repository.variables["password"] = PASSWORDS[1]
    changes, _output = repository.apply_while_serving()
    assert changes == ["update secret password", "update stack shop", "update service web"]
    assert read_passwords(swarm, "web") + read_passwords(swarm, "shop_api") == [PASSWORDS[1]] * 5


def test_new_worker(repository, swarm):
    swarm.hosts.up([NEW])
    swarm.hosts.write_inventory(MANAGERS, [NEW])
    assert repository.apply_while_serving()[0] == []
    wait_for("a response of the new host", partial(swarm.answer, NEW, PORT), timeout=30)


def test_more_replicas(repository, swarm):
    repository.web["replicas"] = 6
    assert repository.apply_while_serving()[0] == ["update service web"]
    running = swarm.running(1, "web")
    assert (sum(map(len, running.values())), swarm.hosts.name(NEW) in running) == (6, True)


def test_removed_port(repository, swarm):
    repository.web["publish"].pop()
    assert repository.apply_while_serving()[0] == ["update service web"]
    assert [swarm.answer(number, ADMIN_PORT) for number in (*MANAGERS, NEW)] == [None] * 4


def test_removed_service(repository, swarm):
    repository.variables["swarm_services"] = [repository.web]
    assert repository.apply_while_serving()[0] == ["remove service cache", "remove service private"]
    assert sorted(swarm.docker(1, "service", "ls", "--format", "{{.Name}}").split()) == [
        "shop_api",
        "web",
    ]
