"""The doctor's findings: each code's meaning, its consequence and one remedy. Pure.

Other remedies belong in the code's section of the manual, which ``swarmctl help CODE`` prints.

A finding has one of three sources:

- The store. Write a pure function, and call it from ``find_in_nodes``, ``find_in_objects`` or
  ``find_in_service`` in ``diagnostics/findings/doctor.py``. If a service can get the finding through time
  alone, extend ``depends_on_time``.
- A node's check in ``diagnostics/node``. The check returns a ``Trouble`` with the finding's code, and the row
  has ``examined=True``.
- A node condition. Use one only if the scheduler or ``/readyz`` must act on the problem.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.findings import CRITICAL, INFO, WARNING, Finding, Severity

__all__ = ["CODES", "Code", "Finding", "finding"]


class Code(NamedTuple):
    """``do`` may contain ``{node}`` and names that :func:`finding` is given.

    Commands take ``{reference}``: the node's name, or its id if several nodes have that name.
    They take ``{quoted}`` for a ``name`` that may be a path or contain characters of the shell.
    """

    severity: Severity  # the usual one; a service without any running task is critical
    summary: str  # for the reference
    means: str
    do: str
    examined: bool = False  # known only from checks on the nodes


_REPAIRED = (
    "nothing, because the agent has repaired it. If it recurs, look for a firewall reload or a cleanup "
    "script on {node}"
)
_RESYNC = "to resync the node, run systemctl restart swarm-agent on {node}. Please report this bug"
_USE_SNAPSHOTS = "give the volume a standby, so that its backups use snapshots and need no pause or copy"

CODES: Final[dict[str, Code]] = {
    # first, because it explains why nodes are down
    "ROOT_CA_EXPIRED": Code(
        CRITICAL,
        "The swarm's root CA has expired",
        "nodes cannot connect to the managers and go down, until the root CA is replaced",
        "run the playbook swarm.cluster.rotate_ca, and do not remove any node",
    ),
    # nodes
    "NODE_DOWN": Code(
        CRITICAL,
        "The node is down; its tasks are rescheduled, or wait for their data",
        "its tasks are replaced on other nodes, but a task with data there waits for it",
        "start {node}, or if it runs, check there: systemctl status swarm-agent",
    ),
    "DEPARTURE_STUCK": Code(
        WARNING,
        "The removal of a node is blocked, has a failed transfer, or has made no progress for ten minutes",
        "the node stays in the swarm, and runs only the tasks whose data it stores",
        "swarmctl node status lists what blocks the removal, which continues by itself afterwards",
    ),
    "NODE_SILENT": Code(
        WARNING,
        "It did not respond to `swarmctl doctor` within 4 s, or 50 s on a slow host",
        "if its host is off, its tasks are down, although they count as running until the node is marked down",
        "check that {node} runs, and there: systemctl status swarm-agent",
        examined=True,
    ),
    "FEATURE_FAILED": Code(
        WARNING,
        "A feature of the agent had an internal error, and is retried",
        "this feature may not work until it recovers, but the rest of the agent continues",
        "report this bug, with the traceback from journalctl -u swarm-agent on {node}",
        examined=True,
    ),
    "NODE_FULL": Code(
        CRITICAL,
        "The node cannot write its state and accepts no tasks",
        "the node gets no new tasks",
        "on {node}, free space in /var/lib/swarm-agent, or look for disk errors with dmesg",
    ),
    "ENGINE_AWAY": Code(
        CRITICAL,
        "The node's engine is stopped or does not respond",
        "the node gets no new tasks. If this lasts, its tasks without local data move to other nodes",
        "on {node}, run systemctl status docker containerd",
    ),
    "ENGINE_FAILING": Code(
        CRITICAL,
        "The node's engine cannot start containers",
        "the node gets no new tasks, but its running tasks are not affected",
        "on {node}, read the error in journalctl -u docker -u containerd -u swarm-agent-net",
    ),
    "ENGINE_DISK_FULL": Code(
        CRITICAL,
        "A disk of the node's engine is full or read-only",
        "the node gets no new tasks, and its running tasks may be unable to write",
        "on {node}, free space on that disk, or look for disk errors with dmesg",
    ),
    "DISK_FILLING": Code(
        WARNING,
        "A disk of the node's engine has less than 10% and less than 20 GiB free",
        "once the disk is full, the node gets no new tasks and its running tasks cannot write",
        "free space on {node}; swarmctl doctor lists the largest logs, volumes and directories",
    ),
    "VOLUME_POOL_FULL": Code(
        WARNING,
        "The node's pool for replicated volumes is nearly full",
        "once the pool is full, its volumes cannot be written or replicated",
        "raise swarm_agent_volume_pool_size or enlarge the pool's device on {node}, and run the playbook "
        "swarm.cluster.site",
    ),
    "VOLUME_POOL_UNUSABLE": Code(
        CRITICAL,
        "The node's pool for replicated volumes is full, read-only, unreadable or not mounted",
        "the volumes in this pool cannot be written or replicated",
        "if the pool is full, enlarge it as swarmctl help VOLUME_POOL_FULL describes. "
        "Otherwise, read the error in journalctl -k on {node}",
    ),
    "PROXY_FAILING": Code(
        CRITICAL,
        "The node's reverse proxy does not respond, or rejects a change",
        "clients that reach this host may get no response, or may be routed by an outdated configuration",
        "on {node}, read the error in journalctl -u swarm-agent-proxy",
    ),
    "ADDRESS_LOST": Code(
        CRITICAL,
        "The host no longer has the node's IP address",
        "other nodes cannot reach this node's tasks, so the tasks without local data move to other nodes",
        "put the new address into the inventory, and run the playbook swarm.cluster.readdress",
    ),
    "NODE_SHUTTING_DOWN": Code(
        INFO,
        "The node's host is shutting down",
        "its tasks are stopped. Tasks that need its data wait until the host returns or the data fails over",
        "if the host will stay off, check with docker service ls that its tasks have been replaced",
    ),
    "NODE_DUPLICATED": Code(
        WARNING,
        "Two hosts use the same node identity",
        "the second host is refused, even while the first one is down",
        "find out which host has the current data, and remove the other one as swarmctl help NODE_DUPLICATED "
        "describes",
    ),
    "NODE_CONDITION": Code(
        WARNING,
        "The node reports a condition that only a newer version knows",
        "the node gets no new tasks while it has this condition, which the managers are too old to know",
        "docker node inspect {reference} shows the condition",
    ),
    "ENGINE_SHARED": Code(
        INFO,
        "The node's engine is also in a Docker Swarm",
        "restarting the engine stops the containers of both swarms",
        "once all services have switched, run the playbook swarm.cluster.migrate with -e cluster_step=finish",
    ),
    "LIVE_RESTORE_OFF": Code(
        WARNING,
        "The node's engine runs without `live-restore`",
        "restarting or upgrading the engine stops all containers of this node",
        "run the playbook swarm.cluster.site, which turns live-restore on",
        examined=True,
    ),
    "CLOCK_OFF": Code(
        WARNING,
        "The node's clock differs from the leader's by over a minute",
        "the node's log timestamps are wrong, and it cannot rejoin if its clock is off by ten minutes or "
        "more",
        "on {node}, run timedatectl set-ntp true",
        examined=True,
    ),
    "CERTIFICATE_LATE": Code(
        CRITICAL,
        "Certificate renewal is overdue",
        "once its certificate has expired, the node needs a new one before it can connect to the swarm",
        "on {node}, read why the renewal fails in journalctl -u swarm-agent -g certificate",
    ),
    "CERTIFICATE_REFUSED": Code(
        WARNING,
        "Renewal fails, for example at an external CA",
        "the node uses its current certificate until it expires, and a CA rotation cannot finish",
        "if the swarm has an external CA, check that it signs requests. The node retries by itself",
        examined=True,
    ),
    "ROOT_CA_EXPIRING": Code(
        WARNING,
        "The swarm's root CA expires within 90 days",
        "once the root CA has expired, nodes cannot connect to the managers",
        "renew its certificate as swarmctl help ROOT_CA_EXPIRING describes",
    ),
    "ROTATION_WAITS": Code(
        WARNING,
        "CA rotation is waiting for a manager that is down",
        "both root CAs stay trusted until the rotation finishes, and services are not affected",
        "start the host {node}",
    ),
    "MANAGER_BROKEN": Code(
        WARNING,
        "The manager role has failed; tasks keep running",
        "this manager is unavailable, but the node's tasks keep running",
        "on {node}, read the error in journalctl -u swarm-agent",
    ),
    "MANAGER_UNREACHABLE": Code(
        WARNING,
        "The leader cannot reach this manager's Raft port",
        "this manager does not count towards the quorum, but the node's tasks keep running",
        "allow the Raft port between all managers, in host and cloud firewalls",
    ),
    "NO_SPARE_MANAGER": Code(
        WARNING,
        "One more manager failure would lose the quorum",
        "if one more manager fails, the swarm cannot be changed, and tasks with automatic failover or "
        "swarm-agent.singleton=strict are killed",
        "{fix}",
    ),
    "MANAGERS_DIFFER": Code(
        CRITICAL,
        "Managers' states diverge: a bug or faulty memory",
        "this manager may return wrong data, and make wrong decisions if it becomes the leader",
        "to resync it, run docker node demote {reference}, and then docker node promote {reference}. Please "
        "report this bug",
        examined=True,
    ),
    "RELEASES_DIFFER": Code(
        INFO,
        "Nodes run different versions",
        "newer features may be unavailable until all nodes are upgraded",
        "run the playbook swarm.cluster.upgrade",
    ),
    "STATE_DIFFERS": Code(
        CRITICAL,
        "A node's tasks or network state differ from the leader's",
        "the node is out of sync with the leader",
        _RESYNC,
        examined=True,
    ),
    # paths
    "PATH_BLOCKED": Code(
        CRITICAL,
        "Overlay packets are lost: check UDP 7947, or 4789 without encryption",
        "tasks on these nodes cannot reach each other, and some connections to published ports fail",
        "allow the data path port (UDP {port}) between the hosts, in host and cloud firewalls",
        examined=True,
    ),
    "TUNNEL_CLOSED": Code(
        CRITICAL,
        "Encrypted packets are lost: check UDP 7947",
        "tasks on encrypted networks cannot communicate between these two hosts",
        "allow the WireGuard port (UDP 7947, or swarm_agent_wireguard_port) between the hosts, in host and "
        "cloud firewalls",
        examined=True,
    ),
    "ENCRYPTION_PENDING": Code(
        WARNING,
        "Traffic between nodes is not encrypted yet",
        "anybody on the network between the hosts can read the traffic of tasks, published ports and routes",
        "remove the cause, and encryption begins by itself. To opt out, set swarm_encrypt_networks: false",
    ),
    "PATH_NARROW": Code(
        WARNING,
        "Large packets are lost, so connections hang",
        "connections between these nodes open, but large transfers hang",
        "lower the MTU of the hosts' network interfaces. Overlay networks adjust to it by themselves",
        examined=True,
    ),
    # a node's network
    "NETWORK_BROKEN": Code(
        CRITICAL,
        "A network could not be repaired",
        "tasks on this node may be unable to reach other tasks",
        "on {node}, read the error in journalctl -u swarm-agent -u swarm-agent-net",
        examined=True,
    ),
    "NAMES_AWAY": Code(
        CRITICAL,
        "The node's DNS server does not respond",
        "DNS lookups fail for tasks on this node, and new tasks cannot start there",
        "on {node}, run systemctl restart swarm-agent-net",
        examined=True,
    ),
    "RESOLVER_UNREACHABLE": Code(
        WARNING,
        "None of the host's DNS servers responds",
        "the node cannot pull images, and its tasks cannot resolve names outside the swarm",
        "on {node}, put a working DNS server into /etc/resolv.conf",
        examined=True,
    ),
    "FIREWALL_CLOSED": Code(
        CRITICAL,
        "A firewall drops forwarded traffic, or published ports cannot pass it",
        "published ports are unreachable through this node, and its tasks have no outbound connectivity",
        "on {node}, apply the remedy that the finding names. If a chain drops the traffic, allow forwarding to "
        "and from the interface swarm0 ahead of that rule",
        examined=True,
    ),
    "FIREWALL_UNLOADED": Code(
        CRITICAL,
        "ufw or firewalld is enabled, but its rules are not loaded",
        "the firewall does not protect the host's own programs",
        # After a flush, a reload of firewalld 1.3.3 fails, and leaves all new connections blocked.
        "on {node}, run `systemctl restart firewalld`, because its reload can fail in this state. For ufw, "
        "run `ufw reload`, or `ufw disable` if the host should not use it",
        examined=True,
    ),
    "LINK_CHANGED": Code(
        INFO,
        "A bridge, tunnel or port was changed and repaired",
        "tasks on this network lost packets until the repair",
        _REPAIRED,
        examined=True,
    ),
    "ADDRESS_CHANGED": Code(
        INFO,
        "An IP address was changed and repaired",
        "connections to this address failed until the repair",
        _REPAIRED,
        examined=True,
    ),
    "ROUTE_CHANGED": Code(
        INFO,
        "A route or routing rule was changed and repaired",
        "tasks, published ports or clients behind this route were unreachable until the repair",
        _REPAIRED,
        examined=True,
    ),
    "FORWARDING_CHANGED": Code(
        INFO,
        "A forwarding or neighbour entry was changed and repaired",
        "packets to a remote task or host were lost until the repair",
        _REPAIRED,
        examined=True,
    ),
    "RULES_CHANGED": Code(
        INFO,
        "A firewall rule was changed and repaired",
        "load balancing, published ports or network isolation were wrong until the repair",
        "the agent has repaired only its own rules. If all rules of {node} were flushed, load yours again, "
        "and restart Docker there: until then, tasks on its default bridge cannot connect to other hosts",
        examined=True,
    ),
    "SETTING_CHANGED": Code(
        INFO,
        "A sysctl was changed and repaired",
        "the kernel dropped task traffic until the repair",
        "nothing, because the agent has repaired it. If it recurs, look for {name} in /etc/sysctl.conf and "
        "/etc/sysctl.d on {node}",
        examined=True,
    ),
    "NAMES_CHANGED": Code(
        INFO,
        "A DNS record was changed and repaired",
        "DNS lookups on this node failed or returned wrong addresses until the repair",
        _REPAIRED,
        examined=True,
    ),
    # containers
    "CONTAINER_CHANGED": Code(
        INFO,
        "A task's container was removed, restarted or disconnected",
        "the container's task stopped, and was replaced if the restart policy allows it",
        "stop or restart tasks through their service, with swarmctl stop SERVICE or swarmctl restart SERVICE",
        examined=True,
    ),
    "LEASE_EXPIRED": Code(
        INFO,
        "A container was killed within the last hour, because no leader had renewed its node's lease",
        "the task was killed so that it could not run beside its replacement. It is replaced as after a "
        "crash",
        "check the load of {node} and of the managers, and the network between them",
        examined=True,
    ),
    "CONTAINER_STRAY": Code(
        INFO,
        "A container has the swarm's labels but no task",
        "the agent removes containers that have swarm labels but no task",
        "do not put the labels com.docker.swarm.* and swarm-agent.* on standalone containers",
        examined=True,
    ),
    "DATA_SHARED": Code(
        WARNING,
        "A service's former container writes to its data, or will after a reboot",
        "two servers on the same files can lose or damage data",
        "on {node}, run docker stop {quoted} && docker rm {quoted}. If both were running, restart the service "
        "and check its data",
        examined=True,
    ),
    "DATABASE_SHARED": Code(
        CRITICAL,
        "Two PostgreSQL servers run on a service's data",
        "each server overwrites the other's files, and stopping them in the wrong order can destroy the "
        "database",
        "do not use docker stop or docker compose down on {name}. On {node}, first run docker exec TASK "
        "pg_dumpall -U postgres > dump.sql. Next run docker rm -f {quoted} && docker stop -t 600 TASK. Then "
        "check the data, and restore the dump if the data is damaged",
        examined=True,
    ),
    "CONTAINER_STUCK": Code(
        WARNING,
        "The engine cannot stop or remove a container",
        "the container keeps running although its task was shut down",
        "on {node}, run systemctl restart docker",
        examined=True,
    ),
    "CONTAINER_MISSING": Code(
        WARNING,
        "A running task has no running container",
        "the service has one replica fewer than reported",
        _RESYNC,
        examined=True,
    ),
    # networks and services
    "NETWORK_FULL": Code(
        WARNING,
        "A network uses 80% of its addresses",
        "new tasks stay pending once the addresses are exhausted",
        "create a network with a larger subnet, and move the services to it",
    ),
    "SUBNET_IN_USE": Code(
        WARNING,
        "A network overlaps a host's subnet",
        "tasks on this network cannot reach that subnet or respond to clients in it",
        "create a network with another subnet, and move the services to it",
    ),
    "NAME_AMBIGUOUS": Code(
        WARNING,
        "Services of several stacks have the same name on the networks of one service",
        "tasks of these stacks reach their own service, but other clients may reach any of them",
        "let clients connect to the full service name, STACK_SERVICE",
    ),
    "PORT_HELD": Code(
        WARNING,
        "A host program holds a published port",
        "connections to this port reach the other process instead of the service",
        "stop that process, or publish another port",
    ),
    "PORT_CLOSED": Code(
        WARNING,
        "A host's firewall has no rule for a published port",
        "outside clients cannot reach the service through these nodes",
        "{fix}",
    ),
    "PORT_NOT_LISTENING": Code(
        WARNING,
        "A task does not listen on the target of a published port or of a route",
        "connections to the published port or the route fail when they reach these tasks",
        "make the program listen on 0.0.0.0, at the target port",
        examined=True,
    ),
    "OOM_KILLED": Code(
        WARNING,
        "The current revision had an OOM kill within the last hour",
        "the kernel kills a task's processes when they exceed its memory limit or the host's memory",
        "set a limit that fits, with docker service update --limit-memory SIZE {service}",
    ),
    "CPU_THROTTLED": Code(
        WARNING,
        "A task was throttled for at least half of the last minute",
        "the service's tasks wait for CPU time and respond slowly",
        "raise the limit with docker service update --limit-cpu CORES {service}",
    ),
    "UPDATE_PAUSED": Code(
        WARNING,
        "Too many new tasks failed",
        "the update waits until it is resumed or rolled back. Old tasks that it has already stopped stay "
        "stopped",
        "{fix}",
    ),
    "UPDATE_HELD": Code(
        WARNING,
        "A change would leave data behind",
        "the tasks keep their old revision and their data, and no later change of the service is applied",
        "revert the change, or confirm it with the label that this finding names",
    ),
    "UPDATE_STUCK": Code(
        WARNING,
        "The new tasks of an update fail, have no node, or do not become ready",
        "the update does not advance, and the remaining tasks keep their old revision",
        "swarmctl why {service} shows what the new tasks wait for; to undo the update, run docker service "
        "rollback {service}",
    ),
    "UPDATE_ROLLED_BACK": Code(
        WARNING,
        "An update failed and was rolled back within the last hour",
        "the service runs its previous revision",
        "swarmctl why {service} shows the failed task's log; deploy a corrected version",
    ),
    "DEPLOYMENT_FAILED": Code(
        WARNING,
        "A stack's deployment with `--rollback-on-failure` failed within the last hour",
        "the stack does not run the version that you deployed",
        "check with swarmctl stack history {stack} which version runs now, and deploy a corrected one",
    ),
    "SERVICE_FAILED": Code(
        WARNING,
        "Tasks have failed, and the restart policy allows no further attempt",
        "these replicas stay down",
        "swarmctl why {service} shows the failed task's log; to try again, run swarmctl retry {service}",
    ),
    "SERVICE_SHORT": Code(
        WARNING,
        "Replicas fail, have no node, or take over five minutes to start",
        "the affected replicas are pending, failing or being replaced",
        "swarmctl why {service} shows each task's error and log",
    ),
    "SERVICE_NO_NODE": Code(
        WARNING,
        "A global service has lost all its tasks, because the nodes that match it are drained or down",
        "the service does not run anywhere",
        "start or activate one of these nodes; docker node ls shows their state",
    ),
    "AUTOSCALE_AT_MAXIMUM": Code(
        WARNING,
        "The load has needed more than the maximum replicas for two minutes",
        "the service's tasks have more load than their target, and may respond slowly",
        "raise the limit that stops {service}, which is its label swarm-agent.autoscale.max or its stack's "
        "quota",
    ),
    "AUTOSCALE_NO_CAPACITY": Code(
        WARNING,
        "No node has capacity for the tasks that autoscaling added",
        "the running tasks carry all the load, and may respond slowly",
        "add {add} to the inventory, and run the playbook swarm.cluster.site",
    ),
    "JOB_FAILED": Code(
        WARNING,
        "The latest run of a job has failed or keeps failing",
        "the job's work is not done",
        "swarmctl why {service} shows the failed task's log; to run the job again, run swarmctl run "
        "{service}",
    ),
    "JOB_OVERDUE": Code(
        WARNING,
        "A job cannot start, or still runs when its next run is due",
        "the job's work is late, and scheduled runs may be skipped",
        "swarmctl why {service} shows what the current run waits for; "
        "to end runs that hang, set the label swarm-agent.job.timeout",
    ),
    # HTTPS routes
    "ROUTE_UNAVAILABLE": Code(
        CRITICAL,
        "A route has no ready task that listens, no usable password file, or no suitable proxy host",
        "requests to the service's host names fail",
        "{fix}",
    ),
    "ROUTE_FAILING": Code(
        CRITICAL,
        "Nearly all requests to a route fail. It is a warning if the errors are the tasks' own responses",
        "clients get errors, although the service's tasks run",
        "{fix}",
        examined=True,
    ),
    "ROUTE_DNS_MISMATCH": Code(
        WARNING,
        "A host name with an ACME certificate does not lead to the proxy hosts",
        "clients may reach another server, and the CA may be unable to validate the name",
        "point all A and AAAA records of {name} to the proxy hosts, and open port 80 there",
    ),
    "ROUTE_CERTIFICATE_FAILED": Code(
        WARNING,
        "The certificate of a host name could not be obtained",
        "clients can connect only while this host name has an earlier certificate that is still valid",
        "check that {name} reaches port 80 of the proxy hosts, or with DNS-01 that the provider accepts its "
        "secret, then run swarmctl certificate renew {quoted}",
    ),
    "ROUTE_CERTIFICATE_EXPIRING": Code(
        WARNING,
        "The certificate of a host name expires soon or has expired",
        "clients refuse an expired certificate",
        "if the certificate comes from a secret, deploy a new one. Otherwise, swarmctl certificate ls shows "
        "why it was not renewed",
    ),
    # volumes
    "VOLUME_MOVED": Code(
        WARNING,
        "A task uses an empty or older copy of its volume",
        "the task cannot see the data in the other copy, and copies are never merged",
        "to go back: swarmctl volume use {quoted} {quoted_node}{scope}; "
        "to keep this copy: swarmctl volume accept {quoted}{scope}",
    ),
    "VOLUME_UNAVAILABLE": Code(
        CRITICAL,
        "The owner of a managed volume is down or has lost it",
        "its task waits instead of starting without the data",
        "bring {node} back, or run one of the commands in this finding",
    ),
    "VOLUME_OPERATION_STUCK": Code(
        CRITICAL,
        "A node has begun to replace a volume's data, and cannot finish",
        "the volume's task stays stopped, because it would start on partly replaced data",
        "repair the engine or the disk of {node}. The step is retried until it succeeds",
    ),
    "VOLUME_READER_MISPLACED": Code(
        WARNING,
        "A read-only user of a managed volume runs on another node's copy",
        "those tasks see an empty or older copy of the volume",
        "allow their services to run on {node}, then restart each with swarmctl restart SERVICE",
    ),
    "VOLUME_DRAIN_BLOCKED": Code(
        WARNING,
        "A volume cannot move off a drained node",
        "the volume's task keeps running on the drained node, and the move is retried",
        "choose a node that can store the volume, and run swarmctl volume move {quoted} NODE",
    ),
    "VOLUME_REPLICATION_DEGRADED": Code(
        WARNING,
        "A standby is missing, failing or behind",
        "if the volume's node fails now, more data is lost than you configured, or all of it",
        "check that each standby is up and has free space in its pool; swarmctl volume inspect {quoted} shows "
        "their state",
    ),
    "STANDBY_IMAGE_MISSING": Code(
        WARNING,
        "A standby cannot pull an image of its volumes' services",
        "this node cannot take over automatically, and after a manual failover these services would stay down",
        "check that {node} can reach the registry, trusts it and has a login. The node retries within five "
        "minutes",
        examined=True,
    ),
    "VOLUME_COPY_DIVERGED": Code(
        WARNING,
        "A kept copy has writes that a failover or a later restore gave up",
        "the current data lacks those writes, and the copies are never merged",
        "to recover the writes, see swarmctl help VOLUME_COPY_DIVERGED",
    ),
    "VOLUME_DATA_OUTSIDE": Code(
        WARNING,
        "A task stores data outside its managed volume",
        "backups, standbys and moves lack that data, and a restart empties an anonymous volume",
        "copy the data into a named volume, and mount that volume at the same path",
    ),
    "DATA_NOT_BACKED_UP": Code(
        WARNING,
        "The swarm uses backups, but a volume or host path that a service writes has none",
        "the data is lost with its node",
        "configure a backup as described above. If the data needs none, add {name} to the service's label "
        "swarm-agent.no-backup",
    ),
    "VOLUME_HAS_BACKUPS": Code(
        CRITICAL,
        "A new, empty volume has backups in its repository",
        "its task waits, or its backups fail, so that empty data does not take the place of the backups",
        "to continue from the last backup, run swarmctl volume restore {name}",
    ),
    "VOLUME_BACKUPS_UNKNOWN": Code(
        WARNING,
        "A volume started empty while its repository could not be read",
        "the repository may have backups of earlier data",
        "make the backup storage available, then run swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUPS_UNMOUNTED": Code(
        CRITICAL,
        "The backup directory of a new, empty volume is not mounted",
        "the volume's task waits, because the directory may have backups of earlier data",
        "mount the backup directory on the node",
    ),
    "VOLUME_BACKUPS_UNREADABLE": Code(
        CRITICAL,
        "The repository of a new, empty volume cannot be read",
        "the volume's task waits, because the repository may have backups of earlier data",
        "make the backup storage available",
    ),
    "VOLUME_BACKUP_FAILED": Code(
        WARNING,
        "The last backup of a volume failed",
        "the volume's newest data has no backup. Only a scheduled backup is retried, and only for a while",
        "correct the error, which may come from the storage or a database, then run "
        "swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUP_DAMAGED": Code(
        CRITICAL,
        "A volume's repository has corrupt or missing data",
        "some backups may not be restorable, and old backups are no longer deleted",
        "check the backup storage, then run swarmctl volume backup {name}, which repairs the repository",
    ),
    "VOLUME_BACKUP_NEAR_LIMIT": Code(
        WARNING,
        "A volume's point-in-time copy needs nearly the longest allowed pause, or nearly all free disk space",
        "the volume's backups will fail if it keeps growing",
        _USE_SNAPSHOTS,
    ),
    "VOLUME_BACKUP_OVER_LIMIT": Code(
        WARNING,
        "A volume seems to have a database, but was backed up without a point-in-time copy",
        "a database in this volume may be inconsistent in the backup",
        _USE_SNAPSHOTS,
    ),
    "VOLUME_BACKUP_SHRUNK": Code(
        WARNING,
        "A volume's last backup is suddenly much smaller than the earlier ones",
        "old backups are no longer deleted, and a restore needs the id of a backup",
        "check the data, and any dump command. To find an earlier backup, run swarmctl volume backups "
        "{name}. If the smaller size is right, run swarmctl volume backup {name} --accept-size",
    ),
    "VOLUME_BACKUP_UNVERIFIED": Code(
        WARNING,
        "The verification of a volume's newest backup could not finish",
        "damage to the backup would go unnoticed until a later verification succeeds",
        "check the backup storage, then run swarmctl volume verify {name}",
    ),
    "VOLUME_BACKUP_UNLOADABLE": Code(
        CRITICAL,
        "A database's backup is intact, but its dump does not load in the service's image",
        "a restore would fail or give wrong results, and old backups are no longer deleted",
        "correct what the database rejects, back up again, and run swarmctl volume verify {name} --load",
    ),
    "VOLUME_BACKUP_OLD_PASSWORD": Code(
        WARNING,
        "The newest password could not be added to a volume's repository",
        "without the swarm, you may need the earlier password to open these backups",
        "keep the earlier password until swarmctl volume rekey {name} succeeds",
    ),
    "VOLUME_BACKUP_MISSING": Code(
        WARNING,
        "A volume has no backup in its repository, and gets none before its scheduled time",
        "its present data cannot be restored until it has a backup",
        "at a time when its task may be stopped, run swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUP_OVERDUE": Code(
        WARNING,
        "A scheduled backup has not succeeded within its timeout",
        "a restore would lose more data than the schedule allows",
        "run swarmctl volume backup {name}",
    ),
    "STATE_BACKUP_FAILED": Code(
        WARNING,
        "The last backup of the swarm's state to its backup target, or its verification, failed",
        "a restore from the backup target may lack recent services and secrets",
        "check the backup storage and its credentials, then run swarmctl backup",
    ),
    "STATE_BACKUP_DAMAGED": Code(
        CRITICAL,
        "The repository of the swarm's state has corrupt or missing data",
        "the swarm may not be restorable from its backup target until the repository has been repaired "
        "automatically",
        "check the backup storage, and save a separate copy with the playbook swarm.cluster.backup",
    ),
    "STATE_BACKUP_OVERDUE": Code(
        WARNING,
        "The swarm's state in its backup target lacks changes that are more than 5 minutes old",
        "a restore from the backup target would lack recent deployments, secrets and revocations",
        "run swarmctl backup, which waits for a new backup and shows why it fails",
    ),
    "BACKUP_SECOND_WRITER": Code(
        WARNING,
        "Another swarm, such as a rehearsal of a recovery, stores backups in this swarm's repository",
        "if this swarm is lost, you must choose the right backup by its id",
        "stop the other swarm. This warning ends a day after that swarm's last backup",
    ),
    "REHEARSAL": Code(
        INFO,
        "The swarm is a rehearsal of a recovery",
        "nothing that is written here is backed up, and nobody is notified of problems",
        "destroy these hosts when you are done. A real recovery needs blank hosts and the playbook "
        "swarm.cluster.restore",
    ),
    "KEY_UNCONFIRMED": Code(
        WARNING,
        "A key of an identity has not been confirmed since the swarm was recovered",
        "the key is refused, because the recovered state may lack its revocation",
        "find the key with swarmctl identity ls --keys. If it is still trusted, run: swarmctl identity "
        "confirm {identity} --key FINGERPRINT",
    ),
    "IDENTITY_SUSPENDED": Code(
        INFO,
        "An identity was deleted from the inventory",
        "its keys and certificates are refused until its entry returns",
        "to end its access for good, run: swarmctl identity rm {identity}",
    ),
    "MIGRATION_UNDONE": Code(
        WARNING,
        "A volume was restored from before a migration completed",
        "the services may run on data with an earlier schema",
        "repeat the migration with {command}",
    ),
    "LABEL_IGNORED": Code(
        WARNING,
        "A `swarm-agent` label is on the wrong object, or its prefix is misspelt",
        "the label's setting is not applied",
        "set {label} on {place} instead",
    ),
    "VOLUME_SECOND_SERVER": Code(
        CRITICAL,
        "Two tasks run a database server on the same files of a volume",
        "each server can overwrite the other's files, and stopping one can also damage the database",
        "first make a dump with the database's own tool. Then give one server its own volume, and check the "
        "data",
    ),
    "VOLUMES_UNMOUNTED": Code(
        INFO,
        "Volumes remain that no service mounts any more",
        "they use disk space until you delete them, and may have the only copy of their data",
        "list them with swarmctl volume ls --unmounted, and delete those that you no longer need with "
        "swarmctl volume rm",
        examined=True,
    ),
    "VOLUME_OPTIONS_DIFFER": Code(
        WARNING,
        "An existing volume ignores the service's driver or options",
        "Docker applies a volume's driver and options only when it creates the volume",
        "use a new volume name, and copy the data into that volume",
    ),
    # stored images
    "IMAGE_UNAVAILABLE": Code(
        CRITICAL,
        "No available manager has an image that a service uses",
        "tasks with this image cannot start on nodes that have not pulled it",
        "start a manager that has the image; swarmctl image ls lists these managers",
    ),
    "IMAGE_UNAVAILABLE_UNUSED": Code(
        WARNING,
        "No available manager has an image that no service uses now",
        "a rollback to this image would leave its service without tasks",
        "start a manager that has the image; swarmctl image ls lists these managers",
    ),
    "IMAGE_COPIES_LOW": Code(
        WARNING,
        "Only one of several managers has a stored image",
        "if that manager is lost, so is the image",
        "wait for the other managers to copy it. If they do not, read journalctl -u swarm-agent -g image on "
        "them",
    ),
    "IMAGE_NOT_KEPT": Code(
        WARNING,
        "The managers should keep a copy of a deployed image, but have none",
        "while the image's registry is unavailable, its tasks cannot move to other nodes",
        "check that the leader can reach the registry and has a login. It retries by itself",
    ),
    "IMAGE_STORE_FULL": Code(
        WARNING,
        "A manager has no disk space for a stored image",
        "the image has fewer copies, and uploads to this manager fail",
        "on {node}, free space in /var/lib/swarm-agent",
    ),
    # notifications
    "NOTIFICATION_FAILED": Code(
        WARNING,
        "A receiver of notifications cannot be reached",
        "alerts do not reach this receiver",
        "check the receiver's address and credentials, then run swarmctl notify test",
    ),
}

_UNKNOWN = Code(WARNING, "", "this code comes from a newer agent version", "upgrade this manager")


def finding(
    code: str,
    node: str,
    entry: str,
    what: str,
    *,
    degree: int = 1,
    since: int = 0,
    hosts: Iterable[str] | None = None,
    severity: Severity | None = None,
    **more: str,
) -> Finding:
    """Build a finding. By default, ``hosts`` is ``node``, and ``severity`` is the code's.

    ``more``: ``service``, and what the code's advice needs besides it and the node. What a node reports may lack it.
    """
    known = CODES.get(code, _UNKNOWN)
    words = {
        "reference": shlex.quote(more.get("reference", node)),
        "quoted": shlex.quote(more.get("name", "")),
    }
    advice = known.do.format_map(defaultdict(str, more | words, node=node))
    service = more.get("service", "")
    # The host of a service's finding, or the odd one out in an upgrade, changes while the problem lasts.
    subject = service or (node if code != "RELEASES_DIFFER" else "")
    return Finding(
        code,
        node,
        entry,
        redact(what),
        known.means,
        advice,
        service,
        degree,
        severity=severity or known.severity,
        key=f"{code}/{subject}/{entry}",
        since=since,
        hosts=tuple(sorted({*filter(None, [node] if hosts is None else hosts)})),
    )
