"""Findings lead to sections of the manual, and the manual quotes errors that the product prints."""

import re

import pytest

from devtools.links import ROOT, list_anchors
from swarm_agent.cli import doctor
from swarm_agent.core.control.scheduler.feasibility import TEXTS
from swarm_agent.core.objects.causes.manual_sections import SECTIONS, get_section
from swarm_agent.data.placement.host_paths import PathFilter
from swarm_agent.diagnostics.notifications.rules import NO_LEADER
from swarm_agent.status.findings import CODES

PAGE = (ROOT / "docs/troubleshooting.md").read_text()


def test_every_finding_has_a_section():
    assert SECTIONS.keys() == {*CODES, NO_LEADER}


@pytest.mark.parametrize("section", sorted({*SECTIONS.values(), get_section("FROM_A_NEWER_VERSION")}))
def test_section_exists(section):
    page, anchor = section.split("#")
    assert anchor in list_anchors(ROOT / page)


@pytest.mark.parametrize(("is_terminal", "added"), [(True, ["    see swarmctl help NODE_FULL"]), (False, [])])
def test_section_is_printed_only_on_a_terminal(monkeypatch, is_terminal, added):
    monkeypatch.setattr(doctor, "is_terminal", lambda: is_terminal)
    finding = {"Code": "NODE_FULL", "Node": "w1", "What": "cause", "Means": "effect", "Do": "fix"}
    finding["Severity"] = "warning"
    lines = ["NODE_FULL  w1: cause", "    warning: effect", "    -> fix"]
    assert doctor.format_finding(finding) == [*lines, *added]


def test_errors_in_headings_occur_in_the_source():
    source = "".join(path.read_text() for path in (ROOT / "swarm_agent").rglob("*.py"))
    errors = re.findall(r'(?m)^### "(.+)"$', PAGE)
    assert errors
    assert [error for error in errors if error not in source] == []


def test_reasons_for_pending_tasks_are_those_of_the_scheduler():
    section = PAGE.partition('### "no suitable node"')[2].partition("\n#")[0]
    reasons = re.findall(r"(?m)^\| `(.+?)` \|", section)
    printed = "; ".join(describe(1) for describe in (*TEXTS.values(), PathFilter(frozenset(), "").explain))
    assert reasons
    assert [reason for reason in reasons if reason not in printed] == []
