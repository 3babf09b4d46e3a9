"""Feature levels: what a cluster of mixed releases may write.

A release knows the levels in ``LEVELS``, up to ``latest()``. The cluster record holds the level that all managers know: the leader raises it
once every manager has reported a higher one, and it never decreases. Record kinds and fields introduced by a level above the cluster's are
not written, and a manager whose own level is below the cluster's does not start as a manager. Set ``feature_level`` in agent.toml to hold
managers at a lower level while a downgrade must stay possible.

A released level never changes. Each new level declares here what it adds and which specs and revisions need
it, and a label declares its own level. Other code that writes anything new checks
``Store.feature_level`` first.

Levels 2 and 3 are retired: state format 1 used the numbers 1 to 3 for parts of what is now level 1.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.errors import ReleaseTooOld
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.labels.declarations import OPTIONS, VERSIONS
from swarm_agent.core.objects.labels.options import SOCKET, find_label
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.driver_options import get_sysctls
from swarm_agent.core.objects.spec.project_files import (
    has_archive,
    list_data_volumes,
    list_file_volumes,
    list_writable_archives,
)
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Node, Revision

FIRST = 1
LEVEL_4 = 4
LEVEL_5 = 5
LEVEL_6 = 6
LEVEL_7 = 7
LEVEL_8 = 8
LEVEL_9 = 9
LEVEL_10 = 10
LEVEL_11 = 11
LEVEL_12 = 12
LEVEL_13 = 13
LEVEL_14 = 14
PREVIOUS = 14
CURRENT = 15
_PREVIOUS_RELEASE = (0, 12)  # the first that has the level PREVIOUS
_OLDEST = ".".join(map(str, _PREVIOUS_RELEASE))
UPGRADE = "run the playbook swarm.cluster.upgrade"
OLD_CLIENT = (
    f"this request comes from a swarmctl or a collection before {_OLDEST}: install the release that the "
    f"swarm runs, and {UPGRADE}"
)
ADVICE = (
    "upgrade every manager; if swarm_agent_feature_level is set, remove it and run the playbook "
    "swarm.cluster.site"
)


class Level(NamedTuple):
    """What a level adds (for people), and what requires it."""

    brings: tuple[str, ...]
    in_spec: Callable[[ServiceSpec], str] = lambda _: ""
    """What needs this level in a service's spec, besides our labels, for a message; "" if nothing does."""
    in_task: Callable[[Revision], bool] = lambda _: False
    """Whether a node needs this level to run tasks of the revision."""


def _uses_uploaded_image(revision: Revision) -> bool:
    step = revision.pre_start
    return any(
        map(is_uploaded, (defaults.container(revision.template).image or "", step.image if step else ""))
    )


def _uses_project(revision: Revision) -> bool:
    return has_archive(revision.template) or bool(list_data_volumes(revision.template))


