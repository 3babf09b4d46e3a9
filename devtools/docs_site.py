"""``./run docs``: builds a searchable site in ``dist/site`` from the repository's Markdown.

The site has the README, ``docs``, and every file that their links lead to. All keep their paths, so the same
links work in the repository and on the site. The README's tables of pages become the navigation.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt

from devtools.links import list_links
from devtools.source_files import is_checkout, list_files

ROOT = Path(__file__).resolve().parents[1]
WORK = ROOT / ".cache" / "site"
OUTPUT = ROOT / "dist" / "site"
ASSETS = Path(__file__).with_name("site_assets")
# The sidebar's sections are collapsed, so these pages stand above them.
PINNED = {
    "Overview": "README.md",
    "Quick start": "docs/quick-start.md",
    "Troubleshooting": "docs/troubleshooting.md",
}
NOT_SEARCHED = ("docs/changelog.md", "CONTRIBUTING.md", "docs/design/*", "tests/*.md")
FOR_CONTRIBUTORS = {
    "Contributing": "CONTRIBUTING.md",
    "Architecture": "docs/design/architecture.md",
    "Test hosts": "tests/hosts.md",
    "Tested flags": "tests/flags.md",
}
SETTINGS = {
    "site_name": "swarm-agent",
    "docs_dir": "pages",
    "site_dir": "html",
    "use_directory_urls": False,  # so that relative links to other files stay valid
    "theme": {
        "font": False,  # readers' browsers then load nothing from other hosts
        "features": ["content.code.copy", "navigation.footer", "search.highlight"],
        "palette": [
            {"media": "(prefers-color-scheme: light)", "scheme": "default"},
            {"media": "(prefers-color-scheme: dark)", "scheme": "slate"},
        ],
    },
    "extra_css": ["assets/manual.css"],
    "extra_javascript": ["assets/manual.js"],
    "markdown_extensions": [
        {"pymdownx.quotes": {"callouts": True}},
        "tables",
        "pymdownx.highlight",
        "pymdownx.superfences",
        {"toc": {"permalink": True}},
    ],
}


def list_tracked(root: Path) -> set[Path]:
    """Return the files that git knows, so that an operator's own files are never published.

    A source archive does not show which files were added, so hidden ones such as ``.env`` are left out.
    """
    files = {Path(name) for name in list_files(root, untracked=False) if (root / name).is_file()}
    return files if is_checkout(root) else {path for path in files if not path.name.startswith(".")}


def render_directory(root: Path, directory: Path, tracked: set[Path]) -> str:
    """Return a page with the files of a linked directory, which a static site cannot list."""
    files = sorted(path for path in tracked if path.is_relative_to(directory))
    sections = [f"## `{f.relative_to(directory)}`\n\n````\n{(root / f).read_text()}````\n" for f in files]
    return "\n".join([f"# {directory}\n", *sections])


def link_to_pages(root: Path, page: Path, text: str) -> str:
    """Point each link to a directory at that directory's README."""

    def replace(link: re.Match[str]) -> str:
        return f"]({link[1].rstrip('/')}/README.md)" if (root / page.parent / link[1]).is_dir() else link[0]

    return re.sub(r"\]\(([\w./-]+)\)", replace, text)


def indent_nested_lists(text: str) -> str:
    """Indent nested lists by two more spaces, because the generator's Markdown needs four."""
    lines = text.split("\n")
    for token in MarkdownIt().parse(text):
        if token.type.endswith("_list_open") and token.level and token.map:
            start, end = token.map
            lines[start:end] = [f"  {line}" if line else line for line in lines[start:end]]
    return "\n".join(lines)


def render_page(page: Path, text: str) -> str:
    """Translate a page into the generator's Markdown, with its callouts and its setting for the search."""
    text = re.sub(r"(?m)^( *)> \*\*(Warning|Note):\*\* ", r"\1> [!\2]\n\1> ", indent_nested_lists(text))
    return f"---\nsearch: {{exclude: true}}\n---\n{text}" if any(map(page.match, NOT_SEARCHED)) else text


def collect_files(root: Path, tracked: set[Path]) -> Iterator[tuple[Path, bytes]]:
    """Yield the site's files. Raises FileNotFoundError for a link to anything that git does not track."""
    waiting = [(path, path) for path in tracked if path == Path("README.md") or path.parts[0] == "docs"]
    seen = {path for path, _ in waiting}
    directories = {parent for path in tracked for parent in path.parents}
    for path, referrer in waiting:
        if path not in tracked:
            if path.name != "README.md" or path.parent not in directories:
                raise FileNotFoundError(f"{referrer} links to {path}, which git does not track")
            yield path, render_directory(root, path.parent, tracked).encode()
        elif path.suffix != ".md":
            yield path, (root / path).read_bytes()
        else:
            text = link_to_pages(root, path, (root / path).read_text())
            yield path, render_page(path, text).encode()
            urls = [url for url in map(urlsplit, list_links(text)) if url.path and not url.scheme]
            targets = {Path(os.path.normpath(path.parent / unquote(url.path))) for url in urls} - seen
            seen |= targets
            waiting += [(target, path) for target in targets]


def build_navigation(readme: str, tracked: set[Path]) -> list[Any]:
    notes = sorted(str(path) for path in tracked if path.match("docs/design/*.md"))
    elsewhere = {*PINNED.values(), *FOR_CONTRIBUTORS.values(), *notes}
    entries: list[Any] = [{title: page} for title, page in FOR_CONTRIBUTORS.items()]
    entries.append({"Design notes": [note for note in notes if note not in FOR_CONTRIBUTORS.values()]})
    sections: dict[str, list[dict[str, str]]] = {}
    for title, rows in re.findall(r"(?m)^\| (\w+) \| \|\n((?:\|.*\n)+)", readme):
        links = re.findall(r"\[([^]]+)\]\(([^)#]+\.md)\)", rows)
        sections[title] = [{name: path} for name, path in links if path not in elsewhere]
    return [
        *({title: page} for title, page in PINNED.items()),
        *({title: pages} for title, pages in sections.items()),
        {"For contributors": entries},
    ]


def main() -> int:
    tracked = list_tracked(ROOT)
    shutil.rmtree(WORK, ignore_errors=True)
    try:
        for path, content in collect_files(ROOT, tracked):
            (WORK / "pages" / path).parent.mkdir(parents=True, exist_ok=True)
            (WORK / "pages" / path).write_bytes(content)
    except FileNotFoundError as error:
        sys.exit(str(error))
    shutil.copytree(ASSETS, WORK / "pages" / "assets")
    published = {path for path in tracked if (WORK / "pages" / path).exists()}
    navigation = build_navigation((ROOT / "README.md").read_text(), published)
    (WORK / "mkdocs.yml").write_text(json.dumps({**SETTINGS, "nav": navigation}))
    command = [sys.executable, "-m", "zensical", "build", "--strict"]
    if code := subprocess.run(command, cwd=WORK, timeout=600, check=False).returncode:
        return code
    shutil.rmtree(OUTPUT, ignore_errors=True)
    shutil.copytree(WORK / "html", OUTPUT)
    print(f"To read it: python3 -m http.server --bind 127.0.0.1 --directory {OUTPUT.relative_to(ROOT)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
