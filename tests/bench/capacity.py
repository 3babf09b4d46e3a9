"""``./run bench capacity``: three managers with many agents; writes its section of docs/benchmarks.md."""

import argparse
import contextlib
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import grpc

from tests.bench.api import Client
from tests.bench.machine import describe_machine
from tests.bench.sections import write_section
from tests.bench.subjects import cpu_seconds, pss_mb
from tests.cluster.network.daemon_side import engine_request
from tests.cluster.network.lab import ROOT, Space, until

BEGIN = "<!-- from here on: written by ./run bench capacity -->"
JOIN, CHANGE = "join, 20 at a time", "leader change, by kill -9"
REPLICAS = 30
PUBLISHED = 20  # one service in so many has a published port
# Managers limit connections by source address, so the agents must not share one.
SOURCES = """table ip sources { chain out { type nat hook postrouting priority 100;
tcp dport { 2377, 2378 } snat to numgen inc mod 250 map { %s }; }; }"""
METHOD = """\
## Capacity

`./run bench capacity`, on {machine}, grpcio {grpc}.
Medians of {runs} runs. Three manager daemons with fake engines serve {nodes:,} agents and {tasks:,} tasks, on
loopback. Each service has {replicas} replicas and its own overlay; one in {published} publishes a port. The
agents share one process. Each joins with a token and runs the real session over its own gRPC and TLS
connection, with default heartbeats and usage reports. They start no containers, and receive network views
without decoding their entries.

All processes share the cores. A leader change ends when every agent has its tasks from the new leader.
Times have their range, and the count of workers marked down is the
highest. CPU is in seconds.

| phase | time, s | workers marked down | sessions opened | CPU, leader | CPU, agents | leader's PSS, MB |
|---|---|---|---|---|---|---|
{phases}

In the API phase, one client calls the leader and one a follower, without pauses. The table has
the calls of all runs. With fewer than 100 calls, the p99 is the longest.

| call | calls | p50, ms | p99, ms |
|---|---|---|---|
{calls}
"""


