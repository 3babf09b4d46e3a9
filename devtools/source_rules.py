"""Rules of this project's own for the product's source, which no linter knows. Prints each breach with what to do.

usage: source_rules.py     (lint.py runs it as "source rules")
"""

from __future__ import annotations

import ast
import functools
import gc
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
DECODER = "core/objects/causes/decoder.py"
TEXT_FIELDS = frozenset({"message", "err", "error", "refused", "text", "what", "failure"})
SENTENCE_WORDS = frozenset({"message", "failure", "warning", "err"})  # the last word of a name that holds one
# These read the errors of other programs. Everywhere else, an exception's text is ours.
ADAPTERS = (
    "data/backups/node",
    "data/backups/repository",
    "core/agent",
    "core/rpc",
    "data/node",
    "images/image_cleanup.py",
    "stacks/compose",
)
FOREIGN = frozenset({"unknown field"})  # the words of libraries, which any package may match
MATCHERS = frozenset(
    {"startswith", "endswith", "partition", "rpartition", "split", "removeprefix", "removesuffix", "find"}
)


@functools.cache
def _parse(source: str) -> ast.Module:
    return ast.parse(source)


def _list_sources(package: Path) -> list[Path]:
    return sorted({*package.rglob("*.py"), *(package / "shared").rglob("*.py")})  # which may be a link


def _list_classes(node: ast.AST) -> Iterator[ast.ClassDef]:
    """Like ``ast.walk``, but without the expressions, which are most nodes and define no class."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.ClassDef):
            yield child
        if not isinstance(child, ast.expr):
            yield from _list_classes(child)


def shared_names(package: Path) -> list[str]:
    """A class name means one thing: no two public classes of the package share one."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for path in _list_sources(package):
        for node in _list_classes(_parse(path.read_text())):
            if not node.name.startswith("_"):
                found[node.name].append(f"{path.relative_to(package.parent)}:{node.lineno}")
    return [
        f"{len(places)} classes are called {name}: {', '.join(places)}. Rename all but one, so that the name means one thing"
        for name, places in sorted(found.items())
        if len(places) > 1
    ]


def find_read_sentences(package: Path) -> list[str]:
    """Only the decoder compares or splits our own sentences, because a rewording must change no decision."""
    return [
        f"{path.relative_to(package.parent)}:{line} compares or splits a sentence. "
        f"Decide on a code of core/objects/causes/codes.py; only {DECODER} reads sentences"
        for path in _list_sources(package)
        if path not in (package / DECODER, package / "shared/api_errors.py")
        and not _is_migration(path.relative_to(package))
        for line in _list_reading_lines(_parse(path.read_text()), path.relative_to(package))
    ]


def _is_migration(path: Path) -> bool:
    """Whether a module converts old rows, which have only sentences."""
    return "migrations" in path.with_suffix("").parts[:2]


def _list_reading_lines(tree: ast.Module, path: Path) -> list[int]:
    is_deciding = not any(map(path.is_relative_to, ADAPTERS))
    shared = {
        alias.asname or alias.name
        for node in tree.body
        if isinstance(node, ast.ImportFrom) and node.module == "swarm_agent.core.objects.causes.sentences"
        for alias in node.names
    }
    if not shared and not is_deciding:
        return []
    local = {
        ast.unparse(node.targets[0])
        for node in tree.body
        if isinstance(node, ast.Assign) and _has_words(node.value, set())
    }
    lines = set()
    for node in ast.walk(tree):
        operands = _list_operands(node)
        names = {one.id for operand in operands for one in ast.walk(operand) if isinstance(one, ast.Name)}
        is_text = is_deciding and any(map(_is_text, operands))
        is_search = is_deciding and _searches_sentence(node)
        if names & shared or is_search or (is_text and any(_has_words(one, local) for one in operands)):
            lines.add(operands[0].lineno)
    return sorted(lines)


def _searches_sentence(node: ast.AST) -> bool:
    """Whether ``in`` looks into a sentence. What it looks for may be a label's name or a function's result."""
    if not isinstance(node, ast.Compare) or not isinstance(node.ops[0], ast.In | ast.NotIn):
        return False
    is_foreign = isinstance(node.left, ast.Constant) and node.left.value in FOREIGN
    is_users = (
        isinstance(node.left, ast.Name) and node.left.id == "name"
    )  # no rewording changes a user's name
    return not (is_foreign or is_users) and _is_sentence(node.comparators[0])


def _is_sentence(node: ast.expr) -> bool:
    """Judge by the name of a variable, field or function, such as ``failure`` or ``get_message``."""
    if isinstance(node, ast.BinOp):
        return _is_sentence(node.left) or _is_sentence(node.right)
    if isinstance(node, ast.Call):
        return _is_sentence(node.func)
    name = node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else ""
    return name.rpartition("_")[2] in SENTENCE_WORDS


def _list_operands(node: ast.AST) -> list[ast.expr]:
    if isinstance(node, ast.Compare):
        return [node.left, *node.comparators]
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in MATCHERS:
        return [node.func.value, *node.args]
    return []


def _is_text(node: ast.expr) -> bool:
    if isinstance(node, ast.Attribute):
        return node.attr in TEXT_FIELDS
    return ast.unparse(node) in ("str(err)", "str(error)")


def _has_words(node: ast.expr, constants: set[str]) -> bool:
    """Whether an expression has a string with a space, or names a constant that has one."""
    return any(
        (
            isinstance(one, ast.Constant)
            and isinstance(one.value, str)
            and " " in one.value
            and one.value not in FOREIGN
        )
        or (isinstance(one, ast.Name) and one.id in constants)
        for one in ast.walk(node)
    )


def main() -> int:
    gc.disable()  # it would scan the syntax trees again and again
    package = ROOT / "swarm_agent"
    breaches = shared_names(package) + find_read_sentences(package)
    for breach in breaches:
        print(breach)
    return 1 if breaches else 0


if __name__ == "__main__":
    sys.exit(main())
