"""A project's directory and a simulated swarm, for tests of what swarmctl and the modules do to both."""

import contextlib
import io
import json
import locale
import os
import re
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

from swarm_agent import cli
from tests.lib.ansible_modules import run_module
from tests.lib.deployments.clients import Swarmctl
from tests.lib.deployments.stories import Story
from tests.lib.deployments.swarm import Swarm
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import SimVolumes

PROGRAMS = {
    "web:1": Program(stop_s=3.0),
    "web:2": Program(stop_s=3.0),
    "seed:1": Program(runs_s=1.0),
    "crash:1": Program(runs_s=0.5, exit_code=3),
}


class Output(NamedTuple):
    code: int
    out: str
    err: str


class Terminal(io.StringIO):
    def isatty(self):
        return True


class Storage(SimVolumes):
    def _tick(self):
        """Nothing writes, and nothing is checked for loss."""


class Project(Swarmctl):
    """The stack is called shop."""

    def __init__(self, swarm, folder):
        super().__init__(swarm, folder)
        self.cluster, self.sleep, self.call = swarm.cluster, swarm.sleep, swarm.call
        self.starts = []  # the services of all containers that were started
        self.storage = Storage(self.cluster)

    def start(self, workers, managers=1, equip=lambda host: None):
        """``equip``: changes each host before its agent starts."""
        add_storage = self.cluster.prepare_host

        def prepare(host):
            add_storage(host)
            host.engine.registry = dict(PROGRAMS)
            host.engine.on_start = lambda container: self.starts.append(container.name.partition(".")[0])
            equip(host)

        self.cluster.prepare_host = prepare
        self.swarm.sim.run(self.cluster.start(managers, workers))
        self.sleep(2)

    def act(self, function, *arguments):
        """Call a function that needs the simulation's event loop."""

        async def call():
            function(*arguments)

        self.swarm.sim.run(call())

    def write(self, services, **more):
        (self.folder / "compose.yaml").write_text(json.dumps({"name": "shop", "services": services, **more}))

    def up(self, services, **more):
        self.write(services, **more)
        return self.succeed("deploy --resolve-image never")

    def run(self, line, answer=None):
        """``answer``: run on a terminal, and type this."""
        out, err, code = io.StringIO(), io.StringIO() if answer is None else Terminal(), 0
        typed = io.StringIO() if answer is None else Terminal(answer)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err), mock.patch("sys.stdin", typed):
            try:
                cli.main(["--socket", self.socket, *line.split()])
            except SystemExit as end:
                code = end.code
        return Output(code, out.getvalue(), err.getvalue())

    def show(self, line):
        """Return the lines that a command leaves on a terminal of 80 columns, whatever its exit code."""
        screen = Terminal()
        with (
            mock.patch.dict(os.environ, COLUMNS="80", TERM="xterm"),
            contextlib.redirect_stdout(screen),
            contextlib.redirect_stderr(screen),
            contextlib.suppress(SystemExit),
        ):
            cli.main(["--socket", self.socket, *line.split()])
        return re.sub(r"\x1b\[\d*m", "", screen.getvalue()).splitlines()

    def succeed(self, line, answer=None):
        output = self.run(line, answer)
        assert output.code == 0, output
        return output

    def apply(self, module, /, **options):
        with contextlib.redirect_stdout(io.StringIO()) as out:
            capture = SimpleNamespace(readouterr=lambda: SimpleNamespace(out=out.getvalue()))
            return run_module(capture, self.socket, module, **options)

    def list_containers(self, service=""):
        """Return the names of the running containers, as the engines have them."""
        found = (one.name for host in self.cluster.hosts.values() for one in host.engine.running())
        return sorted(name for name in found if name.startswith(f"shop_{service}"))

    def list_states(self):
        services = json.loads(self.succeed("ps --json").out)
        return {one["Name"][5:]: "{State} {Done}/{Total}".format(**one["Status"]) for one in services}

    def list_findings(self):
        found = json.loads(self.run("doctor --json").out)["Findings"]
        return sorted(one["Code"] for one in found if one.get("Service", "").startswith("shop_"))

    def list_volumes(self):
        return sorted(name for host in self.cluster.hosts.values() for name in host.engine.volumes)


@contextlib.contextmanager
def open_project(folder, workers=0, level=None, **more):
    with simulation(1) as sim, contextlib.ExitStack() as cleanup:
        cleanup.callback(locale.setlocale, locale.LC_ALL, locale.setlocale(locale.LC_ALL))  # modules set it
        sim.cluster.feature_level = level
        project = Project(Swarm(sim, Story(())), folder)
        with project.connect():
            project.start(workers, **more)
            yield project
