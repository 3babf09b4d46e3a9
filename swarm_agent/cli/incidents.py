"""Shows findings on a terminal, with each cause once."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence

from swarm_agent.cli.terminal import break_lines, escape_controls, measure_width
from swarm_agent.core.objects.json_types import Json

_MARGIN = 10  # for a severity or a label
_MAX_WIDTH = 110


def fold_findings(findings: Sequence[Json], incidents: Iterable[Json]) -> list[Json]:
    """Return the incidents, worst first. A finding that has none stands for itself."""
    by_key = {key: incident for incident in incidents for key in incident["Findings"]}
    folded = (by_key.get(one.get("Key", "")) or _describe_alone(one) for one in findings)
    return list(
        {incident.get("Key") or position: incident for position, incident in enumerate(folded)}.values()
    )


def _describe_alone(finding: Json) -> Json:
    return {
        "Code": finding["Code"],
        "Severity": finding["Severity"],
        "Title": f"{finding['Node']}: {finding['What']}" if finding["Node"] else finding["What"],
        "Lines": {"Impact": [finding["Means"]], "To do": [finding["Do"]]},
        "Findings": [],
    }


def format_incident(incident: Json) -> Iterator[str]:
    """Yield the title with its code at the right edge, and then the labelled lines."""
    width, code = min(measure_width(sys.stdout), _MAX_WIDTH), incident["Code"]
    first, *rest = _hang(incident["Severity"], incident["Title"], max(40, width - len(code) - 2))
    yield f"{first}  {code.rjust(width - len(first) - 2)}"
    yield from rest
    for label, rows in incident["Lines"].items():
        for number, row in enumerate(rows):
            yield from _hang("" if number else f"  {label}:", row, width)


def _hang(label: str, text: str, width: int) -> list[str]:
    first, *rest = break_lines(escape_controls(text), width - _MARGIN).split("\n")
    return [f"{label:<{_MARGIN - 1}} {first}", *(" " * _MARGIN + line for line in rest)]
