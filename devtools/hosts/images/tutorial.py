"""The images of ``examples/tutorial``, built from Debian's and conda-forge's programs.

Each has the name, default user and stop signal of the official image, and only the files its programs need.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import re
import tarfile
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from devtools.hosts import image, packages
from devtools.hosts.images import Image, Layer, digest
from devtools.hosts.shell import Failure, run

_TRAEFIK = ("traefik-3.7.1-h1266ff2_0", "3b807f754028a8c3df7e3f3abc88c441b33dc6d85601ec14faaca91b106a448a")
# The host image has curl and the other libraries.
_DEBIAN = "busybox nginx prometheus postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata"
_POSTGRES = "/usr/lib/postgresql/15"
_APPLETS = ("sh", "cat", "chown", "hostname", "mkdir", "nslookup", "sleep")
_ACCOUNTS = {
    "/etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
    "/etc/group": "root:x:0:\npostgres:x:999:\nnogroup:x:65534:\n",
}
_NGINX_CONF = """\
pid /tmp/nginx.pid;
events {}
http {
    access_log off;
    server { listen 80; return 200 "nginx on $hostname"; }
}
"""
_POSTGRES_START = """\
as_postgres="/usr/bin/setpriv --reuid=postgres --regid=postgres --clear-groups"
export PGDATA=/var/lib/postgresql/data
mkdir -p $PGDATA /var/run/postgresql
chown postgres $PGDATA /var/run/postgresql
if [ ! -s $PGDATA/PG_VERSION ]; then
    $as_postgres initdb --no-sync --pwfile="$POSTGRES_PASSWORD_FILE"
    echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
fi
exec $as_postgres postgres -h '*' -c jit=off
"""


@dataclass(frozen=True)
class _Recipe:
    config: Mapping[str, object]
    programs: tuple[str, ...]  # copied with their shared libraries
    data: tuple[str, ...] = ()
    files: Mapping[str, str] = field(default_factory=dict)
    writable: tuple[str, ...] = ()


_RECIPES = {
    "traefik:v3": _Recipe({"Entrypoint": ["traefik"]}, ("/usr/local/bin/traefik",)),
    "nginx:1": _Recipe(
        {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
        ("/usr/sbin/nginx", "/usr/bin/curl"),
        files={"/etc/nginx/nginx.conf": _NGINX_CONF},
        writable=("/var/lib/nginx",),
    ),
    "postgres:15": _Recipe(
        {"Cmd": ["sh", "-ec", _POSTGRES_START], "StopSignal": "SIGINT"},
        (
            "/usr/bin/setpriv",
            *(f"{_POSTGRES}/bin/{name}" for name in ("postgres", "initdb", "pg_isready", "psql")),
        ),
        data=(
            f"{_POSTGRES}/lib/plpgsql.so",
            f"{_POSTGRES}/lib/dict_snowball.so",
            "/usr/share/postgresql/15",
            "/usr/share/zoneinfo/UTC",
        ),
    ),
    "prom/prometheus:v2.53.0": _Recipe(
        {"Entrypoint": ["prometheus"], "User": "nobody"}, ("/usr/bin/prometheus",), writable=("/prometheus",)
    ),
}


def _list_libraries(root: Path, programs: tuple[str, ...]) -> set[str]:
    # ldd fails on a static program, which needs no libraries.
    listing = run(["chroot", str(root), "ldd", *programs], check=False).stdout
    if "not found" in listing:
        raise Failure(f"a tutorial image lacks a library:\n{listing}")
    return set(re.findall(r"(/\S+) \(0x", listing))


def _pack_layer(root: Path, recipe: _Recipe) -> bytes:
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
            add(path, tarfile.REGTYPE, 0o644, text.encode())
        for applet in _APPLETS:
            add(f"/bin/{applet}", tarfile.SYMTYPE, 0o777, link="busybox")
    return layer.getvalue()


def _build_all(directory: Path) -> None:
    with tempfile.TemporaryDirectory(dir=directory.parent) as scratch:
        root = Path(scratch)
        run(["tar", "--extract", f"--file={image.tarball(image.USUAL)}", f"--directory={root}"])
        packages.unpack_debian("bookworm", _DEBIAN.split(), root / "added")
        packages.unpack_conda(*_TRAEFIK, root / "usr/local")
        # Unpacked in place, busybox's /bin would replace the link to /usr/bin.
        run(["cp", "-alf", f"{root}/added/usr/.", f"{root}/added/bin", f"{root}/usr"])
        run(["strip", f"{root}/usr/local/bin/traefik"])
        for number, recipe in enumerate(_RECIPES.values()):
            layer = _pack_layer(root, recipe)
            (directory / f"{number}.id").write_text(digest(layer))
            (directory / f"{number}.tar.gz").write_bytes(gzip.compress(layer, compresslevel=1, mtime=0))


def build() -> list[Image]:
    """Return the four images. Their layers are cached until this file changes."""
    definition = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:16]
    directory = packages.build_once(f"images/tutorial-{definition}", _build_all)
    images = []
    for number, (name, recipe) in enumerate(_RECIPES.items()):
        layer = Layer((directory / f"{number}.id").read_text(), (directory / f"{number}.tar.gz").read_bytes())
        config = {
            "architecture": "amd64",
            "os": "linux",
            "config": {
                "Env": [f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin:{_POSTGRES}/bin"],
                **recipe.config,
            },
            "rootfs": {"type": "layers", "diff_ids": [layer.diff_id]},
        }
        images.append(Image(name, json.dumps(config).encode(), (layer,)))
    return images
