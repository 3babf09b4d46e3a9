"""Applies the swarm's rules for specs to a project, so that errors have their file and line."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from swarm_agent.core.control.start_checks import describe_obstacle
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError, Unimplemented
from swarm_agent.core.objects.labels.http_routes import list_claims
from swarm_agent.core.objects.spec import contents, defaults, stack_errors, validate
from swarm_agent.core.objects.spec.constraints import BadConstraint
from swarm_agent.core.objects.spec.specs import NetworkCreate, ServiceSpec
from swarm_agent.core.objects.spec.stack_checks import MemberSpec, assign_ids, list_members
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.stacks.compose.budget import MAX_ERRORS
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.nodes import Place
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import BadProject, Project

_LABEL = re.compile(r"Labels\['(.+)'\]")
_FIELDS = {
    "Mode": ("deploy.replicas", "scale", "deploy.mode"),
    "UpdateConfig": ("deploy.update_config",),
    "RollbackConfig": ("deploy.rollback_config",),
    "EndpointSpec": ("ports", "deploy.endpoint_mode"),
    "TaskTemplate.Resources": ("deploy.resources",),
    "TaskTemplate.RestartPolicy": ("deploy.restart_policy", "restart"),
    "TaskTemplate.Placement": ("deploy.placement",),
    "TaskTemplate.Networks": ("networks", "network_mode"),
    "TaskTemplate.ContainerSpec.Image": ("image",),
    "TaskTemplate.ContainerSpec.Hostname": ("hostname",),
    "TaskTemplate.ContainerSpec.Mounts": ("volumes", "tmpfs"),
    "TaskTemplate.ContainerSpec.Healthcheck": ("healthcheck",),
    "TaskTemplate.ContainerSpec.Secrets": ("secrets",),
    "TaskTemplate.ContainerSpec.Configs": ("configs",),
}
"""The fields of a service that a part of its spec may come from."""


def check_project(project: Project) -> None:
    """Raise BadProject with the first error of each object. The leader checks what depends on the swarm."""
    remarks = []
    for kind, spec in list_members(project.spec):
        try:
            _validate(kind, spec)
        except Unimplemented:
            continue  # the leader refuses it, with another status
        except SwarmError as error:
            place, path = project.fields[f"{kind} {spec.name}"].locate(_list_fields(spec, error))
            remarks.append(Remark(*place, path, stack_errors.explain_error(spec, error)))
    if remarks := remarks or list(_list_inherited(project)):
        raise BadProject(tuple(remarks[:MAX_ERRORS]))


def check_startable(project: Project, nodes: Collection[Node]) -> None:
    """Raise BadProject for each service whose tasks no engine would start."""
    remarks = []
    for spec in project.spec.services:
        fields = project.fields[f"service {spec.name}"]
        if text := describe_obstacle(spec, fields.reading.sources.deployed.get(spec.name or ""), nodes):
            remarks.append(Remark(*fields.place, fields.path, text))
    if remarks:
        raise BadProject(tuple(remarks[:MAX_ERRORS]))


def list_origins(project: Project) -> dict[str, str]:
    """Return the value of ``StackSpec.origins``."""
    subjects = (f"{kind} {spec.name}" for kind, spec in list_members(project.spec))
    return {subject: str(project.fields[subject].place) for subject in subjects}


def _validate(kind: str, spec: MemberSpec) -> None:
    if isinstance(spec, ServiceSpec):
        validate.service(assign_ids(spec, lambda _, name: name or ""))
    elif not isinstance(spec, NetworkCreate):  # an existing network is not validated again
        contents.spec(kind, spec)


def _list_fields(spec: MemberSpec, error: SwarmError) -> Iterator[list[str]]:
    """Yield the keys of each field that may have caused an error, the most likely first."""
    path = error.path if isinstance(error, InvalidSpec) else ""
    if isinstance(error, BadConstraint):
        yield ["deploy", "placement", "constraints"]
    if variable := stack_errors.find_variable(spec, error):
        yield from (["environment", variable], ["env_file"])
    if label := _LABEL.fullmatch(path):
        yield ["deploy", "labels", label[1]]
    for prefix, fields in _FIELDS.items():
        if path.startswith(prefix):
            yield from (field.split(".") for field in fields)


def _list_inherited(project: Project) -> Iterator[Remark]:
    """Refuse a route or port that two services get from the same line, as through a YAML anchor.

    The leader would refuse it too, but it knows no lines, and would advise another host name or port.
    """
    holders: dict[tuple[str, Place], ComposeFields] = {}
    for spec in project.spec.services:
        fields = project.fields[f"service {spec.name}"]
        found: dict[str, Remark] = {}
        for claim, keys in _list_exclusive(spec):
            place = fields.locate([keys])[0]
            holder = holders.setdefault((claim, place), fields)
            if holder.place != fields.place:  # equal in a file that is a single line
                text = (
                    f"inherits {claim} from {_name_line(place, fields)}, but "
                    f"{holder.path.partition('.')[2]} already uses it: {_advise(fields, holder, keys[0])}"
                )
                found.setdefault(keys[0], Remark(*fields.place, fields.path, text))
        yield from found.values()


def _list_exclusive(spec: ServiceSpec) -> Iterator[tuple[str, list[str]]]:
    for host, path in list_claims(spec.labels):
        yield f"the route {host}{path}", ["deploy", "labels"]
    for port in (spec.endpoint_spec and spec.endpoint_spec.ports) or ():
        if port.published_port and defaults.publish_mode(port) == "ingress":
            yield f"the port {port.published_port}/{defaults.protocol(port)}", ["ports"]


def _name_line(place: Place, fields: ComposeFields) -> str:
    return f"line {place.line}" if place.file == fields.place.file else str(place)


def _advise(fields: ComposeFields, holder: ComposeFields, key: str) -> str:
    if key == "ports":
        return "write ports: !reset [] in this service"
    if fields.place_of(key) == holder.place_of(key):
        return "write deploy: !reset {} in this service"
    return "write labels: !reset {} under its deploy:"
