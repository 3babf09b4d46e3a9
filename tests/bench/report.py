"""The page of figures: docs/benchmarks.md."""

from __future__ import annotations

from typing import Any

from tests.bench.machine import describe_encryption, describe_machine

METHOD = """\
# Benchmarks

All hosts and clients share one machine, so compare ratios within a table. Sections were measured separately, on
cores of different speeds. Raft, the scheduler and other components have [their own page](design/costs.md).

## Three hosts

`./run bench`, on {machine}.
Three managers in namespaces, each with its own engine, and no registry. The agents have the CPU weight of their unit.
{encryption}
Median of {runs} runs, with the range.

- **50 replicas**: from the create request until all run. The *floor* starts plain containers, 8 at a time per engine.
  A task on an overlay has two interfaces and DNS, as a container on two bridges has.
  The floor varies up to twofold between invocations, so a ratio to it can fall below 1.
- **leader process killed**: from kill -9 to the next acknowledged write. This resets connections, so it is detected
  sooner than a [silent host](#a-silent-host).
- **worker loss**: from cutting a host's link until all six tasks run on the others. Most of it is the timeout:
  3.5 s for us, and three heartbeat periods for Docker Swarm, whose default period is 5 s. A second row
  sets Docker's period to 1 s, with `docker swarm update --dispatcher-heartbeat 1s`.
- **rolling update**: ten replicas, one at a time, no delay, monitor 1 s, until all ten run the new image.
- **creates**: services without replicas created per second through the leader's API, by one client and by sixteen.
  A run lasts under a second, and these rows vary by a third between invocations.
- **memory, idle CPU**: over 20 idle seconds. Our column excludes the engine, which hosts need too;
  [Thirty hosts](#thirty-hosts) counts it on both sides. Docker's swarm mode cannot be measured separately.

"""

ROWS = (
    ("50 replicas, host network, s", "replicas_50_host", False),
    ("50 replicas, overlay, s", "replicas_50_overlay", False),
    ("leader process killed, s", "failover", False),
    ("worker loss to replacement, s", "worker_loss", False),
    ("the same, with a heartbeat period of 1 s for Docker, s", "worker_loss_short", False),
    ("rolling update of 10, stop-first, s", "update_10_stop_first", False),
    ("rolling update of 10, start-first, s", "update_10_start_first", False),
    ("creates per second, 1 client", "creates_per_s_1", True),
    ("creates per second, 16 clients", "creates_per_s_16", True),
)


def render(results: dict[str, Any]) -> str:
    ours, docker = results["ours"], results["docker"]
    ours = {**ours, "worker_loss_short": ours["worker_loss"]}
    runs = ours["failover"]["runs"]
    lines = [METHOD.format(machine=describe_machine(), encryption=describe_encryption(), runs=runs)]
    lines += ["| what | swarm-agent | Docker Swarm | ratio (ours / Docker's) |", "|---|---|---|---|"]
    for text, key, _ in ROWS:
        a, b = ours[key], docker[key]
        share = a["median"] / b["median"]
        ratio = f"{share:.2f}" if share >= 0.01 else "< 0.01"
        lines.append(f"| {text} | {_cell(a)} | {_cell(b)} | {ratio} |")
    lines += [
        "",
        "| 50 replicas against the engine's floor | floor, s | ours / floor |",
        "|---|---|---|",
    ]
    for text, bottom, key in (
        ("host network", "floor_host", "replicas_50_host"),
        ("overlay, floor on the bridge", "floor_bridge", "replicas_50_overlay"),
        ("overlay, floor on two bridges", "floor_two_bridges", "replicas_50_overlay"),
    ):
        a, b = ours[key], ours[bottom]
        lines.append(f"| {text} | {_cell(b)} | {a['median'] / b['median']:.2f} |")
    busy = ours["worker_loss_after_starts"]
    lines += [
        "",
        f"Just after 50 replicas were started and removed, a worker loss takes {_cell(busy)} s.",
        "",
        "| footprint | swarm-agent, without its engine | Docker Engine in swarm mode |",
        "|---|---|---|",
    ]
    for text, key in (
        ("leader, PSS, MB", "leader_pss_mb"),
        ("follower, PSS, MB", "follower_pss_mb"),
        ("leader, idle, % of a core", "leader_idle_cpu_percent"),
    ):
        lines.append(f"| {text} | {ours['footprint'][key]:.1f} | {docker['footprint'][key]:.1f} |")
    return "\n".join(lines) + "\n"


def _cell(value: dict[str, float]) -> str:
    return f"{value['median']:.2f} ({value['min']:.2f} to {value['max']:.2f})"
