"""Checks links between Markdown files, with their anchors, and the pages that other files name."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt

if not __package__:  # started by its path
    sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[1]
_MARKDOWN = MarkdownIt().enable("table")
_PAGE = re.compile(r"(?<![\w/.])docs/[\w/-]+\.md(?:#[\w-]+)?")


def list_anchors(page: Path) -> set[str]:
    """The anchors that GitHub gives a page's headings."""
    text = re.sub(r"(?ms)^```.*?^```", "", page.read_text())
    titles = re.findall(r"(?m)^#+ (.+)", text)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def list_links(markdown: str) -> list[str]:
    tokens = (child for token in _MARKDOWN.parse(markdown) for child in token.children or ())
    return [str(token.attrs[key]) for token in tokens for key in {"href", "src"} & {*token.attrs}]


def find_broken_links(file: Path) -> Iterator[str]:
    text = file.read_text()
    if file.suffix == ".md":
        base, links = file.parent, list_links(text)
    else:
        base, links = ROOT, _PAGE.findall(text)
    for link in links:
        url = urlsplit(link)
        if url.scheme:
            continue
        target = base / unquote(url.path) if url.path else file
        has_anchor = url.fragment and target.suffix == ".md"
        if not target.exists() or (has_anchor and unquote(url.fragment) not in list_anchors(target)):
            yield link


def main() -> int:
    names = list_files(ROOT, "*.md", "*.py", "*.yml", "*.j2", "*.toml")
    files = [name for name in names if (ROOT / name).is_file()]
    broken = [f"{name}: broken link {link}\n" for name in files for link in find_broken_links(ROOT / name)]
    sys.stdout.writelines(broken)
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