class Swarm:
    """All processes share a network namespace that has only a loopback interface."""

    def __init__(self, stack, folder, nodes):
        self.stack, self.folder, self.nodes = stack, folder, nodes
        self.space = Space("capacity", mounts=True)
        stack.callback(self.space.close)
        self.space.run("nft", SOURCES % ", ".join(f"{n}: 10.94.1.{n + 1}" for n in range(250)))
        self.managers, self.phases = {}, {}
        for number in (1, 2, 3):
            self.space.run("ip", "addr", "add", f"10.94.0.{number}/16", "dev", "lo")
            self.start_manager(number)
        for number in self.managers:
            until(lambda n=number: engine_request(self.socket(n), "GET", "/nodes"), f"manager {number}", 60)
            address = f"10.94.0.{number}"
            body = {"ListenAddr": address, "AdvertiseAddr": address, "Availability": "drain"}
            if number == 1:
                self.call(1, "POST", "/swarm/init", body)
                tokens = self.call(1, "GET", "/swarm")["JoinTokens"]
            else:
                body |= {"RemoteAddrs": ["10.94.0.1"], "JoinToken": tokens["Manager"]}
                self.call(number, "POST", "/swarm/join", body)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.agents = self._spawn("agents", "10.94.0.1:2377", tokens["Worker"], str(nodes), **pipes)

    def _spawn(self, name, *arguments, **pipes):
        command = [*self.space.enter, sys.executable, "-m", "tests.bench.capacity_nodes", name, *arguments]
        with (self.folder / f"{name}.log").open("a") as log:
            env = {**os.environ, "PYTHONPATH": str(ROOT), "no_grpc_proxy": "10.94.0.0/16"}
            process = self.stack.enter_context(subprocess.Popen(command, stderr=log, env=env, **pipes))
        self.stack.callback(process.kill)
        return process

    def start_manager(self, number):
        base = self.folder / f"manager{number}"
        base.with_suffix(".toml").write_text(
            f'state_dir = "{base}"\nsocket = "{base}.sock"\nengine_socket = "{base}.none"\n'
            'metrics_addr = ""\nlog_format = "journal"\n'
        )
        self.managers[number] = self._spawn(base.name, "--config", f"{base}.toml")

    def socket(self, number):
        return str(self.folder / f"manager{number}.sock")

    def call(self, number, method, path, body=None):
        return json.loads(Client(self.socket(number)).ask(method, path, body) or "null")

    def list_managers(self):
        return self.call(min(self.managers), "GET", "/nodes" + encode_filter("role", "manager"))

    def find_leader(self):
        def find():
            statuses = [node["ManagerStatus"] for node in self.list_managers()]
            return [int(s["Addr"].split(":")[0][-1]) for s in statuses if s.get("Leader")]

        return until(find, "a leader", 60)[0]

    def query_agents(self):
        assert "Traceback" not in (self.folder / "agents.log").read_text(), "an agent has failed: use --keep"
        self.agents.stdin.write(b"\n")
        self.agents.stdin.flush()
        return json.loads(self.agents.stdout.readline())

    def wait_for_sessions(self):
        def synced():
            time.sleep(0.25)
            leaders = [int(addr.split(":")[0][-1]) for addr in self.query_agents()["synced"]]
            return sum(number in self.managers for number in leaders) == self.nodes

        until(synced, "a session of every agent", 180)

    def list_marked_down(self):
        """From the logs, because polling would miss a node that is ready again at once."""
        lines = (line for log in self.folder.glob("manager*.log") for line in log.read_text().splitlines())
        return [json.loads(line[line.index("{") :])["node"] for line in lines if "marking it down" in line]

    def _count(self):
        managers = {node["ID"] for node in self.list_managers()}
        counts = {number: cpu_seconds([process.pid]) for number, process in self.managers.items()}
        counts["down"] = sum(node not in managers for node in self.list_marked_down())
        counts["sessions"] = self.query_agents()["sessions"]
        return counts | {"agents": cpu_seconds([self.agents.pid])}

    @contextlib.contextmanager
    def measure(self, name):
        before, started = self._count(), time.monotonic()
        yield
        took = time.monotonic() - started
        used = {key: value - before[key] for key, value in self._count().items()}
        leader = self.find_leader()
        memory = pss_mb([self.managers[leader].pid])
        self.phases[name] = (took, used["down"], used["sessions"], used[leader], used["agents"], memory)
        print(format_phase(name, [self.phases[name]]), flush=True)


def format_phase(name, runs):
    times, down, *others = zip(*runs, strict=True)
    sessions, leader, agents, memory = map(statistics.median, others)
    return (
        f"| {name} | {statistics.median(times):.1f} ({min(times):.1f} to {max(times):.1f}) | {max(down)} "
        f"| {sessions:,.0f} | {leader:.1f} | {agents:.1f} | {memory:.0f} |"
    )


def format_call(name, took):
    p50, p99 = (sorted(took)[int(len(took) * share)] for share in (0.5, 0.99))
    return f"| {name} | {len(took)} | {p50:.0f} | {p99:.0f} |"


def encode_filter(key, value):
    return "?filters=" + quote(json.dumps({key: [value]}))


def build_service(name, network, replicas):
    template = {"ContainerSpec": {"Image": "app:1"}, "Networks": [{"Target": network}]}
    return {"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": replicas}}}


def deploy(swarm, services):
    leader = swarm.find_leader()

    def create(number):
        swarm.call(leader, "POST", "/networks/create", {"Name": f"n{number}", "Driver": "overlay"})
        spec = build_service(f"s{number}", f"n{number}", REPLICAS)
        if number % PUBLISHED == 0:
            spec["EndpointSpec"] = {"Ports": [{"TargetPort": 80}]}
        swarm.call(leader, "POST", "/services/create", spec)

    def running():
        time.sleep(2)
        listed = swarm.call(leader, "GET", "/services?status=true")
        return all(service["ServiceStatus"]["RunningTasks"] == REPLICAS for service in listed)

    with ThreadPoolExecutor(32) as pool:
        list(pool.map(create, range(services)))
    until(running, "all tasks to run", 300)


