"""Queries and reports about data that is used or kept outside the swarm, above all by Docker Compose."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Literal

from swarm_agent.core.objects.base import Part
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, TaskTemplate

MAX_REPORTED = 200  # writers or folders in one report
TIMEOUT_S = 4.0  # for a node's check; a search for folders gets twice as long
_SYSTEM = re.compile(
    r"/(tmp|etc|var|var/tmp|var/log|var/lib/docker(/volumes|/containers)?)?"
    r"|/(dev|proc|sys|run(?!/media/)|var/run|lib/modules|usr/bin|usr/share/zoneinfo|etc/ssl/certs)(/.*)?"
    r"|/etc/(localtime|timezone|hosts|hostname|resolv\.conf|machine-id|passwd|group)"
)

Relation = Literal["database", "project", "unrelated"]
"""What a container is to a service: a second server of its database, its Compose original, or neither."""

FileFate = Literal["deleted", "replaced", "restored", "exchanged"]
"""What an archive does to a file of a volume. If it is restored or exchanged, a kept file returns there.

The service's present file is kept in each case, except that a restored path has none.
"""


class SeedTarget(Part, frozen=True, kw_only=True):
    """The archive that a volume is to receive: its version, and the digests of its entries by path."""

    digests: dict[str, str]
    version: str = ""
    is_rollback: bool = False


class SeedPreview(Part, frozen=True, kw_only=True):
    """The fates of a volume's files by path, or why the node cannot tell."""

    fates: dict[str, FileFate] = {}
    error: str = ""


class WritableMount(Part, frozen=True, kw_only=True):
    """``source`` is a volume's name or a host path. ``device`` is the host path that a new volume binds."""

    service: str
    stack: str
    image: str
    source: str
    device: str = ""


class DataQuery(Part, frozen=True, kw_only=True):
    """Asks who else writes to ``mounts``, and where the relative ``paths`` of ``projects`` have data.

    ``folder`` is the client's project folder, which counts as one of the first project.
    A query with ``images`` asks only for the facts of those that the node's engine has.
    One with ``seeds`` asks only ``nodes`` what these archives would do to volumes.
    """

    mounts: tuple[WritableMount, ...] = ()
    projects: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    folder: str = ""
    images: tuple[str, ...] = ()
    seeds: dict[str, SeedTarget] = {}
    nodes: tuple[str, ...] = ()

    @property
    def timeout_s(self) -> float:
        return 2 * TIMEOUT_S if self.paths or self.seeds else TIMEOUT_S


class OtherWriter(Part, frozen=True, kw_only=True):
    """A container that can write to a service's data. If it is stopped, it will start with the engine."""

    service: str
    source: str
    container: str
    project: str
    relation: Relation
    is_running: bool

    def describe(self, node: str = "") -> str:
        """Return a sentence with the container, the data and, unless it is unrelated, the remedy."""
        who = f"container {self.container}" + (f" of Compose project {self.project}" if self.project else "")
        who += f" on {node}" if node else ""
        data = self.source if self.source.startswith("/") else f"volume {self.source}"
        if self.relation == "unrelated":
            return f"{who} can also write to {data}: make sure that both may use it at the same time"
        if self.is_running:
            return f"{who} is running with {data}: {format_stop(self.container, self.project)}"
        return (
            f"{who} is stopped, but has restart: always, so it will write to {data} again after a reboot. "
            f"On that node, run docker update --restart=no {shlex.quote(self.container)}"
        )


class ProjectFolder(Part, frozen=True, kw_only=True):
    """A folder with data, which a project mounts as ``relative``. ``container``: one that runs with it."""

    project: str
    relative: str
    path: str
    is_database: bool = False
    container: str = ""


class DataReport(Part, frozen=True, kw_only=True):
    writers: tuple[OtherWriter, ...] = ()
    folders: tuple[ProjectFolder, ...] = ()
    images: dict[str, ImageFacts] = {}
    seeds: dict[str, SeedPreview] = {}  # by volume
    error: str = ""  # why the node could not check


def is_system_path(source: str) -> bool:
    """Return whether a host path belongs to the operating system, so that writers may share it."""
    return _SYSTEM.fullmatch(source) is not None


def format_stop(container: str, project: str) -> str:
    alone = f"docker stop {shlex.quote(container)}"
    command = f"docker compose -p {shlex.quote(project)} stop (or {alone})" if project else alone
    return f"on that node, run {command}"


def list_writable(
    service: str, labels: Mapping[str, str], template: TaskTemplate, slot: int = 0
) -> Iterator[WritableMount]:
    """Yield the named volumes and host paths that a service can write to.

    Those with templates are left out, except that a given ``slot`` is filled in.
    """
    container = defaults.container(template)
    for mount in container.mounts or ():
        source = (mount.source or "").replace("{{.Task.Slot}}", str(slot)) if slot else mount.source
        is_stored = (mount.type or "bind") in ("bind", "volume")
        if is_stored and not mount.read_only and source and "{{" not in source:
            driver = mount.volume_options and mount.volume_options.driver_config
            yield WritableMount(
                service=service,
                stack=labels.get(STACK_LABEL, ""),
                image=container.image or "",
                source=source,
                device=get_bound_path((driver and driver.options) or {}),
            )


def get_bound_path(options: Mapping[str, str]) -> str:
    """Return the host path that a local volume with these options binds, or ""."""
    is_bind = not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(","))
    return options.get("device", "") if is_bind else ""
