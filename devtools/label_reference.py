"""Renders ``docs/reference/labels.md``. The names and defaults come from the code that parses the labels."""

from __future__ import annotations

from devtools.daemon_reference import GENERATED
from swarm_agent.agent.tasks.container import LABEL_CLUSTER
from swarm_agent.agent.tasks.pre_start import LABEL as PRE_START_LABEL
from swarm_agent.agent.volume_support import POOL_LABEL
from swarm_agent.objects.durations import duration_text
from swarm_agent.objects.labels import handover, http_routes, options, volume_options
from swarm_agent.objects.volumes import MAINTENANCE_LABEL

# Label without its prefix -> (values, effect).
SERVICES = {
    "schedule": ("`0 3 * * *`, `@daily`, `@manual`", "Runs a job on a cron schedule, or only on request."),
    "schedule.timezone": (
        "`Europe/Berlin`",
        "A skipped time still runs. A repeated one runs once, unless the minute or hour starts with `*`.",
    ),
    "schedule.overlap": (
        "`forbid`, `replace`",
        "Skips a run while the previous one is active, or replaces that one.",
    ),
    "drain": (
        "a duration; `0` disables",
        "A task gets this long to finish TCP connections before its stop signal, if another can take over.",
    ),
    "update.progress-deadline": (
        "a duration; `0` disables",
        "An updated task that is not running by then has failed. The old task's stop does not count.",
    ),
    "restart.max-delay": (
        "a duration",
        (
            "Limits the restart delay, which doubles until a task runs for a minute. Without the label, "
            "setting both `--restart-max-attempts` and `--restart-window` keeps the delay constant."
        ),
    ),
    "placement.strategy": ("`spread`, `binpack`", "Prefers the emptiest node, or the fullest that fits."),
    "placement.affinity": (
        "`service==db, service!=~batch`",
        "Places tasks with or apart from a service; `~` makes it a preference. Running tasks are not moved.",
    ),
    "volume-affinity": (
        "`prefer`, `require`, `ignore`",
        (
            "Decides whether a task [waits for its data](../volumes.md#when-the-node-is-unavailable). "
            "Any `volume.*` label implies `require`."
        ),
    ),
    "volume.on-drain": (
        "`move`, `wait`",
        (
            "A drain [moves the volume](../moving-volumes.md#drains-and-host-removal), or the task waits. "
            "With `standbys`, the default is `move`."
        ),
    ),
    "volume.standbys": (
        f"1 to {volume_options.MAX_STANDBYS}",
        "[Replicates](../replication.md) the task's volumes to so many other nodes.",
    ),
    "volume.replication-interval": ("at least `1s`", "Sets the time between snapshots."),
    "volume.failover": ("`manual`, `auto`", "`auto` promotes a standby, and needs `singleton=strict`."),
    "volume.failover.max-loss": ("a duration", "Limits the writes that `auto` gives up, and is required."),
    "volume.failover.grace-period": ("a duration", "The owner may be down this long before a failover."),
    "volume.backup.target": ("a name", "Takes the settings of a [backup target](../backups.md)."),
    "volume.backup.repository": ("a restic location", "Each volume gets the repository `LOCATION/VOLUME`."),
    "volume.backup.secret": ("a secret's name", "The secret holds the repository's password."),
    "volume.backup.env-secret": ("a secret's name", "The secret holds the storage's variables."),
    "volume.backup.schedule": ("a cron expression", "Without one, backups run only on request."),
    "volume.backup.timezone": ("`Europe/Berlin`", "Sets the time zone of the schedule."),
    "volume.backup.consistency": ("`snapshot`, `stop`, `dump`", "Chooses what is stored, and is required."),
    "volume.backup.command": ("a command, or a JSON list", "Writes the dump to its standard output."),
    "volume.backup.restore-command": ("a command, or a JSON list", "Turns a dump into the volume's files."),
    "volume.backup.timeout": ("a duration", "The backup fails then, and a stopped task starts again."),
    "volume.backup.verify": ("a duration, or `off`", "How often the newest backup is read completely."),
    "volume.backup.volumes": ("`data, wal`", "Backs up only these of the task's writable volumes."),
    "volume.backup.keep": ("`last=3,daily=7,monthly=12`", "Without it, no backup is deleted."),
    "singleton": (
        "`strict`",
        (
            "Never runs two tasks, even in a partition. The task is killed after 12 s without a leader "
            "([assumptions](../design/fencing.md#assumptions))."
        ),
    ),
    "balance": ("`round-robin`, `source`", "`source` sends each client address to the same task."),
    "publish.tasks": ("`all`, `prefer-local`, `local`", "Chooses the tasks to which a host forwards."),
    "publish.addresses": (
        "`127.0.0.1, 10.0.0.0/24`",
        "Serves published ports only on matching IPv4 host addresses. They stay reserved on the others.",
    ),
    "publish.handover": (
        "`none`, `all`, node ids",
        "These nodes serve the ports in place of a Docker Swarm. A [migration](../migrating.md) sets it.",
    ),
    "http.hosts": (
        "`shop.example.com, www.example.com`",
        f"[Serves the service over HTTPS](../https.md) under up to {http_routes.MAX_HOSTS} names.",
    ),
    "http.port": ("`8000`", "The tasks serve plain HTTP there. It is required, and a change replaces them."),
    "http.path": ("`/api`", "Routes only this path and those below it. The longest prefix wins."),
    "http.hold": ("a duration up to `10m`", "Requests wait this long while no task is ready."),
    "http.certificate": ("`acme`, `private`, `secret:NAME`", "Chooses the source of the certificates."),
    "rebalance": (
        "`advise`, `never`, `on-join`, `continuous`",
        "`on-join` moves tasks 30 s after a node becomes available, `continuous` whenever they are uneven.",
    ),
    "autoscale.max": (
        "`10`",
        "[Scales the service with its load](../autoscaling.md), up to this many replicas.",
    ),
    "autoscale.min": ("`2`", "Autoscaling keeps at least this many replicas."),
    "autoscale.cpu": ("`70%`", "The desired CPU usage of a task, relative to its reservation."),
    "autoscale.requests": ("`50`", "The desired HTTPS requests per second of a task."),
    "autoscale.mode": ("`scale`, `advise`", "With `advise`, decisions are only reported."),
    "min-healthy": ("`2`, `75%`", "Drains and rebalancing wait rather than go below this."),
    "depends-on": (
        "`db:healthy, init:completed, mq:started`",
        (
            "Starts tasks only when these conditions hold. `completed` applies to jobs, and otherwise "
            "[only to new revisions](../services.md#wait-for-a-migration-job)."
        ),
    ),
    "pre-start": (
        "a command, or a JSON list",
        "Runs an init container with the task's environment, mounts and networks. It must exit with 0.",
    ),
    "pre-start.image": ("an image", "The init container uses it instead of the task's."),
    "pre-start.timeout": ("a duration", "The init container fails then."),
    "secrets": ("`pin`, `track`", "With `track`, a new version of a secret updates the service."),
    "configs": ("`pin`, `track`", "With `track`, a new version of a config updates the service."),
}
SWARM = {
    options.KEEP_IMAGES: "`true` has managers [keep a copy](../image-copies.md) of each deployed image.",
    options.EXEC: "`true` allows `swarmctl exec` in every task.",
    options.ENCRYPTED: "`true` [encrypts](../networking.md) all networks between hosts.",
}
OWN = {
    LABEL_CLUSTER: "task containers",
    PRE_START_LABEL: "init containers",
    POOL_LABEL: "volumes in the btrfs pool",
    handover.DOCKER_NODE_ID: "nodes that were migrated from Docker Swarm",
    handover.MIGRATION: "services during a migration",
}


