#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about services."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_service_info
short_description: Get information about services of the swarm and their tasks
version_added: 0.1.0
description:
  - Returns services as the swarm's API returns them, each with its tasks and its progress in one sentence.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the service. All services, if omitted.
    type: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Get information about one service
  swarm.cluster.swarm_service_info:
    name: web
  register: web

- name: Check that it has converged
  ansible.builtin.assert:
    that: web.services[0].converged
    fail_msg: "{{ web.services[0].state_text }}"
"""

RETURN = r"""
exists:
  description: Whether any service was found.
  returned: success
  type: bool
services:
  description:
    - The services, ordered by name. C(tasks) are those of the current specification.
    - C(converged) is true if all tasks run that specification, none is in a crash loop, and no update is in progress or paused.
    - C(serving) is true if all tasks, of any specification, have run steadily for ten seconds.
    - C(status) is the state that C(swarmctl stack ps) and the dashboard show, such as V(healthy) or V(crash loop).
  returned: success
  type: list
  elements: dict
  sample: [{"service": {"ID": "k55byvyv9qp3vxxh3m1tlyhdz"}, "tasks": [], "converged": true, "serving": true, "status": "healthy",
    "state_text": "3 of 3 tasks run"}]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _change, _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

BATCH = 50  # ids in one URL


def fetch_progress(client, ids):
    """Return the manager's view of the services, without those that have just been removed."""
    try:
        return client.get("/swarm-agent/progress", {"services": ",".join(ids)})
    except _client.ApiError as error:
        if error.status != 404:
            raise
    return [one for id_ in ids for one in fetch_progress(client, [id_])] if len(ids) > 1 else []


def describe(progress):
    count = _change.format_count(progress)
    if (progress["Job"] or {}).get("Scheduled"):
        return {"converged": True, "serving": True, "state_text": "it runs on its schedule"}
    converged = progress["State"] in ("converged", "rolled back")
    cause = "" if converged else progress["Message"] or progress["WaitsFor"]
    if not converged:
        cause = "; ".join(filter(None, (progress["Reason"].replace("_", " "), cause)))
    elif not progress["Serving"]:
        cause = "a task has only just started"
    return {"converged": converged, "serving": progress["Serving"], "state_text": "%s; %s" % (count, cause) if cause else count}


def look(client, name):
    filters = {"filters": {"name": {name: True}}} if name else None
    nodes = client.get("/nodes")
    names = {n["ID"]: n["Description"]["Hostname"] for n in nodes}
    services = [s for s in client.get("/services", filters) or () if not name or s["Spec"]["Name"] == name]
    ids = [service["ID"] for service in services]
    progress = {one["Name"]: one for start in range(0, len(ids), BATCH) for one in fetch_progress(client, ids[start : start + BATCH])}
    found = []
    for service in sorted(services, key=lambda s: s["Spec"]["Name"]):
        own = progress.get(service["Spec"]["Name"])
        if own is None:
            continue
        wanted = {"service": {service["ID"]: True}, "_up-to-date": {"true": True}}
        tasks = client.get("/tasks", {"filters": wanted}) or []
        state = dict(describe(own), status=own["Status"]["State"])
        found.append(dict(state, service=service, tasks=[dict(task, NodeName=names.get(task.get("NodeID"))) for task in tasks]))
    return found


def main():
    spec = dict(_client.ARGUMENTS, name={"type": "str"})
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)

    def run():
        client = _client.Client.of(module)
        _client.require_manager(client)
        found = look(client, module.params["name"])
        return {"changed": False, "exists": bool(found), "services": found}

    _outcome.finish(module, "swarm_service_info", run)


if __name__ == "__main__":
    main()
