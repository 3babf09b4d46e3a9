"""Lists the places where a service has data, each with its backup method or why it has none. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.labels import backup_scope, host_paths
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy, list_targets
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import list_data_volumes
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import classify_mount, is_shared, is_within, list_binds, list_mounts
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, default_target
from swarm_agent.data.backups.methods import methods
from swarm_agent.data.map import data_map, managed, sharing

_HOMES = "/home"  # the only system path that has users' data
_ADD_LINE = "add x-swarm-backup: TARGET to the Compose file, or the label swarm-agent.volume.backup.target"
_ADD_PATH = (
    "list the directory under host_paths in x-swarm-backup, use a named volume, or set it to false there. "
    f"Without a Compose file, set the labels {host_paths.BACKUP} and {PREFIX}backup.target"
)
_ADD_READ_PATH = (
    "a restore on another host needs it. List the directory under host_paths in x-swarm-backup, or declare "
    "a single file as a config. If you will provide it yourself, set it to false in x-swarm-backup"
)
_ON_EVERY_HOST = ("/etc/os-release", "/etc/pki", "/etc/ssl/certs", "/usr/share")


class DataStore(NamedTuple):
    """It has a ``method``, or ``is_excluded``, or else a ``problem``."""

    kind: str  # volume, data folder, image volume, anonymous volume or host path
    name: str  # of the volume; else the host path, or SERVICE:PATH
    volume: str = ""  # the name that ``swarmctl volume`` takes
    method: str = ""
    problem: str = ""  # why it has no backup, and the remedy
    is_excluded: bool = False
    is_read_only: bool = False
    is_dumped: bool = False


def uses_backups(view: View) -> bool:
    """Return whether the swarm has a backup target, or a volume with backups."""
    has_target = view.cluster is not None and bool(list_targets(view.cluster.spec.labels))
    return has_target or view.volumes.has("backed-up", True)


def list_stores(
    view: View, service: Service, images: Mapping[str, ImageFacts] | None = None
) -> list[DataStore]:
    """Return what the service writes and the host paths that it needs, except system paths and tmpfs.

    ``images``: by their names in the specs. The name of an image that is not there stands for it.
    """
    facts = (images or {}).get(defaults.get_image(service.spec))
    service = kept_paths.record(view, service, facts.volumes if facts else ())
    unkept = list(_list_unkept(view, service))
    mounts = defaults.container(kept_volumes.complete_spec(service).task_template).mounts or ()
    if all(mount.read_only and mount.type == "volume" for mount in mounts):
        return unkept
    found = (*_list_volumes(view, service), *_list_paths(view, service), *_list_read(view, service), *unkept)
    return [_add_method(view, one, images or {}) if one.method else one for one in dict.fromkeys(found)]


def _add_method(view: View, store: DataStore, images: Mapping[str, ImageFacts]) -> DataStore:
    found, volume = managed.find_backup_writer(view, store.volume), view.volumes.get(store.volume)
    assert found is not None
    user, backup = found
    image = images.get(defaults.container(user.service.spec.task_template).image or "")
    method = backups.choose_method(user.service, user.mounts[store.volume], backup, image)
    if method.kind == "recipe" and not backup.database:
        combined = methods.combine_methods([method, *_list_methods(view, store.volume, backup, images)])
        # Only the node sees whether the exclusions cover the other server.
        method = method if combined.kind == "unsafe" and backup.exclude else combined
    if method.kind != "unsafe":
        excluded = f", without {', '.join(backup.exclude)}" if backup.exclude else ""
        return store._replace(method=method.text + excluded, is_dumped=method.kind == "recipe")
    last = volume.results.get("backup") if volume else None
    if image is None and last and not last.error and last.started_at > user.service.updated_at:
        return store._replace(method="as the node has chosen")  # it knows the image, whose name has misled
    remedy = f"set consistency: stop for it in x-swarm-backup, or with the label {PREFIX}backup.consistency"
    return store._replace(
        method="", problem=f"{method.reason}, so it cannot be backed up safely while it runs: {remedy}"
    )


def _list_methods(
    view: View, name: str, backup: BackupPolicy, images: Mapping[str, ImageFacts]
) -> Iterator[methods.BackupMethod]:
    for user in {one.service.id: one for one in data_map.list_writers(view, name)}.values():
        image = images.get(defaults.container(user.service.spec.task_template).image or "")
        yield backups.choose_method(user.service, user.mounts[name], backup, image)


def _list_volumes(view: View, service: Service) -> Iterator[DataStore]:
    slots = data_map.list_slots(view, service)
    anonymous = slot_volumes.list_uninherited(service, view.tasks.by("service", service.id))
    for mount in list_mounts(kept_volumes.complete_spec(service).task_template):
        if mount.read_only or _is_tmpfs(mount) or mount.target in anonymous:
            continue
        kind = _classify(service, mount)
        names = (name for user in slots for name, one in user.mounts.items() if one.source == mount.source)
        found = [_judge(view, service, DataStore(kind, name, name), mount) for name in dict.fromkeys(names)]
        yield from found or [_judge_untracked(service, kind, mount)]


def _list_unkept(view: View, service: Service) -> Iterator[DataStore]:
    """Yield the volumes that are still anonymous. A job's and a migration's are meant to end with its run."""
    spec = service.spec
    paths = sorted(slot_volumes.list_uninherited(service, view.tasks.by("service", service.id)))
    problem = f"it gets a name with the next task: run docker service update --force {spec.name}"
    for path in paths:
        store = DataStore("anonymous volume", f"{spec.name}:{path}")
        is_excluded = backups.is_excluded(service, path, Mount(type="volume", target=path))
        yield store._replace(is_excluded=True) if is_excluded else store._replace(problem=problem)


def _is_tmpfs(mount: Mount) -> bool:
    config = mount.volume_options and mount.volume_options.driver_config
    return ((config and config.options) or {}).get("type") == "tmpfs"


def _classify(service: Service, mount: Mount) -> str:
    if kept_volumes.is_kept(service.spec.name or "", mount):
        return "image volume"
    return "data folder" if mount.source in list_data_volumes(service.spec.task_template) else "volume"


def _judge_untracked(service: Service, kind: str, mount: Mount) -> DataStore:
    store = DataStore(kind, mount.source or "")
    if backups.is_excluded(service, store.name, mount):
        return store._replace(is_excluded=True)
    why = (
        "has a driver or shared storage" if classify_mount(mount).shared else "is named after a node or task"
    )
    return store._replace(problem=f"it {why}: back it up by other means")


def _list_paths(view: View, service: Service) -> Iterator[DataStore]:
    for mount in list_binds(service.spec.task_template):
        source = mount.source or ""
        if mount.read_only or (backup_scope.is_system_path(source) and source != _HOMES):
            continue
        if path := next((one for one in options_of(service).backed_up_paths if is_within(source, one)), ""):
            yield _judge(
                view, service, DataStore("host path", path, backup_scope.name_path_volume(path)), mount
            )
        elif backups.is_excluded(service, source, mount):
            yield DataStore("host path", source, is_excluded=True)
        elif source == _HOMES:
            remedy = "mount its directories one by one, and list them under host_paths in x-swarm-backup"
            yield DataStore("host path", source, problem=f"a restore must not replace all of it: {remedy}")
        else:
            yield DataStore(
                "host path", source, problem=f"host paths are backed up only on request: {_ADD_PATH}"
            )


def _list_read(view: View, service: Service) -> Iterator[DataStore]:
    """Yield the read-only host paths that the tasks wait for, unless another service's entry has them."""
    required = host_paths.list_paths(service.spec.labels)
    for mount in (one for one in list_binds(service.spec.task_template) if one.read_only):
        source, own = mount.source or "", options_of(service).backed_up_read_paths
        store = DataStore("host path", source, is_read_only=True)
        if path := next((one for one in own if is_within(source, one)), ""):
            yield _judge(
                view, service, store._replace(name=path, volume=backup_scope.name_path_volume(path)), mount
            )
        elif source not in required or _is_provided(view, source):
            continue
        elif backups.is_excluded(service, source, mount):
            yield store._replace(is_excluded=True)
        else:
            yield store._replace(problem=f"it is only read, but {_ADD_READ_PATH}")