def _show_default(label: str) -> str:
    value = options.get_default(label)
    if isinstance(value, str | int) and value:
        is_duration = isinstance(value, int) and not label.endswith(".min")
        return f"`{duration_text(int(value)) if is_duration else value}`"
    return ""


def _render_table(*rows: tuple[str, ...]) -> str:
    head, *body = ("| " + " | ".join(row) + " |" for row in rows)
    return "\n".join((head, "|" + "---|" * len(rows[0]), *body)) + "\n"


def render_labels() -> str:
    """Raises KeyError for a label that has no description here."""
    services = []
    for label in sorted(options.SERVICE_LABELS):
        values, effect = SERVICES[label.removeprefix(options.PREFIX)]
        services.append((f"`{label}`", values, _show_default(label), effect))
    services += [
        (
            f"`{options.PREFIX}{kind}.NAME`",
            "`pin`, `track`, a version",
            "",
            f"Overrides `{kind}s` for one {kind}.",
        )
        for kind in ("secret", "config")
    ]
    socket = "Chooses where a mount of [the Docker socket](../services.md#the-docker-socket) leads."
    services.append(
        (f"`{options.SOCKET_LABEL}`", ", ".join(f"`{one}`" for one in options.SOCKETS), "`swarm`", socket)
    )
    settings = ", ".join(f"`{setting}`" for setting in volume_options.TARGET_SETTINGS)
    parts = (
        "# Labels\n",
        GENERATED,
        "## Services\n",
        (
            "Set these with `--label`, or with `deploy.labels` in a Compose file. Durations are written like "
            "`90s` or `1h30m`, and service names are looked up in the same stack first.\n"
        ),
        _render_table(("Label", "Values", "Default", "Effect"), *services),
        "## The swarm\n",
        "`swarmctl`, the inventory and the module `swarm_settings` set these.\n",
        _render_table(
            ("Label", "Default", "Effect"),
            *((f"`{label}`", "`false`", SWARM[label]) for label in options.SWARM_LABELS),
            (
                f"`{volume_options.TARGET_PREFIX}NAME.SETTING`",
                "",
                f"Declares a [backup target](../backups.md). Its settings are {settings}.",
            ),
        ),
        "## Nodes\n",
        (
            f"With `{MAINTENANCE_LABEL}=true`, tasks with data on a drained node "
            "[wait for it](../volumes.md#when-the-node-is-unavailable).\n"
        ),
        (
            f"With `{http_routes.PROXY_LABEL}=true`, a node runs the [reverse proxy](../https.md) and "
            "receives its private keys. The inventory group `swarm_proxies` sets the label.\n"
        ),
        "## Labels that swarm-agent sets\n",
        _render_table(("Label", "On"), *((f"`{label}`", where) for label, where in OWN.items())),
    )
    return "\n".join(parts)
