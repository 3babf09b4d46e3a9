"""Tasks as Docker's JSON. A list can have tens of thousands, so shared parts are rendered once."""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from swarm_agent.core.api.template_view import render_template
from swarm_agent.core.api.views import (
    ROUTED_OPTION,
    format_cidr,
    reasons,
    render_generic,
    render_ipam,
    render_iteration,
    render_meta,
    render_port,
    time_text,
)
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.ipv6 import ipv6_of, subnet_for
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.driver_options import VNI_OPTION
from swarm_agent.core.objects.spec.local_networks import is_local
from swarm_agent.core.objects.stored.records import (
    Network,
    Revision,
    Task,
    ipv6_subnets,
)
from swarm_agent.core.store import Store
from swarm_agent.core.store.uniqueness import ingress_network


class _RevisionView(NamedTuple):
    """What the tasks of one revision share."""

    spec: msgspec.Raw
    host_ports: list[Json]
    ingress: Network | None  # if it publishes ports there


def _render_revision(revision: Revision | None, store: Store) -> _RevisionView:
    if revision is None:
        return _RevisionView(msgspec.Raw(b"{}"), [], None)
    spec = render_template(revision.template)
    spec.pop("Runtime", None)
    ingress = ingress_network(store.networks) if defaults.publishes_on_ingress(revision.endpoint) else None
    return _RevisionView(msgspec.Raw(msgspec.json.encode(spec)), _host_ports(revision), ingress)


def render_task(record: Task, revision: Revision | None, store: Store, not_taken: str, cache: Json) -> Json:
    """``cache``: the parts that the tasks of one response share.

    ``not_taken``: the problem with the service's published ports, shown as the error of a running task.
    """
    shared = cache.get(record.revision_id)
    if shared is None:
        shared = cache[record.revision_id] = _render_revision(revision, store)
    out = render_meta(record)
    out.update(Labels={}, Spec=shared.spec, ServiceID=record.service_id, Volumes=None)
    if record.slot:
        out["Slot"] = record.slot
    if record.node_id or record.preset:
        out["NodeID"] = record.node_id or record.preset
    if record.iteration or record.desired_state == TaskState.COMPLETE:
        out["JobIteration"] = render_iteration(record.iteration)
    out["Status"] = _task_status(record, shared.host_ports if revision is not None else None)
    if not_taken and record.status.state == TaskState.RUNNING and not record.status.err:
        out["Status"]["Err"] = not_taken
    out["DesiredState"] = name_desired_state(record)
    if record.reasons:  # our own field, which Docker's clients ignore
        out["Reasons"] = reasons(record.reasons)
    if record.generic:
        out.update(render_generic(record.generic))
    attachments = [
        _attachment(a.network_id, record.address_on(a.network_id), store, cache) for a in record.networks
    ]
    if attachments:
        out["NetworksAttachments"] = [a for a in attachments if a]
    if shared.ingress is not None and record.node_address and store.cluster is not None:
        node_network = store.cluster.underlay.node_network
        attachment = _ingress_attachment(shared.ingress, node_network, record.node_address)
        out.setdefault("NetworksAttachments", []).insert(0, attachment)
    return out


def _task_status(record: Task, host_ports: list[Json] | None) -> Json:
    status = record.status
    out: Json = {
        "Timestamp": time_text(status.timestamp),
        "State": status.state.word,
        "Message": status.message,
    }
    if status.err:
        out["Err"] = status.err
    if status.container is not None:
        out["ContainerStatus"] = {
            "ContainerID": status.container.container_id,
            "PID": status.container.pid,
            "ExitCode": status.container.exit_code,
        }
    elif status.state == TaskState.REJECTED:
        out["ContainerStatus"] = {"ContainerID": "", "PID": 0, "ExitCode": 0}
    running = status.state == TaskState.RUNNING
    ports = [*host_ports, *map(render_port, status.ports)] if running and host_ports is not None else []
    out["PortStatus"] = {"Ports": ports} if ports else {}
    return out


def _host_ports(revision: Revision) -> list[Json]:
    """The host-mode ports, which a running task serves on its own host."""
    return [
        render_port(p)
        for p in revision.endpoint.ports or ()
        if defaults.publish_mode(p) == "host" and p.published_port
    ]


def _attachment(network_id: str, address: str, store: Store, cache: Json) -> Json | None:
    found = store.networks.get(network_id)
    if found is None:
        return None
    key = f"network/{network_id}"
    if key not in cache:
        cache[key] = msgspec.Raw(msgspec.json.encode(_render_task_network(found)))
    return {"Network": cache[key], "Addresses": [address, *_ipv6_address(found, address)] if address else []}


def _render_task_network(found: Network) -> Json:
    spec = found.spec
    driver = spec.driver or "overlay"
    configs = [
        _omit_empty(Subnet=c["Subnet"], Range=c.get("IPRange"), Gateway=c["Gateway"])
        for c in render_ipam(found)
    ]
    return {
        **render_meta(found),
        "Spec": {
            "Name": found.spec.name,
            "Labels": found.spec.labels or {},
            "DriverConfiguration": _omit_empty(Name=driver, Options=spec.options),
            **_omit_empty(IPv6Enabled=spec.enable_ipv6, Internal=spec.internal, Attachable=spec.attachable),
            "IPAMOptions": _omit_empty(
                Driver={"Name": "default"}, Configs=spec.ipam and spec.ipam.config and configs
            ),
            "Scope": "swarm",
        },
        "DriverState": {
            "Name": driver,
            "Options": {} if is_local(found.spec) else {VNI_OPTION: str(found.vni), **(spec.options or {})},
        },
        "IPAMOptions": {
            "Driver": {"Name": "default"},
            "Configs": configs,
        },
    }


def _omit_empty(**fields: Any) -> Json:
    return {key: value for key, value in fields.items() if value}


def _ipv6_address(network: Network, address: str) -> list[str]:
    """The IPv6 address that belongs to an IPv4 address, if any. Both have their prefix length."""
    subnets = ipv6_subnets(network.subnets)
    if not subnets:
        return []
    bare = address.partition("/")[0]
    subnet = subnet_for(subnets, bare)
    return [f"{ipv6_of(subnet, bare)}/{subnet.partition('/')[2]}"]


def _ingress_attachment(network: Network, node_network: str, address: str) -> Json:
    """Published ports reach a task on the node network, which stands in for the ingress network."""
    return {
        "Network": {
            **render_meta(network),
            "Spec": {
                "Name": network.spec.name,
                "Labels": network.spec.labels or {},
                "DriverConfiguration": {"Name": "overlay"},
                "Ingress": True,
                "IPAMOptions": {"Driver": {"Name": "default"}},
                "Scope": "swarm",
            },
            "DriverState": {"Name": "overlay", "Options": {ROUTED_OPTION: node_network}},
            "IPAMOptions": {
                "Driver": {"Name": "default"},
                "Configs": [{"Subnet": format_cidr(node_network)}],
            },
        },
        "Addresses": [f"{address}/22"],
    }


def name_desired_state(task: Task) -> str:
    """Return Docker's word. A removed task that stays for its log is history like any other."""
    is_history = task.desired_state == TaskState.REMOVE and task.status.state.terminal
    return (TaskState.SHUTDOWN if is_history else task.desired_state).word
