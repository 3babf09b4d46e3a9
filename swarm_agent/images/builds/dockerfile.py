"""Finds the images that a Dockerfile starts from, and the paths that it reads. Pure.

The result of ``find_origin`` is only a hint, because every layer is verified by its digest. A Dockerfile that
it misreads costs an upload, and never changes an image. ``list_used_images`` gives up when in doubt.
"""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.images import parse_image

_ADD_A_LAYER = ("RUN", "COPY", "ADD", "WORKDIR")
_ESCAPE = re.compile(r"(?:#[^=\n]*=.*\n)*?#\s*escape\s*=\s*`", re.IGNORECASE)
_HEREDOC = re.compile(r"(?<!\S)\d*<<-?([\"']?)([A-Za-z_][\w.-]*)\1")
_VARIABLE = re.compile(r"\$(?:(\w+)|\{(\w+)(?:(:?)([-+?])([^{}]*))?\})")
_MAX_NESTING = 4
_FROM_LINE = re.compile(r"^[^\S\n]*FROM\s", re.IGNORECASE | re.MULTILINE)
_FROM_FLAG = re.compile(r"""(?:--|[=,"'])from=["']?([^\s,"']*)""", re.IGNORECASE)
_OTHER_SYNTAX = re.compile(r"(?im)^[^\S\n]*#\s*syntax\s*=(?!\s*(docker\.io/)?docker/dockerfile\b)")
_FLAGS = re.compile(r"(?:--\S+\s+)+")
_REMOTE = re.compile(r"://|@|\$")


class BuildOrigin(NamedTuple):
    """``image``: as ``FROM`` names it. ``added``: at most how many layers the Dockerfile adds to it."""

    image: str
    added: int


def find_origin(text: str, target: str, arguments: Mapping[str, str], platform: str) -> BuildOrigin | None:
    """Return the origin of the stage ``target``, or else of the last one; None if there is no such stage."""
    variables = _predefine(platform)
    stages: dict[str, BuildOrigin] = {}
    current = None
    for verb, rest in _list_instructions(text):
        if verb == "ARG" and current is None:  # FROM sees only those before the first stage
            _declare(rest, variables, arguments)
        elif verb == "FROM" and (words := [one for one in _split(rest) if not one.startswith("--")]):
            image = _expand(words[0], variables)
            current = words[2].lower() if len(words) > 2 else f"#{len(stages)}"
            stages[current] = stages.get(image.lower(), BuildOrigin(image, 0))
        elif verb in _ADD_A_LAYER and current is not None:
            stages[current] = stages[current]._replace(added=stages[current].added + 1)
    return stages.get(target.lower() or current or "")


def list_used_images(text: str, arguments: Mapping[str, str], platform: str) -> tuple[str, ...] | None:
    """Return the images that any stage starts from, copies from or mounts.

    Return None if one of them is unclear, or if the build may download something with ``ADD``.
    """
    variables, images = _predefine(platform), []
    stages, count = {"scratch"}, 0
    for verb, rest in _list_instructions(text):
        if verb == "ARG" and not count:
            _declare(rest, variables, arguments)
        elif verb == "FROM" and (words := [one for one in _split(rest) if not one.startswith("--")]):
            image = _expand(words[0], variables)
            images += [] if image.lower() in stages else [image]
            stages |= {str(count), *(one.lower() for one in words[2:])}
            count += 1
        elif verb == "ONBUILD" or (verb == "ADD" and _REMOTE.search(rest)):
            return None
        elif verb in ("COPY", "RUN"):
            images += (one for one in _FROM_FLAG.findall(rest) if one.lower() not in stages)
    is_understood = count == len(_FROM_LINE.findall(text)) and not _OTHER_SYNTAX.search(text)
    return tuple(sorted(set(images))) if is_understood and all(map(parse_image, images)) else None


def list_sources(text: str, context: str = "") -> Iterator[str]:
    """Yield the patterns that any stage copies or mounts from the main context, or from the named one."""
    for verb, rest in _list_instructions(text):
        flags = _FLAGS.match(rest)
        options, rest = (_split(flags[0]), rest[flags.end() :]) if flags else ([], rest)  # noqa: PLW2901
        if verb in ("COPY", "ADD"):
            origin = next((one[len("--from=") :] for one in options if one.startswith("--from=")), "")
            yield from _split_operands(rest)[:-1] if origin == context else ()
        elif verb == "FROM" and context and _split(rest)[:1] == [context]:
            yield "."
        elif verb == "RUN":
            for mount in (one[len("--mount=") :] for one in options if one.startswith("--mount=")):
                fields = dict(one.partition("=")[::2] for one in mount.split(","))
                if fields.get("type", "bind") == "bind" and fields.get("from", "") == context:
                    yield fields.get("source") or fields.get("src") or "."


def _split_operands(text: str) -> list[str]:
    with contextlib.suppress(ValueError, RecursionError):
        if isinstance(words := json.loads(text), list):
            return list(map(str, words))
    return _split(text)


def _predefine(platform: str) -> dict[str, str]:
    system, architecture, variant, *_ = (*platform.split("/"), "", "")
    return {
        "TARGETPLATFORM": platform,
        "TARGETOS": system,
        "TARGETARCH": architecture,
        "TARGETVARIANT": variant,
    }


def _list_instructions(text: str) -> Iterator[tuple[str, str]]:
    """Yield each instruction's verb and the rest, without comments and the content of here-documents."""
    escape = "`" if _ESCAPE.match(text) else "\\"
    lines, joined = iter(text.splitlines()), ""
    for line in lines:
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        joined += line.rstrip()
        if joined.endswith(escape):
            joined = joined[:-1]
            continue
        verb, rest, *_ = (*joined.split(None, 1), "", "")
        joined = ""
        for _quote, end in _HEREDOC.findall(rest) if verb.upper() in _ADD_A_LAYER else ():
            while next(lines, end).lstrip("\t") != end:
                pass
        yield verb.upper(), rest


def _declare(text: str, variables: dict[str, str], arguments: Mapping[str, str]) -> None:
    for word in _split(text):
        name, has_default, default = word.partition("=")
        if name in arguments:
            variables[name] = arguments[name]
        elif has_default:
            variables[name] = _expand(default, variables)


def _split(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()


def _expand(text: str, variables: Mapping[str, str]) -> str:
    def substitute(match: re.Match[str]) -> str:
        bare, braced, colon, operator, word = match.groups()
        value = variables.get(bare or braced)
        is_set = bool(value) if colon else value is not None
        if operator == "+":
            return word if is_set else ""
        return word if operator == "-" and not is_set else value or ""

    for _ in range(_MAX_NESTING):  # from the innermost braces outwards
        text = _VARIABLE.sub(substitute, text)
    return text
