"""Condenses the warnings about a file, and notes the volumes of which replicas get separate copies."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.databases.server_data import may_be_server
from swarm_agent.core.objects.kept_volumes import list_local_mounts
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ContainerSpec, ServiceSpec
from swarm_agent.core.objects.wording import join_names
from swarm_agent.data.map.homes import shares_one_copy
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.sources import Remark

# The ends of the paths of fields that applications work without.
_MINOR = (
    ".annotations",
    ".bind.selinux",
    ".blkio_config",
    ".build.provenance",
    ".build.sbom",
    ".cgroup_parent",
    ".cpu_shares",
    ".cpuset",
    ".gw_priority",
    ".oom_kill_disable",
    ".priority",
    ".pull_policy",
    ".pull_refresh_after",
    ".restart",  # of depends_on
    ".storage_opt",
)


def condense_warnings(warnings: Iterable[Remark]) -> tuple[Remark, ...]:
    """Merge the warnings about minor fields into the first line, so that the others stand out."""
    minor: list[Remark] = []
    others: list[Remark] = []
    for one in _drop_repeats(warnings):
        (minor if one.path.endswith(_MINOR) and one.is_ignored else others).append(one)
    if len(minor) > 1:
        fields = {one.path.rpartition(".")[2].replace("restart", "depends_on.restart") for one in minor}
        text = f"these fields are ignored on a swarm, which is usually harmless: {', '.join(sorted(fields))}"
        minor = [replace(minor[0], path="", text=text)]
    return (*minor, *others)


def _drop_repeats(warnings: Iterable[Remark]) -> Iterable[Remark]:
    """Keep the first warning for each unset variable. Those about fields differ in their path."""
    first: dict[object, Remark] = {}
    for one in warnings:
        first.setdefault(one.text if one.text.startswith("variable ") and not one.path else one, one)
    return first.values()


def list_volume_notes(
    stack: str,
    specs: Iterable[ServiceSpec],
    fields: Mapping[str, ComposeFields],
    scattered: Container[str | None] = (),
) -> Iterator[Remark]:
    """Yield the advice on named volumes. Call it once relative folders have become volumes.

    ``scattered``: the services whose replicas the swarm cannot keep on one copy.
    """

    def note(keys: list[str], text: str) -> Remark:
        place, path = fields[f"service {stack}_{keys[0]}"].locate([["volumes"]])
        return Remark(*place, path, text, services=tuple(f"{stack}_{key}" for key in keys))

    free = {(one.name or "").removeprefix(f"{stack}_"): one for one in specs if not _has_placement(one)}
    users: dict[str, list[str]] = defaultdict(list)
    for key, spec in free.items():
        for name in {mount.source or "" for mount in list_local_mounts(spec)}:
            users[name].append(key)
    together = {
        key
        for key, spec in free.items()
        if spec.name not in scattered and _stays_together(spec, fields[f"service {spec.name}"])
    }
    for name, keys in sorted(users.items()):
        is_spread = not together.issuperset(keys) and all(defaults.replicas(free[key]) > 1 for key in keys)
        if "{{" in name or not is_spread or any(may_be_server(_get_container(free[key])) for key in keys):
            continue
        text = f"each node has its own volume {name}, so replicas may see different files"
        if all(shares_one_copy(free[key]) for key in keys):  # otherwise they may be members of a cluster
            text += (
                f". To share the files, pin {join_names(keys)} to one node with "
                "deploy.placement.constraints: [node.hostname == HOST]"
            )
        yield note(keys, text)


def _get_container(spec: ServiceSpec) -> ContainerSpec:
    return defaults.container(spec.task_template)


def _stays_together(spec: ServiceSpec, given: ComposeFields) -> bool:
    """Until the volume exists, a replica whose reservation does not fit starts on another node."""
    resources = spec.task_template.resources
    reserved = resources and resources.reservations
    is_new = spec.name not in given.reading.sources.deployed
    if is_new and reserved and (reserved.nano_cpus or reserved.memory_bytes):
        return False
    return shares_one_copy(spec)


def _has_placement(spec: ServiceSpec) -> bool:
    """Return whether the file already decides where the service's data is."""
    has_label = any(label.startswith((f"{PREFIX}volume", f"{PREFIX}standby-group")) for label in spec.labels)
    return has_label or bool(defaults.constraints(spec.task_template)) or not defaults.is_replicated(spec)
