"""How a service's spec carries the files and data folders of a Compose project. Pure.

A folder, or a file that one config cannot hold, is an *archive*: a list of entries that is divided among
configs. The target ``/.swarm-agent-archive/NUMBER/PATH`` marks a config as one part of the archive for PATH.
Each part begins with the digest of the whole, so all parts get a new version together.

With a ``w`` after the number, the archive is writable. Its entries go into the volume that is mounted at
PATH. A volume whose name ends in ``FILE_SUFFIX`` stands for a single file, and the node mounts only that.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Literal

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.errors import UNDECODABLE, InvalidSpec
from swarm_agent.core.objects.spec import contents, defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, TaskTemplate

MAX_BYTES = 5 << 20  # of a stack; in base64, this fits into a deployer's request
MAX_ENTRIES = 2000
MAX_DEPTH = 64
MAX_PATH_BYTES = 2048
PART_BYTES = 1_000_000
DATA_INFIX = "_dir."  # between the stack's name and the folder's, in the name of a volume
FOLDER_SUFFIX, FILE_SUFFIX = ".Files", ".File"  # of volumes that receive archives; no other name ends so
FILE_NAME = "file"  # of a single file in its volume
RECORD = ".swarm-agent-files"  # in a volume: what was written there
REPLACED = ".swarm-agent-replaced"  # in a volume: the folder of the files that were replaced or deleted
PARTIAL = ".swarm-agent-partial"
NO_ARCHIVE = "none"  # in place of a version, while a volume is mounted without an archive
DATA_KEY = "x-swarm-data"  # in a Compose file: the paths whose volumes receive files only once
DATA_LABEL = "swarm-agent.data-mounts"  # of a service: the names of those volumes
_DIGEST_BYTES = 32
_PART = re.compile(r"/\.swarm-agent-archive/([0-9]{1,2})(w?)(/.+)", re.DOTALL)
_NUMERIC_USER = re.compile(r"([0-9]{1,9})(?::([0-9]{1,9})|:.*)?")
_Id = Annotated[int, msgspec.Meta(ge=0, lt=(1 << 32) - 1)]


class ArchiveEntry(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """A file, folder or symbolic link. The root has the path "", and a link's data is its destination."""

    path: str
    kind: Literal["file", "folder", "link"]
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)]
    data: bytes = b""
    uid: _Id = 0
    gid: _Id = 0

    @property
    def is_private(self) -> bool:
        """Whether the owner may read or execute what others may not."""
        return bool(self.mode >> 6 & ~self.mode & 0o5)


def pack(entries: Sequence[ArchiveEntry]) -> list[bytes]:
    """Return the parts of an archive. They are not compressed, so that all managers get the same bytes."""
    check_entries(entries)
    whole = msgspec.msgpack.encode(entries)
    digest = hashlib.sha256(whole).digest()
    return [digest + whole[start : start + PART_BYTES] for start in range(0, len(whole), PART_BYTES)]


def unpack(parts: Sequence[bytes]) -> list[ArchiveEntry]:
    """Return the checked entries. Raises InvalidSpec, because anybody who deploys can write such configs."""
    if sum(map(len, parts)) > 2 * MAX_BYTES:
        raise InvalidSpec("the archive is too large")
    whole = b"".join(part[_DIGEST_BYTES:] for part in parts)
    if hashlib.sha256(whole).digest() != parts[0][:_DIGEST_BYTES]:
        raise InvalidSpec(
            "the configs with the project's files do not belong to one archive: deploy the stack again"
        )
    try:
        entries = msgspec.msgpack.decode(whole, type=list[ArchiveEntry])
    except UNDECODABLE as error:
        raise InvalidSpec(f"the archive is damaged: {error}") from error
    check_entries(entries)
    return entries


def check_entries(entries: Sequence[ArchiveEntry]) -> None:
    """Raise InvalidSpec unless writing the entries in order stays below the root and follows no link."""
    if not 0 < len(entries) <= MAX_ENTRIES or entries[0].path or entries[0].kind == "link":
        raise InvalidSpec(
            f"an archive must begin with a file or folder, and may have at most {MAX_ENTRIES} entries"
        )
    kinds: dict[str, str] = {"": entries[0].kind}
    for entry in entries[1:]:
        path = entry.path
        if not is_valid_path(path) or path in kinds or kinds.get(posixpath.dirname(path)) != "folder":
            raise InvalidSpec(f"the path {path[:200]!r} is invalid, too long or too deep")
        if entry.kind == "link" and (b"\0" in entry.data or not 0 < len(entry.data) <= MAX_PATH_BYTES):
            raise InvalidSpec(f"the link {path!r} has an invalid destination")
        kinds[path] = entry.kind


def is_valid_path(path: str) -> bool:
    names = path.encode().split(b"/")
    if len(path.encode()) > MAX_PATH_BYTES or len(names) > MAX_DEPTH or "\0" in path:
        return False
    return all(name not in (b"", b".", b"..") and len(name) <= 255 for name in names)


def compute_digest(kind: str, data: bytes) -> str:
    return kind if kind == "folder" else f"{kind} {hashlib.sha256(data).hexdigest()}"


def list_digests(entries: Iterable[ArchiveEntry]) -> dict[str, str]:
    return {one.path: compute_digest(one.kind, one.data) for one in entries}


