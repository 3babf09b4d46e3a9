#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Remove from a host what no container uses."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_prune
short_description: Prune unused containers, images and volumes
version_added: 0.1.0
description:
  - Frees disk space on the host that it runs on. Containers of running tasks are never touched.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: partial
    details:
      - Reports containers and their volumes, but not images or volumes that are already unused.
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  containers:
    description:
      - Remove stopped containers, including those of terminated tasks, with their logs.
    type: bool
    default: false
  images:
    description:
      - V(dangling) removes untagged images, V(unused) all that no container uses.
    type: str
    choices: [none, dangling, unused]
    default: none
  volumes:
    description:
      - Remove unused anonymous volumes, with their data.
    type: bool
    default: false
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Free space
  swarm.cluster.swarm_prune:
    containers: true
    images: unused
"""

RETURN = r"""
removed:
  description: Ids or names of what was removed.
  returned: success
  type: list
  elements: str
reclaimed:
  description: Reclaimed bytes, not counting volumes.
  returned: success
  type: int
"""

import re

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def remove_volumes(client):
    """Remove unused volumes without a name, one by one: older engines' own call also removes those with a name."""
    removed = []
    for volume in client.get("/volumes", {"filters": {"dangling": {"true": True}}})["Volumes"] or ():
        if re.fullmatch("[0-9a-f]{64}", volume["Name"]):
            try:
                client.call("DELETE", "/volumes/" + volume["Name"])
            except ApiError as error:
                if error.status not in (404, 409):  # gone, or in use since
                    raise
            else:
                removed.append(volume["Name"])
    return removed


def is_stopped(client, container):
    """Return whether a prune deletes the container. The engine's list misses an exit that it could not save."""
    stopped_states = ("created", "exited", "dead")
    if container["State"] in stopped_states:
        return True
    try:
        return client.get("/containers/%s/json" % container["Id"])["State"]["Status"] in stopped_states
    except ApiError as error:
        if error.status != 404:
            raise
        return False


def report_containers(module, client):
    """Warn about the data of stopped containers, and return their ids."""
    containers = client.get("/containers/json", {"all": "1"})
    stopped = [c for c in containers if is_stopped(client, c)]

    def list_volumes(some):
        return {m["Name"] for c in some for m in c.get("Mounts") or () if m["Type"] == "volume"}

    if stopped:
        host = client.get("/info")["Name"]
        names = sorted((c["Names"] or [c["Id"]])[0].lstrip("/") for c in stopped)
        module.warn("Pruning %s deletes these stopped containers with their files and logs: %s" % (host, ", ".join(names)))
        unused = list_volumes(stopped) - list_volumes(c for c in containers if c not in stopped)
        if unused:
            module.warn("These volumes on %s become unused, so a volume prune can delete them: %s" % (host, ", ".join(sorted(unused))))
    return [c["Id"] for c in stopped]


def run(module):
    client = _client.Client.of(module)
    stopped = report_containers(module, client) if module.params["containers"] else []
    if module.check_mode:
        return {"changed": bool(stopped), "removed": stopped, "reclaimed": 0}
    calls = []
    if module.params["containers"]:
        calls.append(("/containers/prune", {}, "ContainersDeleted"))
    if module.params["images"] != "none":
        dangling = "true" if module.params["images"] == "dangling" else "false"
        calls.append(("/images/prune", {"dangling": {dangling: True}}, "ImagesDeleted"))
    removed, reclaimed = [], 0
    for path, filters, key in calls:
        answer = client.call("POST", path, {"filters": filters})
        for item in answer.get(key) or ():
            removed.append(item if isinstance(item, str) else item.get("Deleted") or item["Untagged"])
        reclaimed += answer.get("SpaceReclaimed") or 0
    if module.params["volumes"]:
        removed += remove_volumes(client)
    return {"changed": bool(removed), "removed": removed, "reclaimed": reclaimed}


def main():
    spec = dict(
        _client.ARGUMENTS,
        containers={"type": "bool", "default": False},
        images={"type": "str", "choices": ["none", "dangling", "unused"], "default": "none"},
        volumes={"type": "bool", "default": False},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_prune", lambda: run(module))


if __name__ == "__main__":
    main()
