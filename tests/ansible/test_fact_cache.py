"""No playbook or role decides anything from the facts of an earlier run."""

import json
import re

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.modules import swarm_info
from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts

from devtools.hosts.swarm import play
from tests.ansible.test_playbooks import COLLECTION, FILES
from tests.lib.ansible_modules import run_module

pytestmark = pytest.mark.slow

# The hosts that are still in a play have all passed its task that gathers facts.
FRESH = r"swarm_inspected|(?<!reject\('in', )ansible_play_(hosts|batch)\b"


def list_strings(value):
    if isinstance(value, dict):
        value = list(value.values())
    return [text for one in value for text in list_strings(one)] if isinstance(value, list) else [str(value)]


def test_facts_of_other_hosts_are_read_only_if_this_run_gathered_them():
    texts = [text for path in FILES for text in list_strings(yaml.safe_load(path.read_text()))]
    reading = [text for text in texts if "hostvars" in text and "ansible_facts" in text]
    assert reading
    assert [text for text in reading if not re.search(FRESH, text)] == []


def test_only_our_own_fact_is_read_and_no_variable_is_cached():
    not_facts = r"play|check_mode|limit|become|pipelining|python_interpreter|failed_|loop|facts\.cluster_host"
    not_facts += "|run_tags|skip_tags"
    for path in [*FILES, *COLLECTION.glob("roles/*/templates/*")]:
        # After a dot, or as an attribute of a loop's results, the name is a key of a registered result.
        text = path.read_text().replace(".results | map(attribute='ansible_facts')", "")
        assert not re.findall(rf"(?<![.\w])ansible_(?!{not_facts})\S+|cacheable", text), path


def test_plugins_read_facts_through_one_function():
    paths = COLLECTION.glob("plugins/*/*.py")
    readers = {path.stem for path in paths if '"ansible_facts"' in path.read_text()}
    # The port probe reads only its play's hosts. pipelining has its own fact, and launching passes facts on.
    readers -= {"variable_check", "variable_references", "workload_variables"}  # the facts of users' settings
    assert readers == {"run_facts", "swarm_host_info", "swarm_port_probe", "pipelining", "launching"}


def test_only_facts_of_this_run_are_selected():
    facts = [{}, {"time": 1}, {"run_id": "earlier"}, {"run_id": run_facts.get_run_id()}]
    hosts = [{}, *({"ansible_facts": {"cluster_host": one}} for one in facts)]
    assert run_facts.select_inspected(hosts) == hosts[-1:]


def test_manager_with_cached_facts_is_queried(tmp_path, monkeypatch):
    monkeypatch.setenv("ANSIBLE_CACHE_PLUGIN", "jsonfile")
    monkeypatch.setenv("ANSIBLE_CACHE_PLUGIN_CONNECTION", str(tmp_path / "facts"))
    inventory, playbook = tmp_path / "hosts.ini", tmp_path / "play.json"
    inventory.write_text("[managers]\nold\nnew\n[all:vars]\nansible_ssh_executable=/bin/false\n")

    def run(host, *steps):
        playbook.write_text(json.dumps([{"hosts": host, "tasks": steps}]))
        done = play(inventory, playbook=str(playbook))
        assert done.code == 0, done.said

    run("old", {"set_fact": {"cluster_host": {"swarm": {"manager": False}}, "cacheable": True}})
    run(
        "new",
        {"import_role": {"name": "swarm.cluster.swarm_manager", "tasks_from": "find.yml"}},
        {"assert": {"that": "hostvars.old.ansible_facts.cluster_host is defined"}},
        {"assert": {"that": "'old' in swarm_manager_responses.unreached"}},
    )


@pytest.mark.parametrize("member", [False, True])
def test_stopped_member_is_recognised(tmp_path, monkeypatch, capsys, member):
    monkeypatch.setattr(swarm_info, "MEMBERSHIP", tmp_path / "membership.json")
    if member:
        swarm_info.MEMBERSHIP.touch()
    result = run_module(capsys, str(tmp_path / "stopped.sock"), "swarm_info")
    assert (result["state"], result["member"]) == ("absent", member)
