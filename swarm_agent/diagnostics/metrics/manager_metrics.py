"""The metrics that only managers serve."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from prometheus_client import Metric as Family

from swarm_agent.core.ca import ca
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.findings import SEVERITIES, Finding, Severity
from swarm_agent.core.objects.labels.http_routes import ANY_HOST
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.raft.latency import BOUNDS_S, LatencyHistogram
from swarm_agent.core.store import Store
from swarm_agent.data.backups.control import verification
from swarm_agent.data.map import managed
from swarm_agent.diagnostics.findings.task_counts import TaskCount
from swarm_agent.diagnostics.leader.doctor import Doctor
from swarm_agent.diagnostics.metrics import metrics, usage_metrics
from swarm_agent.diagnostics.metrics.losses import Losses


class ManagerMetrics:
    def __init__(self) -> None:
        self.losses = Losses()

    def collect(self, manager: Manager, latency: LatencyHistogram) -> list[Family]:
        store, status = manager.store, manager.replica.status
        nodes = {state.word: n for state, n in store.nodes.tallies["state"].items()}
        tasks = {state.word: n for state, n in store.tasks.tallies["state"].items()}
        updates = {state: n for state, n in store.services.tallies["update"].items() if state}
        out = [
            metrics.RAFT_TERM.sample(status.term),
            metrics.RAFT_COMMIT_INDEX.sample(status.commit),
            metrics.RAFT_APPLIED_INDEX.sample(status.applied),
            metrics.RAFT_MEMBERS.sample(len(status.members)),
            metrics.RAFT_MISSED_TICKS.sample(status.missed_ticks),
            metrics.RAFT_LATENCY.sample_histogram(BOUNDS_S, latency.counts, round(latency.total_s, 6)),
            metrics.CLUSTER_FEATURE_LEVEL.sample(store.feature_level),
            metrics.MANAGER_FEATURE_LEVEL.sample(store.level),
            metrics.MANAGER_SERVICES.sample(len(store.services)),
            metrics.MANAGER_NETWORKS.sample(len(store.networks)),
            metrics.MANAGER_SECRETS.sample(len(store.secrets)),
            metrics.MANAGER_CONFIGS.sample(len(store.configs)),
            *collect_volumes(store),
            metrics.MANAGER_NODES.sample_by("state", nodes),
            metrics.MANAGER_CONDITIONS.sample_by("type", count_conditions(store)),
            metrics.MANAGER_TASKS.sample_by("state", tasks),
            metrics.MANAGER_UPDATES.sample_by("state", updates),
            metrics.LAST_BACKUP.sample(manager.backed_up_at // 10**9),
            *collect_backups(store),
            collect_certificates(store),
        ]
        if expiry := first_expiry(store):
            out.append(metrics.CERTIFICATE_EXPIRY.sample(expiry // 10**9))
        if losses := self.losses.count(manager):
            out += [
                metrics.HOSTS_THAT_MAY_BE_LOST.sample(losses.harmless),
                metrics.HOSTS_UP.sample(losses.up),
            ]
        if manager.replica.leadership is not None:
            control = manager.replica.leadership.control
            doctor = manager.replica.leadership.parts.get(Doctor)
            samples = manager.replica.leadership.get_samples()
            out += [
                *usage_metrics.collect_services(store, samples),
                *collect_tasks(doctor.count_tasks()),
                collect_findings(doctor.list_unmuted()),
                metrics.CONTROL_PASSES.sample(control.passes),
                metrics.CONTROL_REJECTED.sample(control.rejected),
                metrics.CONTROL_FAULTS.sample(control.faults),
                metrics.CONTROL_LAST_PASS.sample(round(control.last_pass_s, 6)),
                metrics.MANAGER_SESSIONS.sample(len(manager.replica.leadership.dispatcher.sessions)),
                metrics.DOCTOR_FINDINGS.sample_by("code", doctor.counts()),
                metrics.DOCTOR_EXAMINED.sample(round(doctor.examined_at, 3)),
            ]
        return out


def collect_tasks(counts: Mapping[str, TaskCount]) -> list[Family]:
    return [
        metrics.SERVICE_DESIRED.sample_by("service", {name: one.desired for name, one in counts.items()}),
        metrics.SERVICE_RUNNING.sample_by("service", {name: one.running for name, one in counts.items()}),
        metrics.SERVICE_RESTARTS.sample_by("service", {name: one.restarts for name, one in counts.items()}),
    ]


def collect_findings(findings: Iterable[Finding]) -> Family:
    """One series for each service and code, because an alert overwrites the label ``severity``."""
    found: defaultdict[tuple[str, str], list[Severity]] = defaultdict(list)
    for one in findings:
        if one.service:
            found[one.service, one.code].append(one.severity)
    return metrics.SERVICE_FINDINGS.sample_each(
        ({"service": name, "code": code, "severity": min(severities, key=SEVERITIES.index)}, len(severities))
        for (name, code), severities in sorted(found.items())
    )


def count_conditions(store: Store) -> dict[str, int]:
    up = (node for node in store.nodes.all() if node.status.state != NodeState.DOWN)
    counts = Counter(one.type for node in up for one in node.conditions)
    return {type_: counts[type_] for type_ in conditions.TYPES}


def collect_backups(store: Store) -> list[Family]:
    # A record that precedes its volume would look like data that was never backed up.
    volumes = [v for v in store.volumes.all() if v.epoch or v.lookup is None]
    last = {v.id: v.own_backup for v in volumes if managed.find_backup(store, v.id)}
    times = {name: backup.at // 10**9 if backup else 0 for name, backup in last.items()}
    sizes = {name: backup.size for name, backup in last.items() if backup}
    verified = {
        volume.id: backup.at // 10**9 if (backup := verification.get_health(volume, policy).verified) else 0
        for volume in volumes
        if (policy := managed.find_backup(store, volume.id))
    }
    return [
        metrics.VOLUME_LAST_BACKUP.sample_by("volume", times),
        metrics.VOLUME_LAST_VERIFIED.sample_by("volume", verified),
        metrics.VOLUME_BACKUP_SIZE.sample_by("volume", sizes),
    ]


def collect_certificates(store: Store) -> Family:
    times = {host: 0 for host in store.services.keys("http-host") if host != ANY_HOST}
    for record in store.certificates.all():
        if record.id in times and record.for_clients is not None:
            times[record.id] = record.for_clients.not_after // 10**9
    return metrics.ROUTE_CERTIFICATE_EXPIRY.sample_by("host", times)


def first_expiry(store: Store) -> int:
    """When the root or the first node certificate expires, nanoseconds since the epoch; 0 if none is known.

    Nodes that are down renew theirs when they come back.
    """
    up = (node for node in store.nodes.all() if node.status.state != NodeState.DOWN)
    times = (ca.read_root_expiry(store.cluster), *(node.cert_not_after for node in up))
    return min(filter(None, times), default=0)


def collect_volumes(store: Store) -> list[Family]:
    volumes = [volume for volume in store.volumes.all() if volume.epoch]
    standbys = {v.id: managed.list_promotable(store, v) for v in volumes if v.replicated}
    newest = {name: found[0].snapshot // 10**9 if found else 0 for name, found in standbys.items()}
    return [
        metrics.VOLUME_AVAILABLE.sample_by("volume", {v.id: int(not v.lost_at) for v in volumes}),
        metrics.VOLUME_EPOCH.sample_by("volume", {v.id: v.epoch for v in volumes}),
        metrics.VOLUME_STANDBYS.sample_by("volume", {name: len(found) for name, found in standbys.items()}),
        metrics.VOLUME_LAST_REPLICATION.sample_by("volume", newest),
    ]
