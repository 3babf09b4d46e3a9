"""Renders ``docs/reference/labels.md``. The rows come from the labels' declarations."""

from __future__ import annotations

from devtools.daemon_reference import GENERATED
from swarm_agent.core.agent.tasks.container import LABEL_CLUSTER, LABEL_EPHEMERAL
from swarm_agent.core.agent.tasks.pre_start import LABEL as PRE_START_LABEL
from swarm_agent.core.objects.labels import handover, http_routes, options, volume_options
from swarm_agent.core.objects.labels.declarations import BOOKKEEPING, OPTIONS, VERSIONS
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL, POOL_LABEL
from swarm_agent.shared.durations import duration_text

OWN = {
    LABEL_CLUSTER: "task containers",
    LABEL_EPHEMERAL: "task containers whose anonymous volumes end with them",
    PRE_START_LABEL: "init containers",
    POOL_LABEL: "volumes in the btrfs pool",
    handover.DOCKER_NODE_ID: "nodes that were migrated from Docker Swarm",
    **{name: label.effect for name, label in BOOKKEEPING.items()},
}


def _show_default(label: str) -> str:
    value = options.get_default(label)
    if isinstance(value, str | int) and value:
        is_duration = isinstance(value, int) and value >= SECOND  # counts are far smaller
        return f"`{duration_text(int(value)) if is_duration else value}`"
    return ""


def _render_table(*rows: tuple[str, ...]) -> str:
    head, *body = ("| " + " | ".join(row) + " |" for row in rows)
    return "\n".join((head, "|" + "---|" * len(rows[0]), *body)) + "\n"


def render_labels() -> str:
    labels = [(options.PREFIX + key, OPTIONS[key]) for key in sorted(OPTIONS)]
    rows = [(name, label, _show_default(name)) for name, label in labels]
    rows += [(f"{options.PREFIX}{kind}.NAME", label, "") for kind, label in VERSIONS.items()]
    rows.append((options.SOCKET_LABEL, options.SOCKET, "`swarm`"))
    services = [(f"`{name}`", label.value.text, default, label.effect) for name, label, default in rows]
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
            *(
                (f"`{label}`", "encrypted" if label == options.ENCRYPTED else "`false`", effect)
                for label, effect in options.SWARM_LABELS.items()
            ),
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
