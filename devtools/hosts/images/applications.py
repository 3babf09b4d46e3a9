"""Images of clustered applications. Run this module to download all that their tests need."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from devtools.hosts import releases
from devtools.hosts.images import Image, tutorial
from devtools.hosts.images.recipes import Recipe, add_debian, build_images

_DEBIAN = "etcd-server etcd-client redis-server redis-tools libatomic1 libjemalloc2 liblzf1"
_RECIPES = {
    "etcd:3.4": Recipe({"Cmd": ["etcd"]}, ("/usr/bin/etcd", "/usr/bin/etcdctl")),
    "redis:7": Recipe(
        {"Cmd": ["redis-server"], "WorkingDir": "/data"},
        ("/usr/bin/redis-server", "/usr/bin/redis-cli", "/usr/bin/grep", "/usr/bin/timeout"),
        writable=("/data",),
    ),
}


def build() -> list[Image]:
    """Return etcd, Redis and the tutorial's images."""
    return [*build_images(Path(__file__), _RECIPES, partial(add_debian, _DEBIAN)), *tutorial.build()]


if __name__ == "__main__":
    build()
    releases.fetch_compose()
    for release in set(releases.ENGINES) - {releases.SYSTEM_ENGINE}:
        releases.fetch_engine(release)
