"""The real parsers accept every ``swarmctl`` command and every playbook that a message names.

Each value in a printed command is also one word for the shell.
"""

import contextlib
import io
import re
import shlex

import pytest
from ansible_collections.swarm.cluster.plugins.action import swarm_inventory

from swarm_agent.cli import arguments_parser
from swarm_agent.core.objects.causes.manual_sections import SECTIONS
from swarm_agent.diagnostics.manual import UnknownTopic, read_topic
from swarm_agent.status.findings import CODES, finding
from tests.lib import messages

PARSER = arguments_parser()
PLAYBOOKS = swarm_inventory.load_playbook_options()
# Messages do not quote commands, so a command ends at punctuation, or at one of these words.
PROSE = """
    and or to for on in if with which that shows lists names prints restores removes deletes makes ends first
    again afterwards instead then describes succeeds as until is was has needs can cannot does uses there here
    when asked reads
"""
COMMAND = re.compile(
    rf"(?P<run>\b[Rr]un:? )?(?<![\w./-])swarmctl(?! \d)"
    rf"(?P<words>(?: (?!(?:{'|'.join(PROSE.split())})(?![\w-]))"
    r"[\w/=*@-]+(?:[.:,][\w/=*@-]+)*)+)"
)

UNQUOTED = "@?"
PROGRAMS = "swarmctl|docker|ansible-playbook|ssh|sudo|restic -r|btrfs subvolume|journalctl|du|git|cp|chown"
SHELL_COMMAND = re.compile(
    rf"(?<![\w./-])(?:{PROGRAMS}|--[a-z-]+|-c)"
    rf"(?:(?<![,;:.)]) (?!(?:{'|'.join(PROSE.split())}|did|failed)(?![\w-])|\()\S+)+"
)
# Expressions that are quoted, or whose values never need it.
ONE_WORD = re.compile(
    r"""
    (shlex\.)?(quote|join)\(.* | .*\|\ quote | quoted\w* | reference | (advice\.)?name_node\(.*
    # the leader makes or validates these names
    | (.*[._])?(id|id_|slot|service|service_name|spec\.name|stack|identity|fingerprint|code|number|replicas)
    | .*\['(ID|TaskID|Service|Slot|Fingerprint|Code)'\]
    # our own constants, verbs and options
    | (\w+\.)?[A-Z_]+ | (.*\.)?(verb|action) | force | scope | options | .*format_scope\(.*
    | '\ --[a-z-]+'\ \*\ .*
    """,
    re.VERBOSE,
)
# The first argument of these commands is a validated name, such as that of a service or a managed volume.
NAMED = re.compile(
    r"(swarmctl (why|logs|run|start|stop|restart|retry|pause|scale|revisions|rollback|deploy|help"
    r"|volume (backups?|restore|verify|rekey|files|cancel|failover|prune)|(stack|identity|secret|notify) \S+)"
    rf"|docker service \w+|--backup(-of)?|--accept-loss)( --force)? ({re.escape(UNQUOTED)})+"
)
# Texts that only look like advice, and commands whose values are our own.
EXEMPT = {
    "access/api/listeners.py": "docker --host",
    "cli/__init__.py": "swarmctl",
    "cli/contexts.py": "--host",
    "cli/doctor.py": "swarmctl help CODE",
    "cli/identities/context_file.py": "--address",
    "cli/links/ssh.py": "ssh",
    "cli/migrate.py": "--from",
    "cli/projects/hints.py": ("swarmctl @?", "docker @?"),
    "images/builds/engine.py": "docker @?",
    "images/builds/project.py": "docker save",
    "stacks/compose/names.py": "docker compose calls",
    "module_utils/_shared/firewall_rules.py": "--permanent",
    "module_utils/_former_nodes.py": "--extra-vars",
    "module_utils/_haproxy.py": "--cacheonly",
    "plugin_utils/migration_plan.py": ("git", "ansible-playbook"),
    "plugin_utils/port_verdict.py": ("--dports", "--permanent"),
}


def find_error(words):
    with contextlib.redirect_stderr(io.StringIO()) as errors, contextlib.redirect_stdout(io.StringIO()):
        try:
            PARSER.parse_args(words)
        except SystemExit as end:
            return errors.getvalue().partition("error: ")[2].partition("\n")[0] if end.code else ""
    return ""


def check_topic(words):
    """``swarmctl help`` takes a section of the manual, or a command."""
    if not words[0].endswith(".md"):
        return find_error([*words, "--help"])
    try:
        read_topic("#".join(words))
    except UnknownTopic as error:
        return str(error)
    return ""


