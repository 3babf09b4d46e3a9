"""Finds the messages in the source of the agent and the collection, each with its file and line."""

import ast
import itertools
import re

import yaml

from tests.lib.manual import ROOT, Example

COLLECTION = ROOT / "collections/ansible_collections/swarm/cluster"
VALUE = "@@"  # stands for a value that is filled in
_FIELD = re.compile(r"\{\{.*?\}\}|\{[\w\[\]]*\}|%[sd]")
_MODULE_DOCS = ("DOCUMENTATION", "EXAMPLES", "RETURN")


def list_messages(wanted, mark=lambda _expression: VALUE):
    """Return the texts of several words that match a pattern. Only files that match it are parsed.

    ``mark`` gets the expression of each value that is filled in, and returns what stands for it.
    """
    folders = (ROOT / "swarm_agent", *(COLLECTION / name for name in ("plugins", "playbooks", "roles")))
    paths = (path for folder in folders for path in sorted(folder.rglob("*")) if not path.is_symlink())
    return [
        Example(f"{path.relative_to(ROOT)}:{line}", _FIELD.sub(lambda one: mark(one[0].strip("{} ")), text))
        for path in paths
        if path.suffix in _READERS and wanted.search(source := path.read_text())
        for line, text in _READERS[path.suffix](source)
        if " " in _FIELD.sub("", text) and wanted.search(text)
    ]


def _read_python(source):
    """Yield the strings and f-strings, without docstrings and the documentation of modules."""
    nodes = [ast.parse(source)]
    while nodes:
        match node := nodes.pop():
            case ast.Expr(value=ast.Constant()):
                pass
            case ast.Assign(targets=[ast.Name(id=name)]) if name in _MODULE_DOCS:
                pass
            case ast.Constant(value=str(text)):
                yield node.lineno, text
            case ast.JoinedStr(values=parts):
                yield node.lineno, "".join(map(_format_part, parts))
                nodes += (part for part in parts if not isinstance(part, ast.Constant))
            case _:
                nodes += ast.iter_child_nodes(node)


def _format_part(part):
    """Return an f-string's text as it is, and its expression in the form of Jinja."""
    if isinstance(part, ast.Constant):
        return part.value
    return "{{" + re.sub(r"[{}\n]", "", ast.unparse(part.value)) + "}}"


def _read_yaml(source):
    """Yield the values of the keys that Ansible prints."""
    tokens = [one for one in yaml.scan(source, yaml.CSafeLoader) if isinstance(one, yaml.ScalarToken)]
    for key, value in itertools.pairwise(tokens):
        if key.value in ("msg", "fail_msg"):
            yield value.start_mark.line + 1, value.value


def _read_html(source):
    """Yield the text between the tags."""
    for number, line in enumerate(source.splitlines(), 1):
        yield from ((number, text) for text in re.split(r"<.*?>|\{%.*?%\}", line))


_READERS = {".py": _read_python, ".yml": _read_yaml, ".html": _read_html}
