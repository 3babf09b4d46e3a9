"""The real parsers accept the manual's Compose files, plays, variables and commands."""

import argparse
import importlib
import itertools
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from unittest import mock

import jinja2
import msgspec
import pytest
import yaml
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.module_utils.testing import patch_module_args
from ansible.parsing.splitter import parse_kv
from ansible_collections.swarm.cluster.plugins.action import swarm_inventory
from ansible_collections.swarm.cluster.plugins.module_utils import _workload_entries

from devtools import reference
from swarm_agent.access.policy import admission, settings
from swarm_agent.cli import arguments_parser
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import stack_checks, validate
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.records import Network
from swarm_agent.core.store import PendingView, Store
from swarm_agent.data.failover import stack_standbys
from swarm_agent.declarations.options import ServiceSettings
from swarm_agent.declarations.service_fields import build_spec, list_assignments, make_base
from swarm_agent.stacks.compose.sources import FilesNeeded, Sources
from swarm_agent.stacks.compose.stack import read_stack
from tests.lib import manual

PREFIX = "swarm.cluster."
PARSER = arguments_parser()
ROLE_OPTIONS = swarm_inventory.load_role_options()
PLAYBOOK_OPTIONS = swarm_inventory.load_playbook_options()
# The examples of modules come from their source, because the reference omits the internal modules.
DOCUMENTS = [
    *(one for one in manual.list_documents() if not one.place.startswith("docs/reference/modules.md:")),
    *(manual.Example(path.name, reference.read_examples(path)) for path in reference.list_modules()),
]
# Variables of Ansible, of Vault, and of roles for Docker that the collection reads.
FOREIGN_VARIABLES = ("ansible_", "vault_", "docker_")


class Accepted(BaseException):
    """Ends a module once it has validated its options."""


def parametrize(examples):
    assert examples
    return pytest.mark.parametrize("text", [pytest.param(text, id=place) for place, text in examples])


def check_service(spec):
    validate.service(stack_checks.assign_ids(spec, lambda _kind, name: name))


def check_compose(text):
    """Read a Compose file. A service without an image is read as an override file."""
    services = yaml.safe_load(text)["services"]
    base = {name: {"image": "app"} for name, one in services.items() if not {"image", "build"} & one.keys()}
    contents = {"/base.yaml": yaml.safe_dump({"services": base}).encode(), "/compose.yaml": text.encode()}
    variables = dict.fromkeys(re.findall(r"(?<!\$)\$\{(\w+)(?:\}|:?\?)", text), "value")
    sources = Sources(files=tuple(contents), contents=contents, environment=variables, build="missing")
    try:
        project = read_stack(sources, "shop")
    except FilesNeeded as needed:
        contents |= dict.fromkeys(needed.paths, b"NAME=value\n")
        project = read_stack(sources, "shop")
    assert not project.warnings
    for spec in project.spec.services:
        check_service(spec)


def check_options(params):
    settings = msgspec.convert(
        {name: params.get(name) for name in ServiceSettings.__struct_fields__}, ServiceSettings
    )
    spec = build_spec(make_base(params["name"], settings.mode), list_assignments(settings))
    check_service(normalise(spec, ServiceSpec))


def check_lists(lists):
    entries, problems = _workload_entries.parse_lists(lists)
    assert not problems
    for entry in entries:
        if entry.kind == "service" and not entry.is_absent:
            check_options(entry.params)


def check_variables(variables):
    own = {name: value for name, value in variables.items() if not name.startswith(FOREIGN_VARIABLES)}
    check_lists({option: own.pop(f"swarm_{option}", None) for option in _workload_entries.LISTS})
    assert not ArgumentSpecValidator(ROLE_OPTIONS).validate(own).error_messages


