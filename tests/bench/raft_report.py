"""The section of docs/design/costs.md that ``./run bench raft`` writes."""

from __future__ import annotations

import os
import statistics
from pathlib import Path
from typing import Any

from tests.bench import sections

BEGIN = "<!-- from here on: written by ./run bench raft -->"

METHOD = """\
## Raft beside etcd

`./run bench raft`, on {cores} cores: three processes each on loopback and one disk, with fdatasync, mutual TLS and
256-byte values. Median of {runs} runs of {seconds:g} s. Our log is encrypted and our state is a dictionary; etcd 3.4
uses bbolt. The shared Python client limits the unary rows, so etcd would be faster with a Go client.

- **inside**: concurrent `RaftNode.propose` in the leader's process, no client. etcd has no equivalent.
- **stream**: writes in messages of up to 64 on one bidirectional call; every write is an entry of its own.
- **unary**: one gRPC call per write; **etcd Put**: the same with etcd.
- **etcd Txn**: up to 64 puts in one transaction, one entry of etcd's log: its closest equivalent of the stream.
- **CPU**: of the three members, microseconds per write; **client**: of the client; **RSS**: the leader's, after the level.

| proposers | method | writes/s (range) | p50, ms | p99, ms | CPU, us | client, us | RSS, MB |
|---|---|---|---|---|---|---|---|
"""

WAYS = (
    ("inside", "inside"),
    ("stream", "stream"),
    ("unary", "unary"),
    ("etcd_put", "etcd Put"),
    ("etcd_txn", "etcd Txn"),
)


def write_section(page: Path, results: dict[str, Any]) -> None:
    sections.write_section(page, BEGIN, _render(results))


def _render(results: dict[str, Any]) -> str:
    writes, elections, store = results["writes"], results["elections"], results["store"]
    first = next(iter(writes.values()))
    text = METHOD.format(cores=os.cpu_count(), seconds=first["writes"] / first["per_s"], runs=first["runs"])
    rows = []
    for count in dict.fromkeys(int(key.split()[1]) for key in writes):
        for name, title in WAYS:
            r = writes[f"{name} {count}"]
            rows.append(
                f"| {count} | {title} | {r['per_s']:.0f} ({r['least_per_s']:.0f} to {r['most_per_s']:.0f}) "
                f"| {r['p50_ms']:.1f} | {r['p99_ms']:.1f} | {r['cpu_us']:.0f} | {r['client_us']:.0f} "
                f"| {r['rss_mb']:.0f} |"
            )
    return text + "\n".join([*rows, "", *_elections(elections), "", *_store(store)]) + "\n"


def _elections(elections: dict[str, Any]) -> list[str]:
    lines = [
        "Time without a leader: from kill -9 of its process, or from asking it to stop, to the next write that another member acknowledges.",
        "A killed process resets its connections, which our followers notice at once; a host that goes silent is not measured here.",
        "With fewer than 100 measurements, the p99 is the longest of them.",
        "",
        "| what | times | p50, s | p99, s | longest, s |",
        "|---|---|---|---|---|",
    ]
    for key, title in (("kill", "kill -9"), ("stop", "planned stop"), ("etcd_kill", "etcd, kill -9")):
        r = elections[key]
        lines.append(f"| {title} | {r['count']} | {r['p50']:.3f} | {r['p99']:.3f} | {r['max']:.3f} |")
    return lines


def _store(store: dict[str, Any]) -> list[str]:
    restarts = store["restarts"]
    served, recovered = (statistics.median(r[name] for r in restarts) for name in ("served", "recovered"))
    leader_s, follower_s = store["snapshot_s"]
    return [
        "The real store with 100,000 tasks, 1,000 nodes and 100 services; a follower is killed and restarted. Recovery reads the",
        "snapshot and the log; the follower serves once a read barrier has passed, for which it applies the 9,000 entries behind the snapshot.",
        "",
        "| what | figure |",
        "|---|---|",
        f"| snapshot, leader and follower, s | {leader_s:.2f}, {follower_s:.2f} |",
        f"| process start to serving, s, median of {len(restarts)} (longest) | {served:.2f} ({max(r['served'] for r in restarts):.2f}) |",
        f"| of it, to the end of recovery, s | {recovered:.2f} |",
        f"| memory for 10,000 tasks, growth of RSS, MB | {store['rss_per_10000_mb']:.1f} |",
        f"| RSS of the leader, of the follower after its restart, MB | {store['rss_leader_mb']:.0f}, {store['rss_after_restart_mb']:.0f} |",
        f"| snapshot and log on disk, MB | {store['disk_mb']:.0f} |",
    ]
