import pytest

from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack
from swarm_agent.stacks.compose.used_variables import is_about_unused, list_used


@pytest.mark.parametrize(
    "text",
    [
        "a: $A",
        "a: x${A:-1}",
        "B=$A-1",
        "- A",
        '- "A"\r\n',
        "[A, B]",
        "{A: , B: 1}",
        "A:\n",
        "A: null # b",
        "x: A",
    ],
)
def test_reference_or_bare_name_is_a_use(text):
    assert not is_about_unused("A: odd", list_used([text.encode()]))


@pytest.mark.parametrize("text", ["A= # none", "A: fixed", "- A=1", "a: $AB ${BA}", "  # a: $A", "- B.A"])
def test_other_mention_is_no_use(text):
    assert is_about_unused("A: odd", list_used([text.encode()]))


@pytest.mark.parametrize("warning", ["COMPOSE_PROFILES: odd", "the text after the quote is odd"])
def test_warning_stays_if_its_variable_is_implicit_or_unknown(warning):
    assert not is_about_unused(warning, set())


def test_agent_warns_only_of_used_variables():
    contents = {
        "/app/compose.yaml": b"services: {web: {image: web, environment: [USED]}}",
        "/app/.env": b"USED= # none\nUNUSED= # none\n",
    }
    project = read_stack(
        Sources(files=("/app/compose.yaml",), contents=contents, env_files=("/app/.env",)), "s"
    )
    assert [[one.line for one in remarks] for remarks in (project.warnings, project.notes)] == [[1], [2]]
