"""Declares every metric of ``/metrics`` (name, type, help) and writes it in Prometheus' text format 0.0.4.

Metrics that Docker's swarm mode has too keep Docker's names, so that dashboards keep working; hence some gauges end in ``_total``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate

from prometheus_client import PROCESS_COLLECTOR, generate_latest
from prometheus_client import Metric as Family
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

_NAME = re.compile(r"[a-z][a-z0-9_]*")

METRICS: dict[str, Metric] = {}  # all declared metrics, by name


class Metric:
    """One declared metric.

    Raises:
        ValueError: the name is malformed or already declared, or a counter's name does not end in ``_total``.
    """

    __slots__ = ("help", "kind", "name")

    def __init__(self, name: str, kind: str, text: str) -> None:
        if not _NAME.fullmatch(name) or name in METRICS:
            raise ValueError(f"{name} is already declared, or is not a valid name for a metric")
        if kind == "counter" and not name.endswith("_total"):
            raise ValueError(f"the name of the counter {name} does not end in _total")
        self.name, self.kind, self.help = name, kind, text
        METRICS[name] = self

    def sample(self, value: float, **labels: str) -> Family:
        """Return the metric with a single sample."""
        family = self._create_family()
        family.add_sample(self.name, labels, value)
        return family

    def sample_by(self, label: str, values: Mapping[str, float]) -> Family:
        """Return the metric with one sample for each value of a label, sorted by it."""
        family = self._create_family()
        for key, value in sorted(values.items()):
            family.add_sample(self.name, {label: key}, value)
        return family

    def sample_each(self, samples: Iterable[tuple[dict[str, str], float]]) -> Family:
        """Return the metric with one sample for each pair of labels and a value."""
        family = self._create_family()
        for labels, value in samples:
            family.add_sample(self.name, labels, value)
        return family

    def sample_histogram(self, bounds: Sequence[float], counts: Sequence[int], total: float) -> Family:
        """``counts``: of values up to each bound, and above the last; ``total``: the sum of all values."""
        limits = (*(f"{bound:g}" for bound in bounds), "+Inf")  # le="1" as Docker has it, not "1.0"
        buckets = list(zip(limits, accumulate(counts), strict=True))
        return HistogramMetricFamily(self.name, self.help, buckets=buckets, sum_value=total)

    def _create_family(self) -> Family:
        return (CounterMetricFamily if self.kind == "counter" else GaugeMetricFamily)(self.name, self.help)


class _Scrape:
    """A collector of samples that have been taken already."""

    def __init__(self, families: Sequence[Family]) -> None:
        self._families = families

    def collect(self) -> list[Family]:
        return [family for family in self._families if family.samples]


def render(families: Sequence[Family]) -> str:
    """Return the text of ``/metrics``: the families that have samples, and the standard ``process_*``."""
    return generate_latest(_Scrape([*families, *PROCESS_COLLECTOR.collect()])).decode()


def _gauge(name: str, text: str) -> Metric:
    return Metric(name, "gauge", text)


def _counter(name: str, text: str) -> Metric:
    return Metric(name, "counter", text)


# Every node, in a swarm or not.
AGENT_INFO = _gauge("swarm_agent_info", "Always 1; the label is the version of swarm-agent")
LOOP_LAG_WORST = _gauge(
    "swarm_agent_loop_lag_worst_seconds", "Longest delay of the main event loop since the agent started"
)
LOOP_STALLS = _counter(
    "swarm_agent_loop_stalls_total",
    "Times the main event loop was over 0.25 s late; workers check once a second",
)
NODE_MANAGER = _gauge("swarm_node_manager", "Whether this node is a manager (1) or not (0)")
MANAGER_LEADER = _gauge("swarm_manager_leader", "Whether this manager is the leader (1) or not (0)")

# Every node of a swarm.
NODE_INFO = _gauge("swarm_node_info", "Always 1; the labels are the ids of this node and of its swarm")
SESSION_CONNECTED = _gauge(
    "swarm_agent_session_connected", "Whether this node has a session with the leader (1) or not (0)"
)
NODE_CONDITION = _gauge("swarm_node_condition", "Whether this node has a condition (1) or not (0), by type")
AGENT_TASKS = _gauge("swarm_agent_tasks", "Tasks assigned to this node, by state as it observes them")
NODE_CPU = _counter("swarm_node_cpu_usage_seconds_total", "CPU time used by the whole host")
NODE_MEMORY = _gauge("swarm_node_memory_usage_bytes", "Memory of the host that is not available")
NODE_NETWORK_RX = _counter("swarm_node_network_receive_bytes_total", "Bytes received by the host")
NODE_NETWORK_TX = _counter("swarm_node_network_transmit_bytes_total", "Bytes sent by the host")
NODE_OOM_KILLS = _counter("swarm_node_oom_kills_total", "Processes on the host killed for lack of memory")
NODE_DISK_FREE = _gauge(
    "swarm_node_disk_free_bytes", "Free space for the engine's data, on the fuller of its file systems"
)
NODE_DISK_SIZE = _gauge("swarm_node_disk_size_bytes", "Size of that file system of the engine")

# Every node, for each of its running tasks. The labels are service, slot and task_id.
TASK_CPU = _counter("swarm_task_cpu_usage_seconds_total", "CPU time used by the task")
TASK_CPU_RESERVED = _gauge("swarm_task_cpu_reservation_cores", "CPU reservation of the task, if set")
TASK_CPU_LIMIT = _gauge("swarm_task_cpu_limit_cores", "CPU limit of the task, if set")
TASK_PERIODS = _counter("swarm_task_cpu_periods_total", "Periods in which the task ran under a CPU limit")
TASK_THROTTLED = _counter("swarm_task_cpu_throttled_periods_total", "Periods in which the task was throttled")
TASK_MEMORY = _gauge("swarm_task_memory_usage_bytes", "Memory used by the task, without inactive file cache")
TASK_MEMORY_RESERVED = _gauge("swarm_task_memory_reservation_bytes", "Memory reservation of the task, if set")
TASK_MEMORY_LIMIT = _gauge("swarm_task_memory_limit_bytes", "Memory limit of the task, if set")
TASK_NETWORK_RX = _counter("swarm_task_network_receive_bytes_total", "Bytes received by the task")
TASK_NETWORK_TX = _counter("swarm_task_network_transmit_bytes_total", "Bytes sent by the task")
TASK_OOM_KILLS = _counter("swarm_task_oom_kills_total", "Processes of the task killed for lack of memory")

# Proxy hosts, for the requests through this host. The label is service, and for a task also task_id.
ROUTE_REQUESTS = _counter("swarm_route_requests_total", "HTTPS requests for the service")
ROUTE_ERRORS = _counter("swarm_route_errors_total", "HTTPS requests with a status of 500 or more")
ROUTE_LATENCY = _gauge("swarm_route_latency_seconds", "Mean time of recent requests until the response began")
ROUTE_TASK_REQUESTS = _counter("swarm_route_task_requests_total", "HTTPS requests sent to the task")
ROUTE_TASK_ERRORS = _counter("swarm_route_task_errors_total", "Task requests with a 5xx status, or none")
ROUTE_TASK_LATENCY = _gauge("swarm_route_task_latency_seconds", "Mean time until the task's response began")

# Every manager: its own view of what is replicated.
RAFT_TERM = _gauge("swarm_raft_term", "Current Raft term")
RAFT_COMMIT_INDEX = _gauge("swarm_raft_commit_index", "Index of the last committed Raft entry")
RAFT_APPLIED_INDEX = _gauge("swarm_raft_applied_index", "Index of the last Raft entry applied to the store")
RAFT_MEMBERS = _gauge("swarm_raft_members", "Members of the Raft group, learners included")
RAFT_MISSED_TICKS = _counter(
    "swarm_raft_missed_ticks_total",
    "Raft ticks that were late or skipped: the host or the agent is overloaded",
)
RAFT_LATENCY = Metric(
    "swarm_raft_transaction_latency_seconds",
    "histogram",
    "Time from a proposal of this manager until it is committed and applied here; only the leader proposes",
)
CLUSTER_FEATURE_LEVEL = _gauge("swarm_cluster_feature_level", "Feature level the swarm is at")
MANAGER_FEATURE_LEVEL = _gauge("swarm_manager_feature_level", "Highest feature level this manager accepts")
MANAGER_SERVICES = _gauge("swarm_manager_services_total", "Services in the swarm")
MANAGER_NETWORKS = _gauge("swarm_manager_networks_total", "Networks in the swarm")
MANAGER_SECRETS = _gauge("swarm_manager_secrets_total", "Secrets in the swarm")
MANAGER_CONFIGS = _gauge("swarm_manager_configs_total", "Configs in the swarm")
MANAGER_NODES = _gauge("swarm_manager_nodes", "Nodes in the swarm, by state")
MANAGER_CONDITIONS = _gauge(
    "swarm_manager_node_conditions", "Nodes that are not down and have a condition, by its type"
)
MANAGER_TASKS = _gauge("swarm_manager_tasks_total", "Tasks in the swarm, by observed state")
MANAGER_UPDATES = _gauge(
    "swarm_manager_service_updates", "Services that were updated or rolled back, by latest update state"
)
CERTIFICATE_EXPIRY = _gauge(
    "swarm_manager_first_certificate_expiry_timestamp_seconds",
    "When the root CA or the first certificate of a node that is not down expires, as Unix time",
)
VOLUME_AVAILABLE = _gauge(
    "swarm_volume_available", "1 if the owner of a managed volume is up and has it, else 0"
)
VOLUME_EPOCH = _gauge("swarm_volume_epoch", "Increases with each move, failover and restore, by volume")
VOLUME_STANDBYS = _gauge("swarm_volume_standbys", "Standbys that could be promoted, by replicated volume")
VOLUME_LAST_REPLICATION = _gauge(
    "swarm_volume_last_replication_timestamp_seconds",
    "The newest snapshot that could be promoted, by replicated volume, as Unix time; 0 if none",
)
LAST_BACKUP = _gauge(
    "swarm_manager_last_backup_timestamp_seconds",
    "When this manager last made a backup of the swarm, as seconds since the epoch; 0 if not since its agent started",
)
ROUTE_CERTIFICATE_EXPIRY = _gauge(
    "swarm_route_certificate_expiry_timestamp_seconds",
    "When the certificate of a route expires, by host name, as Unix time; 0 if it has none",
)
VOLUME_LAST_BACKUP = _gauge(
    "swarm_volume_last_backup_timestamp_seconds",
    "When the last successful backup began, by volume with backup labels, as Unix time; 0 if never",
)
VOLUME_LAST_VERIFIED = _gauge(
    "swarm_volume_last_verified_backup_timestamp_seconds",
    "When the last verified backup began, by volume with backup labels, as Unix time; 0 if there is none",
)
VOLUME_BACKUP_SIZE = _gauge(
    "swarm_volume_last_backup_size_bytes", "Size of the data in the last successful backup, by volume"
)

# One manager: not the leader, as long as there is another.
HOSTS_THAT_MAY_BE_LOST = _gauge(
    "swarm_hosts_that_may_be_lost",
    "Hosts that can fail alone without losing the quorum, a service, or the capacity for any task",
)
HOSTS_UP = _gauge("swarm_hosts_up", "Hosts that were up when swarm_hosts_that_may_be_lost was computed")

# The leader. Its counters start at 0 with each term.
CONTROL_PASSES = _counter("swarm_control_passes_total", "Passes of the control loop")
CONTROL_REJECTED = _counter(
    "swarm_control_rejected_groups_total",
    "Groups of writes that were refused because a record had changed in the meantime; they are retried",
)
CONTROL_FAULTS = _counter(
    "swarm_control_faults_total",
    "Internal errors of the control loop. Any value above 0 is a bug, whose traceback is in the agent's log",
)
CONTROL_LAST_PASS = _gauge("swarm_control_last_pass_seconds", "Duration of the last pass of the control loop")
MANAGER_SESSIONS = _gauge("swarm_manager_sessions", "Nodes that have a session with this leader")
SERVICE_CPU = _gauge("swarm_service_cpu_usage_cores", "Average CPU usage in the last minute, by service")
SERVICE_MEMORY = _gauge("swarm_service_memory_usage_bytes", "Memory usage, by service")
SERVICE_DESIRED = _gauge(
    "swarm_service_desired_tasks", "Tasks that should run now, by service; 0 if it is stopped or completed"
)
SERVICE_RUNNING = _gauge("swarm_service_running_tasks", "Tasks that run on a node that is up, by service")
SERVICE_RESTARTS = _counter(
    "swarm_service_restarts_total", "Tasks that ended and were restarted, by service; updates do not count"
)
SERVICE_FINDINGS = _gauge(
    "swarm_service_findings", "Findings about a service, by service and code, with their highest severity"
)
DOCTOR_FINDINGS = _gauge("swarm_doctor_findings", "Findings of swarmctl doctor, by code")
DOCTOR_EXAMINED = _gauge(
    "swarm_doctor_examined_timestamp_seconds",
    "When all nodes were last examined, as Unix time; 0 if never under this leader",
)
