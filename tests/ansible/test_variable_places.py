"""No variable of the reference is ignored silently, wherever Ansible reads it from."""

import itertools
import json
import re
from pathlib import Path

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible.template import trust_as_template
from ansible_collections.swarm.cluster.plugins.modules import swarm_installed_info
from ansible_collections.swarm.cluster.plugins.plugin_utils.playbook_settings import list_dependent

from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_playbooks import ROOT
from tests.ansible.test_site_summary import build_node

LINE = "vars_plugins_enabled = host_group_vars,swarm.cluster.playbook_vars"
REFERENCE = (ROOT / "docs/reference/variables.md").read_text()
SETTINGS = set(re.findall(r"(?m)^\| `(swarm_\w+)`", REFERENCE))
OPTIONS = {
    section.partition(".yml")[0]: set(re.findall(r"(?m)^\| `(cluster_\w+)`", section))
    for section in REFERENCE.split("\n### ")[1:]
}
ALL_OPTIONS = set().union(*OPTIONS.values())
# These decide which hosts and variables are checked, so an error in one hides all others.
SELECTORS = {name for name in SETTINGS if name.endswith(("_group", "_allowed_variables", "_node_state"))}
SELECTORS |= {"cluster_remove", "cluster_step"}
HOST = "dead-1"
BESIDE_PLAYBOOK = ("shop/group_vars/all.yml", "shop/group_vars/managers/vault", f"shop/host_vars/{HOST}.yml")
BESIDE_INVENTORY = tuple(name.removeprefix("shop/") for name in BESIDE_PLAYBOOK)
PLACES = (*BESIDE_PLAYBOOK, *BESIDE_INVENTORY, "host", "group", "import", "extra", "include_vars")
FACTS = {"ansible_facts": {"module_setup": True, "ansible_eth1": {"ipv4": {"address": "192.0.2.1"}}}}
INSTALLED = {"host": swarm_installed_info.inspect(Path("/nonexistent"), None)}
LONG = pytest.mark.slow


class Repository:
    """An inventory, and a playbook in another folder."""

    def __init__(self, folder):
        self.folder, self.words = folder, ["--vault-password-file=password"]
        self.inventory = f"[workers]\n[managers]\n{HOST}"
        self.plays = [{"ansible.builtin.import_playbook": "swarm.cluster.site"}]
        (folder / "password").write_text("sesame")

    def write(self, name, content, password=b"sesame"):
        data = json.dumps(content).encode()
        if name.endswith("vault"):
            data = VaultLib().encrypt(data, VaultSecret(password))
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(data)

    def define(self, place, variables):
        pairs = [f'{name}="{value}"' for name, value in variables.items()]
        if place == "host":
            self.inventory += " " + " ".join(pairs)
        elif place == "group":
            self.inventory += "\n[all:vars]\n" + "\n".join(pairs)
        elif place == "import":
            self.plays[-1]["vars"] = variables
        elif place == "extra":
            self.words.append(f"--extra-vars={json.dumps(variables)}")
        elif place == "include_vars":
            self.write("shop/more.yml", variables)
            self.plays.insert(0, {"hosts": "all", "gather_facts": False, "tasks": [{place: "more.yml"}]})
        else:
            self.write(place, variables)

    def run(self, *words, playbook="shop/site.yml", line=LINE):
        self.write("shop/site.yml", self.plays)
        config = f"[defaults]\n{line}\n"
        return run_playbook(self.folder, self.inventory, playbook, *self.words, *words, config=config)


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def refer_to_undefined(names, prefix="no"):
    return {name: "{{ " + f"{prefix}_{name}" + " }}" for name in names}


def list_refused(output, prefix="no"):
    return set(re.findall(rf"(\w+) cannot be evaluated on {HOST}: '{prefix}_\1' is undefined", output))


def test_reference_is_understood():
    assert len(SETTINGS) > 80
    assert len(SELECTORS) == 7
    assert "cluster_remove" in OPTIONS["scale"]


@LONG
@pytest.mark.parametrize("place", PLACES)
def test_undefined_name_in_any_setting_stops_the_run_before_it_connects(repository, place):
    repository.define(place, refer_to_undefined(SETTINGS - SELECTORS))
    run = repository.run()
    assert list_refused(run.output) == SETTINGS - SELECTORS
    assert (run.code, run.calls) == (2, [])


@LONG
@pytest.mark.parametrize(("place", "name"), list(zip(PLACES, itertools.cycle(sorted(SELECTORS)))))
def test_undefined_name_in_a_selector_stops_the_run_before_it_connects(repository, place, name):
    repository.define(place, refer_to_undefined([name]))
    run = repository.run()
    assert f"'no_{name}' is undefined" in run.output
    assert run.code
    assert run.calls == []


