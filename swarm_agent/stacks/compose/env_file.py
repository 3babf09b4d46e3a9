"""Files with lines like ``NAME=value``: ``env_file``, ``label_file`` and ``.env``.

The syntax is that of ``docker compose``, including its oddities, because a password must not change when a
project moves to a swarm.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import NamedTuple

from swarm_agent.stacks.compose.budget import ExpansionBudget
from swarm_agent.stacks.compose.interpolation import VariableScope, substitute
from swarm_agent.stacks.compose.nodes import ComposeError, Place

_BLANK = r"[ \t\v\f\r\x85\xa0]"
_GAP = re.compile(r"(?:\s++|#[^\n]*+)*+")
_NAME = re.compile(rf"(?:export{_BLANK}+)?([^\s=:#'\"]++)[^\S\n]*+(?:([=:]){_BLANK}*+|(?=\n)|\Z)")
_STRICT_NAME = re.compile(r"[\w.\[\]-]+")
# Unlike Python, Go does not count \x1c to \x1f as white space.
_SPACES = " \t\v\f\r\x85\xa0\u1680\u2028\u2029\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))
_REFERENCE = re.compile(r"\$\{?([_a-zA-Z][_a-zA-Z0-9]*)")
_ESCAPE = re.compile(r'\\([abfnrtv$"\\]|0[0-9]{0,3})')
_ESCAPES = {**dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)), "$": "$$"}
_QUOTED = {quote: re.compile(rf"{quote}((?:[^{quote}\\]++|\\.)*+){quote}", re.DOTALL) for quote in "'\""}
_VALUE_END = re.compile(r"[^\S\n]*+(?:#|$)", re.MULTILINE)
_ESCAPED_LAST_QUOTE = re.compile(rf"\\'{_VALUE_END.pattern}", re.MULTILINE)

_Selection = tuple[tuple[str, str], ...]


class SharedEnvFile:
    """A file that many services may use. It is parsed again only if a variable that it refers to differs."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.names = {match[1] for match in _REFERENCE.finditer(text)}
        self.was_parsed = False
        self.results: dict[tuple[_Selection, _Selection], dict[str, str]] = {}

    def select(self, variables: Mapping[str, str | None]) -> _Selection:
        """Return the variables that the file refers to."""
        return tuple((name, value) for name in self.names if (value := variables.get(name)) is not None)


class VariableUses:
    """Which variables the files of a project refer to, and where those are that have no value."""

    def __init__(self) -> None:
        self.unset: dict[str, set[Place]] = {}  # those that count as empty
        self.defaulted: dict[str, set[Place]] = {}  # those that have an alternative there
        self.unlike_empty: set[str] = set()  # of those, the ones for which an empty value does not select it
        self.quotable: set[str] = set()  # the other names may be parts of passwords
        self.given: dict[str, bool] = {}  # the set ones, and whether a value would be another without them

    def add_unset(self, place: Place, name: str, may_quote: bool) -> None:
        self.unset.setdefault(name, set()).add(place)
        self.quotable.update([name] if may_quote else [])

    def add_defaulted(self, place: Place, name: str, is_like_empty: bool = False) -> None:
        self.defaulted.setdefault(name, set()).add(place)
        self.unlike_empty.update([] if is_like_empty else [name])
        self.quotable.add(name)

    def add_given(self, name: str, has_effect: bool) -> None:
        self.given[name] = has_effect or self.given.get(name, False)


class _Entry(NamedTuple):
    place: Place
    name: str
    quote: str
    text: str | None  # as written, or None for a name alone
    follows_quote: bool  # on the same line
    may_be_comment: bool  # NAME= # text


def parse_env_file(
    text: str,
    file: str,
    variables: Mapping[str, str],
    warn: Callable[[Place, str], None],
    budget: ExpansionBudget,
    defaults: Mapping[str, str] | None = None,
    uses: VariableUses | None = None,
) -> dict[str, str | None]:
    """The values by name. A name alone takes its value from ``variables``, or else is None.

    Quotes are removed. Except in single quotes, variables are replaced by those of ``variables``, of earlier
    lines and of ``defaults``. ``warn``: called for a value that is probably not the intended one.
    ``uses`` receives the variables that the file refers to.

    Raises:
        ComposeError: with the line, and never with a part of a value.
    """
    budget.charge(Place(file, 1), text.count("\n"))
    found: dict[str, str | None] = {}
    earlier = dict(defaults or {})
    budget.charge_copy(Place(file, 1), len(variables) + len(earlier))
    known = ChainMap(dict(variables), earlier)
    uses = uses or VariableUses()
    for entry in list(_scan(text, file, budget)):
        place, name, quote, written, follows_quote, may_be_comment = entry
        if follows_quote:
            warn(place, "the text after the closing quote is not part of the value; escape quotes with \\")
        if written is None:
            found[name] = variables.get(name, found.get(name))
            budget.charge(place, 0, len(found[name] or ""))
            if found[name] is None:
                uses.add_unset(place, name, may_quote=False)
            else:
                uses.add_given(name, has_effect=bool(found[name]))
            continue
        unset: dict[str, bool] = {}
        scope = VariableScope(known, unset.__setitem__, budget, place)
        scope = scope._replace(absent=partial(uses.add_defaulted, place), given=uses.add_given)
        try:
            found[name] = earlier[name] = _expand(written, quote, scope)
        except ValueError as err:
            if not may_be_comment:
                raise ComposeError(place, f"{_describe(name, follows_quote=follows_quote)}{err}") from err
            found[name] = earlier[name] = ""
            continue
        for variable, may_quote in unset.items():
            uses.add_unset(place, variable, may_quote)
        if not follows_quote:
            for warning in _list_warnings(entry, unset):
                warn(place, f"{name}: {warning}")
    return found


