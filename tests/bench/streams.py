"""``./run bench streams``: ``port-forward`` beside ``ssh -L``, and ``cp`` and ``logs`` beside Docker's."""

import argparse
import contextlib
import filecmp
import os
import re
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from devtools.hosts import packages
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import IMAGE, SHELL, swarm_lab
from tests.lib import loopback_sshd
from tests.lib.slow_link import SlowLink

BEGIN = "<!-- from here on: written by ./run bench streams -->"
CONNECTIONS, MEGABYTES, LINES = 40, 200, 200_000
FORWARD_TARGET, CPU_TARGET = 3.0, 2.0
PORT = 7000
LINE = "GET /api/items/& HTTP/1.1 200 1234 in 5 ms from 10.0.0.7"
LOG = f"busybox seq {LINES} | busybox sed 's|.*|{LINE}|'; exec sleep 9999"


@contextlib.contextmanager
def start_swarm(folder):
    """Yield a lab whose tasks run on host 2, a worker."""
    with swarm_lab(folder, (1, 2), measured=True) as lab:
        manager = lab[1]
        manager.swarm("swarm", "init", "--advertise-addr", manager.address)
        token = manager.swarm("swarm", "join-token", "-q", "worker").strip()
        lab[2].swarm("swarm", "join", "--token", token, f"{manager.address}:2377")
        manager.swarm("node", "update", "--availability=drain", lab.node_id(1))
        manager.ctl("exec", "--allow")
        create = partial(
            manager.swarm, "service", "create", "-d", "--no-resolve-image", "--stop-grace-period=0s"
        )
        create("--name=files", SHELL, "sh", "-c", f"busybox --install -s /bin; {LOG}")
        create(
            "--name=greeter", f"--publish={PORT}:{PORT}", IMAGE + ":1", "/task", "serve", "hello", str(PORT)
        )
        for name in ("files", "greeter"):
            lab.running(1, name, 1, 120)
        yield lab


