"""Resolves a service's backup labels, and keeps the state of a volume's backups. Pure."""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.control.extensions import RetentionRule
from swarm_agent.core.control.names import meant
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects import features
from swarm_agent.core.objects.backup_choice import ORIGINAL, BackupOwner
from swarm_agent.core.objects.errors import Conflict, InvalidSpec, Unimplemented
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.kept_volumes import complete_spec, is_kept
from swarm_agent.core.objects.labels.backup_scope import (
    EVERYTHING,
    PER_VOLUME,
    READ_PATHS,
    is_path_volume,
    name_path_volume,
)
from swarm_agent.core.objects.labels.declarations import OPTIONS
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.shell_pipes import has_unchecked_pipe
from swarm_agent.core.objects.labels.volume_options import (
    DEFAULT,
    PREFIX,
    STATE_REPOSITORY,
    STATE_SECRET,
    TARGET_LABEL,
    BackupPolicy,
    describe_unknown_target,
    find_default_target,
    list_targets,
)
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.spec.project_files import list_writable_archives
from swarm_agent.core.objects.spec.specs import ClusterSpec, ContainerSpec, Mount, ServiceSpec
from swarm_agent.core.objects.stored.records import Config, Content, Secret, Service
from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    BackupRepository,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.objects.volumes import classify_mount, list_mounts
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy
from swarm_agent.data.backups.methods import methods
from swarm_agent.data.backups.methods.methods import BackupMethod

CHECK_INTERVAL = 7 * 24 * HOUR - HOUR  # a weekly backup does not start on the second
REKEY_RETRY = 10 * MINUTE
FORMER_PASSWORDS = 20
_LABELS = {f"swarm-agent.{key}" for key in OPTIONS if key.startswith("volume.backup.")} - {
    PER_VOLUME,
    READ_PATHS,
}
_METHOD = ("consistency", "database", "command", "restore-command")
_SHELL_OPERATORS = ("|", "||", "&&", ">", ">>", "<", "2>&1")


def has_labels(labels: Mapping[str, str]) -> bool:
    """Return whether a service's labels ask for backups. Those for single volumes or paths do not suffice."""
    return not _LABELS.isdisjoint(labels)


def names_storage(labels: Mapping[str, str]) -> bool:
    """Return whether a service's labels name a target or a repository, so that the default does not apply."""
    return TARGET_LABEL in labels or f"{PREFIX}backup.repository" in labels


def is_cache(spec: ServiceSpec) -> bool:
    """Return whether a service's tasks may start without their data."""
    return spec.labels.get("swarm-agent.volume-affinity", "require") != "require"


def has_default(view: View) -> bool:
    return view.cluster is not None and bool(find_default_target(view.cluster.spec.labels))


def find_default(view: View, service: Service, swarm_labels: Mapping[str, str] | None = None) -> str:
    """Return the name of the default target; "" if there is none, or the stack's policy does not list it."""
    if swarm_labels is None and view.cluster is not None:
        swarm_labels = view.cluster.spec.labels
    name = find_default_target(swarm_labels)
    policy = find_policy(view, service.spec.labels) if name else None
    return name if policy is None or name in policy.spec.backup_targets else ""


def build_policy(
    view: View,
    service: Service,
    swarm_labels: Mapping[str, str] | None = None,
    settings: Mapping[str, str] | None = None,
) -> BackupPolicy | None:
    """Combine a service's labels with the settings of its target, which they override. Raises InvalidSpec.

    Secrets get their full names. A label prefers one of the service's own stack; a target does not.
    ``settings``: those of one volume, which override the labels.
    """
    own = labels = _override(service.spec.labels, settings) if settings else service.spec.labels
    name = own.get(TARGET_LABEL)
    if not names_storage(own) and has_labels(own) and not (name := find_default(view, service, swarm_labels)):
        raise InvalidSpec(
            f"label {TARGET_LABEL} or a repository is required for backups, because no default target "
            "applies to the service",
            "Labels",
        )
    if name:
        if swarm_labels is None and view.cluster is not None:
            swarm_labels = view.cluster.spec.labels
        targets = list_targets(swarm_labels)
        if name not in targets:
            error = InvalidSpec(describe_unknown_target(name, targets), "Labels")
            raise error.with_conflicts(Conflict("missing", "backup target", name))
        given = [item for item in targets[name].items() if item[0] not in (STATE_SECRET, DEFAULT)]
        labels = {f"{PREFIX}backup.{key}": value for key, value in given} | dict(own)
        labels.pop(TARGET_LABEL, None)
    policy = options(labels).volume if f"{PREFIX}backup.secret" in labels else None
    if policy is None or policy.backup is None:
        return None

    def resolve(key: str, name: str) -> str:
        names = meant(service, name) if f"{PREFIX}backup.{key}" in own else (name,)
        found = (secret for full in names for secret in view.secrets.by("name", full.lower()))
        return next((secret.spec.name or name for secret in found), name)

    backup = policy.backup
    return replace(
        backup, secret=resolve("secret", backup.secret), env_secret=resolve("env-secret", backup.env_secret)
    )


