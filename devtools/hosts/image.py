"""The image that hosts boot from: built once with the Dockerfile of ``swarm_test_hosts``, then kept.

A host differs from a rented server in nothing that the roles can see: Debian with systemd, sshd and Python. Docker and
what else the roles install are in the image too, because installing them on each host would cost minutes; a bare kind
of host is for seeing that the roles do install them.
"""

from __future__ import annotations

import tempfile
from dataclasses import dataclass
from pathlib import Path

from devtools.hosts.collection import local_engine
from devtools.hosts.engine import OWN_SOCKET, Engine, borrow
from devtools.hosts.images import debian
from devtools.hosts.packages import CACHE, hold_lock
from devtools.hosts.releases import find_own_engine
from devtools.hosts.shell import Failure, say
from devtools.hosts.variants import VARIANTS, apply, describe_own_engine

REPOSITORY = "swarm-demo-host"
LABEL = "org.swarm-agent.host-image=1"
_PACKAGES = local_engine.read_definition()["packages"]
_BASE, _ENGINE, _PROXY, _VOLUMES = (
    ",".join(_PACKAGES[name]) for name in ("base", "engine", "proxy", "volumes")
)
_COMMAND = {suite: ",".join(["", *names]) for suite, names in _PACKAGES["releases"].items()}


@dataclass(frozen=True)
class Kind:
    """A kind of host: a release of Debian, with a Docker Engine in it or bare."""

    suite: str = "bookworm"
    bare: bool = False
    variants: tuple[str, ...] = ()

    @classmethod
    def parse(cls, words: str) -> Kind:
        """Parse ``[SUITE-]bare`` or ``[SUITE-]VARIANT-...``: ``trixie``, ``engine28-containerd``."""
        if words in VARIANTS and VARIANTS[words].suite:
            return cls(VARIANTS[words].suite, variants=(words,))
        parts = words.split("-")
        suite = parts.pop(0) if parts[0] in _COMMAND else "bookworm"
        if parts == ["bare"]:
            return cls(suite, bare=True)
        if not set(parts) <= set(VARIANTS):
            raise Failure(
                f"there is no kind of host {words!r}: use one of {', '.join(_COMMAND)}, or SUITE-bare, "
                f"or any of {', '.join(VARIANTS)} joined by dashes"
            )
        if alone := [part for part in parts if VARIANTS[part].suite]:
            raise Failure(f"host kind {words!r}: {alone[0]} combines with nothing else")
        if parts and suite != "bookworm":
            raise Failure(f"host kind {words!r}: variants exist only for bookworm")
        if parts and sum(part.startswith("engine") for part in parts) != 1:
            raise Failure(f"host kind {words!r} needs either engine26 or engine28")
        return cls(suite, variants=tuple(name for name in VARIANTS if name in parts))

    @property
    def packages(self) -> str:
        added = "".join(f",{package}" for name in self.variants for package in VARIANTS[name].packages)
        if not any(VARIANTS[name].suite for name in self.variants):  # imitations bring their own packages
            added += f",{_PROXY}"
        if self.suite == "bookworm" and not self.variants:
            added += f",{_VOLUMES}"
        return _BASE if self.bare else f"{_BASE},{_ENGINE}{_COMMAND[self.suite]}{added}"

    @property
    def build_context(self) -> dict[str, str]:
        listed = {f"lists/packages-{self.suite}": self.packages.replace(",", "\n")}
        return local_engine.read_build_context() | listed

    @property
    def digest(self) -> str:
        return local_engine.digest([debian.choose_name(self.suite), self.build_context])

    @property
    def tag(self) -> str:
        return f"{REPOSITORY}:{self.digest}"


USUAL = Kind()


def _locate_tarball(kind: Kind) -> Path:
    return CACHE / "hosts" / f"{kind.suite}-{kind.digest}.tar"


def _build(engine: Engine, kind: Kind) -> None:
    base = debian.ensure(engine, kind.suite)
    say(f"building the {'bare ' if kind.bare else ''}host image on {base}, once")
    with tempfile.TemporaryDirectory() as context:
        local_engine.write_build_context(kind.build_context, Path(context))
        engine.build(Path(context), kind.tag, f"--build-arg=BASE_IMAGE={base}", f"--label={LABEL}")


def _export(engine: Engine, kind: Kind) -> None:
    path = _locate_tarball(kind)
    path.parent.mkdir(parents=True, exist_ok=True)
    container = engine.docker("create", "--pull=never", kind.tag)
    try:
        engine.docker("export", f"--output={path}.partial", container, timeout=600)
    finally:
        engine.docker("rm", container)
    Path(f"{path}.partial").rename(path)


def _import(engine: Engine, kind: Kind) -> None:
    say("importing the host image")
    settings = ("ENV container=docker", 'CMD ["/usr/local/sbin/host-init"]', f"LABEL {LABEL}")
    changes = [f"--change={setting}" for setting in settings]
    engine.docker("import", *changes, str(_locate_tarball(kind)), kind.tag, timeout=600)


@hold_lock("host-images")
def tarball(kind: Kind) -> Path:
    """The host's file tree, built if this definition was not built before."""
    if not _locate_tarball(kind).exists():
        with borrow() as engine:
            if not engine.has_image(kind.tag):
                _build(engine, kind)
            _export(engine, kind)
    return _locate_tarball(kind)


@hold_lock("host-images")
def ensure(engine: Engine, kind: Kind = USUAL) -> str:
    """The tag of the host image in this engine."""
    if not engine.has_image(kind.tag):
        if _locate_tarball(kind).exists():
            _import(engine, kind)
        else:
            _build(engine, kind)
            if engine.socket == OWN_SOCKET:  # this engine loses its images when it stops
                _export(engine, kind)
    tag = kind.tag
    for name in kind.variants:
        tag = apply(engine, tag, name, VARIANTS[name])
    own = find_own_engine()
    if own and not kind.bare and not any(VARIANTS[name].suite for name in kind.variants):
        tag = apply(engine, tag, "own-engine", describe_own_engine(own))
    return tag
