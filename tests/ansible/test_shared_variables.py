"""Managers that disagree on a swarm-wide variable are refused before any host is contacted."""

import json
import re

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible_collections.swarm.cluster.plugins.action.swarm_inventory import load_role_options
from ansible_collections.swarm.cluster.plugins.plugin_utils import shared_variables

from devtools.hosts.swarm import play, tasks
from tests.ansible.test_playbooks import COLLECTION

pytestmark = pytest.mark.slow

OPTIONS = load_role_options()
HOSTS = "[managers]\nproduction\nstaging\n[workers]\nworker\n[all:vars]\nansible_ssh_executable=/bin/false\n"


def compare(**managers):
    return shared_variables.list_conflicts(managers, lambda host, name: managers[host][name], OPTIONS)


@pytest.fixture
def inventory(tmp_path):
    (tmp_path / "host_vars").mkdir()
    (tmp_path / "group_vars").mkdir()

    def encrypt(text):
        return {"__ansible_vault": VaultLib().encrypt(text, VaultSecret(b"not given")).decode()}

    for host in ("production", "staging"):
        variables = {
            "swarm_notification_urls": {"ops": f"json://hush@{host}.test"},
            "swarm_acme_eab_hmac_key": encrypt(host),
            "swarm_acme_eab_key_id": f"{{{{ ansible_facts.later_{host} }}}}",
            "swarm_acme_email": "{{ ansible_facts.later }}",
        }
        (tmp_path / f"host_vars/{host}.json").write_text(json.dumps(variables))
    shared = {
        "swarm_backup_targets": {"main": {"repository": "/hush/{{ inventory_hostname }}"}},
        "swarm_signing_ca_key": encrypt("key"),
    }
    (tmp_path / "group_vars/all.json").write_text(json.dumps(shared))
    (tmp_path / "hosts.ini").write_text(HOSTS)
    return tmp_path / "hosts.ini"


@pytest.mark.parametrize(("playbook", "limit"), [("site", "staging"), ("migrate", "all")])
def test_playbook_refuses_two_swarms_in_its_first_task(inventory, playbook, limit):
    done = play(inventory, f"--limit={limit}", "-vvv", playbook=f"playbooks/{playbook}.yml")
    assert (done.code, tasks(done.said)) == (2, ["Check the options"]), done.said
    pattern = r"(\w+) applies to the whole swarm, but has one value on production and another on staging"
    assert set(re.findall(pattern, " ".join(done.said.split()))) == {
        "swarm_acme_eab_hmac_key",
        "swarm_acme_eab_key_id",
        "swarm_backup_targets",
        "swarm_notification_urls",
    }
    assert "hush" not in done.said


def test_role_refuses_two_swarms(tmp_path):
    (tmp_path / "hosts.ini").write_text(HOSTS.replace("staging", "staging swarm_keep_images=no"))
    (tmp_path / "own.yml").write_text("- {hosts: staging, roles: [swarm.cluster.swarm_manager]}")
    done = play(tmp_path / "hosts.ini", playbook=str(tmp_path / "own.yml"))
    assert done.code == 2, done.said
    assert "has one value on staging and none on production" in " ".join(done.said.split())


@pytest.mark.parametrize(
    ("name", "one", "other"),
    [
        ("swarm_keep_images", "yes", True),
        ("swarm_subnet_size", "25", 25),
        ("swarm_trusted_fronts", "192.0.2.2, 192.0.2.1", ["192.0.2.1", "192.0.2.2"]),
        ("swarm_stack_policies", '{"a": {"max_tasks": "2"}, "b": {}}', {"b": {}, "a": {"max_tasks": 2}}),
        ("swarm_acme_ca_cert", "PEM\n", "PEM"),
    ],
)
def test_other_spelling_is_accepted(name, one, other):
    assert compare(a={name: one}, b={name: other}) == []


@pytest.mark.parametrize(
    ("one", "other", "accepted"),
    [
        ({"swarm_backup_targets": {}}, {}, False),
        ({"swarm_subnet_size": 25}, {}, True),
        ({"swarm_subnet_size": 25}, {"swarm_subnet_size": "large"}, False),
        ({"swarm_agent_rpc_port": "2378"}, {}, True),
        ({"swarm_agent_timing": "wan"}, {}, False),
        ({"swarm_agent_timing": "wan"}, {"swarm_keep_settings": True}, True),
        ({"swarm_agent_join_port": 2400}, {"swarm_agent_front_door_port": 2400}, True),
        ({"swarm_agent_log_level": "debug"}, {"swarm_agent_log_level": "info"}, True),
    ],
)
def test_difference_is_refused_only_where_it_matters(one, other, accepted):
    assert (compare(a=one, b=other) == []) == accepted


def test_every_swarm_wide_variable_is_compared():
    def find_options(text):
        return set(re.findall(r"swarm_\w+", text)) & OPTIONS.keys()

    folder = COLLECTION / "roles/swarm_manager/tasks"
    of_host = {"swarm_engine_packages_dir", "swarm_advertise_addr", "swarm_data_path_addr"}
    settings = (folder / "settings.yml").read_text() + (folder / "access.yml").read_text()
    renewable = {"swarm_signing_ca_cert"}  # it is compared with the variables of a new swarm
    assert find_options(settings) - of_host - renewable | {"swarm_remove_unlisted_after"} == set(
        shared_variables.OF_SWARM
    )
    creation = find_options((folder / "create.yml").read_text()) - set(shared_variables.OF_SWARM)
    of_run = {"swarm_force_init", "swarm_begin_without_all"}
    assert creation - of_host - of_run == set(shared_variables.OF_NEW_SWARM)
    matching = {name for name, option in OPTIONS.items() if "Must match" in option["description"]}
    assert matching == set(shared_variables.OF_AGENTS)


def test_every_playbook_that_runs_a_role_compares_the_managers():
    whole_role = r"swarm\.cluster\.swarm_(agent|manager)\n(?! +tasks_from)|import_playbook: [^i]*site\.yml"
    whole_role += r"|tasks_from: converge\.yml"
    paths = COLLECTION.glob("playbooks/*.yml")
    found = {
        "site" if path.stem.startswith("_") else path.stem
        for path in paths
        if re.search(whole_role, path.read_text())
    }
    assert found == set(shared_variables.PLAYBOOKS)
