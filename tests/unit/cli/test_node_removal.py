"""``swarmctl node remove`` shows the plan, asks, and reports success only once the nodes are gone."""

from unittest import mock

import pytest

from swarm_agent.cli import arguments_parser, client, nodes, watching
from swarm_agent.cli.client import Failed
from tests.unit.cli.test_lost_polls import replay

NODE = {"ID": "n2", "Hostname": "two", "Mode": "absent", "Step": "transfer", "Waiting": "", "Last": False}
MOVE = {"Method": "move", "SourceID": "n2", "Volumes": ["data"], "State": "due", "Text": "move data"}
NONE = {"Changed": False, "Nodes": [], "Transfers": [], "Obstacles": [], "Notes": [], "Losses": []}
PLAN = NONE | {"Changed": True, "Nodes": [NODE], "Transfers": [MOVE], "Notes": ["two keeps old"]}
BLOCKED = PLAN | {"Obstacles": [{"Node": "two", "Text": "a host path"}, {"Node": "", "Text": "no rsync"}]}
DEMOTING = NONE | {"Nodes": [NODE | {"Step": "demote"}]}
NO_LEADER = client.LeaderMissing("no leader")


@pytest.fixture
def run(monkeypatch):
    def run(options, *progress, plan=PLAN, own="n1", listed=("n1",), answer=None):
        poll, states = replay(*progress), iter(["active"] * 3)

        def call(_client, method, target, query=None, body=None, **_more):
            if method == "POST":
                run.started = run.started or not query
                return plan
            if target == "/info":
                state = next(states, run.final_state)
                return {"Swarm": {"NodeID": own, "ControlAvailable": own == "n1", "LocalNodeState": state}}
            return (
                [{"ID": id_, "Description": {"Hostname": id_}} for id_ in listed]
                if target == "/nodes"
                else poll()
            )

        monkeypatch.setattr(client.CommandClient, "call", call)
        monkeypatch.setattr("sys.stdin", mock.Mock(isatty=lambda: answer is not None))
        monkeypatch.setattr("builtins.input", lambda _: answer)
        arguments = arguments_parser().parse_args(["node", "remove", "two", *options])
        arguments.run("", arguments)

    run.started, run.final_state = False, "inactive"
    monkeypatch.setattr(watching, "EVERY_S", 0)
    return run


def test_removal_is_followed_through_a_failure_and_an_election(run, capsys):
    failed = PLAN | {"Transfers": [MOVE | {"State": "failed", "Error": "disk full"}]}
    run([], failed, DEMOTING, NO_LEADER, NONE)
    out, err = capsys.readouterr()
    assert "failed: move data: disk full; it is retried" in out
    assert out.endswith("demoting two\nremoved two\n")
    assert err == "warning: two keeps old\n"


def test_dry_run_lists_every_obstacle_and_starts_nothing(run):
    with pytest.raises(Failed, match="a host path\nno rsync"):
        run(["--dry-run"], plan=BLOCKED)
    run(["--dry-run"])
    assert not run.started


def test_terminal_must_confirm(run):
    with pytest.raises(Failed, match="no node was removed"):
        run([], answer="")
    assert not run.started
    run(["--yes", "--detach"], answer="")
    assert run.started


@pytest.mark.parametrize(("progress", "error"), [(NONE, "was cancelled"), (BLOCKED, "paused")])
def test_node_that_stays_is_no_success(run, monkeypatch, progress, error):
    monkeypatch.setattr(nodes, "PAUSE_S", 0)
    with pytest.raises(Failed, match=error):
        run([], progress, listed=("n1", "n2"))


def test_obstacle_of_a_moment_does_not_end_the_wait(run, capsys):
    run([], BLOCKED, NONE)
    assert capsys.readouterr().out.endswith("removed two\n")


def remove_own(run, *options, is_last):
    both = PLAN | {"Nodes": [NODE | {"Last": is_last}, NODE | {"ID": "n3", "Hostname": "three"}]}
    run(["three", *options], both, *[client.AgentUnavailable("not a manager")] * 3, plan=both, own="n2")


def test_manager_that_removes_itself_waits_until_its_host_has_left(run, capsys):
    remove_own(run, is_last=True)
    assert capsys.readouterr().out.endswith("removing two\nremoved two, three\n")


def test_removal_that_a_demoted_manager_cannot_see_is_no_success(run):
    with pytest.raises(Failed, match="removed two, so this host cannot show the progress of three"):
        remove_own(run, is_last=False)
