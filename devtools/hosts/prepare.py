"""Download and build what the tests need, so that no test has to."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from devtools.hosts import image, releases
from devtools.hosts.images import tutorial
from devtools.hosts.variants import VARIANTS


def prepare(kinds: Iterable[image.Kind] = ()) -> None:
    """Cache the Docker releases, the usual host with its variants, the tutorial's images and ``kinds``."""
    steps = [tutorial.build, releases.fetch_cli, *(v.fetch for v in VARIANTS.values() if v.fetch)]
    with ThreadPoolExecutor(3) as pool:
        for future in [pool.submit(step) for step in steps]:
            future.result()
    for kind in (image.USUAL, *kinds):
        image.tarball(kind)
