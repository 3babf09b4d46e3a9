"""No variable of the reference is ignored silently, wherever Ansible reads it from."""

import json
import re
from pathlib import Path

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible_collections.swarm.cluster.plugins.modules import swarm_installed_info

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
LONG = pytest.mark.part("unit-long")


def keep_first_quick(places):
    return [places[0], *(pytest.param(place, marks=LONG) for place in places[1:])]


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


@pytest.mark.parametrize("place", keep_first_quick(PLACES))
def test_undefined_name_in_any_setting_stops_the_run_before_it_connects(repository, place):
    repository.define(place, refer_to_undefined(SETTINGS - SELECTORS))
    run = repository.run()
    assert list_refused(run.output) == SETTINGS - SELECTORS
    assert (run.code, run.calls) == (2, [])


@LONG
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("name", sorted(SELECTORS))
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


@pytest.mark.parametrize("place", keep_first_quick(BESIDE_PLAYBOOK))
def test_every_unused_variable_beside_the_playbook_is_named(repository, place):
    repository.define(place, dict.fromkeys(SETTINGS | ALL_OPTIONS, "hunter2"))
    run = repository.run("--tags=workloads", line="")
    named = re.search(r"so the values of (.*?) are not used", run.output)[1]
    assert set(named.split(", ")) == SETTINGS | OPTIONS["site"]
    assert LINE in run.output
    assert "hunter2" not in run.output


@LONG
def test_only_values_that_would_change_a_setting_are_named(repository):
    same = {"swarm_defaults": "recommended", "swarm_allowed_variables": ["swarm_mine"]}
    repository.define("group_vars/all.yml", {**same, "swarm_acme_email": "{{ email }}", "email": "a"})
    repository.define("host", {"swarm_subnet_size": 24})
    repository.define("import", {"swarm_keep_images": True, "swarm_kep_images": True, "swarm_services": None})
    others = {"swarm_subnet_size": 25, "swarm_keep_images": False, "swarm_mine": 1, "unrelated": 1}
    others |= {"swarm_domain": "a", "swarm_agent_log_level": "info", "swarm_prune_workloads": False}
    others |= {"cluster_backup": "file", "swarm_node_availability": "{{ 'active' }}"}
    repository.define("group_vars/managers.yml", {"swarm_node_availability": "active"})
    repository.define("shop/group_vars/all.yml", {**same, **others, "email": "b"})
    repository.define("shop/group_vars/production.yml", {"swarm_encrypt_networks": True})
    output = repository.run("--tags=workloads", line="").output
    assert "so the values of email are not used" in output
    assert "swarm_kep_images is not a setting" in output
    assert "swarm_services is null" in output


@LONG
def test_locked_vault_beside_the_playbook_only_causes_a_warning(repository):
    repository.inventory = "[managers]\nok-1"
    repository.write("shop/group_vars/all/vault", {"swarm_defaults": "recommended"}, b"other")
    run = repository.run("--tags=workloads", line="")
    assert "needs a Vault password" in run.output
    assert run.code == 0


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
@pytest.mark.parametrize("host", ["blank", "member"])
def test_unused_variables_stop_only_a_new_swarm(repository, host):
    repository.inventory = f"[managers]\n{host}"
    write_members(repository.folder, [build_node("member", "manager")], swarm_installed_info=INSTALLED)
    repository.define("shop/group_vars/all.yml", {"swarm_defaults": "recommended"})
    run = repository.run(line="")
    assert LINE in run.output
    assert (run.code, "no swarm was created" in run.output) == ((2, True) if host == "blank" else (0, False))
    assert all(module.endswith("_info") for _host, module in run.list_calls())


@LONG
@pytest.mark.parametrize(
    ("value", "code"), [("ansible_eth1.ipv4.address", 0), ("ansible_facts.eth2.ipv4.address", 2)]
)
def test_facts_are_gathered_for_a_setting_that_needs_them(repository, value, code):
    repository.inventory = "[managers]\nm1"
    write_members(repository.folder, [build_node("m1", "manager")], setup=FACTS)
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


