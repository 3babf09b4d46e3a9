"""The README's blocks, and then those of docs/quick-start.md, in order and without a retry."""

import json
import re

import pytest

from devtools.hosts.readme import REGISTRY, push_nginx
from tests.getting_started.world import create_world
from tests.lib.manual import list_steps

FILES = {"ini": "hosts.ini", "yaml": "site.yml"}


def provide_nginx(world):
    """Serve both tags from the lab's registry, and point the page's URL at the first host."""
    push_nginx(world.hosts, "1.28", "1.29")
    world.replacements["docker.io/library"] = REGISTRY
    world.replacements["http://server-1.example.com"] = f"http://{world.hosts.address(1)}"


def enter_empty_directory(world):
    """Only the variables for the lab's registry and SSH keys are added."""
    home = world.terminal.home
    variables = json.loads((home / "lab.json").read_text())
    world.terminal.run("mkdir -p swarm/group_vars; cd swarm")
    needed = {name: variables[name] for name in ("swarm_engine_registries", "ansible_ssh_common_args")}
    (home / "swarm/group_vars/all.json").write_text(json.dumps(needed))


def list_replicas(world):
    """Return the host and the image's tag of each running task."""
    command = ["docker", "--host=unix:///run/swarm-agent/docker.sock", "service", "ps", "web"]
    command += ["--filter=desired-state=running", "--format={{.Node}} {{.Image}} {{.CurrentState}}"]
    return sorted(re.findall(r"server-(\d) \S+nginx:(\S+) Running", world.inspect(1, command)))


@pytest.mark.part("getting-started")
def test_readme_and_quick_start_work_when_copied(tmp_path):
    _demo_and_test, *readme = list_steps("README.md")
    remaining = list_steps("docs/quick-start.md")

    def copy(step):
        if step.language == "sh":
            return world.run(step.text)
        return world.run(f"cat >{FILES[step.language]} <<END\n{step.text}END")

    def follow(heading):
        output = ""
        while remaining and remaining[0].heading == heading:
            output += copy(remaining.pop(0))
        return output

    with create_world(tmp_path) as world:
        provide_nginx(world)
        enter_empty_directory(world)
        (warning,) = " ".join("".join(map(copy, readme)).split()).split("WARNING]")[1:]
        assert "ufw allow 8080/tcp" in warning
        assert list_replicas(world) == [("1", "1.28"), ("2", "1.28"), ("3", "1.28")]
        assert "nginx on " in follow("Reach the service")

        follow("Update the service")
        assert [tag for _, tag in list_replicas(world)] == ["1.29"] * 3

        output = follow("Lose a host")
        assert re.search(r"server-3 +Down", output)
        assert "nginx on " in output
        assert [host in ("1", "2") for host, _ in list_replicas(world)] == [True] * 3

        output = follow("Replace the host")
        nodes = re.findall(r"server-(\d) +(\w+) +Active", output)
        assert nodes == [("1", "Ready"), ("2", "Ready"), ("4", "Ready")]
        assert list_replicas(world) == [("1", "1.29"), ("2", "1.29"), ("4", "1.29")]
    assert not remaining
