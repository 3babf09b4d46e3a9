"""The real parsers accept every ``swarmctl`` command and every playbook that a message names."""

import contextlib
import io
import re

import pytest
from ansible_collections.swarm.cluster.plugins.action import swarm_inventory

from swarm_agent.cli import arguments_parser
from swarm_agent.core.objects.causes.manual_sections import SECTIONS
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


def find_error(words):
    with contextlib.redirect_stderr(io.StringIO()) as errors, contextlib.redirect_stdout(io.StringIO()):
        try:
            PARSER.parse_args(words)
        except SystemExit as end:
            return errors.getvalue().partition("error: ")[2].partition("\n")[0] if end.code else ""
    return ""


def check_command(text, *, is_complete):
    """Return the parser's error. Only a command after "run" must have all its arguments."""
    words = text.split()
    if words[0] == "help" and words[1:] and "_" in words[1]:
        return "" if words[1] in SECTIONS else f"there is no finding {words[1]}"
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
        ("add a host, and run site.yml", "swarm.cluster.site"),
        ("run the playbook swarm.cluster.repair", "repair"),
        ("run the playbook swarm.cluster.drain with -e cluster_force=true", "cluster_force"),
    ],
)
def test_wrong_advice_is_rejected(text, cause):
    (problem,) = list_problems(text)
    assert cause in problem
