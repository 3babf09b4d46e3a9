"""Checks that each hand-written page stays within its budget of words in ``word_budgets.toml``."""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

if not __package__:  # started by its path
    sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from devtools.source_files import list_files

ROOT = Path(__file__).resolve().parents[1]
BUDGETS = "devtools/word_budgets.toml"
_GENERATED = "\nThis page is generated from the code"


def count_words(root: Path) -> dict[str, int]:
    """Return the size of each hand-written page. As for ``wc -w``, white space separates words."""
    names = [name for name in list_files(root, "*.md") if not (root / name).is_symlink()]
    texts = {name: (root / name).read_text() for name in names}
    return {name: len(text.split()) for name, text in texts.items() if _GENERATED not in text}


def list_problems(sizes: Mapping[str, int], budgets: Mapping[str, int]) -> Iterator[str]:
    for name, words in sorted(sizes.items()):
        if name not in budgets:
            yield f"{name} has {words} words and no budget. Add it to {BUDGETS}"
        elif words > budgets[name]:
            yield (
                f"{name} has {words} words, {words - budgets[name]} more than its budget. Rewrite a section "
                f"to make room, or raise the budget in {BUDGETS} and give the reason in the commit"
            )
    for name in sorted(budgets.keys() - sizes.keys()):
        yield f"{name} has a budget but is not a hand-written page. Remove it from {BUDGETS}"


def main() -> int:
    problems = list(list_problems(count_words(ROOT), tomllib.loads((ROOT / BUDGETS).read_text())))
    sys.stdout.writelines(f"{problem}\n" for problem in problems)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
