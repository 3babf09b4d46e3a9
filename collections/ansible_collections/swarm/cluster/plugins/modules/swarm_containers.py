#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Remove leftover containers of a swarm's tasks."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_containers
short_description: (Internal) Remove leftover task containers from a host
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Uses the host's own Docker Engine, so it needs neither C(swarm-agent) nor the docker command.
  - For a host that has left its swarm, or is about to.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  engine_socket:
    description:
      - The Docker Engine's own socket.
    type: path
    default: /var/run/docker.sock
  label:
    description:
      - The label that the containers have.
    type: str
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Remove leftover containers
  swarm.cluster.swarm_containers:
    label: swarm-agent.cluster.id
"""

RETURN = r"""
containers:
  description: Names of the containers that were removed, or would be.
  returned: success
  type: list
  elements: str
"""

import time

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, about_engine
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

REMOVAL_TIMEOUT_S = 120
TASK_LABEL = "com.docker.swarm.task.id"


def wait_until_gone(engine, container_id, refusal):
    """Raises ``refusal`` if the container stays: a removal that is in progress can still fail."""
    deadline = time.monotonic() + REMOVAL_TIMEOUT_S
    while engine.get("/containers/json", {"all": "1", "filters": {"id": {container_id: True}}}):
        if time.monotonic() >= deadline:
            raise refusal
        time.sleep(0.5)


def has_inherited_labels(engine, container):
    """Return whether it is a user's container, from an image that ``docker commit`` has made of a task."""
    task_id = (container.get("Labels") or {}).get(TASK_LABEL)
    if not task_id:
        return False
    try:
        image = engine.get("/images/%s/json" % container["ImageID"])
    except ApiError as error:
        if error.status != 404:
            raise
        return False
    return ((image.get("Config") or {}).get("Labels") or {}).get(TASK_LABEL) == task_id


def main():
    module = PrivateOptionsModule(
        argument_spec={
            "engine_socket": {"type": "path", "default": "/var/run/docker.sock"},
            "label": {"type": "str", "required": True},
        },
        supports_check_mode=True,
    )
    engine = _client.Client(module.params["engine_socket"], timeout=120, patience=0)
    removed = []
    try:
        filters = {"label": {module.params["label"]: True}}
        for container in engine.get("/containers/json", {"all": "1", "filters": filters}) or ():
            if has_inherited_labels(engine, container):
                continue
            name = (container.get("Names") or [container["Id"][:12]])[0].lstrip("/")
            if not module.check_mode:
                try:
                    engine.call("DELETE", "/containers/" + container["Id"], {"force": "1", "v": "1"})
                except ApiError as error:
                    # It has been removed meanwhile, or is being removed.
                    if error.status not in (404, 409):
                        raise
                    wait_until_gone(engine, container["Id"], error)
            removed.append(name)
    except ApiError as error:
        module.fail_json(msg="swarm_containers: %s" % about_engine(error))
    removed.sort()
    diff = {"before": "".join("container %s\n" % name for name in removed), "after": ""}
    module.exit_json(changed=bool(removed), containers=removed, diff=diff)


if __name__ == "__main__":
    main()