LEVELS: dict[int, Level] = {
    FIRST: Level(("everything of the first release",)),
    LEVEL_4: Level(
        (
            "replacing only the registry credentials of a service",
            "volume claims, and the details of each node's volumes",
            "resource usage reports from nodes",
            "endpoint sysctls of a service's networks",
            "announced restarts of agents, and tasks that serve until their replacement runs",
            "rejection of writes that leave a service without its secret, config or network",
            "whether a container on attachable networks is running",
            "implied values in task templates, as Docker shows them",
            "the labels and options of overlays on workers",
        ),
        in_spec=lambda spec: "an endpoint sysctl" if get_sysctls(spec.task_template) else "",
        in_task=lambda revision: bool(get_sysctls(revision.template)),
    ),
    LEVEL_5: Level(
        (
            "moving, backing up and replicating volumes",
            "the completed tasks and former node ids of a migrated Docker Swarm",
            "the handover of published ports from and to a Docker Swarm",
            "longer timeouts for slow hosts",
            "slower heartbeats and staggered reconnects in large swarms",
        ),
    ),
    LEVEL_6: Level(
        (
            "conditions of nodes",
            "moving tasks off impaired nodes",
            "whether a revision that depends on a job has run",
            "retrying the waiting tasks of a service",
            "histories, checks and password changes of volume backups",
            "volume moves that wait for their task, and copies into the pool while the task runs",
            "keeping a standby's snapshot when other data replaces its volume",
            "named backup targets, and backups of the swarm's state to them",
        ),
    ),
    LEVEL_7: Level(
        (
            "replication of several volumes of a task",
            "findings that nodes report by themselves",
            "notifications",
        ),
    ),
    LEVEL_8: Level(
        (
            "identities of API clients",
            "uploaded images",
            "HTTPS routes, and their traffic in usage reports",
            "certificates of HTTPS routes",
            "rollback of stacks",
            "copies of upstream images, and the clean-up of images on nodes",
            "stack policies",
            "autoscaling",
            "the discovery socket",
        ),
        in_task=lambda revision: revision.discovery or _uses_uploaded_image(revision),
    ),
    LEVEL_9: Level(("sessions that resume a node's network view, and faster reconnects in large swarms",)),
    LEVEL_10: Level(
        (
            "a service's credentials for the registries of its earlier images",
            "quotas for process ids, networks, addresses, routes and certificates",
            "DNS names that resolve within a task's own stack first",
            "rejection of packets that would leave a host for an address of the swarm's pools",
            "several routes for a service, wildcards, redirects, passwords, allow lists, h2c and HTTPS tasks",
            "the access log of routes",
            "interim certificates for names behind a redirect to HTTPS",
            "uploaded images in the backups of the swarm's state",
            "verification of backups, and repair of their repositories",
            "backups of the swarm's state after changes and on request, and of new volumes",
            "new volumes that wait beside their backups, and updates that resume when a volume is back",
            "checks for data outside a managed volume",
            "placement by host paths, and devices",
            "backups on request that displace no scheduled ones, and a record of deleted backups",
            "listing and fetching the files of a backup",
            "the number of keys that were removed from a repository",
            "the authors and images of a stack's deployments, and rollbacks that are bound to their preview",
            "the failure of a deployment that does not roll back by itself",
            "one-off tasks, and policies that allow deployers to run commands and back up volumes",
            "manual runs of a job that respect its overlap label",
            "changes of a stack that exceed one log entry, and files and lines in its errors",
            "the files and data folders of Compose projects",
        ),
        in_task=lambda revision: (
            revision.one_off or bool(revision.devices or revision.http_listeners) or _uses_project(revision)
        ),
    ),
    LEVEL_11: Level(
        (
            "early removal of unused images when any manager lacks space, including named builds",
            "reports of what fills a node's disks",
            "distinguishing the backups of a restored swarm from those of its source",
            "host addresses for single published ports",
            "restores that put PostgreSQL's data where its service expects it",
            "checks of a deployment against the containers and data folders of Docker Compose",
            "restores that leave the volume of an unrelated container alone",
            "rehearsals of a recovery, backups before a migration, and migrations that a restore has undone",
            "the recommended defaults, and the rotation of logs",
            "keeping the volumes of images",
            "privileged tasks, and tasks that share the host's process ids",
            "requests to new tasks with a route, and the failure of a release whose requests fail",
            "writable files and folders of Compose projects",
            "cause codes of tasks, updates, nodes and attachments, and the time of a slot's recovery",
            "dots in the names of services and networks, names as under Compose, and start timeouts",
        ),
        in_spec=lambda spec: "a name with a dot" if "." in (spec.name or "") else "",
        in_task=lambda revision: (
            revision.privileged
            or revision.host_pid
            or bool(list_writable_archives(revision.template) or list_file_volumes(revision.template))
        ),
    ),
    LEVEL_12: Level(
        (
            "host names that stay with the data of a slot",
            "leases for all tasks that write to a volume with automatic failover",
            "the result of each service of a deployment, and automatic rollbacks to the last good deployment",
            "services that record which of their values are defaults",
            "plans of several services, and writes that replace other services",
            "new volumes that wait for an unmounted backup directory",
            "stacks that record whether they are deployed with an env file",
            "deployments that remove listed services, and that retry failed ones",
            "mounts that are declared as data, and plans and rollbacks of the files that services have written",
            "project files that no task has changed, which are made again on another node",
            "stacks and groups of services that fail over together",
            "nodes that leave the swarm after their data",
            "images that record the inputs of their build",
            "warnings about routes that give only 4xx after a release",
            "stopped services, and the deletion of a stack's volumes",
            "verifications that load a database's dump",
            "backups that are point-in-time copies",
            "restores of a stack that fetch every volume before they replace any",
            "restores that first check the task for data in anonymous volumes",
            "services that finish when they exit with 0 by themselves",
        ),
    ),
    LEVEL_13: Level(
        (
            "failovers that depend on the state of the owner's data",
            "kept snapshots that are newer than the managers' state",
            "the detection of a standby that has lost its snapshot",
            "the label placement.peers",
            "the account that has made a deployment",
            "the stored evidence that a service has run steadily",
            "the fallbacks of backups in listings and results",
            "plans of restores, and lookups of a folder's backups under each of its names",
            "notifications of failovers and of kills by a lease",
        )
    ),
    LEVEL_14: Level(
        (
            "restarts of an agent that the leader waits for, without a longer heartbeat period",
            "a reason code for tasks that lack a network or a published port",
            "the images and host paths that a standby has",
            "the return of a failover whose tasks cannot start",
            "the end of the writes that a restore has replaced",
            "the label http.sticky",
            "deployments of only some services of a stack",
            "restores of the kept copies of a whole volume group, and the former owner of a failover",
            "time limits for jobs (swarm-agent.job.timeout)",
            "forwarding of a task's ports",
        )
    ),
    CURRENT: Level(
        (
            "volumes of images and anonymous volumes that nodes keep without a mount in the spec",
            "replicas that wait for their host directories, and not for volumes that no task has written",
            "encryption of all traffic between nodes by default",
            "the suspension of identities and keys that leave the inventory",
            "the label publish.allow",
        )
    ),
}
_LABEL_LEVELS = dict.fromkeys(label.level for label in (SOCKET, *OPTIONS.values(), *VERSIONS.values()))


