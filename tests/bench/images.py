"""``./run bench images``: deploying a 500 MB image, beside push and pull through Debian's docker-registry."""

import argparse
import contextlib
import json
import os
import platform
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from functools import partial
from pathlib import Path

from devtools.hosts.packages import build_once, unpack_debian
from swarm_agent.version import compute_version
from tests.bench.machine import describe_engine
from tests.bench.sections import write_section
from tests.cluster.builds.workstation import Workstation, restart_engine
from tests.cluster.network.lab import ROOT, run, running, side_by_side, until
from tests.cluster.swarm_lab import CLIENT, swarm_lab
from tests.cluster.swarms import wait_until_ready

BEGIN = "<!-- from here on: written by ./run bench images -->"
BEGIN_FIRST = "<!-- from here on: written by ./run bench images --only first -->"
REGISTRY = f"{CLIENT}:5000"
MANAGERS = (1, 2, 3)
STORES = {"containerd": 4, "classic": 5}  # the hosts that build
LAYERS, LAYER_BYTES = 5, 100_000_000
TARGETS = {"first": 1.0, "after a one-line change": 0.9, "unchanged": 1.0}
SUBJECTS = ("upload", "registry")
CHANGES = 3  # after each first deployment
SERVICE = {"stop_grace_period": "0s", "deploy": {"mode": "global", "update_config": {"parallelism": 0}}}
HEAD = "| image store of the builder | deployment | upload, s | registry, s | ratio |\n|---|---|---|---|---|"
METHOD = """\
## Images

`./run bench images --runs {runs}`, on {machine}.
Engine 28 builds, and three managers with {engine} run one task each.
The image has 500 MB of programs and
libraries in five layers, which are built beforehand.

*Upload* is `swarmctl stack deploy` with `build:`, over the local socket. *Registry* is `docker build`,
`docker push` to Debian's `docker-registry` over HTTP, and the same deployment with `image:`. They alternate,
and each is timed until all hosts run the image. Figures are medians and ranges of {later} later deployments.

{table}

Later uploads read only the new layer. The classic store compresses the
other layers once for that; here, the push to the registry has already done so.
"""
METHOD_FIRST = """\
### A first deployment

`./run bench images --only first --runs {runs}`, on {machine}.

{table}

The image, the hosts and both ways are those of [Images](#images), but neither the swarm nor the registry has
any layer. Managers store and send layers uncompressed, so a registry gains on a slow network between nodes.
"""


def write_layers(folder):
    """Fill the layers with this machine's programs and libraries, which compress as real images do."""
    files = (
        path
        for top in ("/usr/bin", "/usr/sbin", "/usr/lib", "/usr/share")
        for path in sorted(Path(top).rglob("*"))
        if path.is_file() and not path.is_symlink() and path.stat().st_size > 20_000
    )
    for layer in range(LAYERS):
        (folder / str(layer)).mkdir(parents=True)
        remaining = LAYER_BYTES
        while remaining:
            data = next(files).read_bytes()[:remaining]
            remaining -= (folder / str(layer) / str(remaining)).write_bytes(data)


@contextlib.contextmanager
def start_registry(lab, folder):
    root = build_once("programs/docker-registry", partial(unpack_debian, "bookworm", ["docker-registry"]))
    config = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "http": {"addr": REGISTRY},
    }
    (folder / "registry.yml").write_text(json.dumps(config))
    command = [*lab.client.enter, root / "usr/bin/docker-registry", "serve", folder / "registry.yml"]
    with (folder / "registry.log").open("w") as log, running(command, stderr=log):
        ask = ("curl", "-s", "--noproxy", "*", f"http://{REGISTRY}/v2/")
        until(lambda: lab.client.run(*ask, check=False), "the registry")
        yield


class Deployments:
    """Both subjects deploy one project from one machine, each as a stack of its own."""

    def __init__(self, lab, workstation, folder):
        self.lab, self.workstation, self.folder = lab, workstation, folder
        self.name = f"{REGISTRY}/bench"
        for subject, source in zip(SUBJECTS, ({"build": "app"}, {"image": self.name}), strict=True):
            (folder / f"{subject}.yaml").write_text(json.dumps({"services": {"app": SERVICE | source}}))

    def prepare(self):
        """Build new layers, which neither the swarm nor the registry has."""
        base, app = self.folder / "base", self.folder / "app"
        for layer in range(LAYERS):
            (base / str(layer) / "mark").write_text(str(time.time_ns()))
        copies = "".join(f"COPY {layer} /{layer}\n" for layer in range(LAYERS))
        (base / "Dockerfile").write_text(f"FROM scratch\n{copies}")
        self.workstation.run("docker", "build", "-t", "base", base)
        app.mkdir(exist_ok=True)
        run("cp", "/bin/busybox", str(app))
        command = 'CMD ["/busybox", "sleep", "9999"]'
        (app / "Dockerfile").write_text(f"FROM base\nCOPY busybox /\nCOPY line /\n{command}\n")
        self.change()
        self.workstation.run("docker", "build", "-t", self.name, app)

    def change(self):
        (self.folder / "app/line").write_text(f"{time.time_ns()}\n")

    def deploy(self, subject):
        """Return the seconds until every host runs the image."""
        run("sync")
        began = time.monotonic()
        if subject == "registry":
            # Without attestations, as in swarmctl: they would restart an unchanged project.
            words = ("docker", "build", "-t", self.name, self.folder / "app")
            self.workstation.run(*words, BUILDX_NO_DEFAULT_ATTESTATIONS="1")
            self.workstation.run("docker", "push", self.name)
        words = ("stack", "deploy", "--detach", "-c", self.folder / f"{subject}.yaml", subject)
        self.workstation.swarmctl("--socket", self.lab[1].socket, *words)
        image = self.lab[1].get(f"/services/{subject}_app")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        assert "@sha256:" in image

        def is_running():
            time.sleep(0.05)
            tasks = self.lab.tasks(1, f"{subject}_app")
            return [task["Spec"]["ContainerSpec"]["Image"] for task in tasks] == [image] * len(MANAGERS)

        until(is_running, f"the tasks of {subject}", 600)
        took = time.monotonic() - began
        self._wait_for_copies()
        return took

    def _wait_for_copies(self):
        """The third manager's copy must not slow the next measurement."""
        listed = partial(self.lab[1].get, "/swarm-agent/images")
        until(lambda: all(len(image["Holders"]) == len(MANAGERS) for image in listed()), "all copies", 300)

    def clear_nodes(self):
        for stack in self.lab[1].get("/swarm-agent/stacks"):
            self.lab[1].ctl("stack", "rm", stack["Name"])
        for number in MANAGERS:
            self.lab.no_containers(number)
        side_by_side(lambda number: self.lab[number].docker("image", "prune", "-af"), MANAGERS)


