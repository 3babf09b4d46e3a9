"""No task that can change a host is skipped by mistake on a host without drift.

Each such task of the roles, unless ``site.yml`` also runs it on those hosts, must meet one of these rules:

1. Its data is a variable that swarm_agent's ``drift.yml`` gives to the comparison, and nothing else.
2. It runs only if a key of ``swarm_ROLE_due`` holds, all of which the comparison reports.
3. It runs only if an earlier task has made a change.
4. ``swarm_drift_info`` has code of its own for exactly this task.
"""

import re

import pytest
import yaml

from tests.ansible.test_playbooks import COLLECTION, tasks

ROLES = COLLECTION / "roles"
(COMPARISON,) = (
    task["swarm.cluster.swarm_drift_info"]
    for task in yaml.safe_load((ROLES / "swarm_agent/tasks/drift.yml").read_text())
)
SKIPPED = [*((role, "main") for role in ("engine", "agent", "manager", "worker")), ("agent", "proxy")]
# These files also run on hosts without drift. A host that is to lose its proxy has drift by its facts.
ALWAYS_RUN = {
    ("engine", "repository"),
    ("agent", "extras"),
    ("manager", "settings"),
    ("agent", "proxy_retire"),
}
READS = re.compile(r"\w+_info|debug|fail|assert|set_fact|add_host|meta|wait_for|swarm_inventory")
# The data of each module for rule 1, and the comparison's option that must read the same variable.
DATA = {
    "swarm_files": {"files": ("files", "proxy_files")},
    "swarm_unit": {"units": ("units",)},
    "swarm_engine_settings": {"settings": ("engine_settings",), "certificates": ("engine_certificates",)},
    "swarm_program": {
        "source": ("source",),
        "python": ("python",),
        "directory": ("directory",),
        "files": ("own_files",),
    },
    "lineinfile": {"line": ("environment_line",)},
}
GATE = re.compile(
    r"swarm_(engine|agent|agent_proxy)_due\.\w+|swarm_\w+ is changed"
    # The comparison checks the same processes, and the firewall's module compares its rules itself.
    r"|swarm_agent_stale \| length > 0|swarm_agent_open_ports \| bool"
)
# Rule 4. A change of these arguments needs a change of the module.
BUILT_IN = [
    ("swarm_departure", {"step": "cancel", "absent": ["{{ swarm_manager_node.node_id }}"]}),
    (
        "swarm_node",
        {
            "node": "{{ swarm_manager_node.node_id or ansible_facts.cluster_host.hostname }}",
            "role": "{{ swarm_manager_role }}",
            "labels_mode": "replace",
            **{key: COMPARISON["node"][key] for key in ("availability", "labels", "keep_labels")},
        },
    ),
    (
        "swarm_node",
        {"node": "{{ ansible_facts.cluster_host.swarm.node_id }}", "labels": {"swarm-agent.proxy": "true"}},
    ),
    ("swarm_unit", {"units": ["swarm-agent-proxy.service"], "state": "started"}),
]
CREATES = "{{ omit if swarm_agent_proxy_written is changed else '/run/swarm-agent-proxy/certificates' }}"


def load(role, name):
    return yaml.safe_load((ROLES / f"swarm_{role}/tasks/{name}.yml").read_text())


def is_gated(task):
    conditions = task.get("when", [])
    conditions = conditions if isinstance(conditions, list) else [conditions]
    return any(all(map(GATE.fullmatch, " ".join(one.split()).split(" or "))) for one in conditions)


def applies_declared_data(module, arguments):
    def is_compared(value, options):
        name = re.fullmatch(r"{{ (\w+) }}", str(value))
        return name and any(re.search(rf"\b{name[1]}\b", COMPARISON[option]) for option in options)

    if module == "swarm_unit" and arguments["state"] != "started":
        return False
    return module in DATA and all(
        is_compared(arguments.get(key), options) for key, options in DATA[module].items()
    )


def is_covered(task, module, arguments):
    return (
        READS.fullmatch(module)
        or applies_declared_data(module, arguments)
        or (module, arguments) in BUILT_IN
        or task.get("args") == {"creates": CREATES}
        or (module == "swarm_member" and "state" not in arguments)  # it leaves a member unchanged
    )


def list_uncovered(role, content):
    """Yield the names of the tasks that meet no rule, following blocks and includes."""
    for task in (task for task in content if not is_gated(task)):
        if "block" in task:
            yield from list_uncovered(
                role, [one for key in ("block", "rescue", "always") for one in task.get(key, ())]
            )
            continue
        (key,) = (key for key in task if "." in key)
        module, arguments = key.rpartition(".")[2], task[key]
        if module.endswith(("_tasks", "_role")):
            target = find_target(role, arguments)
            yield from () if target in ALWAYS_RUN else list_uncovered(target[0], load(*target))
        elif not is_covered(task, module, arguments):
            yield task["name"]


def find_target(role, arguments):
    arguments = arguments if isinstance(arguments, dict) else {"file": arguments}
    name = arguments.get("file") or arguments.get("tasks_from", "main")
    return arguments.get("name", role).rpartition("_")[2], name.removesuffix(".yml")


@pytest.mark.parametrize(("role", "name"), SKIPPED)
def test_each_task_that_hosts_without_drift_skip_is_compared(role, name):
    assert list(list_uncovered(role, load(role, name))) == []


@pytest.mark.parametrize(
    "task",
    [
        {"swarm.cluster.swarm_files": {"files": "{{ swarm_agent_files + [mine] }}"}},
        {"swarm.cluster.swarm_files": {"files": [{"path": "/etc/mine"}]}},
        {"swarm.cluster.swarm_files": {"files": "{{ swarm_agent_other_files }}"}},
        {"swarm.cluster.swarm_unit": {"units": "{{ swarm_agent_units }}", "state": "restarted"}},
        {"swarm.cluster.swarm_packages": {"commands": {"jq": ["jq"]}}},
        {"ansible.builtin.copy": {"dest": "/etc/mine"}, "when": "swarm_agent_due.socket_move or mine"},
        {"block": [{"name": "new", "ansible.builtin.command": "true"}]},
    ],
)
def test_task_with_other_input_is_found(task):
    assert list(list_uncovered("agent", [{"name": "new", **task}])) == ["new"]


def test_comparison_reads_every_due_key_and_site_runs_the_other_files():
    assert "swarm_engine_due | combine(swarm_agent_due)" in COMPARISON["known"]
    assert "swarm_agent_proxy_due.values() is not any" in COMPARISON["proxy_files"]
    extras = yaml.safe_load((COLLECTION / "playbooks/tasks/extras.yml").read_text())
    included = {find_target("", task["ansible.builtin.include_role"]) for task in tasks(extras)}
    assert included == {("engine", "repository"), ("agent", "extras")}


@pytest.mark.parametrize("role", ["engine", "agent"])
def test_reset_removes_each_declared_file(role):
    """Its list is separate, because it also has the files of earlier releases."""
    declared = yaml.safe_load((ROLES / f"swarm_{role}/vars/main.yml").read_text())[f"swarm_{role}_files"]
    removal = (COLLECTION / "playbooks/tasks/leave.yml").read_text()
    paths = [one["path"] for one in declared if one["path"].startswith("/")]
    assert [path for path in paths if path not in removal and not path.startswith("/etc/swarm-agent/")] == []