def is_upgraded(level: int) -> bool:
    """Whether the upgrade of a swarm or a node is complete. Only what the newest release adds may ask."""
    return level >= CURRENT


def compute_level(reported: int, version: str) -> int:
    """Return the level of a node's agent. A node reports its pin, so a low level needs its version too."""
    release = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", version) if reported < PREVIOUS else None
    return PREVIOUS if release and tuple(map(int, release.groups())) >= _PREVIOUS_RELEASE else reported


def is_too_old(node: Node) -> bool:
    """Whether the node's last hello came from a release that is refused. Its containers may still run."""
    version = node.description.agent_version
    return bool(node.feature_level or version) and compute_level(node.feature_level, version) < PREVIOUS


def describe_too_old(node: Node) -> str:
    about = node.description
    release = f"swarm-agent {about.agent_version.partition('+')[0]}".strip()
    return f"{about.hostname or node.id} runs {release}, and releases before {_OLDEST} are refused: {UPGRADE}"


def check_pin(pin: int | None) -> None:
    """Raise ReleaseTooOld if a manager cannot keep this ``feature_level`` of its agent.toml."""
    if pin is not None and pin < PREVIOUS:
        raise ReleaseTooOld(
            f"feature_level in agent.toml is {pin}, but this release raises a swarm to level {PREVIOUS} at "
            f"least, which ends the way back to releases before {_OLDEST}. Remove the setting "
            f"(swarm_agent_feature_level) or set it to {PREVIOUS}, and {UPGRADE}"
        )


def latest() -> int:
    """The highest level this release knows."""
    return max(LEVELS)


def at_most(number: int) -> int:
    """The highest known level that does not exceed ``number``, which may be a retired one."""
    return max((n for n in LEVELS if n <= number), default=FIRST)


def above(level: int, spec: ServiceSpec) -> tuple[int, str]:
    """The lowest level above ``level`` that the spec needs, and for what; (0, "") if ``level`` is enough."""
    for number in sorted(n for n in LEVELS if n > level):
        what = LEVELS[number].in_spec(spec) or _find_in_labels(number, spec.labels)
        if what:
            return number, what
    return 0, ""


def _find_in_labels(number: int, labels: Mapping[str, str]) -> str:
    """Return what needs exactly this level among a service's labels; "" if nothing does."""
    for level in (level for level in _LABEL_LEVELS if level.number == number):
        for name in labels:
            label = find_label(name)
            is_covered = (label and label.level == level) or name.startswith(level.prefixes)
            if is_covered and level.applies(labels):
                return level.what.format(name)
    return ""


def needed_by(revision: Revision) -> int:
    """The level a node needs to run tasks of the revision."""
    return max(n for n, level in LEVELS.items() if n == FIRST or level.in_task(revision))


def too_low(own: int, cluster: int, who: str = "this manager") -> str:
    """What to tell the operator of a manager whose level is below the cluster's; "" if it is not."""
    if own >= cluster:
        return ""
    known = f"{who} supports feature level {own}, but the swarm is at level {cluster}"
    if cluster <= latest():
        return f"{known}: raise or remove feature_level in its agent.toml and restart it, or upgrade it"
    return (
        f"{known}: install a release that knows level {cluster} (the other managers run one) and restart it"
    )
