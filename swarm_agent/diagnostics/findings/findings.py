"""The doctor's findings: what each code means, what follows from it, and the command that mends it. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

from swarm_agent.backups.methods.methods import LIMIT_REMEDY
from swarm_agent.core.objects.findings import CRITICAL, INFO, WARNING, Finding, Severity
from swarm_agent.diagnostics.findings.redaction import redact

__all__ = ["CODES", "Code", "Finding", "finding"]


class Code(NamedTuple):
    """``do`` may contain ``{node}`` and names that :func:`finding` is given.

    Commands take ``{reference}``: the node's name, or its id if several nodes have that name.
    """

    severity: Severity  # the usual one; a service without any running task is critical
    summary: str  # for the reference
    means: str
    do: str
    examined: bool = False  # known only from checks on the nodes


_MENDED = (
    "no action needed: the agent repaired it. If it recurs, look for a firewall reload or cleanup script;"
    " on {node}: journalctl -u swarm-agent -g repaired"
)
_FETCH = (
    "on {node}: systemctl restart swarm-agent, which resyncs the node while containers keep running; "
    "please report this bug"
)
_REPLACE_ROOT = (
    "docker swarm ca --rotate --ca-cert FILE --ca-key FILE, with a renewed or a new certificate; "
    "without these options, the swarm generates a root. With Ansible: swarm.cluster.rotate_ca"
)

CODES: Final[dict[str, Code]] = {
    # first, because it explains why nodes are down
    "ROOT_CA_EXPIRED": Code(
        CRITICAL,
        "The swarm's root CA has expired",
        "nodes cannot connect to the managers, and go down; they return by themselves once the root is valid",
        f"on the leader: {_REPLACE_ROOT}",
    ),
    # nodes
    "NODE_DOWN": Code(
        CRITICAL,
        "The node is down; its tasks are rescheduled, or wait for their data",
        "its tasks are rescheduled on other nodes, if they have capacity; a task with a volume there may "
        "wait for the node, or start elsewhere without its data (swarmctl why SERVICE shows which)",
        "{unlock}{wait}on {node}: systemctl status docker swarm-agent; if the host is permanently lost, "
        "switch it off, {removal}",
    ),
    "DEPARTURE_STUCK": Code(
        WARNING,
        "A leaving node has an obstacle or a failed transfer, or has waited ten minutes for one thing",
        "the node stays in the swarm, and takes only the tasks whose data it has",
        "fix the cause, and the removal continues; swarmctl node status shows all of it. To keep the node: "
        "swarmctl node cancel {reference}",
    ),
    "NODE_SILENT": Code(
        WARNING,
        "It did not respond to `swarmctl doctor` within 4 s, or 50 s on a slow host",
        "its network state is unknown, and its tasks may soon be rescheduled",
        "on {node}: systemctl status swarm-agent; journalctl -u swarm-agent",
        examined=True,
    ),
    "FEATURE_FAILED": Code(
        WARNING,
        "A feature of the agent had an internal error, and is retried",
        "this feature may not work until it recovers; the rest of the agent continues",
        "on {node}: journalctl -u swarm-agent shows the traceback; please report this bug",
        examined=True,
    ),
    "NODE_FULL": Code(
        CRITICAL,
        "It cannot write its state and accepts no tasks",
        "the node is unschedulable until this is fixed",
        "swarmctl doctor names what fills a full disk; on {node}: df -h /var/lib/swarm-agent; dmesg",
    ),
    "ENGINE_AWAY": Code(
        CRITICAL,
        "Its engine is stopped or does not respond",
        "the node gets no new tasks; if this lasts, its tasks without local data move to other nodes",
        "on {node}: systemctl status docker containerd; on an overloaded host the engine may just be slow",
    ),
    "ENGINE_FAILING": Code(
        CRITICAL,
        "Its engine cannot start containers",
        "the node gets no new tasks; its running tasks are not affected",
        "on {node}: journalctl -u docker -u containerd -u swarm-agent-net; dmesg",
    ),
    "ENGINE_DISK_FULL": Code(
        CRITICAL,
        "A disk of its engine is full or read-only",
        "the node gets no new tasks, and its running tasks may be unable to write",
        "swarmctl doctor names what fills a full disk; on {node}: df -h; df -i; dmesg",
    ),
    "DISK_FILLING": Code(
        WARNING,
        "A disk of its engine has less than 10% and less than 20 GiB free",
        "once the disk is full, the node gets no new tasks and running ones cannot write",
        "swarmctl doctor names the largest logs, volumes and directories; on {node}: df -h",
    ),
    "VOLUME_POOL_FULL": Code(
        WARNING,
        "Its pool for replicated volumes is nearly full",
        "once it is full, its volumes cannot be written or replicated",
        "delete kept copies with swarmctl volume prune, or enlarge the pool of {node}",
    ),
    "VOLUME_POOL_UNUSABLE": Code(
        CRITICAL,
        "Its pool for replicated volumes is full, read-only, unreadable or not mounted",
        "its volumes cannot be written or replicated",
        "if it is full, raise swarm_agent_volume_pool_size or enlarge its device, and run site.yml; "
        "otherwise, on {node}: journalctl -k; mount /var/lib/swarm-volumes",
    ),
    "PROXY_FAILING": Code(
        CRITICAL,
        "Its reverse proxy does not respond, or rejects a change",
        "clients that reach this host may get no response, or one from outdated routes",
        "on {node}: journalctl -u swarm-agent-proxy; systemctl restart swarm-agent-proxy",
    ),
    "ADDRESS_LOST": Code(
        CRITICAL,
        "Its host no longer has the node's address",
        "other nodes cannot reach its tasks, so those without local data move to other nodes",
        "give the host its address back, or put the new one into the inventory and run the playbook "
        "readdress.yml",
    ),
    "NODE_SHUTTING_DOWN": Code(
        INFO,
        "Its host is shutting down",
        "its tasks are stopped; those that need its data wait for its return or for a failover",
        "if the host will stay off, check with docker service ls that its tasks have been replaced",
    ),
    "NODE_DUPLICATED": Code(
        WARNING,
        "A second host uses its identity",
        "the second host is refused, even while the first one is down",
        "keep one of the two hosts, and reset the other: see docs/recovery.md",
    ),
    "NODE_CONDITION": Code(
        WARNING,
        "It reports a condition of a newer release",
        "the node gets no new tasks, because it reports a condition of a newer release",
        "upgrade the managers; docker node inspect {reference} shows the condition",
    ),
    "ENGINE_SHARED": Code(
        INFO,
        "Its engine is also in a Docker Swarm",
        "restarting the engine stops the containers of both swarms",
        "after the migration, on {node}: docker --host unix:///var/run/docker.sock swarm leave; then set "
        "swarm_engine_guest to false and run site.yml",
    ),
    "LIVE_RESTORE_OFF": Code(
        WARNING,
        "Its engine runs without `live-restore`",
        "restarting or upgrading the engine stops all containers of this node",
        'run site.yml, or on {node}: set "live-restore": true in /etc/docker/daemon.json; systemctl reload '
        "docker. If another Ansible role writes that file, add the setting to its variables",
        examined=True,
    ),
    "CLOCK_OFF": Code(
        WARNING,
        "Its clock differs from the leader's by over a minute",
        "its log timestamps are wrong; with a skew of ten minutes or more it cannot rejoin",
        "on {node}: timedatectl set-ntp true",
        examined=True,
    ),
    "CERTIFICATE_LATE": Code(
        CRITICAL,
        "Certificate renewal is overdue",
        "the node cannot connect to the swarm with an expired certificate",
        "on {node}: journalctl -u swarm-agent | grep -i certificate{again}",
    ),
    "CERTIFICATE_REFUSED": Code(
        WARNING,
        "Renewal fails, for example at an external CA",
        "the node uses its current certificate until it expires; a CA rotation cannot finish until every "
        "node has renewed",
        "fix the reported error; the node retries automatically",
        examined=True,
    ),
    "ROOT_CA_EXPIRING": Code(
        WARNING,
        "The swarm's root CA expires within 90 days",
        "from then on, nodes cannot connect to the managers",
        _REPLACE_ROOT,
    ),
    "ROTATION_WAITS": Code(
        WARNING,
        "CA rotation is waiting for a manager that is down",
        "both root CAs stay trusted until the rotation finishes; services are not affected",
        "start the host; if it is permanently lost: docker node demote {reference}, then docker node rm "
        "{reference}",
    ),
    "MANAGER_BROKEN": Code(
        WARNING,
        "The manager role has failed; tasks keep running",
        "this manager is unavailable; the node's tasks keep running",
        "on {node}: journalctl -u swarm-agent",
    ),
    "MANAGER_UNREACHABLE": Code(
        WARNING,
        "The leader cannot reach this manager's Raft port",
        "this manager does not count towards the quorum; the node's tasks keep running",
        "allow the Raft port between all managers, in host and cloud firewalls",
    ),
    "NO_SPARE_MANAGER": Code(
        WARNING,
        "One more manager failure would lose the quorum",
        "one more manager failure loses quorum; running tasks are not affected",
        "{repair}add a manager: {how}. Use an odd number of managers",
    ),
    "MANAGERS_DIFFER": Code(
        CRITICAL,
        "Managers' states diverge: a bug or faulty memory",
        "it may return wrong data, and make wrong decisions if it becomes the leader",
        "resync it: docker node demote {reference}, then docker node promote {reference}; please report "
        "this bug",
        examined=True,
    ),
    "RELEASES_DIFFER": Code(
        INFO,
        "Nodes run different versions",
        "newer features may be unavailable until all nodes are upgraded",
        "run the playbook site.yml for all hosts",
    ),
    "STATE_DIFFERS": Code(
        CRITICAL,
        "A node's tasks or network state differ from the leader's",
        "the node is out of sync with the leader",
        _FETCH,
        examined=True,
    ),
    # paths
    "PATH_BLOCKED": Code(
        CRITICAL,
        "Overlay packets are lost: check UDP 4789",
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
    "PATH_NARROW": Code(
        WARNING,
        "Large packets are lost, so connections hang",
        "path MTU problem: connections open, but large transfers hang",
        "find what drops large packets or fragments, or lower the MTU of the hosts' interfaces; overlay "
        "networks adjust automatically",
        examined=True,
    ),
    # a node's network
    "NETWORK_BROKEN": Code(
        CRITICAL,
        "A network could not be repaired",
        "tasks on this node may be unable to reach other tasks",
        "on {node}: journalctl -u swarm-agent -u swarm-agent-net",
        examined=True,
    ),
    "NAMES_AWAY": Code(
        CRITICAL,
        "The node's DNS server does not respond",
        "DNS lookups fail for tasks on this node, and new tasks cannot start there",
        "on {node}: systemctl restart swarm-agent-net",
        examined=True,
    ),
    "RESOLVER_UNREACHABLE": Code(
        WARNING,
        "None of the host's DNS servers responds",
        "the node cannot pull images, and its tasks cannot resolve names outside the swarm",
        "on {node}: correct /etc/resolv.conf or its source, or repair the DNS server",
        examined=True,
    ),
    "FIREWALL_CLOSED": Code(
        CRITICAL,
        "A firewall drops forwarded traffic and cannot be changed",
        "published ports are unreachable through this node, and its tasks have no outbound connectivity",
        "on {node}: allow forwarding to and from swarm0, ahead of the rule that drops it",
        examined=True,
    ),
    "LINK_CHANGED": Code(
        INFO,
        "A bridge, tunnel or port was changed and repaired",
        "tasks on this network lost packets until the repair",
        _MENDED,
        examined=True,
    ),
    "ADDRESS_CHANGED": Code(
        INFO,
        "An IP address was changed and repaired",
        "connections to this address failed until the repair",
        _MENDED,
        examined=True,
    ),
    "ROUTE_CHANGED": Code(
        INFO,
        "A route or routing rule was changed and repaired",
        "tasks, published ports or clients behind this route were unreachable until the repair",
        _MENDED,
        examined=True,
    ),
    "FORWARDING_CHANGED": Code(
        INFO,
        "A forwarding or neighbour entry was changed and repaired",
        "packets to a remote task or host were lost until the repair",
        _MENDED,
        examined=True,
    ),
    "RULES_CHANGED": Code(
        INFO,
        "A firewall rule was changed and repaired",
        "load balancing, published ports or network isolation were wrong until the repair",
        f"{_MENDED}. If all rules were flushed, plain containers need the engine's own again:"
        " systemctl restart docker",
        examined=True,
    ),
    "SETTING_CHANGED": Code(
        INFO,
        "A sysctl was changed and repaired",
        "the kernel dropped task traffic until the repair",
        "no action needed: the agent repaired it. If it recurs, on {node}: look for {name}, or a matching "
        "pattern, in /etc/sysctl.conf and /etc/sysctl.d",
        examined=True,
    ),
    "NAMES_CHANGED": Code(
        INFO,
        "A DNS record was changed and repaired",
        "DNS lookups on this node failed or returned wrong addresses until the repair",
        _MENDED,
        examined=True,
    ),
    # containers
    "CONTAINER_CHANGED": Code(
        INFO,
        "A task's container was removed, restarted or disconnected",
        "its task stopped, and was replaced if the restart policy allows it",
        "manage task containers through their service: docker service scale, docker service update --force",
        examined=True,
    ),
    "LEASE_EXPIRED": Code(
        INFO,
        "A container was killed within the last hour, because no leader had renewed its node's lease",
        "its task ended as in a crash, so that it could not run beside a replacement, and is replaced",
        "check the load of {node} and of the managers, and the network between them",
        examined=True,
    ),
    "CONTAINER_STRAY": Code(
        INFO,
        "A container has the swarm's labels but no task",
        "the agent removes containers that have swarm labels but no task",
        "do not use the labels com.docker.swarm.* and swarm-agent.* on standalone containers; if it still "
        "exists, on {node}: docker --context engine rm -f {name}",
        examined=True,
    ),
    "DATA_SHARED": Code(
        WARNING,
        "A service's former container writes to its data, or will after a reboot",
        "two servers on the same files can lose or damage data",
        "on {node}: docker stop {name} && docker rm {name}; if both were running, restart the service "
        "and check its data",
        examined=True,
    ),
    "DATABASE_SHARED": Code(
        CRITICAL,
        "Two PostgreSQL servers run on a service's data",
        "each overwrites the other's files, and stopping them in the wrong order can destroy the database",
        "on {node}, in this order: docker exec TASK pg_dumpall -U postgres > dump.sql; docker rm -f {name} "
        "(not docker stop or compose down); at once, docker stop -t 600 TASK. Then check the data, "
        "and restore the dump if it is damaged",
        examined=True,
    ),
    "CONTAINER_STUCK": Code(
        WARNING,
        "The engine cannot stop or remove a container",
        "the container keeps running although its task was shut down",
        "on {node}: systemctl restart docker; dmesg",
        examined=True,
    ),
    "CONTAINER_MISSING": Code(
        WARNING,
        "A running task has no running container",
        "the service has one replica fewer than reported",
        _FETCH,
        examined=True,
    ),
    # networks and services
    "NETWORK_FULL": Code(
        WARNING,
        "A network uses 80% of its addresses",
        "new tasks stay pending once the addresses are exhausted",
        "create a larger network (docker network create --subnet) and move services to it",
    ),
    "SUBNET_IN_USE": Code(
        WARNING,
        "A network overlaps a host's subnet",
        "tasks on this network cannot reach that subnet or respond to clients in it",
        "create a network with another subnet and move the services to it",
    ),
    "NAME_AMBIGUOUS": Code(
        WARNING,
        "Services of several stacks have the same name on the networks of one service",
        "tasks of these stacks reach their own service, but other clients may reach any of them",
        "use full service names (STACK_SERVICE); on the shared network, rename the service or alias, "
        "or set use_service_name_alias: false",
    ),
    "PORT_HELD": Code(
        WARNING,
        "A host program holds a published port",
        "connections to this port reach the other process instead of the service",
        "stop that process, or publish another port",
    ),
    "PORT_NOT_LISTENING": Code(
        WARNING,
        "A task does not listen on the target of a published port or of a route",
        "connections to the published port or the route fail when they reach these tasks",
        "publish or route to the port that the program uses, or make it listen on 0.0.0.0 at the target port",
        examined=True,
    ),
    "OOM_KILLED": Code(
        WARNING,
        "The current revision had an OOM kill within the last hour",
        "the kernel kills processes of its tasks when they exceed their limit or the host's memory",
        "reduce its memory use, or set a limit that fits: docker service update --limit-memory SIZE {service}",
    ),
    "CPU_THROTTLED": Code(
        WARNING,
        "A task was throttled for at least half of the last minute",
        "its tasks wait for CPU time and respond slowly",
        "add replicas, or raise the limit: docker service update --limit-cpu CORES {service}",
    ),
    "UPDATE_PAUSED": Code(
        WARNING,
        "Too many new tasks failed",
        "the update waits until it is resumed or rolled back; "
        "only old tasks that it has not stopped keep running",
        "swarmctl why {service}; then fix the spec and update again, resume with docker service update {service}, "
        "or docker service rollback {service}",
    ),
    "UPDATE_STUCK": Code(
        WARNING,
        "The new tasks of an update fail, have no node, or do not become ready",
        "the update does not advance, and the remaining tasks keep their old revision",
        "fix the cause and update again, or docker service rollback {service}",
    ),
    "UPDATE_ROLLED_BACK": Code(
        WARNING,
        "An update failed and was rolled back within the last hour",
        "the service runs its previous revision",
        "fix the cause and update again",
    ),
    "DEPLOYMENT_FAILED": Code(
        WARNING,
        "A stack's deployment with `--rollback-on-failure` failed within the last hour",
        "the stack does not run what was deployed",
        "fix the cause and deploy again; swarmctl stack history {stack} shows what was rolled back. "
        "The warning ends after an hour, or with a deployment that changes the stack",
    ),
    "SERVICE_FAILED": Code(
        WARNING,
        "Tasks have failed, and the restart policy allows no further attempt",
        "these replicas stay down",
        "fix the cause, then update the service or run swarmctl retry {service}",
    ),
    "SERVICE_SHORT": Code(
        WARNING,
        "Replicas fail, have no node, or take over five minutes to start",
        "the affected replicas are pending, failing or being replaced",
        "fix the cause; swarmctl why {service} shows each task and its log",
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
        "its tasks have more load than their target, and may respond slowly",
        "raise the label swarm-agent.autoscale.max of {service} or its stack's quota, or reduce the load",
    ),
    "AUTOSCALE_NO_CAPACITY": Code(
        WARNING,
        "No node has capacity for the tasks that autoscaling added",
        "the running tasks carry all the load, and may respond slowly",
        "add {add} to the inventory and run site.yml, or reserve less for each task",
    ),
    "JOB_FAILED": Code(
        WARNING,
        "The latest run of a job has failed or keeps failing",
        "its work is not done",
        "fix the cause, then: swarmctl run {service}",
    ),
    "JOB_OVERDUE": Code(
        WARNING,
        "A job cannot start, or still runs when its next run is due",
        "its work is late, and scheduled runs may be skipped",
        "fix the cause; swarmctl why {service} and swarmctl logs {service} show the current run",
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
        "point all address records of {name} to the proxy hosts, and open port 80 there; "
        "a CDN in front of them must pass /.well-known/acme-challenge/ on",
    ),
    "ROUTE_CERTIFICATE_FAILED": Code(
        WARNING,
        "The certificate of a host name could not be obtained",
        "the previous certificate serves until it expires; without one, clients cannot connect",
        "fix the cause, then: swarmctl certificate renew {name}",
    ),
    "ROUTE_CERTIFICATE_EXPIRING": Code(
        WARNING,
        "The certificate of a host name expires soon or has expired",
        "clients refuse an expired certificate",
        "give its secret a new version, or fix the error that swarmctl certificate ls shows",
    ),
    # volumes
    "VOLUME_MOVED": Code(
        WARNING,
        "A task uses an empty or older copy of its volume",
        "the task cannot see the data in the other copy, and copies are never merged",
        "to go back: swarmctl volume use {name} {previous}{scope}; "
        "to keep this copy: swarmctl volume accept {name}{scope}",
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
        "its task stays stopped, because it would start on partly replaced data",
        "fix the engine or the disk of {node}; the step is retried until it succeeds",
    ),
    "VOLUME_READER_MISPLACED": Code(
        WARNING,
        "A read-only user of a managed volume runs on another node's copy",
        "those tasks see an empty or older copy",
        "let their services run on {node}, then restart them with docker service update --force",
    ),
    "VOLUME_DRAIN_BLOCKED": Code(
        WARNING,
        "A volume cannot move off a drained node",
        "its task keeps running on the drained node, and the move is retried",
        "fix the cause, then retry at once: swarmctl volume move {name} NODE",
    ),
    "VOLUME_REPLICATION_DEGRADED": Code(
        WARNING,
        "A standby is missing, failing or behind",
        "losing the owner would lose more data than configured, or all of it",
        "swarmctl volume inspect {name}; fix the cause, or if none is named, check the pools and their free space",
    ),
    "STANDBY_IMAGE_MISSING": Code(
        WARNING,
        "A standby cannot pull an image of its volumes' services",
        "after a failover to this node, the services with this image would stay down",
        "fix the reported error, for example the registry's certificate or login; the node retries within "
        "five minutes",
        examined=True,
    ),
    "VOLUME_COPY_DIVERGED": Code(
        WARNING,
        "A kept copy has writes that a failover or a later restore gave up",
        "the volume continues without the last writes before the failover or restore, and copies are never merged",
        "on {holder}, copy it, because a database cannot start read-only: docker run --rm -v {copy}:/kept:ro "
        "-v NEW:/new --user 0 --entrypoint cp IMAGE -a /kept/. /new; export what you need from NEW, and then "
        "delete the kept copies there: swarmctl volume prune {name} --node {holder} --force. Or return to "
        "it with swarmctl volume restore {name} --copy {copy} --node {holder}, and do not prune: all writes "
        "since it was replaced are then only in a kept copy",
    ),
    "VOLUME_DATA_OUTSIDE": Code(
        WARNING,
        "A task stores data outside its managed volume",
        "backups, standbys and moves lack that data, and a restart empties an anonymous volume",
        "copy the data into a named volume and mount that; if it is of no value, mount a tmpfs there",
    ),
    "DATA_NOT_BACKED_UP": Code(
        WARNING,
        "The swarm uses backups, but a volume or host path that a service writes has none",
        "the data is lost with its node",
        "back it up as the finding shows; if it needs no backup, add {name} to the service's label "
        "swarm-agent.no-backup",
    ),
    "VOLUME_HAS_BACKUPS": Code(
        CRITICAL,
        "A new, empty volume has backups in its repository",
        "its task waits, or its backups fail, so that empty data does not take the place of the backups",
        "restore it with swarmctl volume restore {name}, or go on without the backups as the finding shows; "
        "swarmctl stack restore STACK --lost restores all volumes that a stack's tasks wait for",
    ),
    "VOLUME_BACKUPS_UNKNOWN": Code(
        WARNING,
        "A volume started empty while its repository could not be read",
        "the repository may have backups of earlier data",
        "make the storage available, then: swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUPS_UNMOUNTED": Code(
        CRITICAL,
        "The backup directory of a new, empty volume is not mounted",
        "its task waits, because the directory may have backups of earlier data",
        "mount the directory on the node, or go on without the backups as the finding shows",
    ),
    "VOLUME_BACKUP_FAILED": Code(
        WARNING,
        "The last backup of a volume failed",
        "a scheduled backup is retried for a while, a manual one is not",
        "fix the cause, then: swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUP_DAMAGED": Code(
        CRITICAL,
        "A volume's repository has corrupt or missing data",
        "some backups may not be restorable, and retention is suspended",
        "check the storage; the next backup repairs the repository: swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUP_NEAR_LIMIT": Code(
        WARNING,
        "A volume's copy of one instant approaches the limit of the pause or of the free disk",
        "its backups will fail if it keeps growing",
        LIMIT_REMEDY,
    ),
    "VOLUME_BACKUP_OVER_LIMIT": Code(
        WARNING,
        "A volume seems to have a database, but was backed up without a copy of one instant",
        "that database may be inconsistent in the backup",
        LIMIT_REMEDY,
    ),
    "VOLUME_BACKUP_SHRUNK": Code(
        WARNING,
        "A volume's last backup is suddenly much smaller than the earlier ones",
        "retention is suspended, and a restore needs the id of a backup",
        "check the data and the dump command, and back up again. If the size is right: "
        "swarmctl volume backup {name} --accept-size",
    ),
    "VOLUME_BACKUP_UNVERIFIED": Code(
        WARNING,
        "The verification of a volume's newest backup could not finish",
        "damage would go unnoticed; the verification is retried",
        "fix the cause, then: swarmctl volume verify {name}",
    ),
    "VOLUME_BACKUP_UNLOADABLE": Code(
        CRITICAL,
        "A database's backup is intact, but its dump does not load in the service's image",
        "a restore would fail or give wrong results, and retention is suspended, so the repository grows",
        "fix the cause, back up again, then: swarmctl volume verify {name} --load; if no load can run, the "
        "service's label swarm-agent.volume.backup.load=false resumes retention without that proof",
    ),
    "VOLUME_BACKUP_OLD_PASSWORD": Code(
        WARNING,
        "The newest password could not be added to a volume's repository",
        "outside the swarm, only an earlier password may open the repository",
        "keep the earlier password, fix the cause, then: swarmctl volume rekey {name}",
    ),
    "VOLUME_BACKUP_MISSING": Code(
        WARNING,
        "A volume has no backup in its repository, and gets none before its scheduled time",
        "until then, the volume cannot be restored",
        "when its task may be stopped: swarmctl volume backup {name}",
    ),
    "VOLUME_BACKUP_OVERDUE": Code(
        WARNING,
        "A scheduled backup has not succeeded within its timeout",
        "a restore would lose more data than the schedule allows",
        "swarmctl volume backup {name}",
    ),
    "STATE_BACKUP_FAILED": Code(
        WARNING,
        "The last backup of the swarm's state to its backup target, or its verification, failed",
        "a restore from the backup target may lack recent services and secrets",
        "fix the cause, then: swarmctl backup",
    ),
    "STATE_BACKUP_DAMAGED": Code(
        CRITICAL,
        "The repository of the swarm's state has corrupt or missing data",
        "the swarm may not be restorable from its backup target, and retention is suspended",
        "check the storage; the repository is repaired automatically. Until then, run backup.yml for a copy",
    ),
    "STATE_BACKUP_OVERDUE": Code(
        WARNING,
        "The swarm's state in its backup target lacks changes that are more than 5 minutes old",
        "a restore from the backup target would lack recent deployments, secrets and revocations",
        "swarmctl backup waits for a new backup, and shows why it fails",
    ),
    "BACKUP_SECOND_WRITER": Code(
        WARNING,
        "Another swarm, such as a rehearsal of a recovery, stores backups in this swarm's repository",
        "after the loss of this swarm, a restore needs the id of the right backup",
        "stop the other swarm, or give it its own repository; the finding ends a day after its last backup",
    ),
    "REHEARSAL": Code(
        INFO,
        "The swarm is a rehearsal of a recovery",
        "nothing that is written here is backed up, and nobody is notified of problems",
        "destroy its hosts when you are done; for a real recovery, run restore.yml on blank hosts",
    ),
    "MIGRATION_UNDONE": Code(
        WARNING,
        "A volume was restored from before a migration completed",
        "the services may run on data with an earlier schema",
        "repeat the migration: {command}",
    ),
    "LABEL_IGNORED": Code(
        WARNING,
        "One of our labels is on the wrong object, or its prefix is misspelt",
        "the option that it stands for is not in force",
        "set {label} on {place} instead",
    ),
    "VOLUME_SECOND_SERVER": Code(
        CRITICAL,
        "Two tasks run a database server on the same files of a volume",
        "each can overwrite the other's files, and stopping one can damage the database too",
        "first make a dump with the database's own tool. Then give one of them its own volume, or scale "
        "it down, and check the data",
    ),
    "VOLUME_OPTIONS_DIFFER": Code(
        WARNING,
        "An existing volume ignores the service's driver or options",
        "Docker applies a volume's driver and options only when it creates the volume",
        "use a new volume name, or back up the data and run docker volume rm {name} on each of those nodes",
    ),
    # stored images
    "IMAGE_UNAVAILABLE": Code(
        CRITICAL,
        "No available manager has an image that a service uses",
        "its tasks cannot start on nodes that have not pulled it",
        "bring back a manager that swarmctl image ls names as a holder, or push the image again. "
        "swarmctl image restore takes it from a backup target, and restore.yml also from cluster_images_dir",
    ),
    "IMAGE_UNAVAILABLE_UNUSED": Code(
        WARNING,
        "No available manager has an image that no service uses now",
        "a rollback to it would leave the service without tasks",
        "bring it back as for IMAGE_UNAVAILABLE, or give it up with swarmctl image rm",
    ),
    "IMAGE_COPIES_LOW": Code(
        WARNING,
        "Only one of several managers has a stored image",
        "the image is lost if that manager is",
        "the other managers copy it while they are up; if this lasts, on them: journalctl -u swarm-agent -g image",
    ),
    "IMAGE_NOT_KEPT": Code(
        WARNING,
        "Managers are to keep a copy of a deployed image, and have none",
        "nodes pull it from its registry, and its tasks cannot move while that is unavailable",
        "fix the cause, and the leader tries again; deploy images with their digests",
    ),
    "IMAGE_STORE_FULL": Code(
        WARNING,
        "A manager has no disk space for a stored image",
        "the image has fewer copies, and uploads to this manager fail",
        "on {node}: df -h /var/lib/swarm-agent; swarmctl image rm removes images",
    ),
    # notifications
    "NOTIFICATION_FAILED": Code(
        WARNING,
        "A receiver of notifications cannot be reached",
        "alerts do not reach this receiver",
        "fix the cause, then: swarmctl notify test",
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
    advice = known.do.format_map(defaultdict(str, {"reference": node, **more}, node=node))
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