def _is_provided(view: View, path: str) -> bool:
    if backup_scope.is_system_path(path) or any(is_within(path, one) for one in _ON_EVERY_HOST):
        return True
    names = map(backup_scope.name_path_volume, (path, *host_paths.list_parents(path)))
    users = view.services.by("host-path", path)
    binds = (mount for user in users for mount in list_binds(user.spec.task_template))
    is_written = any(mount.source == path and not mount.read_only for mount in binds)
    return is_written or any(managed.find_backup(view, name) for name in names)


def _judge(view: View, service: Service, store: DataStore, mount: Mount) -> DataStore:
    name = store.volume
    is_remote = any(is_shared(node, name) for node in view.nodes.all())
    if not is_remote and (backup := managed.find_backup(view, name)):
        return store._replace(method=backup.consistency)
    writers = data_map.list_writers(view, name)
    users = ((service, mount), *((user.service, user.mounts[name]) for user in writers))
    has_default = backups.has_default(view)
    obstacle = managed.find_default_obstacle(view, name) if has_default else ""
    if not obstacle and any(backups.is_excluded(one, name, own) for one, own in users):
        return store._replace(is_excluded=True)
    if has_default and not store.is_read_only and not any(slot_volumes.waits_for_data(*one) for one in users):
        return store._replace(is_excluded=True)  # a cache
    if is_remote or classify_mount(mount).digest:
        return store._replace(
            problem="it has a driver, driver options or shared storage: back it up by other means"
        )
    if split := sharing.find_split(view, name, writers):
        if store.is_read_only:
            remedy = (
                "keep its readers on one node, or set it to false in x-swarm-backup and provide it yourself"
            )
            return store._replace(problem=f"it is read on several nodes: {remedy}")
        remedy = "keep all writers on one node"
        if store.kind != "host path":
            remedy += (
                " and choose its copy with swarmctl volume use, or put {{.Task.Slot}} in the volume's name"
                " to give each replica a new, empty volume"
            )
        return store._replace(problem=f"{split}: {remedy}")
    return store._replace(problem=obstacle or _explain_labels(view, service))


def _explain_labels(view: View, service: Service) -> str:
    if backups.resolve_policy(view, service) is not None:
        return "backup.volumes does not list it"
    if backups.is_cache(service.spec):
        return (
            "backups need the label volume-affinity to be require, which is its default. Remove that label, "
            f"and {_ADD_LINE}"
        )
    if backups.has_default(view):
        return f"the default target does not cover it: {default_target.format_remedy(view, service)}"
    return f"no backup is configured: {_ADD_LINE}"
