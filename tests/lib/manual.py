"""Finds the examples in the manual: YAML documents and shell commands, each with its page and line."""

import functools
import re
import shlex
import textwrap
from pathlib import Path
from typing import NamedTuple

from markdown_it import MarkdownIt

ROOT = Path(__file__).resolve().parents[2]
_REFERENCE = ("api", "modules")
_PAGES = (
    "README.md",
    "docs/*.md",
    *(f"docs/reference/{name}.md" for name in _REFERENCE),
    "examples/*/README.md",
)
_SHELLS = ("sh", "")
_HEREDOC = re.compile(r"(?ms)^([^\n]*)<<'?(\w+)'?\n(.*?)^\2$")
_OPERATORS = frozenset("();<>|&")


class Example(NamedTuple):
    place: str
    text: str


class Step(NamedTuple):
    heading: str
    language: str
    text: str


def list_steps(page):
    """Return the blocks that a reader of a page copies, in order. Blocks of output are left out."""
    return [
        Step(section.partition("\n")[0], language, text)
        for section in (ROOT / page).read_text().split("\n## ")
        for language, text in re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", section)
        if language != "text"
    ]


@functools.cache
def _list_tokens():
    pages = [page for pattern in _PAGES for page in sorted(ROOT.glob(pattern))]
    parser = MarkdownIt().enable("table")
    return [
        (f"{page.relative_to(ROOT)}:{token.map[0] + 1}", token)
        for page in pages
        for token in parser.parse(page.read_text())
        if token.type in ("fence", "inline")
    ]


def list_blocks(*languages):
    return [
        Example(place, textwrap.dedent(token.content))
        for place, token in _list_tokens()
        if token.type == "fence" and token.info in languages
    ]


def list_documents():
    """Return the YAML blocks, and the YAML files that shell blocks write."""
    return list_blocks("yaml") + [
        Example(block.place, body)
        for block in list_blocks(*_SHELLS)
        for command, _, body in _HEREDOC.findall(block.text)
        if re.search(r"\.ya?ml\b", command)
    ]


def list_commands(program):
    """Return the calls of a program in shell blocks, and after the prompts of console blocks."""
    typed = [
        Example(place, "\n".join(re.findall(r"(?m)^\$ (.*)", text))) for place, text in list_blocks("console")
    ]
    return [
        Example(block.place, shlex.join(words))
        for block in list_blocks(*_SHELLS) + typed
        for words in split_commands(block.text, program)
    ]


def list_mentions(program):
    """Return the calls of a program in running text, which may omit arguments."""
    return [
        Example(place, shlex.join(words))
        for place, token in _list_tokens()
        for child in token.children or ()
        if child.type == "code_inline"
        for words in split_commands(child.content, program)
    ]


def split_commands(script, program):
    """Yield the words of each call of a program, up to a pipe, a redirection or a comment."""
    for line in _HEREDOC.sub(r"\1", script).replace("\\\n", " ").splitlines():
        if program not in line:
            continue
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = []
        for word in [*lexer, ";"]:
            if word and set(word) <= _OPERATORS:
                if words:
                    yield words
                words = []
            elif words or word == program:
                words.append(word)
