"""The reference pages on the daemon: its configuration, metrics and API routes."""

from __future__ import annotations

import ast
import inspect
import itertools
import json
from collections.abc import Iterable

from swarm_agent.core import config
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.migrations.files import RENAMED_KEYS
from swarm_agent.diagnostics.metrics.metrics import METRICS
from swarm_agent.wiring.api import ROUTES

GENERATED = "This page is generated from the code: `python -m devtools.reference`.\n"


def _render_page(title: str, lead: str, head: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [f"# {title}\n", GENERATED, f"{lead}\n"]
    for row in (head, ("---",) * len(head), *rows):
        cells = (" ".join(cell.split()).replace("``", "`").replace("|", "\\|") for cell in row)
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def render_configuration() -> str:
    declaration = ast.parse(inspect.getsource(config.AgentConfig)).body[0]
    rows = []
    for pair in itertools.pairwise(ast.iter_child_nodes(declaration)):
        match pair:
            case ast.AnnAssign(target=ast.Name(key)), ast.Expr(ast.Constant(str(text))):
                default = getattr(config.AgentConfig(), key)
                rows.append((f"`{key}`", "" if default is None else f"`{json.dumps(default)}`", text))
            case ast.AnnAssign(target=ast.Name(key)), _:
                raise ValueError(f"AgentConfig.{key} has no docstring")
    rows += [(f"`{old}`", "", f"Deprecated name of `{new}`.") for old, new in RENAMED_KEYS.items()]
    lead = (
        f"The agent reads `{config.DEFAULT_PATH}` when it starts, and rejects unknown keys. `site.yml` "
        "overwrites the file: with Ansible, set the [inventory variables](variables.md) instead."
    )
    return _render_page("agent.toml", lead, ("key", "default", "description"), rows)


def render_metrics() -> str:
    lead = (
        f"Each agent serves `http://{config.AgentConfig().metrics_addr}/metrics`, "
        "with the standard `process_*` metrics and those below that apply to its role."
    )
    rows = sorted((f"`{metric.name}`", metric.kind, metric.help) for metric in METRICS.values())
    return _render_page("Metrics", lead, ("name", "type", "description"), rows)


def render_routes() -> str:
    lead = "`GET /swarm-agent/openapi.json` has the schemas of these requests and their responses."
    lead += " The role is the least that an [identity](../security.md#identities) needs;"
    lead += " other paths are for admins."
    rows = ((f"`{call.method} {call.path}`", _name_role(call.access), call.what) for call in ROUTES)
    return _render_page("API routes", lead, ("request", "role", "description"), rows)


def _name_role(needed: RouteClass) -> str:
    names = {RouteClass.VIEWER_OF_ALL: "viewer of `*`", RouteClass.RELEASER: "deployer, also of services"}
    return names.get(needed, needed.name.lower())