@LONG
def test_unused_variables_stop_a_new_swarm_also_with_a_limit(repository):
    repository.inventory = "[managers]\nblank-[1:2]"
    repository.write("results.json", {"swarm_info": {"state": "absent"}, "swarm_installed_info": INSTALLED})
    repository.define("shop/group_vars/all.yml", {"swarm_encrypt_networks": True})
    repository.define("group_vars/all.yml", {"swarm_agent_probe_ports": False})
    run = repository.run("--limit=blank-1", "--tags=membership", line="")
    assert (run.code, "no swarm was created" in run.output) == (2, True)
    assert ("blank-1", "swarm_member") not in run.list_calls()


def run_without_variables(repository, *words, **unread):
    """Run on a member whose agent logs at the level debug, and return the run and each module's arguments."""
    installed = {"host": INSTALLED["host"] | {"config": 'log_level = "debug"\nedited = 1'}}
    recorded = {"record arguments": ["swarm_drift_info", "swarm_workloads", "swarm_identity"]}
    write_members(
        repository.folder, [build_node("m1", "manager")], swarm_installed_info=installed, **recorded
    )
    repository.inventory = "[managers]\nm1"
    repository.define("shop/group_vars/all.yml", unread)
    run = repository.run(*words, line="")
    assert run.code == 0
    return run, {what: arguments for _host, what, arguments in run.calls}


@pytest.mark.parametrize(
    ("stated", "level"), [({}, "debug"), pytest.param({"swarm_keep_settings": False}, "info", marks=LONG)]
)
def test_run_without_the_variables_keeps_the_settings_of_hosts(repository, stated, level):
    repository.define("group_vars/all.yml", stated)
    run, sent = run_without_variables(repository, swarm_agent_log_level="debug")
    (config,) = (one for one in sent["swarm_drift_info"]["files"] if one["path"].endswith("agent.toml"))
    assert f'log_level = "{level}"' in config["content"]
    assert "were not read: swarm_agent_log_level." in run.output
    assert ("kept the settings that the inventory does not define: m1." in run.output) == (not stated)


@pytest.mark.parametrize(
    ("unread", "prunes"),
    [
        ({"greeting": "hello"}, False),
        pytest.param({"swarm_networks": [{"name": "shop"}]}, False, marks=LONG),
        pytest.param({"swarm_agent_log_level": "debug", "unrelated": 1}, True, marks=LONG),
    ],
)
def test_nothing_is_pruned_if_a_variable_about_workloads_is_unread(repository, unread, prunes):
    repository.write("shop/page.j2", "{{ greeting | default('') }}")
    configs = [{"name": "page", "data": "{{ lookup('template', 'page.j2') }}"}]
    repository.define("group_vars/all.yml", {"swarm_configs": configs, "swarm_prune_workloads": True})
    run, sent = run_without_variables(repository, "--tags=workloads", **unread)
    assert (sent["swarm_workloads"]["prune"], "No workloads were pruned" in run.output) == (
        prunes,
        not prunes,
    )


@LONG
@pytest.mark.parametrize(
    ("unread", "owner"), [({"other": 1}, "shop"), ({"swarm_workloads_owner": "b"}, None)]
)
def test_identities_are_suspended_only_if_their_variables_are_read(repository, unread, owner):
    repository.define("group_vars/all.yml", {"swarm_identities": None, "swarm_workloads_owner": "shop"})
    sent = run_without_variables(repository, "--tags=membership", **unread)[1]["swarm_identity"]
    assert (sent["identities"], sent.get("owner")) == ({}, owner)


@LONG
def test_summary_names_new_hosts_that_got_defaults(repository):
    repository.inventory = "[managers]\nm1\n[workers]\nblank"
    write_members(repository.folder, [build_node("m1", "manager")], swarm_installed_info=INSTALLED)
    repository.define("shop/group_vars/all.yml", {"swarm_agent_log_level": "debug"})
    run = repository.run("--tags=smoke_test", line="")
    assert "These new hosts got the default settings instead: blank." in run.output


@LONG
def test_own_variable_beside_the_playbook_does_not_prevent_a_new_swarm(repository):
    repository.inventory = "[managers]\nblank swarm_agent_probe_ports=false"
    repository.define("shop/group_vars/all.yml", {"swarm_domain": "example.org"})
    assert ("blank", "swarm_member") in repository.run("--tags=membership", line="").list_calls()
