"""Findings on a terminal: their order and their width."""

from swarm_agent.cli.incidents import fold_findings, format_incident


def build(key, **more):
    texts = {"What": f"{key} is wrong", "Means": "effect", "Do": "fix"}
    return {"Code": "NODE_FULL", "Node": "w1", "Severity": "warning", "Key": key, **texts, **more}


def test_incident_takes_the_place_of_its_worst_finding():
    incident = {"Key": "c", "Title": "cause", "Findings": ["a", "c"]}
    folded = fold_findings([build("a"), build("b"), build("c")], [incident])
    assert [one["Title"] for one in folded] == ["cause", "w1: b is wrong"]


def test_long_texts_are_wrapped_and_escaped_but_commands_stay_whole(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    command = "swarmctl volume prune shop_data --group --node server-3 --force"
    finding = build("a", What="word " * 30 + "\x1b[2J", Do=f"to give the writes up, run {command}")
    lines = list(format_incident(fold_findings([finding], ())[0]))
    assert max(map(len, lines)) == len(lines[0]) == 80
    assert lines[-1].strip() == command
    assert "\x1b" not in "".join(lines)
