"""Builds small images from unpacked programs and the host image's libraries."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import re
import tarfile
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from devtools.hosts import image, packages
from devtools.hosts.images import Image, Layer, digest
from devtools.hosts.shell import Failure, run

POSTGRES = "/usr/lib/postgresql/15"
_APPLETS = ("sh", "cat", "chown", "hostname", "mkdir", "nslookup", "sleep")
_ACCOUNTS = {
    "/etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
    "/etc/group": "root:x:0:\npostgres:x:999:\nnogroup:x:65534:\n",
}


@dataclass(frozen=True)
class Recipe:
    config: Mapping[str, object]
    programs: tuple[str, ...]  # copied with their shared libraries
    data: tuple[str, ...] = ()
    files: Mapping[str, str] = field(default_factory=dict)
    writable: tuple[str, ...] = ()


def _list_libraries(root: Path, programs: tuple[str, ...]) -> set[str]:
    # ldd fails on a static program, which needs no libraries.
    listing = run(["chroot", str(root), "ldd", *programs], check=False).stdout
    if "not found" in listing:
        raise Failure(f"an image lacks a library:\n{listing}")
    return set(re.findall(r"(/\S+) \(0x", listing))


def _pack_layer(root: Path, recipe: Recipe) -> bytes:
    programs = ("/bin/busybox", *recipe.programs)
    paths = [*programs, *sorted(_list_libraries(root, programs)), *recipe.data]
    # Absolute links must be resolved inside the tree.
    sources = run(["chroot", str(root), "realpath", *paths]).stdout.splitlines()
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:

        def add(path: str, kind: bytes, mode: int, content: bytes = b"", link: str = "") -> None:
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(content), link
            tar.addfile(entry, io.BytesIO(content))

        files = {**_ACCOUNTS, **recipe.files}
        for parent in sorted(
            {p for path in (*paths, *files, *recipe.writable) for p in Path(path).parents[:-1]}
        ):
            add(str(parent), tarfile.DIRTYPE, 0o755)
        for path in ("/tmp", *recipe.writable):
            add(path, tarfile.DIRTYPE, 0o1777)
        for path, source in zip(paths, sources, strict=True):
            tar.add(f"{root}{source}", path)
        for path, text in files.items():
            add(path, tarfile.REGTYPE, 0o755 if text.startswith("#!") else 0o644, text.encode())
        for applet in _APPLETS:
            add(f"/bin/{applet}", tarfile.SYMTYPE, 0o777, link="busybox")
    return layer.getvalue()


def add_debian(names: str, root: Path) -> None:
    packages.unpack_debian("bookworm", ["busybox", *names.split()], root / "added")
    # Unpacked in place, busybox's /bin would replace the link to /usr/bin.
    run(["cp", "-alf", f"{root}/added/usr/.", f"{root}/added/bin", f"{root}/usr"])


def _build_all(recipes: Mapping[str, Recipe], unpack: Callable[[Path], None], directory: Path) -> None:
    with tempfile.TemporaryDirectory(dir=directory.parent) as scratch:
        root = Path(scratch)
        run(["tar", "--extract", f"--file={image.tarball(image.USUAL)}", f"--directory={root}"])
        unpack(root)
        for number, recipe in enumerate(recipes.values()):
            layer = _pack_layer(root, recipe)
            (directory / f"{number}.id").write_text(digest(layer))
            (directory / f"{number}.tar.gz").write_bytes(gzip.compress(layer, compresslevel=1, mtime=0))


def build_images(source: Path, recipes: Mapping[str, Recipe], unpack: Callable[[Path], None]) -> list[Image]:
    """Return the images that the file ``source`` defines. Layers are cached until it or this one changes."""
    definition = hashlib.sha256(source.read_bytes() + Path(__file__).read_bytes()).hexdigest()[:16]
    directory = packages.build_once(
        f"images/{source.stem}-{definition}", lambda path: _build_all(recipes, unpack, path)
    )
    images = []
    for number, (name, recipe) in enumerate(recipes.items()):
        layer = Layer((directory / f"{number}.id").read_text(), (directory / f"{number}.tar.gz").read_bytes())
        config = {
            "architecture": "amd64",
            "os": "linux",
            "config": {
                "Env": [f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin:{POSTGRES}/bin"],
                **recipe.config,
            },
            "rootfs": {"type": "layers", "diff_ids": [layer.diff_id]},
        }
        images.append(Image(name, json.dumps(config).encode(), (layer,)))
    return images
