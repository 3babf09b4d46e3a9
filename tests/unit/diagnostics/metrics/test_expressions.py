"""What the alerting rules and the Grafana dashboard ask for is exported."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
import yaml

from swarm_agent.core.objects.stored import conditions
from swarm_agent.diagnostics.metrics.metrics import METRICS
from swarm_agent.status.findings import CODES

DOCS = Path(__file__).resolve().parents[4] / "docs"
RULES = DOCS / "alerts.yml"


def rule_expressions() -> list[str]:
    return [rule["expr"] for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]


def dashboard_expressions() -> list[str]:
    panels = json.loads((DOCS / "grafana.json").read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel["targets"]]


def series(name: str) -> set[str]:
    """The names of a metric's samples."""
    if METRICS[name].kind != "histogram":
        return {name}
    return {f"{name}_{part}" for part in ("bucket", "sum", "count")}


@pytest.mark.parametrize(
    "expressions", [rule_expressions(), dashboard_expressions()], ids=["rules", "dashboard"]
)
def test_what_is_asked_for_exists(expressions: list[str]) -> None:
    text = "\n".join(expressions)
    asked = set(re.findall(r"\bswarm_\w+", text))
    assert asked
    assert asked <= set().union(*map(series, METRICS))
    assert set(re.findall(r'code="(\w+)"', text)) <= set(CODES)


def test_rules_cover_exactly_the_findings_that_need_attention() -> None:
    text = "\n".join(rule_expressions())
    covered = {code for codes in re.findall(r'code=~?"([^"]+)"', text) for code in codes.split("|")}
    (excluded,) = re.findall(r'swarm_manager_node_conditions\{type!~"([^"]+)"', text)
    covered |= {one.code for type_, one in conditions.TYPES.items() if type_ not in excluded.split("|")}
    assert covered == {name for name, code in CODES.items() if code.severity != "info"}


def test_the_panels_of_the_dashboard_do_not_overlap() -> None:
    """Grafana would move them."""
    taken: set[tuple[int, int]] = set()
    for panel in json.loads((DOCS / "grafana.json").read_text())["panels"]:
        at = panel["gridPos"]
        cells = {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}
        assert max(x for x, _ in cells) < 24
        assert not cells & taken, panel["title"]
        taken |= cells