def parse_options(name, options):
    """Return a module's parameters, without running it."""
    module = importlib.import_module(f"ansible_collections.swarm.cluster.plugins.modules.{name}")
    documented = reference.documentation(Path(module.__file__))["options"]
    mappings = {key for key, option in documented.items() if option.get("type") == "dict"}
    lists = {key for key, option in documented.items() if option.get("elements") == "dict"}
    # A template stands for a mapping, or a list of them, that is known only during a run.
    empty = {key: {} for key in mappings} | {key: [] for key in lists}
    options = {key: empty.get(key, v) if str(v).startswith("{{") else v for key, v in options.items()}
    if not hasattr(module, "main"):  # an action plugin does the work
        checked = ArgumentSpecValidator(documented).validate(options)
        assert not checked.error_messages
        return checked.validated_parameters
    validate_options = AnsibleModule.__init__

    def accept(self, *args, **kwargs):
        validate_options(self, *args, **{**kwargs, "no_log": True})
        raise Accepted(self.params)

    def reject(_self, msg, **_result):
        raise AssertionError(f"{name}: {msg}")

    with (
        patch_module_args(options),
        mock.patch.multiple(AnsibleModule, __init__=accept, fail_json=reject),
        pytest.raises(Accepted) as accepted,
    ):
        module.main()
    return accepted.value.args[0]


def check_task(name, options):
    params = parse_options(name, options)
    if name == "swarm_workloads":
        check_lists(options)
    elif name == "swarm_service" and params["image"]:
        check_options(params)
    elif name == "swarm_stack":
        for inline in (one for one in params["compose"] or () if isinstance(one, dict)):
            check_compose(yaml.safe_dump(inline))


def check_tasks(tasks):
    for task in tasks:
        for key, value in task.items():
            if key.startswith(PREFIX):
                check_task(key.removeprefix(PREFIX), value or {})
            elif key in ("pre_tasks", "tasks", "post_tasks", "handlers", "block", "rescue", "always"):
                check_tasks(value)


def is_play_or_tasks(text):
    return bool(re.match(r"(?:#.*\n|---\n)*- ", text))


def check_document(text):
    if is_play_or_tasks(text):
        check_tasks(yaml.safe_load(re.sub(r"{{ app_\w+ }}", "1", text)))
    elif re.search(r"(?m)^services:", text):
        check_compose(jinja2.Template(text).render() if "{{ " in text else text)
    elif text.startswith("deploy:"):
        check_compose(yaml.safe_dump({"services": {"web": yaml.safe_load(text)}}))
    else:
        check_variables(yaml.safe_load(text))


def check_mention(text):
    """Check the names of the command and its options. Its arguments may be missing."""
    parser, words = PARSER, iter(shlex.split(text)[1:])
    for word in words:
        commands = [one for one in parser._actions if isinstance(one, argparse._SubParsersAction)]
        if word == "--":
            break
        if re.match(r"--?\w", word):
            option = word.partition("=")[0]
            assert option in parser._option_string_actions, f"{parser.prog} has no option {option}"
            if option == word and parser._option_string_actions[option].nargs != 0:
                next(words, None)
        elif commands and not word.isupper():  # capitals are placeholders
            assert word in commands[0].choices, f"{parser.prog} has no command {word}"
            parser = commands[0].choices[word]


def check_playbook_command(text):
    words = shlex.split(text)
    playbook = next(word for word in words if re.fullmatch(r"swarm\.cluster\.\w+|[\w/]+\.yml", word))
    name = playbook.removeprefix(PREFIX).removeprefix("playbooks/").removesuffix(".yml")
    if playbook == f"{name}.yml" and name not in PLAYBOOK_OPTIONS:  # the reader's own
        return
    assert name in PLAYBOOK_OPTIONS
    given = {}
    for option, value in itertools.pairwise(words):
        given |= parse_kv(value) if option in ("-e", "--extra-vars") else {}
    assert not swarm_inventory.option_problems(name, given, PLAYBOOK_OPTIONS)
    check_variables({key: value for key, value in given.items() if not key.startswith("cluster_")})


@parametrize(DOCUMENTS)
def test_yaml_is_accepted(text):
    check_document(text)


