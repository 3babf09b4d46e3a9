"""``./run bench volumes --only backups``: the pause and the memory that a point-in-time copy costs."""

import contextlib
import os
import re
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from devtools.hosts.images import stores
from tests.bench.machine import describe_engine
from tests.bench.sections import write_section
from tests.cluster.network.lab import ROOT, until
from tests.cluster.stores.store_site import TIMEOUT_S, StoreSite, describe_mapped
from tests.cluster.swarm_lab import swarm_lab

BEGIN = "<!-- from here on: written by ./run bench volumes --only backups -->"
SIZES = (100, 1000)
TARGET_S = 2
GROWTH_MB = 10
# By title: whether the store is in the pool, and whether all its data is in the memory-mapped file.
LAYOUTS = {
    "files of 10 MB that do not change, and a small memory-mapped file": (False, False),
    "one memory-mapped file": (False, True),
    "one memory-mapped file, in a pool": (True, True),
}
TEXT = """## Backups of one instant

`./run bench volumes --only backups`: two hosts that share one disk and {cores} cores, at nice {nice}.
They run {engine}, and the store is on the worker.
A client writes to a store every 20 ms while `swarmctl volume backup` takes [a copy of one
instant](databases.md#backup-methods). The files are in the page cache.

- The *pause* is the client's slowest request during a backup: the median and the range of {runs} backups.
- The *memory* is the sum of the highest RSS of the agent and of each Python program that it starts,
  without restic. It is sampled every 50 ms, so it varies with the short programs that a sample meets.
- The *load* is the machine's load average after the last backup.

| store | size | pause | memory | load |
|---|---|---|---|---|
{rows}"""


def record_memory(pid, peaks):
    """Record the highest RSS in MB of each Python program in a tree of processes, by its command line.

    Until a new process executes its program, it shares its parent's memory and command line.
    """
    process = Path(f"/proc/{pid}")
    with contextlib.suppress(OSError):  # it has ended
        if (process / "exe").readlink().name.startswith("python"):
            command = (process / "cmdline").read_bytes()
            if command and (found := re.search(r"VmRSS:\s+(\d+)", (process / "status").read_text())):
                peaks[command] = max(peaks.get(command, 0), int(found[1]) / 1000)
        for children in process.glob("task/*/children"):
            for child in children.read_text().split():
                record_memory(child, peaks)


def measure_backup(site, name, writer):
    """Return the pause and the peak memory of one backup."""
    peaks = {}
    with ThreadPoolExecutor() as pool:
        running = pool.submit(site.back_up, name)
        while not running.done():
            record_memory(writer.host.agent.pid, peaks)
            time.sleep(0.05)
    backup = running.result()
    writer.wait_for_more()
    writes = [
        one for one in writer.list_writes() if one.ended > backup.started and one.started < backup.ended
    ]
    assert not any(one.error for one in writes)
    return max(one.ended - one.started for one in writes), sum(peaks.values())


def deploy_on_worker(site, name, service):
    """Start a store on the worker, because a manager's agent has more memory.

    A placement constraint would also keep the standby off the manager.
    """
    manager = site.host.get("/info")["Swarm"]["NodeID"]
    site.host.swarm("node", "update", "--availability=pause", manager)
    site.deploy({name: service})
    assert site.find_container(name)[0] is not site.host
    site.host.swarm("node", "update", "--availability=active", manager)


def measure_store(site, name, service, runs):
    """Return the pause and the memory of each backup, and remove the store."""
    deploy_on_worker(site, name, service)
    site.read(name, "mapped")  # waits until the data is written
    if "deploy" in service:
        until(
            lambda: any(one["SnapshotAt"] for one in site.inspect(name)["Standbys"]), "a standby", TIMEOUT_S
        )
    site.back_up(name)  # later backups store only what has changed
    with site.writing(name, "mapped") as writer:
        results = [measure_backup(site, name, writer) for _ in range(runs)]
    site.host.swarm("stack", "rm", "shop")
    for number in site.lab.hosts:
        site.lab.no_containers(number, TIMEOUT_S)
    site.ctl("volume", "rm", "--force", f"shop_{name}")
    return zip(*results, strict=True)


def measure_layout(site, title, runs, missed):
    """Yield a row for each size, and add to the missed targets."""
    (is_pooled, is_mapped), peaks = LAYOUTS[title], []
    for size in SIZES:
        name = f"store{list(LAYOUTS).index(title)}x{size}"
        service = describe_mapped(name, *((size, 0) if is_mapped else (0, size)))
        if is_pooled:
            labels = {"swarm-agent.volume.standbys": "1", "swarm-agent.volume.replication-interval": "1h"}
            service["deploy"] = {"labels": labels}
        pauses, memory = measure_store(site, name, service, runs)
        peaks.append(max(memory))
        if (is_pooled or size == SIZES[0]) and max(pauses) >= TARGET_S:
            missed.append(f"{title}, {size} MB: a pause of {max(pauses):.2f} s, not under {TARGET_S} s")
        pause = f"{median(pauses):.2f} s ({min(pauses):.2f} to {max(pauses):.2f})"
        yield f"| {title} | {size} MB | {pause} | {peaks[-1]:.0f} MB | {os.getloadavg()[0]:.0f} |\n"
    if peaks[-1] - peaks[0] > GROWTH_MB:
        missed.append(
            f"{title}: the memory grows by {peaks[-1] - peaks[0]:.0f} MB, not at most {GROWTH_MB} MB"
        )


def measure(runs):
    """Write the section, and return the missed targets."""
    images, rows, missed = [one for one in stores.build() if one.name.startswith("clients")], [], []
    with (
        tempfile.TemporaryDirectory() as folder,
        swarm_lab(Path(folder), (1, 2), measured=True, pool_size="4G") as lab,
    ):
        site = StoreSite(lab, Path(folder))
        site.create_swarm(images)
        for title in LAYOUTS:
            for row in measure_layout(site, title, runs, missed):
                rows.append(row)
                print(row, end="", flush=True)
    text = TEXT.format(
        engine=describe_engine(), cores=os.cpu_count(), nice=os.nice(0), runs=runs, rows="".join(rows)
    )
    write_section(ROOT / "docs" / "benchmarks.md", BEGIN, text)
    return missed