def call_api(swarm, number, seconds, latencies):
    client, deadline = Client(swarm.socket(number)), time.monotonic() + seconds

    def call(name, *request):
        started = time.monotonic()
        response = client.ask(*request)
        latencies[name].append(1000 * (time.monotonic() - started))
        return response

    def update(kind, name):
        row = json.loads(call(f"inspect a {kind}", "GET", f"/{kind}s/{name}"))
        spec = row["Spec"] | {"Labels": {"changed": str(time.time_ns())}}
        call(f"label a {kind}", "POST", f"/{kind}s/{name}/update?version={row['Version']['Index']}", spec)

    while time.monotonic() < deadline:
        for _ in range(5):
            call("create a service", "POST", "/services/create", build_service(f"new{number}", "n1", 3))
            update("service", f"s{number}")
            update("node", f"worker{number}")
            call("list a service's tasks", "GET", "/tasks" + encode_filter("service", "s1"))
            call("list a node's tasks", "GET", "/tasks" + encode_filter("node", "worker1"))
            call("list nodes", "GET", "/nodes")
            call("list services with status", "GET", "/services?status=true")
            call("remove a service", "DELETE", f"/services/new{number}")
        call("list all tasks", "GET", "/tasks")


def run_phases(swarm, services, seconds, latencies):
    with swarm.measure(JOIN):
        swarm.wait_for_sessions()
    with swarm.measure("create all services, until their tasks run"):
        deploy(swarm, services)
    with swarm.measure("idle"):
        time.sleep(5)
    leader = swarm.find_leader()
    with swarm.measure("API calls"), ThreadPoolExecutor() as pool:
        list(pool.map(lambda n: call_api(swarm, n, seconds, latencies), (leader, leader % 3 + 1)))
    killed = next(node["ID"] for node in swarm.list_managers() if node["ManagerStatus"].get("Leader"))
    with swarm.measure(CHANGE):
        swarm.managers.pop(swarm.find_leader()).kill()
        swarm.wait_for_sessions()
    with swarm.measure("after the leader change"):
        time.sleep(10)
        # This also shows that the count of nodes marked down works.
        until(lambda: time.sleep(0.5) or killed in swarm.list_marked_down(), "the old leader to be down", 180)


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench capacity", allow_abbrev=False)
    parser.add_argument("--nodes", type=int, default=1000, help="agents, and services (default 1000)")
    parser.add_argument("--seconds", type=float, default=15, help="of API calls (default 15)")
    parser.add_argument("--runs", type=int, default=3, help="each with a new swarm (default 3)")
    parser.add_argument("--keep", type=Path, help="a new directory in which logs and state are kept")
    arguments = parser.parse_args(argv)
    if not 4 <= arguments.nodes <= 1020 or arguments.runs < 1:
        parser.error("--nodes must be between 4 and 1020, and --runs at least 1")
    if os.geteuid():
        sys.exit("./run bench capacity needs root: it creates a network namespace")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    runs, latencies = [], defaultdict(list)
    for number in range(arguments.runs):
        with contextlib.ExitStack() as stack:
            folder = (arguments.keep or Path(stack.enter_context(tempfile.TemporaryDirectory()))) / str(
                number
            )
            folder.mkdir(parents=True)
            swarm = Swarm(stack, folder.resolve(), arguments.nodes)
            run_phases(swarm, arguments.nodes, arguments.seconds, latencies)
            runs.append(swarm.phases)
    text = METHOD.format(
        nodes=arguments.nodes,
        tasks=arguments.nodes * REPLICAS,
        replicas=REPLICAS,
        published=PUBLISHED,
        machine=describe_machine(engine=False),
        grpc=grpc.__version__,
        runs=len(runs),
        phases="\n".join(format_phase(name, [run[name] for run in runs]) for name in runs[0]),
        calls="\n".join(format_call(*item) for item in sorted(latencies.items())),
    )
    print(text)
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
