"""Finds the variables that a project may use, because a surprise in an unused one is no warning. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

_COMMENT = re.compile(rb"(?m)^[ \t]*+#.*+")
_REFERENCE = re.compile(rb"\$\{?(\w++)")
# A name without a value, as in `environment` or `args`, passes the variable on.
_BARE_NAME = re.compile(rb"(?m)(?<![\w.-])([\w.-]++)['\"]?(?:: *+(?:null|~)?)?[ \t\r]*+(?:$|[,\]}#])")
_SUBJECT = re.compile(r"([\w.-]+): ", re.ASCII)


def list_used(files: Iterable[bytes]) -> set[str]:
    """Return every word of the files that may refer to a variable."""
    found: set[bytes] = set()
    for text in (_COMMENT.sub(b"", one) for one in files):
        found.update(_REFERENCE.findall(text), _BARE_NAME.findall(text))
    return {name.decode() for name in found}


def is_about_unused(warning: str, used: Collection[str]) -> bool:
    """``warning``: one of ``parse_env_file``, which begins with its variable if that is certain."""
    subject = _SUBJECT.match(warning)
    return subject is not None and subject[1] not in used and not subject[1].startswith("COMPOSE_")
