"""The name that Compose files declare."""

import pytest

from swarm_agent.cli.projects.stack_name import find_declared_name


@pytest.mark.parametrize(
    ("files", "name"),
    [
        (["services: {a: {name: b}}\nx: name\nname: shop\nvolumes: {v: {name: c}}"], "shop"),
        (["x: name\ny: [name, b]"], ""),
        (["x: {a: &n shop}\nname: *n"], "shop"),
        (["x: &n shop\ny: &n [a]\nname: *n"], ""),
        (["name: {a: b}"], ""),
        (["- name\n- shop\n- odd"], ""),
        (["name: a\n---\nname: b\n---\n", "services: {}"], "b"),
        ([b"name: a", b"\xef\xbb\xbfname: '007'"], "007"),
        (["name: a", "name: b\nservices: {"], "a"),
        (["name: a\n---\n{"], "a"),
        ([b"name: \xff"], ""),
        (["name: a\nx: " + "[" * 500_000], ""),
    ],
    ids=lambda value: str(value)[:30],
)
def test_last_top_level_name_of_a_valid_document_counts(files, name):
    assert find_declared_name(files) == name
