"""Compares the swarm's list of volumes with the mounts of the containers that run."""

from __future__ import annotations

from tests.lib.data_judge import rules
from tests.lib.data_judge.promises import Promises
from tests.lib.data_judge.site import JudgedSite

PATIENCE_S = 20  # for the nodes' reports and the doctor's next pass


def check_inventory(site: JudgedSite, promises: Promises) -> None:
    """Call it while all hosts work and all services run."""
    site.wait(lambda: not _compare(site), PATIENCE_S)
    for promise, evidence in _compare(site).items():
        promises.require(False, promise, evidence)


def _compare(site: JudgedSite) -> dict[str, str]:
    """Return the evidence against each promise that is broken."""
    mounted = {(name, host) for _, name, host in site.list_mounted()}
    volumes = site.call("GET", "/swarm-agent/volumes")
    copies = [(one["Name"], copy) for one in volumes for copy in one["Copies"]]
    current = {(name, copy["Node"]) for name, copy in copies if copy["State"] == "current"}
    awaited = {(one["Name"], c["Node"]) for one in volumes for c in one["Claims"] if c["Awaited"]}
    found = {
        rules.IS_DATA: mounted - awaited,
        rules.CURRENT: mounted ^ {one for one in current if one[1] not in site.ledger.gone},
        rules.NAMED: _list_unreported(site, {name for name, _ in mounted}),
    }
    return {promise: str(sorted(wrong)) for promise, wrong in found.items() if wrong}


def _list_unreported(site: JudgedSite, mounted: set[str]) -> set[str]:
    """Return the volumes with rows that no container mounts, and that the finding omits."""
    working = site.list_working()
    left = {
        name
        for name, host in site.ledger.places.items()
        if name not in mounted and host in working and name in site.cluster[host].engine.volumes
    }
    findings = (one for one in site.list_findings() if one["Code"] == "VOLUMES_UNMOUNTED") if left else ()
    text = " ".join(one["What"] for one in findings)
    is_shortened = text.count(" on ") >= 5
    return set() if is_shortened else {name for name in left if f"{name} on " not in text}
