"""What the roles and playbooks derive from variables and facts."""

import re

import pytest
import yaml
from ansible.template import trust_as_template

from tests.ansible.test_engine_storage import build_templar
from tests.ansible.test_playbooks import COLLECTION, FILES, tasks

POOLS = ["172.30.0.0/16"]


def list_booleans():
    groups = list(yaml.safe_load((COLLECTION / "meta/options.yml").read_text()).values())
    for path in COLLECTION.glob("roles/*/meta/argument_specs.yml"):
        groups += [entry["options"] for entry in yaml.safe_load(path.read_text())["argument_specs"].values()]
    return sorted({name for group in groups for name, spec in group.items() if spec["type"] == "bool"})


@pytest.fixture(scope="module")
def all_tasks():
    return [task for path in FILES for task in tasks(yaml.safe_load(path.read_text()))]


@pytest.mark.parametrize("name", list_booleans())
def test_boolean_is_converted_wherever_it_is_used(name, all_tasks):
    """INI inventories and --extra-vars give the string "false", which is true."""
    expressions = [str(task.get(key)) for task in all_tasks for key in ("when", "until", "failed_when")]
    for path in [*FILES, *COLLECTION.glob("roles/*/templates/*")]:
        expressions += re.findall(r"\{[{%].*?[%}]\}", path.read_text(), re.DOTALL)
    uses = [expression for expression in expressions if re.search(rf"\b{name}\b", expression)]
    assert uses
    # With default(omit) it is a module's argument, which the module converts. NAME=true is advice.
    converted = r"( \| default\([\w .]+\))? \| (bool|default\(omit\))| is defined|=true"
    converted += r"| \| default\(none\) is (not )?none"  # like "is defined", it ignores the value
    unconverted = rf"(?<!\.)\b{name}\b(?!{converted})"
    assert [use for use in uses if re.search(unconverted, use)] == []


def test_controller_tasks_override_the_become_variable(all_tasks):
    local = [task for task in all_tasks if task.get("delegate_to") == "localhost"]
    assert {task.get("vars", {}).get("ansible_become") for task in local} == {False}


def test_only_one_task_can_create_a_swarm(all_tasks):
    calls = [(task, task[key] or {}) for task in all_tasks for key in task if key.endswith(".swarm_member")]
    creating = [task["name"] for task, arguments in calls if not {"remote_addrs", "state"} & set(arguments)]
    assert creating == ["Create a swarm"]


@pytest.mark.parametrize(
    ("engine", "applied", "stated", "actions"),
    [
        ({}, {"live-restore": True}, {}, []),
        ({}, {}, {}, ["reload"]),
        ({}, {"live-restore": True}, '{"debug": true}', ["reload"]),
        ({}, {"live-restore": True}, {"features": {"cdi": True}}, ["reload", "restart"]),
        ({}, {"dns": ["192.0.2.53"]}, {}, ["reload", "restart"]),
        ({"pools": POOLS}, {}, {}, ["reload", "restart"]),
        ({"pools": POOLS}, {"live-restore": True}, {}, []),
        ({"pools": POOLS}, {}, {"live-restore": False}, ["reload"]),
        ({"pools": POOLS, "version": "26.1.5"}, {}, {}, ["reload"]),
        ({"pools_lost": True}, {"live-restore": True}, {}, ["restart"]),
    ],
)
def test_engine_is_restarted_where_a_reload_is_not_enough(engine, applied, stated, actions):
    templar = build_templar({"version": "28.5.2", "running": 0, **engine}, applied, stated)
    templar.available_variables["swarm_engine_guest"] = "false"
    evaluate = templar.evaluate_conditional
    due = [name for name in ("reload", "restart") if evaluate(trust_as_template(f"swarm_engine_due.{name}"))]
    assert due == actions