@LONG
@pytest.mark.parametrize("place", PLACES)
def test_undefined_name_in_any_option_is_refused(repository, place):
    task = {"swarm.cluster.swarm_inventory": {"playbook": "{{ item }}"}, "loop": list(OPTIONS)}
    repository.plays = [{"hosts": "all", "gather_facts": False, "tasks": [task]}]
    repository.define(place, refer_to_undefined(ALL_OPTIONS - SELECTORS))
    results = repository.run().output.split(f"failed: [{HOST}] (item=")[1:]
    refused = {one.partition(")")[0]: list_refused(one.partition("]}")[0]) for one in results}
    assert refused == {playbook: names - SELECTORS for playbook, names in OPTIONS.items()}


@LONG
@pytest.mark.parametrize("place", BESIDE_PLAYBOOK)
def test_setting_or_login_beside_the_playbook_stops_a_run_without_the_plugin(repository, place):
    names = SETTINGS | {"ansible_user"}
    repository.define(place, dict.fromkeys(names | ALL_OPTIONS | {"unrelated"}, "hunter2"))
    run = repository.run("--tags=workloads", line="")
    assert set(re.search(r"they affect (.*?)\. ", run.output)[1].split(", ")) == names | OPTIONS["site"]
    assert (run.code, run.calls, LINE in run.output, "hunter2" in run.output) == (2, [], True, False)


@pytest.mark.parametrize(
    ("inventory", "beside", "is_dependent"),
    [
        ({"swarm_acme_email": "a"}, {"swarm_acme_email": "a", "unrelated": 1, "swarm_mine": 1}, False),
        ({"swarm_acme_email": "a"}, {"swarm_acme_email": "b"}, True),
        ({"swarm_acme_email": "{{ email }}", "email": "{{ user }}@a"}, {"user": "b"}, True),
        ({"ansible_user": "{{ user | default('root') }}"}, {"user": "b"}, True),
        ({"swarm_acme_email": "{{ lookup('template', 'a.j2') }}"}, {"user": "b"}, True),
        ({"swarm_acme_email": "{{ lookup('template', 'a.j2') }}"}, {"playbook_dir": "b"}, False),
    ],
)
def test_only_variables_that_can_reach_a_setting_count(inventory, beside, is_dependent):
    inventory = {name: trust_as_template(value) for name, value in inventory.items()}
    assert any(list_dependent(inventory, inventory | beside, {"swarm_acme_email"})) == is_dependent


@LONG
def test_import_variables_and_null_lists_cause_warnings(repository):
    repository.define("import", {"swarm_kep_images": True, "swarm_services": None})
    output = repository.run("--tags=workloads").output
    assert "swarm_kep_images is not a setting" in output
    assert "swarm_services is null" in output


@LONG
def test_locked_vault_beside_the_playbook_stops_the_run(repository):
    repository.write("shop/group_vars/all/vault", {"swarm_defaults": "recommended"}, b"other")
    run = repository.run("--tags=workloads", line="")
    assert (run.code, run.calls, "needs a Vault password" in run.output) == (2, [], True)


@LONG
def test_precedence_is_that_of_the_users_own_plays(repository):
    pairs = [(one, other) for one in BESIDE_PLAYBOOK for other in (*BESIDE_INVENTORY, "host", "group")]
    names = dict(zip(sorted(SETTINGS - SELECTORS), pairs, strict=False))
    for index, place in enumerate(PLACES[:8]):
        repository.define(
            place, refer_to_undefined([one for one in names if place in names[one]], f"p{index}")
        )
    tasks = [{"debug": {"msg": "{{ " + name + " }}"}, "ignore_errors": True} for name in names]
    repository.plays.insert(0, {"hosts": "all", "gather_facts": False, "tasks": tasks})
    halves = repository.run().output.split("PLAY [Check the run]")
    own, ours = (set(re.findall(r"'(p\d_\w+)' is undefined", half)) for half in halves)
    assert len(own) == len(pairs)
    assert ours == own


@LONG
@pytest.mark.parametrize(
    ("playbook", "importer", "setting"),
    [
        ("molecule/converge.yml", "molecule/converge.yml", ""),
        ("swarm.cluster.upgrade", "playbooks/all.yml", ""),
        ("swarm.cluster.upgrade", "elsewhere/all.yml", "playbook_dir = shop"),
    ],
)
def test_variables_apply_however_the_collection_is_run(repository, playbook, importer, setting):
    repository.write(importer, [{"import_playbook": "{{ playbook_dir }}/../shop/site.yml"}])
    repository.define("shop/group_vars/all.yml", refer_to_undefined(["swarm_agent_volumes"]))
    run = repository.run(playbook=playbook, line=f"{LINE}\n{setting}")
    assert list_refused(run.output) == {"swarm_agent_volumes"}


