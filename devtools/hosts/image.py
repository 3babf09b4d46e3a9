"""The image that demo hosts boot from: built once from the machine's own package sources, then kept.

A host differs from a rented server in nothing that the roles can see: Debian with systemd, sshd and Python. Docker and
what else the roles install are in the image too, because installing them on each host would cost minutes; a bare kind
of host is for seeing that the roles do install them.
"""

from __future__ import annotations

import hashlib
import tempfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

from devtools.hosts.engine import Engine
from devtools.hosts.packages import CACHE, hold_lock, list_sources
from devtools.hosts.releases import find_own_engine
from devtools.hosts.shell import Failure, run, say
from devtools.hosts.variants import VARIANTS, apply, describe_own_engine

_SOURCE = (
    Path(__file__).parents[2] / "collections/ansible_collections/swarm/cluster/playbooks/files/test_host"
)
ROOTFS = _SOURCE / "rootfs"
HOST = tomllib.loads((_SOURCE / "host.toml").read_text())

_BASE, _ENGINE, _PROXY, _VOLUMES = (
    ",".join(HOST["packages"][name]) for name in ("base", "engine", "proxy", "volumes")
)
_COMMAND = {suite: ",".join(["", *names]) for suite, names in HOST["packages"]["releases"].items()}
_MASKED = " ".join(HOST["units"]["masked"])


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
    def tag(self) -> str:
        return f"swarm-demo-host:{_definition(self.suite, self.packages)}"


USUAL = Kind()


def _options(packages: str) -> list[str]:
    """What mmdebstrap is told, but for where things lie on this machine."""
    chroot = 'chroot "$1"'
    emptied = '"$1"/etc/ssh/ssh_host_* "$1"/etc/machine-id "$1"/etc/dpkg/dpkg.cfg.d/99mmdebstrap'
    return [
        "--variant=minbase",
        "--mode=root",
        f"--include={packages}",
        "--components=main",
        "--dpkgopt=path-exclude=/usr/share/man/*",
        "--dpkgopt=path-exclude=/usr/share/doc/*",
        "--dpkgopt=path-exclude=/usr/share/locale/*",
        "--dpkgopt=force-unsafe-io",
        f'--customize-hook=rm -f {emptied}; : > "$1"/etc/machine-id',
        f"--customize-hook={chroot} systemctl mask {_MASKED} >/dev/null 2>&1",
        f"--customize-hook={chroot} systemctl set-default multi-user.target >/dev/null 2>&1",
        *[f"--customize-hook={chroot} systemctl disable haproxy >/dev/null 2>&1"] * (_PROXY in packages),
    ]


def _definition(suite: str, packages: str) -> str:
    digest = hashlib.sha256("\n".join([suite, *_options(packages)]).encode())
    for path in sorted(p for p in ROOTFS.rglob("*") if p.is_file()):
        digest.update(f"{path.relative_to(ROOTFS)} {path.stat().st_mode:o}\n".encode() + path.read_bytes())
    return digest.hexdigest()[:16]


def tarball(kind: Kind) -> Path:
    """The host's file tree, built if this definition was not built before."""
    path = CACHE / "hosts" / f"{kind.suite}-{_definition(kind.suite, kind.packages)}.tar"
    if path.exists():
        return path
    path.parent.mkdir(parents=True, exist_ok=True)
    say(f"building the {'bare ' if kind.bare else ''}host image from Debian {kind.suite} packages, once")
    with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
        out = Path(scratch) / "host.tar"
        tree = f"--customize-hook=sync-in {ROOTFS} /"
        run(
            ["mmdebstrap", *_options(kind.packages), tree, kind.suite, str(out), *list_sources(kind.suite)],
            timeout=1200,
        )
        out.rename(path)
    return path


@hold_lock("host-images")
def ensure(engine: Engine, kind: Kind = USUAL) -> str:
    """The tag of the host image in this engine."""
    if not engine.docker("images", "--quiet", kind.tag):
        path = tarball(kind)
        say("importing the host image")
        engine.docker(
            "import",
            "--change=ENV container=docker",
            '--change=CMD ["/usr/local/sbin/host-init"]',
            "--change=LABEL org.swarm-agent.host-image=1",
            str(path),
            kind.tag,
            timeout=600,
        )
    tag = kind.tag
    for name in kind.variants:
        tag = apply(engine, tag, name, VARIANTS[name])
    own = find_own_engine()
    if own and not kind.bare and not any(VARIANTS[name].suite for name in kind.variants):
        tag = apply(engine, tag, "own-engine", describe_own_engine(own))
    return tag
