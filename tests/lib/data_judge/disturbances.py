"""What happens to the database's host in the middle of an event."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from tests.lib.data_judge import faults, rules
from tests.lib.data_judge.promises import Promises
from tests.lib.data_judge.site import JudgedSite

NOTICE_S = 26  # for an election, the missed heartbeats and the doctor's next pass


def kill_containers(site: JudgedSite, host: str) -> None:
    engine = site.cluster[host].engine
    for container in engine.running():
        site.act(engine.fail, container, 137)
    site.sleep(8)


def repair_host(site: JudgedSite, promises: Promises, host: str) -> None:
    site.note(f"{host} is repaired")
    site.sim.run(faults.repair(site.cluster, site.cluster[host]))
    site.ledger.broken.clear()
    site.sleep(8)
    is_ready = site.wait(lambda: not site.cluster.nodes_trouble(), 90)
    promises.insist(is_ready, rules.RETURNS, f"{host} is not ready")
    site.impaired = ""


@contextlib.contextmanager
def disturb(site: JudgedSite, promises: Promises, kind: str, host: str) -> Iterator[None]:
    """Cause a "kill", or a "power_cut" or "drain" that lasts as long as the block. "" causes nothing."""
    if kind:
        site.note(f"meanwhile: {kind} on {host}")
    if kind == "power_cut":
        site.ledger.broken.add(host)
        site.sim.run(site.cluster[host].power_cut())
        site.sleep(NOTICE_S)
    elif kind == "drain":
        site.set_availability([host], "drain")
        site.sleep(8)
    elif kind:
        kill_containers(site, host)
    yield
    if kind == "power_cut":
        repair_host(site, promises, host)
    site.set_availability([host] * (kind == "drain"), "active")