def place_in_volume(entries: Sequence[ArchiveEntry]) -> list[ArchiveEntry]:
    """Return the entries of a writable archive with the paths that they have in its volume.

    A checkout may have a copy of a whole volume, whose records must not replace those of the node.
    """
    first = entries[0]
    if first.kind == "file":
        return [replace(first, kind="folder", mode=0o755, data=b""), replace(first, path=FILE_NAME)]
    return [one for one in entries if one.path.partition("/")[0] not in (RECORD, REPLACED, PARTIAL)]


def add_mount_points(
    entries: Sequence[ArchiveEntry], root: str, targets: Iterable[tuple[str, bool]]
) -> list[ArchiveEntry]:
    """Add what other mounts below ``root`` need, because the engine cannot create it in a read-only mount.

    ``targets``: the path of each mount, and whether it is a folder.
    """
    found = {entry.path: entry for entry in entries}
    for target, is_folder in targets:
        if not target.startswith(root + "/"):
            continue
        path, names = "", target[len(root) + 1 :].split("/")
        for depth, name in enumerate(names, 1):
            if found[path].kind != "folder":
                break
            path = posixpath.join(path, name)
            is_file = depth == len(names) and not is_folder
            found.setdefault(path, ArchiveEntry(path, "file" if is_file else "folder", 0o755))
            if not is_valid_path(path) or len(found) > 2 * MAX_ENTRIES:
                raise InvalidSpec("the mounts inside it are too many or too deep")
    return list(found.values())


def format_part(number: int, target: str, *, is_writable: bool = False) -> str:
    """Return the target of the config with one part of the archive for ``target``."""
    return f"/.swarm-agent-archive/{number}{'w' if is_writable else ''}{target}"


def parse_part(target: str) -> tuple[int, str] | None:
    """Reverse ``format_part``. Return None for an ordinary config."""
    match = _PART.fullmatch(target)
    return (int(match[1]), match[3]) if match else None


def is_writable_part(target: str) -> bool:
    match = _PART.fullmatch(target)
    return bool(match and match[2])


def parse_user(user: str) -> tuple[int, int] | None:
    """Return the uid and gid of a numeric user, or None for a name."""
    match = _NUMERIC_USER.fullmatch(user)
    return (int(match[1]), int(match[2] or 0)) if match else None


def list_writable_archives(template: TaskTemplate) -> dict[str, str]:
    """Return the volume of each writable archive by its target; "" if the spec lacks it."""
    container = defaults.container(template)
    parts = (_PART.fullmatch(one.path) for one in contents.targets(container))
    volumes = {
        posixpath.normpath(one.target or ""): one.source for one in container.mounts or () if _is_data(one)
    }
    return {part[3]: volumes.get(part[3]) or "" for part in parts if part and part[2]}


def list_archive_parts(template: TaskTemplate, content_ids: Sequence[str]) -> dict[str, list[str]]:
    """Return the ids of the contents that make up each writable archive, by its target.

    ``content_ids``: those of the revision. The first part's id is the archive's *version*.
    """
    parts = (_PART.fullmatch(one.path) for one in contents.targets(defaults.container(template)))
    numbered = [(int(p[1]), p[3], id_) for p, id_ in zip(parts, content_ids, strict=False) if p and p[2]]
    found: dict[str, list[str]] = {}
    for _, target, id_ in sorted(numbered):
        found.setdefault(target, []).append(id_)
    return found


def list_data_volumes(template: TaskTemplate) -> list[str]:
    """Return the writable volumes that stand for folders of a project."""
    mounts = defaults.container(template).mounts or ()
    return [mount.source or "" for mount in mounts if _is_data(mount) and not mount.read_only]


def is_seeded(volume: str) -> bool:
    """Return whether a volume's name is that of a project's file, or of a folder that began with files."""
    return volume.endswith((FOLDER_SUFFIX, FILE_SUFFIX)) and DATA_INFIX in volume


def list_other_names(volume: str) -> tuple[str, ...]:
    """Return the names under which a folder's data may have been kept when the checkout had other files.

    A file that the checkout lacks becomes an empty folder, so the name of a file's volume is among them.
    """
    if DATA_INFIX not in volume or volume.endswith(FILE_SUFFIX):
        return ()
    if volume.endswith(FOLDER_SUFFIX):
        return (volume.removesuffix(FOLDER_SUFFIX),)
    return (volume + FOLDER_SUFFIX, volume + FILE_SUFFIX)


def list_declared_data(labels: Mapping[str, str]) -> list[str]:
    return labels.get(DATA_LABEL, "").replace(",", " ").split()


def list_file_volumes(template: TaskTemplate) -> list[str]:
    """Return the volumes that stand for single files of a project."""
    names = (mount.source or "" for mount in defaults.container(template).mounts or () if _is_data(mount))
    return [name for name in names if name.endswith(FILE_SUFFIX)]


def _is_data(mount: Mount) -> bool:
    options = mount.volume_options
    if options is None or not options.no_copy or options.driver_config:
        return False
    stack = (options.labels or {}).get(STACK_LABEL)
    return bool(stack) and (mount.source or "").startswith(f"{stack}{DATA_INFIX}")
