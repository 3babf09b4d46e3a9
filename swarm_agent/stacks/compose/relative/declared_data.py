"""Checks ``x-swarm-data``, which lists the relative paths whose volumes receive files only once. Pure.

Once such a volume exists, a deployment repeats the archive that the stack has, whatever the client has there.
So the declaration replaces no task. A label tells the node to leave the volume alone even if it was restored
from a backup with other files.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.spec.project_files import DATA_KEY
from swarm_agent.stacks.compose.relative.paths import MountedPath
from swarm_agent.stacks.compose.relative.sent_files import MountConsent
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import BadProject, Project


def check_declared(
    project: Project, folder: str, paths: Sequence[MountedPath], consent: MountConsent
) -> Project:
    """Return the project with a note for each path that may belong to an inactive service.

    Raises BadProject, because a misspelt path would leave data unprotected.
    """
    fields, mounted = project.fields[DATA_KEY], {path.absolute: path for path in paths}
    errors, notes = [], []
    for written in project.data_paths:
        path = mounted.get(posixpath.normpath(posixpath.join(folder or "/", written)))
        if path is None and fields.reading.has_inactive:
            notes.append(Remark(*fields.place, DATA_KEY, f"no active service mounts {written}"))
        elif path is None:
            text = f"no service mounts {written}: list the source of a relative mount, such as ./uploads"
            errors.append(Remark(*fields.place, DATA_KEY, text))
        elif not path.is_writable:
            errors.append(path.remark(f"is listed under {DATA_KEY}, but all its mounts are read-only"))
        elif path.absolute in consent.send_files:
            errors.append(
                path.remark(
                    f"is listed under {DATA_KEY}, so its files are not sent. To send them, remove it from "
                    "that list"
                )
            )
    if errors:
        raise BadProject(tuple(errors))
    return replace(project, notes=(*project.notes, *notes))
