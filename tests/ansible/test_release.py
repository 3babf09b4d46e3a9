"""``site.yml --tags workloads`` uses one manager, and never one that a full run would refuse."""

import json

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template
from ansible_collections.swarm.cluster.plugins.plugin_utils import site_scope

from tests.ansible.fake_hosts import run_playbook

INSPECT, APPLY = "swarm_host_info", "swarm_workloads"
LONG = pytest.mark.slow
LISTS = "[all:vars]\nswarm_networks=[{'name': 'shop'}]\n"


def release(folder, managers, *words, more="", playbook="swarm.cluster.site"):
    hosts = "\n".join(["[managers]", *managers, "[workers]", "worker-[1:2]", LISTS + more])
    return run_playbook(folder, hosts, playbook, "--tags=workloads", *words)


@LONG
def test_release_runs_two_modules_on_one_manager(tmp_path):
    needs_facts = "swarm_advertise_addr={{ansible_facts.cluster_host.address}}"
    run = release(tmp_path, ["m1", "m2", "m3"], more=needs_facts)
    assert (run.code, run.list_calls()) == (0, [("m1", INSPECT), ("m1", APPLY)])


@pytest.mark.slow
def test_preview_uses_a_manager_within_the_limit(tmp_path):
    run = release(tmp_path, ["m1", "m2", "m3"], "--limit=m3,workers", "--check")
    assert (run.code, run.list_calls()) == (0, [("m3", INSPECT), ("m3", APPLY)])
    assert run.calls[-1][2] == {"new_swarm": False, "_ansible_check_mode": True}


@LONG
@pytest.mark.parametrize("host", ["worker-1", "gone"])
def test_release_without_a_manager_within_the_limit_fails(tmp_path, host):
    run = release(tmp_path, ["m1", "gone swarm_node_state=absent"], f"--limit={host}")
    assert (run.code, run.calls, "add m1 to --limit" in run.output) == (2, [], True)


@LONG
def test_own_plays_with_the_tag_need_no_manager_if_there_are_no_lists(tmp_path):
    hosts = "[managers]\nm1\n[workers]\nworker-1"
    run = run_playbook(tmp_path, hosts, "swarm.cluster.site", "--tags=workloads", "--limit=worker-1")
    assert (run.code, run.calls) == (0, [])


@LONG
@pytest.mark.parametrize(("connection", "code"), [("local", 0), ("ssh", 2)])
def test_only_hosts_that_are_reached_over_ssh_need_their_key(tmp_path, connection, code):
    key = f"ansible_ssh_private_key_file={tmp_path}/missing"
    # Only m1 is contacted.
    run = release(tmp_path, ["m1 ansible_connection=ssh", f"m2 {key}"], f"--connection={connection}")
    assert (run.code, "(of m2) does not exist" in run.output) == (code, bool(code))


@pytest.mark.slow
def test_unfit_managers_are_passed_over(tmp_path):
    unfit = ["hung", "stopped", "leaderless", "blank", "worker", "guest", "skewed", "unprivileged"]
    run = release(tmp_path, ["dead", *unfit, "m1", "m2"])
    expected = [("dead", "refused"), *((host, INSPECT) for host in [*unfit, "m1"]), ("m1", APPLY)]
    assert (run.code, run.list_calls()) == (0, expected)


@LONG
@pytest.mark.parametrize(("second", "code", "last"), [("m2", 0, APPLY), ("blank", 2, INSPECT)])
def test_release_searches_even_if_the_tag_always_is_skipped(tmp_path, second, code, last):
    run = release(tmp_path, ["dead", second], "--skip-tags=always")
    assert (run.code, run.list_calls()[-1]) == (code, (second, last))


@LONG
def test_declared_guest_takes_the_release(tmp_path):
    run = release(tmp_path, ["guest"], more="swarm_engine_guest=true")
    assert (run.code, run.list_calls()[-1]) == (0, ("guest", APPLY))


