"""Recognizes the database server that a container runs, and the directory with its data.

The command decides. Variables do not, because applications have the same ones as their databases.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from swarm_agent.core.objects.databases.catalogue import BY_IMAGE, BY_PROGRAM, PRODUCTS
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount

ImageConfig = Mapping[str, Any]
"""The ``Config`` of an image: ``Env``, ``Entrypoint``, ``Cmd``, ``WorkingDir`` and ``Volumes``."""

_WRAPPER = re.compile(r".*entrypoint.*|tini|dumb-init|exec|env|(ba|a|da)?sh|--|-g|\w+=.*")
_SHELL_FLAG = re.compile(r"-[a-z]*c")
_SUBSTITUTION = re.compile(r"\$\([^()]*\)")


class ContainerSettings(NamedTuple):
    """A service's settings, combined with those of its image as the engine does."""

    entrypoint: tuple[str, ...]
    arguments: tuple[str, ...]
    env: Mapping[str, str]
    workdir: str
    mounts: Mapping[PurePosixPath, Mount]  # by target, with the image's anonymous volumes


class DatabaseServer(NamedTuple):
    product: str  # a key of PRODUCTS
    arguments: tuple[str, ...] = ()
    is_standard: bool = True  # False: only the image's name is known, and its layout may be any
    directory: PurePosixPath | None = None  # its data directory, if the running server has reported one


def combine_settings(spec: ContainerSpec, image: ImageConfig) -> ContainerSettings:
    anonymous = [Mount(type="volume", target=path) for path in image.get("Volumes") or ()]
    return ContainerSettings(
        entrypoint=tuple(spec.command or image.get("Entrypoint") or ()),
        arguments=tuple(spec.args or (() if spec.command else image.get("Cmd") or ())),
        env=dict(line.partition("=")[::2] for line in (*(image.get("Env") or ()), *(spec.env or ()))),
        workdir=spec.dir or image.get("WorkingDir") or "",
        mounts={normalize(mount.target or ""): mount for mount in (*anonymous, *(spec.mounts or ()))},
    )


def normalize(*parts: str) -> PurePosixPath:
    return PurePosixPath("/", posixpath.normpath(posixpath.join("/", *parts)).lstrip("/"))


def get_subpath(mount: Mount) -> PurePosixPath:
    return normalize((mount.volume_options and mount.volume_options.subpath) or "").relative_to("/")


def locate(mounts: Mapping[PurePosixPath, Mount], directory: PurePosixPath) -> tuple[str, PurePosixPath]:
    """Return the source of the mount that stores a directory, or "" if none does, and the path within it."""
    for point in (directory, *directory.parents):
        if (mount := mounts.get(point)) is not None:
            return mount.source or "", get_subpath(mount) / directory.relative_to(point)
    return "", PurePosixPath()


def get_image_name(spec: ContainerSpec) -> str:
    """Return the last part of the image's name, without its tag."""
    return re.split("[:@]", (spec.image or "").partition("@")[0].rpartition("/")[2])[0]


def recognize(spec: ContainerSpec, image: ImageConfig | None) -> DatabaseServer | None:
    """``image`` is None if it is unknown. Its name then stands for the official image."""
    settings = combine_settings(spec, image or {})
    name = get_image_name(spec)
    server = _find_program(settings)
    # The official entrypoints put the server's name before options.
    is_default = not spec.command and (not spec.args or re.fullmatch(r"-.*|.*\.conf", spec.args[0]))
    if server is None and is_default:
        server = _find_program(combine_settings(ContainerSpec(), image)) if image else None
        if server is None and name in BY_IMAGE:
            server = DatabaseServer(BY_IMAGE[name], is_standard=image is None)
        server = server and server._replace(arguments=settings.arguments)
    if server is None or "--sentinel" in server.arguments:
        return None
    is_mariadb = server.product == "mysql" and ("MARIADB_VERSION" in settings.env or name == "mariadb")
    return server._replace(product="mariadb") if is_mariadb else server


def _find_program(settings: ContainerSettings) -> DatabaseServer | None:
    for words in ((*settings.entrypoint, *settings.arguments), settings.arguments):
        for program, *arguments in _list_commands(words):
            if product := BY_PROGRAM.get(posixpath.basename(program)):
                return DatabaseServer(product, tuple(arguments))
    return None


def _list_commands(words: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield the command behind any wrappers, or each command of a shell's script."""
    while words and _WRAPPER.fullmatch(posixpath.basename(words[0])):
        words = words[1:]
    if words and words[0] in ("gosu", "su-exec"):
        yield from _list_commands(words[2:])
    elif words[1:] and _SHELL_FLAG.fullmatch(words[0]):
        for command in _split_script(words[1]):
            yield from _list_commands(command)
    elif words:
        yield words


def _split_script(script: str) -> list[list[str]]:
    """Variables and substitutions stay as they are written."""
    script = _SUBSTITUTION.sub(lambda match: match[0].replace(" ", "\0"), script.replace("\\\n", " "))
    lexer = shlex.shlex(script, posix=True, punctuation_chars=";&|\n")
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = " \t", True, ""
    commands: list[list[str]] = [[]]
    try:
        for word in lexer:
            if word and not word.strip(";&|\n"):
                commands.append([])
            else:
                commands[-1].append(word.replace("\0", " "))
    except ValueError:  # an open quotation, as in a comment
        commands.pop()
    return commands


def find_option(arguments: Sequence[str], names: str) -> str:
    """Return the last value of an option. PostgreSQL's ``-c name=value`` counts as ``--name=value``."""
    text = re.sub(r"\0-c\0?(?=[\w.-]+=)", "\0--", "\0" + "\0".join(arguments))
    values = re.findall(rf"\0(?:{names})(?:[=\0 ]|(?<=\0-\w))([^\0]*)", text)
    return values[-1] if values else ""


def find_directory(server: DatabaseServer, settings: ContainerSettings) -> PurePosixPath:
    """Return the data directory in the container, for a product that has a recipe."""
    if server.directory is not None:
        return server.directory
    product = PRODUCTS[server.product]
    variable = settings.env.get("PGDATA") if server.product == "postgresql" else ""
    option = find_option(server.arguments, product.option)
    if server.product == "postgresql":
        option = find_postgres_directory(server.arguments, settings)
    return normalize(settings.workdir or "/data", option or variable or product.directory)


def find_postgres_directory(arguments: Sequence[str], settings: ContainerSettings) -> str:
    """Return the data directory that the arguments name. ``-D /etc/...`` usually has only the settings."""
    named, given = (find_option(arguments, name) for name in ("--data[-_]directory", "-D"))
    path = normalize(given)
    volumes = (target for target, one in settings.mounts.items() if one.type == "volume")
    has_data = not path.is_relative_to("/etc") or any(map(path.is_relative_to, volumes))
    return named or (given if has_data else "")
