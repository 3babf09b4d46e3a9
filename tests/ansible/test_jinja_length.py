"""A role's values have little Jinja. Longer decisions belong in filters or modules, which have tests."""

import jinja2
import pytest
import yaml

from tests.ansible.test_playbooks import COLLECTION

LIMIT = 200
CONDITIONS = ("when", "changed_when", "failed_when", "until", "break_when", "that")
ROLES = COLLECTION / "roles"


def list_jinja(value, key=""):
    """Yield the Jinja of each value, with whitespace collapsed. Each entry of a list is a value."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from list_jinja(inner, name)
    elif isinstance(value, list):
        for inner in value:
            yield from list_jinja(inner, key)
    elif isinstance(value, str):
        text = " ".join(value.split())
        tokens = jinja2.Environment().lex(text)
        yield text if key in CONDITIONS else "".join(token for _line, kind, token in tokens if kind != "data")


@pytest.mark.parametrize(
    ("content", "found"),
    [
        ({"msg": "text {{ a  |\n b }} text {% if c %}"}, ["{{ a | b }}{% if c %}"]),
        ({"msg": "{{ {1: {2: 3}} | b }}"}, ["{{ {1: {2: 3}} | b }}"]),
        ([{"block": [{"when": ["a  or b", "c"], "name": "text"}]}], ["a or b", "c", ""]),
    ],
)
def test_jinja_is_found(content, found):
    assert list(list_jinja(content)) == found


def test_no_value_has_long_jinja():
    long = {
        str(path.relative_to(ROLES)): found
        for path in ROLES.rglob("*.yml")
        if (found := [text for text in list_jinja(yaml.safe_load(path.read_text())) if len(text) > LIMIT])
    }
    assert long == {}
