"""What a service stores about its replicas' data, so that a later revision can be compared with it."""

from __future__ import annotations

from swarm_agent.core.objects.base import Part
from swarm_agent.core.objects.spec.specs import Labels, TaskTemplate


class ImageLayout(Part, frozen=True, kw_only=True):
    """The paths at which an image keeps data, with the command and the variables of one revision."""

    volumes: tuple[str, ...] = ()  # its ``VOLUME`` instructions
    directories: tuple[str, ...] = ()  # of the recognized database that it runs


class ReplicaData(Part, frozen=True, kw_only=True):
    """Describes the newest task that has run with data. It outlasts that task."""

    revision_id: str
    since: int  # when that task was created; older ones no longer count
    labels: Labels = {}  # those that declare caches and ephemeral paths
    image_paths: tuple[str, ...] = ()  # where that task had the volumes of images
    layout: ImageLayout | None = None
    spent: str = ""  # the value of the label ``leave-data`` that has confirmed an earlier change
    next_revision_id: str = ""  # the revision to which ``next_layout`` belongs
    next_layout: ImageLayout | None = None
    held_template: TaskTemplate | None = None  # that of ``revision_id``, while the current revision is held
    earlier: ReplicaData | None = None  # before the confirmed change that led here