def check_command(text, *, is_complete):
    """Return the parser's error. Only a command after "run" must have all its arguments."""
    words = text.split()
    if words[0] == "help" and words[1:] and "_" in words[1]:
        return "" if words[1] in {*CODES, *SECTIONS} else f"there is no finding {words[1]}"
    if words[0] == "help" and words[1:] and words[1].islower():
        return check_topic(words[1:])
    numbers = [re.sub(rf"^(?:{messages.VALUE})+$|^NUMBER$|^REVISION$|^SLOT$", "1", word) for word in words]
    error = find_error([word.removesuffix(messages.VALUE) for word in numbers])
    if re.match(r"unknown command '1'|.*invalid choice: '1'|unrecognized arguments: 1( 1)*$", error):
        return ""  # the value is a command or an option
    return "" if "arguments are required" in error and not is_complete else error


def list_problems(text):
    for found in COMMAND.finditer(text):
        if error := check_command(found["words"], is_complete=bool(found["run"])):
            yield f"swarmctl{found['words']}: {error}"
    for name in re.findall(rf"(?<![\w./-])(?:playbooks/)?({'|'.join(PLAYBOOKS)})\.yml", text):
        yield f"{name}.yml: users have only swarm.cluster.{name}"
    for name, rest in re.findall(r"(?:playbook|[Rr]un) swarm\.cluster\.(\w+)([^.;]*)", text):
        if name not in PLAYBOOKS:
            yield f"there is no playbook {name}"
        for option in re.findall(r"\b(cluster_\w+)=", rest):
            if option not in PLAYBOOKS.get(name, ()):
                yield f"the playbook {name} has no option {option}"


def test_commands_in_messages_are_accepted():
    texts = messages.list_messages(re.compile(r"swarmctl |swarm\.cluster\.|\.yml"))
    assert sum(len(COMMAND.findall(one.text)) for one in texts) > 300
    problems = [f"{place}: {problem}" for place, text in texts for problem in list_problems(text)]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("see swarmctl volume undo", "undo"),
        ("swarmctl volume ls --every shows it", "--every"),
        ("to go on, run swarmctl volume move data", "required"),
        ("as swarmctl help NODE_GONE describes", "NODE_GONE"),
        ("see swarmctl help volumes", "volumes"),
        ("see swarmctl help volumes.md caches", "caches"),
        ("add a host, and run site.yml", "swarm.cluster.site"),
        ("run the playbook swarm.cluster.repair", "repair"),
        ("run the playbook swarm.cluster.drain with -e cluster_force=true", "cluster_force"),
    ],
)
def test_wrong_advice_is_rejected(text, cause):
    (problem,) = list_problems(text)
    assert cause in problem


def mark_value(expression):
    return messages.VALUE if ONE_WORD.fullmatch(expression) else UNQUOTED


def list_unquoted(text):
    return [one for one in SHELL_COMMAND.findall(text) if UNQUOTED in NAMED.sub("", one)]


def test_values_in_commands_are_quoted():
    texts = messages.list_messages(re.compile(rf"(?:{PROGRAMS}|--[a-z-]+|-c) "), mark_value)
    assert sum(len(SHELL_COMMAND.findall(one.text)) for one in texts) > 300
    problems = [
        f"{place}: {command}"
        for place, text in texts
        for command in list_unquoted(text)
        if not any(f"/{file}:" in place and command.startswith(start) for file, start in EXEMPT.items())
    ]
    assert not problems, f"pass each {UNQUOTED} through shlex.quote:\n" + "\n".join(problems)


@pytest.mark.parametrize(
    ("text", "expression", "is_right"),
    [
        ("run swarmctl volume accept {}", "claim.volume", False),
        ("run swarmctl volume accept {}", "shlex.quote(claim.volume)", True),
        ("run swarmctl volume backup {}", "volume.id", True),
        ("run swarmctl why {}", "name", True),
        ("run docker service update --label-add key={} web", "name", False),
        (" --node {}", "host", False),
        ("run swarmctl doctor on {}", "host", True),
    ],
)
def test_unquoted_value_is_rejected(text, expression, is_right):
    assert (not list_unquoted(text.format(mark_value(expression)))) == is_right


def test_finding_keeps_a_path_in_one_word():
    path = "/srv/Ann's {data}; $HOME"
    advice = finding("VOLUME_MOVED", "w2", "", "", name=path, quoted_node="w1").do
    assert shlex.split(advice.rpartition("this copy: ")[2]) == ["swarmctl", "volume", "accept", path]
