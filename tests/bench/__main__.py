"""``./run bench``: our swarm beside Docker's own, on the same kind of hosts in the same run; writes docs/benchmarks.md.

``./run bench raft`` is Raft alone, beside etcd's (``raft``), ``./run bench scheduler`` the scheduler alone (``scheduler``),
``./run bench loop`` the leader's whole loop with nodes that obey at once (``loop``), ``./run bench dispatcher`` what nodes are told of the
network (``dispatcher``), ``./run bench network`` packets beside the kernel's own ways (``network``), ``./run bench api`` calls in a swarm with many
services, beside Docker's (``api``), ``./run bench dashboard`` what open pages cost (``dashboard``), ``./run bench playbook`` the way from bare hosts to a served request (``playbook``).
``./run bench defaults`` compares what both swarms do with data, traffic, ports and logs (``defaults``).
``./run bench usage`` measures what resource usage reports cost (``usage``).
``./run bench volumes`` measures moves, replication, failover and the pause of a backup (``volumes``).
``./run bench silent`` measures for how long a silent host costs connections (``silent``).
``./run bench images`` compares uploaded images with a registry (``images``).
``./run bench https`` compares the reverse proxy with Traefik (``https``).
``./run bench streams`` compares ``port-forward`` with ``ssh -L``, and ``cp`` and ``logs`` with Docker's (``streams``).
``./run bench encryption`` measures what the encryption between nodes costs (``encryption``).
``./run bench scale`` compares thirty hosts, and one with 200 tasks (``scale``).
``./run bench distant`` measures the daily commands over a slow link, and ``site.yml`` (``distant``).
``./run bench task`` compares the cost of an Ansible task with that of community.docker (``task``).
``./run bench commands`` compares the CPU time of ``swarmctl`` with that of ``docker`` (``commands``).
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from devtools.hosts import releases
from tests.bench import (
    api,
    capacity,
    commands,
    dashboard,
    defaults,
    dispatcher,
    distant,
    encryption,
    https,
    images,
    loop,
    network,
    playbook,
    raft,
    scale,
    scheduler,
    silent,
    streams,
    task,
    usage,
    volumes,
)
from tests.bench.report import render
from tests.bench.sections import sections
from tests.bench.subjects import Docker, Ours, Subject, cpu_seconds, creates, floor, pss_mb, timed
from tests.cluster.cpu_groups import prioritize_agents
from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import IMAGE, Lab, swarm_lab

RAW = ROOT / ".cache" / "bench.json"
SHORT_HEARTBEAT_NS = 1_000_000_000  # Docker Swarm marks a node down after three periods
SETTLE_S = 10  # after a swarm has formed
FLOORS = {"floor_host": ["host"], "floor_bridge": ["bridge"], "floor_two_bridges": ["outer", "inner"]}


def say(text: str) -> None:
    print(text, flush=True)


def replicas_50(subject: Subject, network: str) -> float:
    via = subject.leader()
    more: dict[str, object] = {}
    if network == "overlay":
        subject.ok(via, "POST", "/networks/create", {"Name": "bench", "Driver": "overlay"})

        more["template"] = {"Networks": [{"Target": "bench"}]}
    else:
        container = {
            "Image": f"{IMAGE}:1",
            "Command": ["/task", "idle"],
            "StopGracePeriod": 1_000_000_000,
        }
        more["template"] = {"Networks": [{"Target": "host"}], "ContainerSpec": container}

    def run() -> None:
        subject.create(via, "fifty", 50, **more)
        subject.wait_running(via, "fifty", 50, 240)

    took = timed(run)
    subject.remove(via, "fifty")
    if network == "overlay":
        until(
            lambda: subject.api(via, "DELETE", "/networks/bench")[0] in (204, 404),
            "the network's removal",
            60,
        )
    return took


def failover(subject: Subject) -> float:
    """kill -9 of the leader until the next acknowledged write, asked of the others."""
    leader = subject.leader()
    others = [n for n in subject.lab.hosts if n != leader]
    subject.kill_control(leader)
    started = time.monotonic()

    def written() -> bool:
        for number in others:
            try:
                status, _ = subject.api(
                    number, "POST", "/networks/create", {"Name": f"f{time.time_ns()}", "Driver": "overlay"}
                )
            except OSError:
                continue
            if status == 201:
                return True
        return False

    until(written, "an acknowledged write", 90)
    took = time.monotonic() - started
    subject.revive_control(leader)
    wait_until_recovered(subject, others[0])
    return took


def wait_until_recovered(subject: Subject, via: int) -> None:
    """Wait for Raft too, so that the next measure does not include the return of a manager."""
    until(
        lambda: _all_nodes(
            subject,
            via,
            lambda n: (n["Status"]["State"], n["ManagerStatus"]["Reachability"]) == ("ready", "reachable"),
        ),
        "all managers to be ready and reachable",
        180,
    )


def _all_nodes(subject: Subject, via: int, fit: Callable[[Any], bool]) -> bool:
    """False, too, while there is no answer: Docker's managers refuse calls after their leader has changed."""
    status, nodes = subject.api(via, "GET", "/nodes")
    return status == 200 and all(fit(node) for node in nodes)


