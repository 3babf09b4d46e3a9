"""Creates, removes and prunes the swarm's networks."""

from __future__ import annotations

import functools
import ipaddress

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.docker.prune_filters import is_meant
from swarm_agent.core.api.leader.attachment_writes import release_networks
from swarm_agent.core.api.leader.writes import mark_resumable, must_be_free, set_result, write_until
from swarm_agent.core.api.resolve import resolve_as_docker, the_cluster
from swarm_agent.core.control import subnets
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import CreateNetwork, PruneNetworks, RemoveNetwork
from swarm_agent.core.objects.errors import AlreadyExists, FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.remedies import get_syntax
from swarm_agent.core.objects.spec import defaults, driver_options, validate
from swarm_agent.core.objects.spec.specs import NetworkCreate
from swarm_agent.core.objects.stored.records import Network
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.store.policies import describe_outsider, find_policy
from swarm_agent.core.store.uniqueness import all_subnets_of, ingress_network, name_is_taken, overlapping


async def create(backend: Leader, command: CreateNetwork) -> Response:
    id_ = command.id or backend.new_id()

    def decide() -> list[Put | Delete]:
        must_be_free(backend.store, id_)
        return [Put(created(backend, backend.store, id_, command.spec), 0)]

    unable = encryption.unable(backend.store.nodes.all()) if encryption.asked_for(command.spec) else ""
    warnings = [f"{unable} cannot encrypt, and will run no tasks on this network"] if unable else []
    warnings += driver_options.list_network_warnings(command.spec)
    set_result(backend, response := json_response({"Id": id_, "Warning": "; ".join(warnings)}, 201))
    await write_until(backend, f"network/{id_}", decide)
    return response


def created(backend: Leader, view: View, id_: str, spec: NetworkCreate) -> Network:
    """A new network as it would be stored. Raises if the spec is invalid or conflicts with other objects."""
    validate.network(spec)
    predefined = (spec.name or "").lower() in ("bridge", "host", "none")
    if predefined or name_is_taken(view.networks, spec.name or ""):
        raise HttpError(409, f"network with name {spec.name} already exists")
    network = Network(id=id_, spec=msgspec.structs.replace(spec, driver=spec.driver or "overlay"))
    with backend.admission.prefer_violations(view, network):
        _check_conflicts(view, network)
    return network


def _check_conflicts(view: View, network: Network) -> None:
    spec, other = network.spec, ingress_network(view.networks)
    if spec.ingress and other is not None:
        raise AlreadyExists(f"ingress network ({other.id}) is already present")
    if spec.ingress and encryption.asked_for(spec):
        encryption.must_be_possible(view.nodes.all())
    _subnets_are_free(view, network)
    if vni := driver_options.parse_vni(spec):
        for other in view.networks.all():
            if vni == (other.vni or driver_options.parse_vni(other.spec)):
                raise AlreadyExists(f"vxlan id {vni} is in use by network {other.spec.name}")


def _subnets_are_free(view: View, network: Network) -> None:
    requested = (network.spec.ipam and network.spec.ipam.config) or ()
    for number, config in enumerate(requested):
        _no_host_uses(view, ipaddress.ip_network(config.subnet or ""), f"IPAM.Config[{number}].Subnet")
    other = overlapping(view.networks, network)
    if other is not None:
        theirs = ", ".join(all_subnets_of(other))
        raise AlreadyExists(f"a subnet of this network overlaps network {other.spec.name} ({theirs})")


def _no_host_uses(view: View, wanted: subnets.IPNetwork, where: str) -> None:
    node_network = the_cluster(view).underlay.node_network
    if wanted.overlaps(ipaddress.IPv4Network(node_network)):
        raise InvalidSpec(
            f"subnet {wanted} overlaps {node_network}, which is the swarm's node network",
            where,
        )
    used = subnets.collision(wanted, view.nodes.all())
    if used is not None:
        raise AlreadyExists(
            f"subnet {wanted} overlaps a subnet that a host uses itself: {used}. Tasks could not respond to "
            "clients in that subnet, so choose another subnet"
        )


async def remove(backend: Leader, command: RemoveNetwork) -> Response:
    id_ = resolve_as_docker(backend.store, Network, command.network).id
    set_result(backend, Response(204))
    await write_until(backend, f"network/{id_}", lambda: _remove_and_release(backend.store, id_))
    return Response(204)


def removal(view: View, id_: str) -> list[Put | Delete]:
    """The writes that remove a network. Raises FailedPrecondition if it is in use."""
    network = resolve_as_docker(view, Network, id_)
    if network.spec.ingress:
        for service in view.services.all():
            if defaults.publishes_on_ingress(service.spec.endpoint_spec):
                raise FailedPrecondition(
                    f"ingress network cannot be removed because service {service.id} depends on it"
                )
    if user := _find_user(view, network):
        name = network.spec.name if get_syntax().reads_codes else network.id
        raise FailedPrecondition(f"network {name} is in use by {user}").with_cause(Cause.IN_USE)
    return [Delete("network", network.id, network.version)]


def _find_user(view: View, network: Network) -> str:
    """Docker names a service by its id, and our own clients get its name."""
    for service in view.services.all():
        revision = view.revisions.get(service.revision_id)
        if revision is not None and network.id in revision.networks:
            name = service.spec.name if get_syntax().reads_codes else service.id
            return describe_outsider(view, network.spec.labels, service) or f"service {name}"
    for task in view.tasks.all():
        owner = view.services.get(task.service_id)
        live = not task.status.state.terminal
        if owner is not None and live and any(a.network_id == network.id for a in task.networks):
            return describe_outsider(view, network.spec.labels, owner) or f"task {task.id}"
    for attachment in view.attachments.all():
        if attachment.state != "reclaimable" and any(p.network_id == network.id for p in attachment.networks):
            return "a container" if find_policy(view, network.spec.labels) else f"container {attachment.name}"
    return ""


def _remove_and_release(view: View, id_: str) -> list[Put | Delete]:
    return [*removal(view, id_), *release_networks(view, {id_})]


async def prune(backend: Leader, command: PruneNetworks) -> Response:
    """Remove the networks that match the command's filters and that no service or task uses."""
    mark_resumable(backend)
    gone = []
    for network in sorted(backend.store.networks.all(), key=lambda n: n.spec.name or ""):
        if network.spec.ingress or not is_meant(command, network.spec.labels or {}, network.created_at):
            continue
        try:
            await write_until(
                backend,
                f"network/{network.id}",
                functools.partial(_remove_and_release, backend.store, network.id),
            )
        except FailedPrecondition:
            continue  # in use
        except HttpError as err:
            if err.http_status != 404:
                raise
            continue  # somebody else removed it
        gone.append(network.spec.name)
    return json_response({"NetworksDeleted": gone or None})
