"""Real programs without a recipe are backed up under steady writes, and run on each restored backup."""

import contextlib
import fcntl
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from devtools.hosts.images import stores
from tests.cluster.network.lab import until
from tests.cluster.stores.store_site import TIMEOUT_S, StoreSite, describe_mapped
from tests.cluster.swarm_lab import swarm_lab
from tests.lib.cheap_repositories import create_repository

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

BACKUPS = 2
PROMETHEUS = "--config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/prometheus"
SERVICES = {
    "mapped": describe_mapped("mapped"),
    "etcd": {"command": "etcd --data-dir /data", "volumes": ["etcd:/data"]},
    "prometheus": {
        "command": f"{PROMETHEUS} --web.enable-remote-write-receiver",
        "volumes": ["prometheus:/prometheus"],
    },
    "mongo": {"volumes": ["mongo:/data/db"]},
    "gitea": {"volumes": ["gitea:/data"]},
    "rabbitmq": {"volumes": ["rabbitmq:/var/lib/rabbitmq"]},
}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("stores"), (1,), engines={1: "28"}, volumes=True) as lab:
        site = StoreSite(lab, tmp_path_factory.mktemp("site"))
        site.create_swarm(stores.build())
        for name in (*SERVICES, "plain"):
            create_repository(site.folder / f"repository/shop_{name}", "hunter2")
        services = {name: {"image": f"images.test/{name}", **one} for name, one in SERVICES.items()}
        running = {name: {"consistency": "live"} for name in ("gitea", "rabbitmq")}  # by default, they stop
        plain = {"target": "offsite", "volumes": {"plain": {"database": "none"}, **running}}
        site.deploy(services | {"plain": describe_mapped("plain")}, plain)
        yield site


def find_faults(site, name, client, count, back_up):
    """Back up a store under writes, and return what is wrong with each restored backup that is faulty."""
    container, backups = site.find_container(name), []
    with site.writing(name, client) as writer:
        for _ in range(count):
            backups.append(back_up(writer))
            writer.wait_for_more()
        writes = writer.list_writes()
    assert [one for one in writes if one.error] == []
    assert site.find_container(name) == container
    assert len({backup.id for backup in backups}) == count

    faults = []
    for backup in backups:
        site.restore(name, backup)
        found = site.read(name, client)
        if isinstance(found, str):
            faults.append(found)
        elif lost := {one.number for one in writes if one.ended < backup.started} - found:
            faults.append(f"backup {backup.id} lacks {sorted(lost)}")
        elif later := found - {one.number for one in writes if one.started < backup.ended}:
            faults.append(f"backup {backup.id} has the later writes {sorted(later)}")
    slowest = max(one.ended - one.started for one in writes)
    print(f"{name}: {len(faults)} of {count} backups faulty, {len(writes)} writes, slowest {slowest:.2f} s")
    return faults


@pytest.fixture(scope="module")
def faults(site):
    """By program, the future of its faults. The programs run side by side, because each mostly waits."""

    def check(name):
        return find_faults(site, name, name, BACKUPS, lambda _writer: site.back_up(name))

    with ThreadPoolExecutor(len(SERVICES)) as pool:
        yield {name: pool.submit(check, name) for name in SERVICES}


@pytest.mark.parametrize("name", SERVICES)
def test_every_backup_has_the_acknowledged_writes(faults, name):
    assert faults[name].result() == []


@contextlib.contextmanager
def delay_opening(path):
    """Block any process that opens this new file until the block ends. Yield a check for such a process."""
    with path.open("w") as file:
        print(os.getpid(), file=file, flush=True)
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # ignored by default, unlike SIGIO
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        yield lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK


def test_plain_live_copy_is_torn(site):
    """restic opens files in the order of their names, so writes fall between ``commit`` and ``data.mdb``."""

    def back_up(writer):
        root = Path(site.host.api("GET", "/volumes/shop_plain")[1]["Mountpoint"])
        with ThreadPoolExecutor() as pool, delay_opening(root / "commit-delay") as is_waiting:
            backup = pool.submit(site.back_up, "plain")
            until(is_waiting, "restic to open the file", TIMEOUT_S)
            writer.wait_for_more()
        return backup.result()

    faults = find_faults(site, "plain", "mapped", 1, back_up)
    assert [fault.partition(":")[0] for fault in faults] == ["torn"]