@LONG
def test_variables_of_two_projects_are_not_mixed(repository):
    repository.write("blog/site.yml", repository.plays)
    repository.write("all.yml", [{"import_playbook": f"{name}/site.yml"} for name in ("blog", "shop")])
    for name in ("blog", "shop"):
        repository.define(f"{name}/group_vars/all.yml", {"swarm_workloads_owner": name})
    run = repository.run(playbook="all.yml")
    assert "cannot choose between the variables" in run.output
    assert run.calls == []


@LONG
@pytest.mark.parametrize(
    ("value", "code"), [("ansible_eth1.ipv4.address", 0), ("ansible_facts.eth2.ipv4.address", 2)]
)
def test_facts_are_gathered_for_a_setting_that_needs_them(repository, value, code):
    repository.inventory = "[managers]\nm1"
    write_members(
        repository.folder, [build_node("m1", "manager")], setup=FACTS, swarm_member={"node_id": "m1"}
    )
    repository.define("group_vars/all.yml", {"swarm_node_labels": {"address": "{{ " + value + " }}"}})
    run = repository.run()
    assert (run.code, run.list_calls()[0]) == (code, ("m1", "setup"))
    if code:
        assert "swarm_node_labels cannot be evaluated on m1" in run.output
        assert len(run.calls) == 1


@LONG
@pytest.mark.parametrize("managers", ["m1", "dead-2\nm1"])
def test_release_with_facts_in_a_template_survives_dead_hosts(repository, managers):
    repository.inventory = f"[managers]\n{managers}\n[workers]\ndead-1"
    write_members(repository.folder, [build_node("m1", "manager")], setup=FACTS)
    repository.write("shop/page.j2", "{{ ansible_facts.eth1.ipv4.address }}")
    configs = [{"name": "page", "data": "{{ lookup('template', 'page.j2') }}"}]
    repository.define("group_vars/all.yml", {"swarm_configs": configs, "swarm_defaults": "{{ unused }}"})
    run = repository.run("--tags=workloads")
    assert ("m1", "swarm_workloads") in run.list_calls()
    assert run.code == 0


def write_member(repository, recorded):
    """Make m1 a member whose record of the settings beside the playbook has these names."""
    repository.inventory = "[managers]\nm1"
    results = {"record arguments": ["swarm_host_plan"], "swarm_host_info": {"playbook_settings": recorded}}
    write_members(repository.folder, [build_node("m1", "manager")], swarm_installed_info=INSTALLED, **results)


@LONG
@pytest.mark.parametrize(
    "words",
    ["site", "site --tags=workloads", "upgrade", "readdress", "scale"],
)
def test_run_from_another_directory_resets_nothing(repository, words):
    write_member(repository, ["swarm_agent_log_level"])
    repository.define("shop/group_vars/all.yml", {"swarm_agent_log_level": "debug"})
    playbook, *options = words.split()
    run = repository.run(*options, playbook=f"swarm.cluster.{playbook}", line="")
    assert "an earlier run took swarm_agent_log_level from" in run.output
    reads = {"swarm_host_info", "swarm_host_plan", "swarm_info"}
    assert (run.code, {what for _host, what in run.list_calls()} - reads) == (2, set())


@LONG
@pytest.mark.parametrize(
    ("place", "variables", "record"),
    [
        ("shop/group_vars/all.yml", {"swarm_agent_timing": "wan", "ansible_port": 2}, ["swarm_agent_timing"]),
        ("shop/group_vars/all.yml", {"unrelated": 1}, []),
        ("extra", {"swarm_keep_settings": False}, []),
        ("group_vars/all.yml", {"swarm_keep_settings": True}, ["swarm_agent_log_level"]),
    ],
)
def test_hosts_record_the_settings_beside_the_playbook(repository, place, variables, record):
    write_member(repository, ["swarm_agent_log_level"])
    repository.define(place, variables)
    run = repository.run()
    (files,) = (sent["files"] for _host, what, sent in run.calls if what == "swarm_host_plan")
    (file,) = (one for one in files if one["path"].endswith("playbook-settings"))
    assert (run.code, file["content"].split(), file["state"]) == (0, record, "file" if record else "absent")


@LONG
def test_own_variable_beside_the_playbook_does_not_prevent_a_new_swarm(repository):
    repository.inventory = "[managers]\nblank swarm_agent_probe_ports=false"
    repository.define("shop/group_vars/all.yml", {"swarm_domain": "example.org"})
    assert ("blank", "swarm_member") in repository.run("--tags=membership", line="").list_calls()