def measure(deployments, number, changes):
    """Yield the case, subject and seconds of each deployment. The subjects take turns to go first."""
    order = SUBJECTS[:: -1 if number % 2 else 1]
    deployments.prepare()
    for subject in order:
        deployments.clear_nodes()
        yield "first", subject, deployments.deploy(subject)
    if changes:
        deployments.deploy(order[0])  # its stack was removed
    for _ in range(changes):
        order = order[::-1]
        for subject in order:
            deployments.change()
            yield "after a one-line change", subject, deployments.deploy(subject)
            yield "unchanged", subject, deployments.deploy(subject)


def collect(folder, runs, changes):
    seconds = defaultdict(list)
    write_layers(folder / "base")
    engines = dict.fromkeys(STORES.values(), "28")
    with (
        swarm_lab(folder, (*MANAGERS, *engines), measured=True, engines=engines) as lab,
        start_registry(lab, folder),
    ):

        def configure(host):
            if host.number in engines:
                host.kill_agent()
            is_containerd = host.number == STORES["containerd"]
            restart_engine(host, containerd_store=is_containerd, **{"insecure-registries": [REGISTRY]})

        side_by_side(configure, lab.hosts.values())
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address, "--dispatcher-heartbeat=20s")
        token = lab[1].swarm("swarm", "join-token", "-q", "manager").strip()
        for number in MANAGERS[1:]:
            lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        wait_until_ready(lab)
        for store, number in STORES.items():
            deployments = Deployments(lab, Workstation(lab[number]), folder)
            for turn in range(runs):
                for case, subject, took in measure(deployments, number + turn, changes):
                    print(f"{store} store, {case}, {subject}: {took:.2f} s", flush=True)
                    seconds[store, case, subject].append(took)
    return seconds


def describe(values):
    spread = f" ({min(values):.1f} to {max(values):.1f})" if len(values) > 1 else ""
    return f"{statistics.median(values):.1f}{spread}"


def format_table(seconds, cases):
    """Return the table of these cases, and the targets that they miss."""
    rows, misses = [HEAD], []
    for store in STORES:
        for case in cases:
            ours, theirs = (seconds[store, case, subject] for subject in SUBJECTS)
            ratio = statistics.median(ours) / statistics.median(theirs)
            rows.append(f"| {store} | {case} | {describe(ours)} | {describe(theirs)} | {ratio:.2f} |")
            if ratio > TARGETS[case]:
                misses.append(f"{store} store, {case}: {ratio:.2f} exceeds the target of {TARGETS[case]}")
    return "\n".join(rows), misses


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench images", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=3, help="first deployments for each store (default 3)")
    parser.add_argument("--only", choices=["first"], help="skip the later deployments")
    arguments = parser.parse_args(argv)
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    if os.geteuid():
        sys.exit("./run bench images needs root: it makes hosts and engines")
    runs, changes = arguments.runs, 0 if arguments.only else CHANGES
    with tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder:
        seconds = collect(Path(folder), runs, changes)
    machine = (
        f"{os.cpu_count()} cores at a load average of {os.getloadavg()[1]:.0f}:\n"
        f"Linux {platform.release()}, swarm-agent {compute_version()}"
    )
    facts = {"machine": machine, "engine": describe_engine(), "runs": runs, "later": changes * runs}
    first, *later = TARGETS
    sections, misses = [(BEGIN, METHOD, later)] if changes else [], []
    for begin, method, cases in (*sections, (BEGIN_FIRST, METHOD_FIRST, [first])):
        table, missed = format_table(seconds, cases)
        misses += missed
        text = method.format(table=table, **facts)
        print(text)
        write_section(ROOT / "docs" / "benchmarks.md", begin, text)
    if misses:
        sys.exit("\n".join(misses))