def _override(labels: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """The settings of a method belong together, so a volume's method replaces all of the service's."""
    replaced = [f"{PREFIX}backup.{key}" for key in _METHOD if not settings.keys().isdisjoint(_METHOD)]
    kept = {label: value for label, value in labels.items() if label not in replaced}
    return kept | {f"{PREFIX}backup.{key}": value for key, value in settings.items()}


def find_settings(service: Service, name: str, mount: Mount) -> Mapping[str, str]:
    """Return what overrides the service's labels for one of its volumes."""
    given = options_of(service).backups_per_volume or {}
    found = next((own for key, own in given.items() if is_selected(service, (key,), name, mount)), {})
    has_dump = f"{PREFIX}backup.command" in service.spec.labels
    if (
        has_dump
        and (is_path_volume(name) or _is_incidental(service, mount))
        and found.keys().isdisjoint(_METHOD)
    ):
        return {**found, "consistency": "auto"}  # the service's dump belongs to one of its volumes
    return found


def _is_incidental(service: Service, mount: Mount) -> bool:
    """Whether a service's dump is rather meant for another of its volumes.

    A volume that the service names comes before one with project files, and that before one of the image.
    """
    spec = complete_spec(service)
    if f"{PREFIX}backup.volumes" in spec.labels:
        return False
    filled = list_writable_archives(spec.task_template).values()

    def rank(one: Mount) -> tuple[bool, bool]:
        return is_kept(spec.name or "", one), one.source in filled

    written = (one for one in list_mounts(spec.task_template) if not one.read_only)
    return any(rank(one) < rank(mount) for one in written)


def is_excluded(service: Service, name: str, mount: Mount) -> bool:
    """Whether the service declares that a volume or path needs no backup, by its name or its target."""
    wanted = options_of(service)
    if wanted.volume_affinity == "ignore" and mount.type == "volume":
        return True
    return is_opted_out(service, wanted.no_backup, name, mount)


def has_no_standby(service: Service, name: str, mount: Mount) -> bool:
    """Whether the service declares that a volume needs no standby, by its name or its target."""
    return is_opted_out(service, options_of(service).no_standby, name, mount)


def is_opted_out(service: Service, entries: tuple[str, ...], name: str, mount: Mount) -> bool:
    """``entries``: the value of the label ``no-backup`` or ``no-standby``."""
    is_listed = EVERYTHING in entries or posixpath.normpath(mount.target or "/") in entries
    return is_listed or (bool(entries) and is_selected(service, entries, name, mount))


def is_covered(service: Service, name: str, mount: Mount) -> bool:
    """Whether a service's backup labels apply to a volume that it writes."""
    return has_labels(service.spec.labels) and _is_included(service, name, mount)


def _is_included(service: Service, name: str, mount: Mount) -> bool:
    if is_excluded(service, name, mount):
        return False
    if is_path_volume(name):
        return True
    labels = service.spec.labels
    selection = [one.strip() for one in labels.get(f"{PREFIX}backup.volumes", "").split(",") if one.strip()]
    is_chosen = is_selected(service, tuple(selection), name, mount) or find_settings(service, name, mount)
    return bool(is_chosen) and not classify_mount(mount).digest


def resolve_volume_policy(
    view: View, service: Service, name: str, mount: Mount, target: str = ""
) -> BackupPolicy | None:
    """Return how a service's labels back up a volume that it writes; None if they do not.

    ``target``: the one to assume for a service without backup labels.
    """
    if not (target or has_labels(service.spec.labels)) or not _is_included(service, name, mount):
        return None
    settings = {"target": target} if target else find_settings(service, name, mount)
    try:
        policy = build_policy(view, service, settings=settings)
    except InvalidSpec:
        return None
    is_automatic = policy is not None and policy.consistency == "auto" and not policy.database
    if policy is not None and is_automatic and methods.needs_stop(*_find_source(service, mount)):
        return replace(policy, consistency="stop")
    return policy


def _find_source(service: Service, mount: Mount) -> tuple[str, ContainerSpec]:
    """Return a mount's source in the service's container, and that container."""
    container = defaults.container(complete_spec(service).task_template)
    source = next((one.source for one in container.mounts or () if one.target == mount.target), "")
    # Their values are unknown here, but the method can depend on whether one is set.
    from_secrets = (f"{name}=secret" for name, _ in options(service.spec.labels).secret_env)
    return source or "", replace(container, env=(*(container.env or ()), *from_secrets))


def choose_method(
    service: Service, mount: Mount, policy: BackupPolicy, image: ImageFacts | None = None
) -> BackupMethod:
    """Predict the method that the node will choose. Without ``image``, the image's name stands for it."""
    config = image.build_config() if image else None
    return methods.choose_method(policy, *_find_source(service, mount), config)


def is_database(service: Service, mount: Mount, policy: BackupPolicy) -> bool:
    """Whether the service's settings show a database in the volume, whatever its consistency."""
    method = choose_method(service, mount, replace(policy, consistency="auto"))
    return method.kind != "live" or policy.consistency == "dump" or policy.database == "sqlite"


def rank_method(service: Service, mount: Mount, policy: BackupPolicy) -> tuple[int, bool, bool, bool]:
    """Order the policies that several writers give one volume. The lowest applies."""
    kind = choose_method(service, mount, policy).kind
    order = ("snapshot", "stop", "dump", "recipe", "unsafe", "instant", "live")
    is_default = policy.consistency == "auto" and not policy.database
    is_server = (mount.target or "").startswith("/var/lib/")  # the best guess for an image of another name
    return (
        order.index(policy.consistency if kind == "labels" else kind),
        is_default,
        not policy.exclude,
        not is_server,
    )


def resolve_policy(view: View, service: Service) -> BackupPolicy | None:
    """Like ``build_policy``, but None for a service that has lost its target, which the doctor reports."""
    try:
        return build_policy(view, service)
    except InvalidSpec:
        return None


def check_swarm(view: View, spec: ClusterSpec) -> None:
    check_targets(view, spec.labels or {})


def check_targets(view: View, swarm_labels: Mapping[str, str]) -> None:
    """Raise UserError unless the swarm's new labels can serve every service whose labels need a target."""
    targets = list_targets(swarm_labels)
    if targets == list_targets(view.cluster.spec.labels if view.cluster else None):
        return
    level = view.cluster.feature_level if view.cluster else features.CURRENT
    if find_default_target(swarm_labels) and not features.is_upgraded(level):
        raise Unimplemented(
            f"a default backup target needs feature level {features.CURRENT}, and this swarm is at level "
            f"{level}: {features.ADVICE}"
        )
    for settings in targets.values():
        Timetable.parse(settings.get("schedule", "@daily").strip(), settings.get("timezone", "UTC").strip())
    for service in view.services.all():
        name, labels = service.spec.labels.get(TARGET_LABEL), service.spec.labels
        former = find_default(view, service) if has_labels(labels) and not names_storage(labels) else ""
        if former and not (name := find_default(view, service, swarm_labels)):
            raise InvalidSpec(
                f"the backup labels of service {service.spec.name} need the default target: first give it "
                f"the label {TARGET_LABEL}={former}, or remove them"
            )
        if name:
            try:
                backup = build_policy(view, service, swarm_labels)
                missing = _find_missing_secret(view, backup) if backup else ""
                problem = missing and f"secret not found: {missing}"
            except InvalidSpec as error:
                problem = str(error) if name in targets else "it cannot be removed"
            if problem:
                raise InvalidSpec(f"backup target {name} is in use by service {service.spec.name}: {problem}")


def _find_missing_secret(view: View, backup: BackupPolicy) -> str:
    for secret in filter(None, (backup.secret, backup.env_secret)):
        if not any(view.secrets.by("name", secret.lower())):
            return secret
    return ""


def list_secrets(view: View, service: Service) -> list[str]:
    backup = resolve_policy(view, service)
    return list(filter(None, (backup.secret, backup.env_secret))) if backup else []


def uses_secret(view: View, service: Service, owner: Secret | Config) -> bool:
    return isinstance(owner, Secret) and owner.spec.name in list_secrets(view, service)


class PasswordRetention(RetentionRule):
    """Keeps former passwords, because the repository of a removed service gets no new keys."""

    def count_versions(self, view: View, owner_id: str) -> int:
        return FORMER_PASSWORDS + 1 if is_password(view, owner_id) else 0


def is_password(view: View, secret_id: str) -> bool:
    """Whether a backup target or a service uses the secret as the password of repositories."""
    secret = view.secrets.get(secret_id)
    if secret is None or view.cluster is None:
        return False
    targets = list_targets(view.cluster.spec.labels).values()
    names = [target.get(key, "") for target in targets for key in ("secret", STATE_SECRET)]
    names += [backup.secret for service in view.services.all() if (backup := resolve_policy(view, service))]
    return (secret.spec.name or "").lower() in {name.strip().lower() for name in names}


def is_selected(service: Service, selection: tuple[str, ...], name: str, mount: Mount) -> bool:
    """``selection``: volumes, with or without the stack's prefix, and host paths."""
    names = [full for one in selection for full in meant(service, one)]
    names += [name_path_volume(one) for one in selection if one.startswith("/")]
    return not selection or name in names or mount.source in names


def find_problem(view: View, service: Service, backup: BackupPolicy, written: Mapping[str, Mount]) -> str:
    """Why the labels could never produce a backup; "" if they can. Raises InvalidSpec without a secret."""
    if name := _find_missing_secret(view, backup):
        error = InvalidSpec(f"labels {PREFIX}*: secret not found: {name}", "Labels")
        raise error.with_conflicts(Conflict("missing", "secret", name))
    for wanted in backup.volumes:
        if not any(is_selected(service, (wanted,), *item) for item in written.items()):
            return f"backup.volumes names {wanted}, but the service writes to {', '.join(written)}"
    covered = [item for item in written.items() if is_covered(service, *item)]
    for wanted in options_of(service).backups_per_volume or ():
        if not any(is_selected(service, (wanted,), *item) for item in covered):
            return f"backup.per-volume names {wanted}, which is not among the service's backed-up volumes"
    settings = {name: find_settings(service, name, mount) for name, mount in covered}
    for name, own in settings.items():
        try:
            build_policy(view, service, settings=own)
        except InvalidSpec as error:
            return f"{PER_VOLUME.removeprefix(PREFIX)} of {name}: {error}"
    if backup.command and sum(own.keys().isdisjoint(_METHOD) for own in settings.values()) > 1:
        return f"a dump can back up only one volume: set backup.volumes to one of {', '.join(written)}"
    return ""


def list_warnings(view: View, service: Service) -> list[str]:
    """Describe the backup commands that will not work as written."""
    backup = resolve_policy(view, service)
    if backup is None:
        return []
    warnings = _check_commands(backup, "")
    for name, settings in (options_of(service).backups_per_volume or {}).items():
        with contextlib.suppress(InvalidSpec):
            if not settings.keys().isdisjoint(_METHOD) and (
                own := build_policy(view, service, settings=settings)
            ):
                warnings += _check_commands(own, f" of volume {name}")
    return warnings


def _check_commands(backup: BackupPolicy, owner: str) -> list[str]:
    warnings = []
    for key, command in (("command", backup.command), ("restore-command", backup.restore_command)):
        if operator := next((word for word in command if word in _SHELL_OPERATORS), ""):
            warnings.append(
                f"{PREFIX}backup.{key}{owner} runs without a shell, so {operator} is passed as a plain "
                "argument: write bash -o pipefail -c '...'"
            )
        elif has_unchecked_pipe(command):
            warnings.append(
                f"{PREFIX}backup.{key}{owner} has a pipe without pipefail, so it succeeds even if a program "
                "before the last one fails: write bash -o pipefail -c '...', or leave out the pipe"
            )
    if backup.command and not backup.restore_command:
        warnings.append(
            f"swarmctl volume restore cannot load these dumps{owner} without {PREFIX}backup.restore-command"
        )
    return warnings


def assign_history(volume: ManagedVolume, operation_id: str) -> ManagedVolume:
    """Begin a history with the first backup of a volume's present data."""
    return replace(volume, history=volume.history or operation_id[:8])


def end_history(volume: ManagedVolume) -> ManagedVolume:
    """End the present history. The last backup keeps its name, by which a restore finds it."""
    last = volume.last_backup
    last = last and replace(last, history=last.history or volume.history)
    return replace(volume, history="", last_backup=last)


def build_owner(view: View, name: str) -> BackupOwner:
    """Return what identifies the swarm's own backups of a volume, or of its state."""
    if (cluster := view.cluster) is None:
        return BackupOwner()
    owner = BackupOwner(swarm=cluster.id, lineage=cluster.lineage or ORIGINAL)
    record = cluster.state_backup if name == STATE_REPOSITORY else view.volumes.get(name)
    return replace(owner, history=record.history, last=record.last_backup) if record else owner


def summarize(backup: VolumeBackup) -> VolumeBackup:
    """Return the part of a listed backup that a record keeps."""
    return VolumeBackup(
        id=backup.id,
        at=backup.at,
        size=backup.size,
        history=backup.history,
        host=backup.host,
        fallback=backup.fallback,
    )


def complete_step(volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep) -> VolumeStep:
    """Add what protects the repository's earlier backups to a step of a backup."""
    backup = step.backup
    if backup is None:
        return step
    if not volume.history:
        step = replace(step, backup=replace(backup, keep=()))  # retention would apply to all histories
    known = volume.repository
    # A restore into a new record notes its backup, but no location.
    exists = known.location == backup.repository if known else volume.last_backup is not None
    return replace(
        step,
        history=volume.history,
        repository_exists=exists and not operation.forced,
        started_at=operation.started_at,
    )


def add_renamed_secret(view: View, volume: ManagedVolume, step: VolumeStep) -> VolumeStep:
    """Let a step use the secret that last opened the repository, unless that protects the swarm's state."""
    is_renamed = step.backup is not None and has_other_secret(volume, step.backup)
    if is_renamed and not _is_state_secret(view, volume.backup_secret):
        return add_former_secret(view, step, volume.backup_secret)
    return step


def _is_state_secret(view: View, name: str) -> bool:
    targets = list_targets(view.cluster.spec.labels if view.cluster else None).values()
    return any(target.get(STATE_SECRET, "").strip().lower() == name.lower() for target in targets)


def has_other_secret(volume: ManagedVolume, backup: BackupPolicy) -> bool:
    """Whether the settings name another secret than the one that last opened the volume's repository."""
    is_same = volume.repository is not None and volume.repository.location == backup.repository
    return is_same and volume.backup_secret not in ("", backup.secret)


def apply_report(volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport) -> ManagedVolume:
    """Record what a successful step has stored."""
    known = volume.repository
    if operation.backup is None or operation.steps[0] != "backup" or not report.backups:
        return volume
    if not operation.backup_id:  # otherwise it has yet to be verified
        volume = replace(volume, last_backup=replace(report.backups[0], at=operation.started_at))
    location = operation.backup.repository
    if known is None or known.location != location or operation.forced:
        # after --new-repository, it may still be the damaged one
        health = known.health if known and known.location == location else BackupHealth()
        health = replace(health, verified=None, attempted_at=0, error="", failures=0)
        known = BackupRepository(location=location, health=health)
        volume = replace(volume, backup_secret="")
    return replace(
        volume,
        repository=replace(known, other_writer=report.other_writer),
        backup_secret=volume.backup_secret or operation.backup.secret,
        awaits_first_backup=False,
    )


def record_check(volume: ManagedVolume, report: VolumeReport, at: int) -> ManagedVolume:
    known = volume.repository
    if known is None or not report.check_number:
        return volume
    return replace(volume, repository=replace(known, checks=known.checks + 1, checked_at=at))


def list_versions(view: View, name: str) -> list[Content]:
    """Return the versions of a secret, newest first."""
    secret = next(view.secrets.by("name", name.lower()), None)
    return sorted(view.contents.by("owner", secret.id), key=lambda c: -c.number) if secret else []


def list_former_passwords(view: View, backup: BackupPolicy) -> tuple[bytes, ...]:
    distinct = tuple(dict.fromkeys(content.data for content in list_versions(view, backup.secret)))
    return distinct[1 : FORMER_PASSWORDS + 1]


def add_former_secret(view: View, step: VolumeStep, name: str) -> VolumeStep:
    """Let a step open a repository with the versions of a secret that its settings no longer name."""
    earlier = (content.data for content in list_versions(view, name)) if name else ()
    former = (data for data in dict.fromkeys((*step.former_passwords, *earlier)) if data != step.password)
    return replace(step, former_passwords=tuple(former))


def find_rekey_time(view: View, volume: ManagedVolume, backup: BackupPolicy) -> int:
    """Return when to add the password's newest version to the repository; 0: it needs no key."""
    versions, known, last = list_versions(view, backup.secret), volume.repository, volume.results.get("rekey")
    if versions and has_other_secret(volume, backup):
        return last.finished_at + REKEY_RETRY if last and last.error else versions[0].created_at
    if len(versions) < 2 or volume.last_backup is None:
        return 0
    if known is not None and known.location != backup.repository:
        return 0
    if last is None or last.started_at < versions[0].created_at:
        return versions[0].created_at
    return last.finished_at + REKEY_RETRY if last.error else 0


def get_error(volume: ManagedVolume) -> str:
    """The error of the last attempt."""
    result = volume.results.get("backup")
    return result.error if result else ""