def read_cpu_by_process(lab):
    """Return the CPU seconds of each process on the hosts, with those of its ended children."""
    parents, seconds = {}, {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            pid, fields = int(path.parent.name), path.read_text().rpartition(")")[2].split()
            parents[pid], seconds[pid] = (
                int(fields[1]),
                sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK"),
            )
    container = lab[2].docker("inspect", "-f", "{{.State.Pid}}", *lab.containers("files")[2])
    ours = {one.pid for host in lab.hosts.values() for one in (host.agent, host.netd)}
    engine = {lab[2].engine.pid, parents[int(container)]}  # the container's parent is its shim
    while children := {pid for pid, parent in parents.items() if parent in engine} - engine:
        engine |= children
    return {pid: seconds[pid] for pid in ours}, {pid: seconds[pid] for pid in engine}


def measure_cpu(lab, command, output):
    """Return the CPU seconds of the client, of our daemons, and of the task's engine and container."""

    def read_client():
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before, client = read_cpu_by_process(lab), read_client()
    with output.open("wb") as file:
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        done = subprocess.run(
            command, stdout=file, stderr=subprocess.PIPE, env=environment, timeout=600, check=False
        )
    client = read_client() - client
    assert not done.returncode, done.stderr
    after = read_cpu_by_process(lab)
    return client, *(sum(new.values()) - sum(old.values()) for old, new in zip(before, after, strict=True))


def compare_cpu(lab, folder, runs):
    """Return the rounds of each work, as pairs of our CPU seconds and Docker's."""
    (container,) = lab.containers("files")[2]
    source, copy, output = folder / "source", folder / "copy", folder / "output"
    source.write_bytes(os.urandom(MEGABYTES * 10**6))
    until(lambda: f"/{LINES} " in lab[2].docker("logs", "--tail=1", container), "the last line", 120)
    clients = (
        ((sys.executable, "-m", "swarm_agent.cli", "--socket", lab[1].socket), "files"),
        (("docker", "-H", f"unix://{lab[2].engine_socket}"), container),
    )
    works = {
        f"`cp` of {MEGABYTES} MB to a task": (f"cp {source} {{}}:/file", lambda: True),
        f"`cp` of {MEGABYTES} MB from a task": (
            f"cp {{}}:/file {copy}",
            lambda: filecmp.cmp(source, copy, False),
        ),
        f"`logs` of {LINES:,} lines": ("logs {}", lambda: output.read_bytes().count(b"\n") == LINES),
    }
    rounds = {name: [] for name in works}
    for _ in range(runs):
        for name, (words, is_complete) in works.items():
            pair = []
            for client, subject in clients:
                copy.write_bytes(
                    bytes(MEGABYTES * 10**6)
                )  # a virtual machine pays for the first use of a page
                copy.unlink()
                pair.append(measure_cpu(lab, [*client, *words.format(subject).split()], output))
                assert is_complete(), name
            ours, (client, _, engine) = pair  # our daemons are no part of the baseline
            print(name, *(" + ".join(f"{part:.2f}" for part in one) for one in pair), sep="; ", flush=True)
            rounds[name].append((sum(ours), client + engine))
    return rounds


def time_slowest(port):
    """Open all connections at once, and return the seconds until the last has its response."""
    ready = threading.Barrier(CONNECTIONS)

    def connect(_):
        ready.wait()
        began = time.monotonic()
        sock = socket.create_connection(("127.0.0.1", port), 60)
        sock.sendall(b"request\n")
        with sock.makefile("rb") as reader:
            assert all(reader.readline().startswith(b"hello") for _ in ("greeting", "response"))
        return sock, time.monotonic() - began

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        results = list(pool.map(connect, range(CONNECTIONS)))
    for sock, _ in results:
        sock.close()
    return max(seconds for _, seconds in results)


def provide_sshd(lab, folder):
    """Make ``LoopbackSshd`` run an unpacked sshd on the manager, with a user and a folder of its own."""
    unpack = partial(packages.unpack_debian, "bookworm", ["openssh-server", "libwrap0"])
    root = packages.build_once("programs/sshd", unpack)
    (folder / "passwd").write_text(
        Path("/etc/passwd").read_text() + "sshd:x:977:65534::/run/sshd:/bin/false\n"
    )
    script = (
        f"mount --bind {folder}/passwd /etc/passwd && mkdir -p /run/sshd && "
        f'LD_LIBRARY_PATH=$(echo {root}/usr/lib/*-linux-gnu) exec {root}/usr/sbin/sshd "$@"'
    )
    enter = " ".join(lab[1].space.enter)
    loopback_sshd.write_script(folder / "sshd", f"exec {enter} unshare --mount sh -c '{script}' sh \"$@\"")
    loopback_sshd.SSHD = str(folder / "sshd")


def compare_forwarding(lab, folder, runs):
    """Return the rounds, as pairs of our seconds and those of ``ssh -L``, and the number of our logins."""
    provide_sshd(lab, folder)
    with contextlib.ExitStack() as stack:
        sshd = stack.enter_context(contextlib.closing(loopback_sshd.LoopbackSshd(folder, lab[1].socket)))
        link = stack.enter_context(contextlib.closing(SlowLink(sshd.address)))
        laptop = stack.enter_context(contextlib.closing(loopback_sshd.SshLaptop(folder, link)))
        with socket.create_server(("127.0.0.1", 0)) as free:
            plain = free.getsockname()[1]
        command = ["ssh", "-L", f"{plain}:{lab[2].address}:{PORT}", f"root@{loopback_sshd.HOST}", "echo; cat"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        ssh = stack.enter_context(subprocess.Popen(command, env=laptop.environment, **pipes))
        stack.callback(ssh.terminate)
        assert ssh.stdout.readline(), "ssh has ended"
        ours = laptop.start("port-forward", "greeter", f":{PORT}")
        stack.callback(ours.wait)
        stack.callback(ours.terminate)
        found = re.search(r":(\d+) ", ours.stdout.readline())
        assert found, ours.stderr.read()
        rounds = []
        for _ in range(runs):
            rounds.append((time_slowest(int(found[1])), time_slowest(plain)))
            print(f"port-forward; {rounds[-1][0]:.2f}; {rounds[-1][1]:.2f}", flush=True)
        return rounds, link.logins - 1


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench streams", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=5, help="rounds of each work (default 5)")
    runs = parser.parse_args(argv).runs
    if runs < 1:
        parser.error("--runs must be at least 1")
    if os.geteuid():
        sys.exit("./run bench streams needs root: it makes hosts and engines")
    with tempfile.TemporaryDirectory(prefix="swarm-bench-") as name, start_swarm(Path(name)) as lab:
        forwarded, logins = compare_forwarding(lab, Path(name), runs)
        copied = compare_cpu(lab, Path(name), runs)
    works = [(f"the slowest of {CONNECTIONS} simultaneous connections, s", forwarded, FORWARD_TARGET)]
    works += [(f"{name}, CPU s", rounds, CPU_TARGET) for name, rounds in copied.items()]
    rows, missed = [], [] if logins == 1 else ["one login"]
    for name, rounds, target in works:
        sides = list(zip(*rounds, strict=True))
        cells = [f"{statistics.median(one):.2f} ({min(one):.2f} to {max(one):.2f})" for one in sides]
        ratio = statistics.median(sides[0]) / statistics.median(sides[1])
        rows.append(f"| {name} | {' | '.join(cells)} | {ratio:.1f} |\n")
        missed += [name] if ratio > target else []
    text = f"""## Forwarded ports, copies and logs

`./run bench streams`, on {describe_machine()}, at a load average of {os.getloadavg()[1]:.0f}.
The task runs on a worker. Median of {runs} alternating rounds, with the range.

- **Connections** go through `swarmctl port-forward` and the manager's sshd, with a round trip of 80 ms,
  until a first request has its response. The baseline is `ssh -L` to a published port.
  Logins of `swarmctl`: {logins}.
- **CPU time** is that of the client, both agents, and the worker's engine and container. `swarmctl` runs on
  the manager. The baseline is `docker cp` or `docker logs` on the worker, so its data crosses no network.

| work | swarmctl | baseline | ratio |
|---|---|---|---|
{"".join(rows)}"""
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
    if missed:
        sys.exit(f"missed the target of: {'; '.join(missed)}")