def _list_warnings(entry: _Entry, unset: Mapping[str, bool]) -> Iterator[str]:
    """Describe the surprises in a value without quoting it, because it may be a password."""
    if unset:
        yield (
            "a variable in the value is not set and is replaced by an empty string; to keep the dollar "
            "sign, put the value in single quotes"
        )
    if entry.may_be_comment:
        yield (
            'the text after # is read as the value, as in docker compose; for an empty value, write "" '
            "before the #"
        )
    if entry.quote == '"' and any(match[1][0] in "abfv0" for match in _ESCAPE.finditer(entry.text or "")):
        yield (
            "a backslash in the value begins an escape sequence, as in docker compose; "
            "to keep the text as written, put the value in single quotes"
        )


def parse_raw_env_file(
    text: str, file: str, variables: Mapping[str, str], budget: ExpansionBudget
) -> dict[str, str | None]:
    """As ``docker run --env-file`` does: whatever follows the first equals sign is the value, quotes included."""
    budget.charge(Place(file, 1), text.count("\n"))
    found: dict[str, str | None] = {}
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        name, equals, value = line.lstrip().partition("=")
        if not name or re.search(r"\s", name):
            raise ComposeError(Place(file, number), "write NAME=value")
        found[name] = value if equals else variables.get(name, found.get(name))
        budget.charge(Place(file, number), 0, len(found[name] or ""))
    return found


def _end_of_line(text: str, at: int) -> int:
    end = text.find("\n", at)
    return len(text) if end < 0 else end


def _describe(name: str, *, follows_quote: bool) -> str:
    """Return the prefix of an error. A name that follows a quote may be the rest of a password."""
    return "" if follows_quote else f"{name}: "


def _scan(text: str, file: str, budget: ExpansionBudget) -> Iterator[_Entry]:
    at, start, line = 0, 0, 1
    quote = prefix = ""
    while (gap := _GAP.match(text, at)) and gap.end() < len(text):
        follows_quote = bool(quote) and "\n" not in gap[0]
        line += text.count("\n", start, gap.end())
        start, place = gap.end(), Place(file, line)
        name = _NAME.match(text, start)
        if follows_quote:
            budget.charge(place, 1)
            if name is None or not _STRICT_NAME.fullmatch(name[1]):
                raise ComposeError(place, f"{prefix}text follows the closing {quote}")
        if name is None:
            raise ComposeError(place, "write NAME=value")
        at, prefix = name.end(), _describe(name[1], follows_quote=follows_quote)
        quote = text[at] if text[at : at + 1] in _QUOTED else ""
        if quote == "'":
            _check_last_quote(text, at, place, prefix)
        if not quote:
            at = _end_of_line(text, at)
            written = text[name.end() : at] if name[2] else None
        elif quoted := _QUOTED[quote].match(text, at):
            written, at = quoted[1], quoted.end()
        else:
            raise ComposeError(place, f"{prefix}the closing {quote} is missing")
        yield _Entry(place, name[1], quote, written, follows_quote, text.startswith(" #", name.end() - 1))


def _check_last_quote(text: str, at: int, place: Place, prefix: str) -> None:
    r"""Refuse ``'C:\data\'``, unless a later quote properly ends the value.

    The backslash escapes the quote, so the value would include the lines up to any apostrophe.
    """
    quoted = _QUOTED["'"].match(text, at)
    is_closed = quoted and _VALUE_END.match(text, quoted.end())
    if not is_closed and _ESCAPED_LAST_QUOTE.search(quoted[1] if quoted else text[at:]):
        raise ComposeError(
            place,
            f"{prefix}a backslash escapes the closing '; put the value in double quotes, and double "
            "each backslash and dollar sign",
        )


def _expand(text: str, quote: str, scope: VariableScope) -> str:
    if quote == "'":
        return text.replace("\\'", "'")
    if not quote:  # only a space begins a comment
        return substitute(text.partition(" #")[0].rstrip(_SPACES), scope)
    scope.budget.charge(scope.place, text.count("\\"))
    return substitute(_ESCAPE.sub(_unescape, text), scope)


def _unescape(match: re.Match[str]) -> str:
    if match[1] in _ESCAPES:
        return _ESCAPES[match[1]]
    digits = match[1][1:]
    if digits == "000":
        return match[0]  # no variable can hold a NUL
    if digits == "044":
        return "$$"
    # Compose drops the zero even if no octal byte follows.
    return chr(int(digits, 8)) if re.fullmatch(r"[0-3][0-7]{2}", digits) else f"\\{digits}"