def worker_loss(subject: Subject) -> float:
    """A host falls silent (its link is cut) until its tasks run elsewhere."""
    via = subject.leader()
    until(
        lambda: _all_nodes(subject, via, lambda n: n["Status"]["State"] == "ready"),
        "all nodes to be ready",
        120,
    )
    lost = next(n for n in subject.lab.hosts if n != via)
    subject.create(via, "loss", 6)
    subject.wait_running(via, "loss", 6)
    node_id = subject.ok(lost, "GET", "/info")["Swarm"]["NodeID"]
    assert any(t["NodeID"] == node_id for t in subject.running(via, "loss")), "it has to lose some"
    subject.lab.cut(lost)
    started = time.monotonic()
    until(lambda: sum(t["NodeID"] != node_id for t in subject.running(via, "loss")) == 6, "replacements", 120)
    took = time.monotonic() - started
    subject.lab.mend(lost)
    wait_until_recovered(subject, via)
    subject.remove(via, "loss")
    return took


def lose_worker_after_starts(subject: Subject) -> float:
    """Like ``worker_loss``. Agents that were delayed by the starts would have longer timeouts."""
    replicas_50(subject, "overlay")
    return worker_loss(subject)


def lose_worker_with_short_heartbeat(subject: Subject) -> float:
    """Like ``worker_loss``, with a heartbeat period that gives Docker Swarm a timeout like ours."""
    default = set_heartbeat_period(subject, SHORT_HEARTBEAT_NS)
    took = worker_loss(subject)
    set_heartbeat_period(subject, default)
    return took


def set_heartbeat_period(subject: Subject, nanoseconds: int) -> int:
    """Change the period, wait until every node has received it, and return the previous one."""
    via = subject.leader()
    swarm = subject.ok(via, "GET", "/swarm")
    previous: int = swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"]
    swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] = nanoseconds
    subject.ok(via, "POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"])
    time.sleep(previous / 1e9 + 1)  # a node gets the new period with its next heartbeat
    return previous


def rolling_update(subject: Subject, order: str) -> float:
    via = subject.leader()
    config = {"Parallelism": 1, "Order": order, "Monitor": 1_000_000_000}
    subject.create(via, "roll", 10, UpdateConfig=config)
    subject.wait_running(via, "roll", 10)
    service = subject.ok(via, "GET", "/services/roll")
    spec = service["Spec"]
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = f"{IMAGE}:2"

    def run() -> None:
        subject.ok(via, "POST", f"/services/roll/update?version={service['Version']['Index']}", spec)
        until(
            lambda: (
                sum(t["Spec"]["ContainerSpec"]["Image"] == f"{IMAGE}:2" for t in subject.running(via, "roll"))
                == 10
            ),
            "ten updated tasks",
            180,
        )

    took = timed(run)
    subject.remove(via, "roll")
    return took


def footprint(subject: Subject, seconds: float = 20.0) -> dict[str, float]:
    leader = subject.leader()
    other = next(n for n in subject.lab.hosts if n != leader)
    out = {"leader_pss_mb": pss_mb(subject.pids(leader)), "follower_pss_mb": pss_mb(subject.pids(other))}
    before = cpu_seconds(subject.pids(leader))
    threading.Event().wait(seconds)  # measuring idleness takes time
    out["leader_idle_cpu_percent"] = (cpu_seconds(subject.pids(leader)) - before) / seconds * 100
    return out


def spread(work: Callable[[], float], runs: int) -> dict[str, float]:
    values = sorted(work() for _ in range(runs))
    return {"median": statistics.median(values), "min": values[0], "max": values[-1], "runs": runs}


def measure_floors(lab: Lab, runs: int) -> dict[str, object]:
    out: dict[str, object] = {}
    for host in lab.hosts.values():
        host.docker("network", "create", "outer")
        host.docker("network", "create", "--internal", "inner")
    for name, networks in FLOORS.items():
        out[name] = spread(partial(floor, lab, 50, networks), runs)
        say(f"  {name}: {out[name]}")
    for host in lab.hosts.values():
        host.docker("network", "rm", "outer", "inner")
    return out