@pytest.mark.slow
def test_ansible_accepts_all_plays_tasks_and_inventories(tmp_path):
    """All examples share one run, because Ansible starts slowly. A file is named after its place."""

    def write_file(name, text):
        path = tmp_path / re.sub("[/:]", "-", name)
        path.write_text(text)
        return path.name

    imports = []
    for place, text in (one for one in DOCUMENTS if is_play_or_tasks(one.text)):
        plays = yaml.safe_load(text)
        if not {"hosts", "ansible.builtin.import_playbook"} & plays[0].keys():
            plays = [{"hosts": "all", "tasks": [{"block": [task]} for task in plays if "listen" not in task]}]
            plays[0]["handlers"] = [task for task in yaml.safe_load(text) if "listen" in task]
        for role in (role for play in plays for role in play.get("roles", ()) if str(role).isalpha()):
            (tmp_path / "roles" / role).mkdir(parents=True, exist_ok=True)  # the reader's own
        imports.append({"import_playbook": write_file(f"{place}.yml", yaml.safe_dump(plays))})
    command = [Path(sys.executable).with_name("ansible-playbook"), "--syntax-check"]
    command += [
        f"--inventory={write_file(f'{place}.ini', text)}" for place, text in manual.list_blocks("ini")
    ]
    environment = {
        "ANSIBLE_CONFIG": str(manual.ROOT / "ansible.cfg"),
        "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED": "true",
    }
    done = subprocess.run(
        [*command, write_file("all.yml", yaml.safe_dump(imports))],
        cwd=tmp_path,
        env=os.environ | environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def find_document(page, word):
    return next(text for place, text in DOCUMENTS if place.startswith(f"docs/{page}:") and word in text)


def test_policy_of_the_ci_recipe_admits_the_tutorials_project_with_a_standby():
    project = yaml.safe_load((manual.ROOT / "examples/notes/compose.yaml").read_text())
    for name, service in project["services"].items():
        if service.pop("build", None):
            service["image"] = f"swarm.internal/notes/{name}"
    labels = {"swarm-agent.volume.backup.target": "offsite"}
    standby = {"x-swarm-standbys": 1, "services": {"db": {"deploy": {"labels": labels}}}}
    contents = {
        f"/{index}.yaml": yaml.safe_dump(one).encode() for index, one in enumerate((project, standby))
    }
    variables = {"DOMAIN": "notes.example.com", "DB_PASSWORD": "password"}
    stack = read_stack(Sources(files=tuple(contents), contents=contents, environment=variables), "notes").spec
    declared = yaml.safe_load(find_document("recipes.md", "swarm_stack_policies"))["swarm_stack_policies"]
    policy = StackPolicy(id="notes", spec=settings.normalise(PolicySpec(**declared["notes"])))
    view = PendingView(Store())
    view.group("networks")
    for network in stack.networks:
        view.put(Network(id=network.name, spec=network))
    assert len(stack.services) == len(project["services"])
    for spec in stack_standbys.fill_labels("notes", stack).services:
        check_service(spec)
        assert not admission.list_spec_violations(view, policy, spec)


@parametrize(manual.list_commands("swarmctl"))
def test_swarmctl_command_is_accepted(text):
    assert PARSER.parse_args(shlex.split(text)[1:]).run


def test_swarmctl_has_the_commands_and_options_that_the_text_names():
    mentions, problems = manual.list_mentions("swarmctl"), []
    for place, text in mentions:
        try:
            check_mention(text)
        except AssertionError as error:
            problems.append(f"{place}: {error}")
    assert mentions
    assert not problems


@parametrize(manual.list_commands("ansible-playbook") + manual.list_mentions("ansible-playbook"))
def test_playbook_has_the_options_of_its_command(text):
    check_playbook_command(text)


@pytest.mark.parametrize(
    ("check", "text", "cause"),
    [
        (check_document, "services: {web: {image: a, port: 80}}", "port"),
        (check_document, "deploy: {labels: {swarm-agent.volume.failover: auto}}", "standbys"),
        (check_document, "swarm_services: [{name: web, image: a, replica: 2}]", "replica"),
        (check_document, "swarm_agent_volume: true", "swarm_agent_volume"),
        (check_document, "- swarm.cluster.swarm_stack: {name: a, compose: [a], prun: true}", "prun"),
        (check_document, "- tasks: [swarm.cluster.swarm_secret: {data: hush}]", "name"),
        (check_mention, "swarmctl volume restore --from", "--from"),
        (check_mention, "swarmctl volume undo", "undo"),
        (
            check_playbook_command,
            "ansible-playbook swarm.cluster.drain -e cluster_force=true",
            "cluster_force",
        ),
    ],
)
def test_wrong_example_is_rejected(check, text, cause):
    with pytest.raises((AssertionError, InvalidSpec), match=cause):
        check(text)


def test_commands_are_found_in_pipes_and_continued_lines():
    script = "echo a | swarmctl secret set b >log # c\nswarmctl why \\\n  web && swarmctl doctor\n"
    assert [" ".join(words[1:]) for words in manual.split_commands(script, "swarmctl")] == [
        "secret set b",
        "why web",
        "doctor",
    ]
