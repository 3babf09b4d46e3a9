"""Keeps a rehearsal away from production, by the rules in ``core.store.rehearsal``. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.pipeline import PlacementFilter
from swarm_agent.core.objects.spec import defaults, local_networks
from swarm_agent.core.objects.spec.specs import DriverSpec
from swarm_agent.core.objects.stored.records import Reason, Revision
from swarm_agent.core.objects.volumes import classify_mount
from swarm_agent.core.store import View
from swarm_agent.core.store.rehearsal import REASON, is_isolated

LOCAL_LOG_DRIVERS: Final = ("json-file", "local", "journald", "none")


class RehearsalFilter(PlacementFilter):
    """Gives no node to a task that could reach the outside."""

    def refuse(self, view: View, revision_id: str) -> Reason | None:
        obstacle = find_obstacle(view, revision_id)
        return Reason(code=REASON, nodes=len(view.nodes), text=obstacle) if obstacle else None


def find_obstacle(view: View, revision_id: str) -> str:
    """Return why the tasks of a revision cannot be isolated; "" if they can, or need not be."""
    revision = view.revisions.get(revision_id) if is_isolated(view) else None
    way_out = next(_list_ways_out(view, revision), "") if revision else ""
    return way_out and f"this rehearsal blocks outside connections, so it runs no task with {way_out}"


def _list_ways_out(view: View, revision: Revision) -> Iterator[str]:
    if revision.privileged and revision.host_pid:  # such a task is made to run programs on the host
        yield "privileges and the host's process ids"
    for attached in revision.template.networks or ():
        network = view.networks.get(attached.target or "")
        if network is None and attached.target != "none":
            yield f"the network {attached.target}"
        elif network is not None and local_networks.is_local(network.spec):
            yield f"the {network.spec.driver} network {network.spec.name}"
    for mount in defaults.container(revision.template).mounts or ():
        config = mount.volume_options and mount.volume_options.driver_config
        if config and classify_mount(mount).shared and (config.options or {}).get("type") != "tmpfs":
            yield f"the network volume {mount.source or mount.target}"


def isolate(view: View, revision: Revision) -> Revision:
    """Return the revision as it is sent to nodes. The engine would send the logs of a remote driver."""
    if not is_isolated(view):
        return revision
    template, driver = revision.template, revision.template.log_driver
    if driver is not None and driver.name and driver.name not in LOCAL_LOG_DRIVERS:
        template = replace(template, log_driver=DriverSpec(name="local"))
    return replace(revision, template=template, isolated=True)
