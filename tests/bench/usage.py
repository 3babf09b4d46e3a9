"""``./run bench usage``: the CPU time and memory that resource usage reports cost a node and the leader."""

import argparse
import asyncio
import os
import sys
import tempfile
import time
import tracemalloc
from pathlib import Path
from types import SimpleNamespace

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.usage.usage_sampler import KernelUsageReader, UsageSampler
from swarm_agent.core.dispatcher.usage_history import UsageHistory
from swarm_agent.core.objects.samples import NodeSample, UsageSample
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import ContainerStatus, Task
from tests.bench.machine import describe_engine
from tests.bench.sections import write_section
from tests.cluster.network.lab import ROOT
from tests.cluster.swarm_lab import SHELL, swarm_lab

BEGIN = "<!-- from here on: written by ./run bench usage -->"
TASKS = 50
TARGET = 0.003  # of a core


async def measure_sampler(socket, seconds):
    """The agent's sampler at its real pace, alone in this process. Returns its share of a core."""
    engine, runners, reports = EngineClient(socket), [], []
    for listed in await engine.call("GET", "/containers/json"):
        state = (await engine.call("GET", f"/containers/{listed['Id']}/json"))["State"]
        task = Task(id=listed["Id"][:25], service_id="", service_name="", revision_id="")
        controller = SimpleNamespace(container=ContainerStatus(container_id=listed["Id"], pid=state["Pid"]))
        runners.append(SimpleNamespace(task=task, status=task.status, controller=controller))

    def report(sample):
        reports.append(
            (time.monotonic(), time.process_time(), len(sample.tasks), msgspec.msgpack.encode(sample))
        )

    sampling = asyncio.create_task(
        UsageSampler(KernelUsageReader(engine), runners.copy, report, time.time_ns).run()
    )
    await asyncio.sleep(seconds + 5)
    sampling.cancel()
    await engine.close()
    first, last = reports[0], reports[-1]
    assert last[2] == TASKS
    return (last[1] - first[1]) / (last[0] - first[0])


def measure_node(seconds):
    with tempfile.TemporaryDirectory() as folder, swarm_lab(Path(folder), (1,), measured=True) as lab:
        host = lab[1]
        host.swarm("swarm", "init", "--advertise-addr", host.address)
        options = (f"--replicas={TASKS}", "--publish=8080:80", "--stop-signal=KILL")
        host.swarm("service", "create", "-d", "--name=idle", *options, SHELL, "sleep", "9999")
        lab.running(1, "idle", TASKS, 300)
        command = (sys.executable, "-m", __name__, str(host.engine_socket), str(seconds))
        sampler = host.spawn(*command, log="sampler.log", env={**os.environ, "PYTHONPATH": str(ROOT)})
        sampler.wait()
        return float((host.folder / "sampler.log").read_text())


def measure_leader(nodes=1000):
    """Share of a core and megabytes for decoding and recording the reports of the nodes."""
    view = SimpleNamespace(nodes={}, tasks={}, services=dict.fromkeys(map(str, range(3000)), True))
    usage, reports = UsageSample(10**8, 10**8, 10**8, 10**4, 10**4), {}
    for node in range(nodes):
        ids = [f"{30 * node + number:025}" for number in range(30)]
        view.nodes[f"n{node}"] = SimpleNamespace(spec=NodeSpec())
        reports[f"n{node}"] = msgspec.msgpack.encode(NodeSample(usage, dict.fromkeys(ids, usage)))
        for id_ in ids:
            view.tasks[id_] = SimpleNamespace(id=id_, node_id=f"n{node}", service_id=str(int(id_) % 3000))
    history, decoder = UsageHistory(view, 0), msgspec.msgpack.Decoder(NodeSample)

    def record(now):
        for node_id, report in reports.items():
            history.record(node_id, decoder.decode(report), now)

    tracemalloc.start()
    record(0)  # allocates each ring buffer at its full size
    megabytes = tracemalloc.get_traced_memory()[0] / 1e6
    tracemalloc.stop()
    before = time.process_time()
    for now in range(60, 180, 10):
        record(now)
    return (time.process_time() - before) / 120, megabytes


def main(argv):
    parser = argparse.ArgumentParser(prog="./run bench usage", allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=6, help="samples to measure (default 6)")
    arguments = parser.parse_args(argv)
    if os.geteuid():
        sys.exit("./run bench usage needs root: it starts an engine")
    node = measure_node(10 * arguments.rounds)
    leader, megabytes = measure_leader()
    version = 2 if Path("/sys/fs/cgroup/cgroup.controllers").exists() else 1
    text = f"""## Resource usage reports

`./run bench usage`, on {os.cpu_count()} shared cores with cgroups v{version} and {describe_engine()}.
CPU is user and system time.
Neither row includes gRPC's transport of one message per node every ten seconds.

| work | share of a core | memory |
|---|---|---|
| a node samples {TASKS} real containers and encodes the report | {100 * node:.2f} % | |
| the leader stores generated reports: 1,000 nodes, 30,000 tasks | {100 * leader:.2f} % | {megabytes:.0f} MB |
"""
    print(text)
    write_section(ROOT / "docs" / "design" / "costs.md", BEGIN, text)
    if node >= TARGET:
        sys.exit(f"sampling exceeds its target of {TARGET:.1%} of a core")


if __name__ == "__main__":  # inside the test host, whose namespaces the sampler needs
    print(asyncio.run(measure_sampler(sys.argv[1], float(sys.argv[2]))))
