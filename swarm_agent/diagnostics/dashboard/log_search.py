"""Matches log lines against a search text. Pure.

1. The text consists of words and "quoted phrases". All must occur in a line's message, in any case.
2. The whole name of the line's task or node counts as an occurrence too. Its time never does.
3. A word or phrase that begins with a minus must not occur.
4. Nothing else is special. A regular expression could block the manager for an unlimited time.
"""

from __future__ import annotations

import re
from typing import NamedTuple

MAX_QUERY_LENGTH = 200
_TERM = re.compile(r'(-?)(?:"([^"]+)"|(\S+))')


class LogSearch(NamedTuple):
    included: tuple[str, ...]
    excluded: tuple[str, ...]

    def matches(self, text: str, task: str = "", node: str = "") -> bool:
        text, names = text.lower(), (task.lower(), node.lower())

        def occurs(term: str) -> bool:
            return term in text or term in names

        return all(map(occurs, self.included)) and not any(map(occurs, self.excluded))

    def split(self, text: str) -> list[str]:
        """Cut a line into pieces of which every second one is a match, for highlighting."""
        if not self.included:
            return [text]
        terms = sorted(self.included, key=len, reverse=True)
        return re.split(f"({'|'.join(map(re.escape, terms))})", text, flags=re.IGNORECASE)


def parse_search(query: str) -> LogSearch:
    terms = [(bool(minus), phrase or word) for minus, phrase, word in _TERM.findall(query.lower())]
    return LogSearch(
        tuple(term for excluded, term in terms if not excluded),
        tuple(term for excluded, term in terms if excluded),
    )
