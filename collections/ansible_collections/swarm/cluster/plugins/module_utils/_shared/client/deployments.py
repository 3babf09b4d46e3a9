# SPDX-License-Identifier: Apache-2.0
"""Have the agent convert a Compose project to specs, and deploy these."""

from __future__ import annotations

import base64
from collections.abc import Callable
from pathlib import Path

from ..bounded_read import MAX_PROJECT_FILE_BYTES, read_file
from ..own_files import OwnFiles
from .project_files import read_mounts
from .requests import AgentClient, ApiError, Json, build_path


def encode_file(path: str | Path) -> str | None:
    """Return a file's content in base64, or None if there is no such file. Raises ``OSError``."""
    try:
        return base64.b64encode(read_file(path, MAX_PROJECT_FILE_BYTES)).decode()
    except (FileNotFoundError, NotADirectoryError):
        return None


def send_project(
    client: AgentClient,
    query: str,
    body: Json,
    read_content: Callable[[str], str | None],
    find_own_files: Callable[[], OwnFiles],
    find_logins: Callable[[list[str]], Json] | None = None,
) -> Json:
    """Return the project with its specs. The files that the agent asks for are added to the ``body``.

    ``find_logins`` returns the logins for images. A credential store cannot list its registries, so the
    project is then converted twice.
    """
    if find_logins:
        first = send_project(client, query, {**body, "Digests": False}, read_content, find_own_files)
        services = first["Spec"].get("Services", ())
        body["Registries"] = find_logins([one["TaskTemplate"]["ContainerSpec"]["Image"] for one in services])
    while True:
        response: Json = client.call("POST", f"/swarm-agent/compose?{query}", body=body)
        if response.get("Needed"):
            body["Contents"].update({path: read_content(path) for path in response["Needed"]})
        elif response.get("NeededMounts"):
            body["Mounts"] = read_mounts(response["NeededMounts"], find_own_files().classify)
        else:
            return response


def build_request(project: Json, *, prune: bool, is_partial: bool) -> Json:
    """Return the body of a plan or a deployment. Like the deployment, the plan retries failed services."""
    body = {"Spec": project["Spec"], "RegistryAuth": project["RegistryAuth"], "Prune": prune, "Retry": True}
    return {**body, "Only": project["Only"]} if is_partial else body


def fetch_deployed(client: AgentClient, stack: str, query: Json | None = None) -> Json:
    """Return a stack that this client has deployed. With ``change`` in the query, it has that ``Outcome``."""
    try:
        return dict(client.get(build_path("stacks", stack), query))
    except ApiError as error:
        if error.status != 404:
            raise
        raise ApiError("the deployment was superseded by the removal of the stack", 404) from error
