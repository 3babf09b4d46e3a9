"""Keeps the files that give access to a swarm, and files of secrets and variables, out of a build.

Only BuildKit takes exclusions from outside a context, and the user's ``.dockerignore`` is not ours to change.
A context with such files is therefore built from a temporary copy without them. Any other is built in place.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import tempfile
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.builds.context import list_context
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.private_files import ContextUse, has_variables, locate_files, select_omitted
from swarm_agent.shared.own_files import OwnFiles


@contextlib.contextmanager
def stage_contexts(
    options: Json, own: OwnFiles, report: Callable[[str], None], secrets: Collection[str] = ()
) -> Iterator[Json]:
    """Yield the options for the build, and report each omitted path. Raises ImageError.

    ``secrets``: the paths of the project's secrets.
    """
    with tempfile.TemporaryDirectory(
        prefix="swarm-build-", dir=_choose_scratch(options["Context"])
    ) as scratch:
        try:
            yield _stage_options(options, Path(scratch), own, report, secrets)
        finally:
            # Otherwise the removal would change the mode of files, which are links to the user's.
            for folder, _, _ in os.walk(scratch):
                Path(folder).chmod(0o700)


def _find_dockerfile(options: Json) -> Path | None:
    name = options.get("Dockerfile") or "Dockerfile"
    return None if options.get("DockerfileInline") else Path(options["Context"], name)


def _read_dockerfile(options: Json, file: Path | None) -> str:
    if file is None:
        return str(options["DockerfileInline"])
    with contextlib.suppress(OSError):  # the build reports it
        if file.is_file():  # reading a pipe would empty it
            return file.read_text("utf-8-sig", "replace")
    return ""


def _choose_scratch(context: str) -> str | None:
    """Prefer the context's file system, where hard links replace copies."""
    for folder in (tempfile.gettempdir(), os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")):  # noqa: PTH111 - never raises
        with contextlib.suppress(OSError):
            if Path(folder).stat().st_dev == Path(context).stat().st_dev and os.access(folder, os.W_OK):
                return folder
    return None


def _stage_options(
    options: Json, scratch: Path, own: OwnFiles, report: Callable[[str], None], secrets: Collection[str]
) -> Json:
    staged, context = dict(options), Path(options["Context"])
    file = _find_dockerfile(options)
    text = _read_dockerfile(options, file)
    try:
        if copy := _stage(ContextUse(context, file, text), scratch / "main", own, report, secrets):
            staged["Context"] = str(copy)
            if file and file.exists():
                staged["Dockerfile"] = str(_copy_dockerfile(context, copy, file))
        for number, (name, source) in enumerate((options.get("AdditionalContexts") or {}).items()):
            use = ContextUse(Path(source), None, text, name)
            if copy := _stage(use, scratch / str(number), own, report, secrets):
                staged["AdditionalContexts"] = {**staged["AdditionalContexts"], name: str(copy)}
    except OSError as err:
        raise ImageError(f"cannot prepare the build of {context}: {err}") from err
    return staged


def _copy_dockerfile(context: Path, copy: Path, file: Path) -> Path:
    """Return the Dockerfile to use. The context's rules may have excluded it, and its own rules."""
    if not file.is_relative_to(context) or file.resolve() != context.resolve() / file.relative_to(context):
        return file
    for source in (file, file.with_name(f"{file.name}.dockerignore")):
        target = copy / source.relative_to(context)
        if source.exists() and not os.path.lexists(target):
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source, target)
    return copy / file.relative_to(context)


def _stage(
    use: ContextUse, scratch: Path, own: OwnFiles, report: Callable[[str], None], secrets: Collection[str]
) -> Path | None:
    """Return the copy, or None if the context needs none or is not a local directory."""
    context = use.context
    if not context.is_dir():
        return None
    kept, omitted = _classify_entries(context, use.dockerfile, own)
    declared = locate_files(context, secrets)
    private = [
        name
        for name, mode in kept.items()
        if stat.S_ISREG(mode) and (name in declared or has_variables(context, name))
    ]
    for name in select_omitted(use, private) if private else ():
        omitted[name] = "secret" if name in declared else "variables"
        del kept[name]
    if not omitted:
        return None
    for name, mode in list(kept.items()):
        if not stat.S_ISLNK(mode) and not os.access(f"{context}/{name}", os.R_OK):
            omitted[name] = "unreadable"
            del kept[name]
    report(", ".join(f"{context / name} ({kind})" for name, kind in omitted.items()))
    copy = scratch / context.name  # BuildKit finds the files of an earlier build by this name
    copy.mkdir(parents=True)
    _copy_entries(context, copy, kept)
    if (context / ".dockerignore").exists():  # it may exclude itself, or be a link
        (copy / ".dockerignore").unlink(missing_ok=True)
        shutil.copy2(context / ".dockerignore", copy)
    return copy


def _classify_entries(
    context: Path, dockerfile: Path | None, own: OwnFiles
) -> tuple[dict[str, int], dict[str, str]]:
    """Return the modes of the paths to keep, and the kinds of those to omit.

    Paths are strings, because a ``Path`` for each file would cost more than its system calls.
    """
    kept: dict[str, int] = {}
    omitted: dict[str, str] = {}
    for name, status in sorted(list_context(context, dockerfile).items()):  # a folder precedes its contents
        folder = name.rpartition("/")[0]
        if folder and folder not in kept:
            continue
        if kind := own.classify(f"{context}/{name}", status.st_mode):
            omitted[name] = kind
        else:
            kept[name] = status.st_mode
    return kept, omitted


def _copy_entries(context: Path, copy: Path, modes: dict[str, int]) -> None:
    folders = [""]
    for name, mode in modes.items():
        source, target = f"{context}/{name}", f"{copy}/{name}"
        if stat.S_ISDIR(mode):
            Path(target).mkdir()
            folders.append(name)
        elif stat.S_ISLNK(mode):
            shutil.copy2(source, target, follow_symlinks=False)
        elif stat.S_ISREG(mode):
            try:
                os.link(source, target)
            except OSError:  # another file system or owner
                shutil.copy2(source, target)
    for name in reversed(folders):  # last, because a directory may be read-only
        shutil.copystat(f"{context}/{name}", f"{copy}/{name}")
