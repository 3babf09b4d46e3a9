"""Runs the projects in ``projects`` under ``docker compose`` or as stacks, behind one interface."""

import os
import shlex
import sys
from pathlib import Path

from devtools.hosts import registry, releases
from devtools.hosts.hosts import REGISTRY_NAME, ROOT
from devtools.hosts.shell import run

PROJECTS = Path(__file__).with_name("projects")
REGISTRY = f"{REGISTRY_NAME}:{registry.OPEN_PORT}"


class Runner:
    numbers = ()

    def __init__(self, hosts):
        self.hosts = hosts

    def docker(self, number, *words):
        """Return the output of a command on a host's engine, or "" if it fails."""
        return self.hosts.engine.docker("exec", self.hosts.name(number), "docker", *words, check=False)

    def find(self, project, service=""):
        """Return the host and id of each running container."""
        selector = f"--filter=name=^{project}[-_]{service}"
        return [(n, one) for n in self.numbers for one in self.docker(n, "ps", "-q", selector).split()]

    def execute(self, project, service, script):
        found = self.find(project, service)
        return "".join(self.docker(number, "exec", one, "sh", "-c", script) for number, one in found)

    def crash(self, project, service):
        """Kill the main process behind the engine's back."""
        ((number, container),) = self.find(project, service)
        pid = self.docker(number, "inspect", "--format={{.State.Pid}}", container)
        assert int(pid) > 1
        self.hosts.ssh(number, f"kill -9 {pid}")

    def request(self, project, port, path, *options):
        url, address = self.locate(project, port)
        words = ["curl", "-fsk", "--noproxy", "*", "-m", "120", "--connect-to", f"::{address}:", *options]
        return run([*words, url + path], check=False).stdout


class Compose(Runner):
    numbers = (4,)

    def install(self):
        name = self.hosts.name(self.numbers[0])
        self.hosts.engine.docker("cp", str(releases.fetch_compose()), f"{name}:/usr/local/bin/")
        self.hosts.engine.docker("cp", str(PROJECTS), f"{name}:/srv/")
        certificates = f"/etc/docker/certs.d/{REGISTRY}"
        self.hosts.ssh(self.numbers[0], f"mkdir -p {certificates}")
        self.hosts.engine.docker("cp", str(self.hosts.ca), f"{name}:{certificates}/ca.crt")

    def deploy(self, project, **variables):
        """Return None, because Compose does not judge a release."""
        settings = shlex.join(
            f"{name}={value}" for name, value in {"REGISTRY": REGISTRY, **variables}.items()
        )
        command = f"cd /srv/projects/{project} && env {settings} docker-compose up --detach"
        self.hosts.ssh(self.numbers[0], command, timeout=600)

    def locate(self, project, port):
        return f"http://{project}.internal:{port}", self.hosts.address(self.numbers[0])


class Stacks(Runner):
    numbers = (1, 2, 3)

    def swarmctl(self, *words, **variables):
        path = f"{self.hosts.directory}/bin:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "PYTHONPATH": str(ROOT), "REGISTRY": REGISTRY, **variables}
        command = [sys.executable, "-m", "swarm_agent.cli", "-H", f"ssh://{self.hosts.name(1)}", *words]
        done = run(command, env=environment, check=False, timeout=900)
        print("swarmctl", *words, variables, f"exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done

    def deploy(self, project, **variables):
        """Return whether the deployment succeeded."""
        file = str(PROJECTS / project / "compose.yaml")
        return self.swarmctl("stack", "deploy", "-c", file, project, **variables).returncode == 0

    def locate(self, project, _port):
        return f"https://{project}.internal", self.hosts.address(1)