def measure(kind: type[Subject], runs: int, folder: Path) -> dict[str, object]:
    out: dict[str, object] = {}
    with swarm_lab(folder, measured=True) as lab, prioritize_agents(lab):
        subject = kind(lab)
        subject.prepare()
        if kind is Ours:
            out |= measure_floors(lab, runs)
        subject.form()
        steps: list[tuple[str, Callable[[], float]]] = [
            ("worker_loss", lambda: worker_loss(subject)),
            ("replicas_50_host", lambda: replicas_50(subject, "host")),
            ("replicas_50_overlay", lambda: replicas_50(subject, "overlay")),
            ("creates_per_s_1", lambda: creates(subject, 1)),
            ("creates_per_s_16", lambda: creates(subject, 16)),
            ("update_10_stop_first", lambda: rolling_update(subject, "stop-first")),
            ("update_10_start_first", lambda: rolling_update(subject, "start-first")),
            ("failover", lambda: failover(subject)),
        ]
        if kind is Ours:
            steps.insert(-1, ("worker_loss_after_starts", lambda: lose_worker_after_starts(subject)))
        else:
            steps.insert(1, ("worker_loss_short", lambda: lose_worker_with_short_heartbeat(subject)))
        out["footprint"] = footprint(subject)
        say(f"  {subject.name}: footprint {out['footprint']}")
        for name, step in steps:
            out[name] = spread(step, runs)
            say(f"  {subject.name}: {name} {out[name]}")
    return out


def compare_starts(runs: int) -> None:
    """Print the rows of 50 replicas."""
    times: dict[str, list[dict[str, float]]] = {"host": [], "overlay": []}
    for kind in (Ours, Docker):
        with (
            tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder,
            swarm_lab(Path(folder), measured=True) as lab,
            prioritize_agents(lab),
        ):
            subject = kind(lab)
            subject.prepare()
            subject.form()
            time.sleep(SETTLE_S)
            for name, sides in times.items():
                sides.append(spread(partial(replicas_50, subject, name), runs))
    for name, sides in times.items():
        cells = " | ".join("{median:.2f} ({min:.2f} to {max:.2f})".format_map(side) for side in sides)
        say(f"| 50 replicas, {name}, s | {cells} | {sides[0]['median'] / sides[1]['median']:.2f} |")


def main() -> None:
    os.environ["SWARM_TEST_ENGINE"] = os.environ.get("SWARM_TEST_ENGINE") or releases.NEWEST_ENGINE
    alone = {
        "raft": raft.main,
        "scheduler": scheduler.main,
        "images": images.main,
        "loop": loop.main,
        "dispatcher": dispatcher.main,
        "network": network.main,
        "api": api.main,
        "capacity": capacity.main,
        "dashboard": dashboard.main,
        "defaults": defaults.main,
        "playbook": playbook.main,
        "distant": distant.main,
        "scale": scale.main,
        "usage": usage.main,
        "volumes": volumes.main,
        "silent": silent.main,
        "https": https.main,
        "encryption": encryption.main,
        "streams": streams.main,
        "task": task.main,
        "commands": commands.main,
    }.get("".join(sys.argv[1:2]))
    if alone is not None:
        alone(sys.argv[2:])
        return
    parser = argparse.ArgumentParser(prog="./run bench", allow_abbrev=False)
    parser.add_argument("--runs", type=int, default=3, help="times each measure is taken (default 3)")
    parser.add_argument(
        "--only",
        choices=("ours", "docker", "starts"),
        help="measure one side, or 50 replicas on both; nothing is written to docs",
    )
    arguments = parser.parse_args()
    if os.geteuid():
        sys.exit("./run bench needs root: it makes hosts and engines")
    if arguments.only == "starts":
        compare_starts(arguments.runs)
        return
    results: dict[str, object] = {}
    for key, kind in (("ours", Ours), ("docker", Docker)):
        if arguments.only in (None, key):
            with tempfile.TemporaryDirectory(prefix="swarm-bench-") as folder:
                say(f"measuring {kind.name}")
                results[key] = measure(kind, arguments.runs, Path(folder))
    RAW.parent.mkdir(exist_ok=True)
    RAW.write_text(json.dumps(results, indent=2))
    if arguments.only is None:
        page = ROOT / "docs" / "benchmarks.md"
        text = render(results)
        say(text)
        page.write_text(text + sections(page))
        say(f"wrote {page}")


if __name__ == "__main__":
    main()