@LONG
def test_release_without_a_working_manager_fails_with_each_reason(tmp_path):
    run = release(tmp_path, ["dead", "blank", "guest"])
    assert (run.code, APPLY in dict(map(reversed, run.list_calls()))) == (2, False)
    reasons = run.output.rpartition("no manager is available for the deployment")[2]
    for reason in ("dead: ", "blank: it is not a manager", "Engine's own swarm mode is active"):
        assert reason in reasons


@LONG
def test_preview_of_a_new_swarm_needs_no_manager(tmp_path):
    run = release(tmp_path, ["dead", "blank-1", "blank-2"], "--check")
    assert (run.code, run.calls[-1]) == (
        0,
        ["blank-1", APPLY, {"new_swarm": True, "_ansible_check_mode": True}],
    )


@LONG
def test_managers_with_other_lists_are_refused_before_any_contact(tmp_path):
    run = release(tmp_path, ["m1", "m2 swarm_networks=[]"], "--limit=m1")
    assert (run.code, run.calls) == (2, [])
    assert "swarm_networks has one value on m1 and another on m2" in run.output


@LONG
@pytest.mark.parametrize(
    ("second", "more", "message"),
    [
        ("m2 swarm_defaults=recommended", "", "swarm_defaults applies to the whole swarm"),
        ("m2 swarm_managers_group=other", "[other]\nm2", "name the groups of several swarms"),
        ("m2", "cluster_inventory_cached=true", "the inventory comes from the cache"),
        ("m2", "swarm_remove_unlisted_after=soon", "is not a duration"),
        ("m2", "swarm_service=[]", "unknown variable swarm_service"),
    ],
)
def test_doubtful_inventory_is_refused_before_any_contact(tmp_path, second, more, message):
    run = release(tmp_path, ["m1", second], "--limit=managers", more=more)
    assert (run.code != 0, run.calls, message in run.output) == (True, [], True)


@LONG
def test_tag_of_the_import_selects_the_whole_playbook(tmp_path):
    (tmp_path / "own.json").write_text(
        json.dumps([{"import_playbook": "swarm.cluster.site", "tags": ["own"]}])
    )
    run = release(tmp_path, ["dead-1", "dead-2"], "--tags=own", "--limit=managers", playbook="own.json")
    assert ("TASK [Inspect the host]" in run.output, "Check that the host can run" in run.output) == (
        False,
        True,
    )


@pytest.mark.parametrize(
    ("tags", "variables", "expected"),
    [
        ("workloads", {}, True),
        ("workloads own", {}, True),
        ("workloads proxy", {"ansible_skip_tags": ["proxy"]}, True),
        *(
            (f"workloads {tag}", {}, False)
            for tag in ("engine", "agent", "membership", "smoke_test", "proxy")
        ),
        ("workloads all", {}, False),
        ("own", {}, True),
        ("always", {}, False),
        ("workloads", {"ansible_skip_tags": ["workloads"]}, True),
        ("workloads", {"cluster_playbook": "scale"}, False),
        ("workloads", {"swarm_configs": trust_as_template("{{ derived_from_facts }}")}, False),
        ("workloads", {"swarm_configs": trust_as_template("{{ cluster_host | default([]) }}")}, False),
    ],
)
def test_only_own_tags_and_workloads_without_facts_skip_the_hosts(tags, variables, expected):
    variables = {"ansible_run_tags": tags.split(), "ansible_skip_tags": [], **variables}
    loader = DataLoader()
    scope = site_scope.decide_scope(Templar(loader, variables), loader, variables, [])
    assert (scope != "hosts") == expected


@pytest.mark.parametrize(
    ("tags", "skipped", "of_import", "expected"),
    [
        ("apps", "", "swarm", "none"),
        ("apps", "", "swarm apps", "hosts"),
        ("apps", "", "always", "hosts"),
        ("apps workloads", "always", "always", "workloads"),
        ("swarm workloads", "swarm", "swarm", "workloads"),
    ],
)
def test_tags_of_the_import_count(tags, skipped, of_import, expected):
    assert site_scope.select_scope(tags.split(), skipped.split(), of_import.split()) == expected
