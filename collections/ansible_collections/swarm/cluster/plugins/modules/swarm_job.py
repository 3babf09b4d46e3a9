#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Run a job."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_job
short_description: Run a job and wait for completion
version_added: 0.1.0
description:
  - Runs a service with mode C(replicated-job) or C(global-job) again. Create it with M(swarm.cluster.swarm_service).
  - Fails if a task fails and the restart policy does not allow another one.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Checks only that the job exists.
  diff_mode:
    support: none
  idempotent:
    support: none
    details:
      - The job runs every time.
options:
  name:
    description:
      - Name of the job.
    type: str
    required: true
  force:
    description:
      - Stop and replace an active run of a scheduled job. Otherwise the task fails, unless C(swarm-agent.schedule.overlap) is C(replace).
      - The active run of a job without a schedule is always replaced, with a warning.
    type: bool
    default: false
    version_added: 0.8.0
  wait:
    description:
      - Wait until it has completed.
    type: bool
    default: true
  wait_timeout:
    description:
      - Timeout in seconds.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Migrate the database
  swarm.cluster.swarm_job:
    name: migrate
"""

RETURN = r"""
state_text:
  description: The job's progress, in one sentence.
  returned: success, when O(wait=true)
  type: str
  sample: 1 of 1 tasks are complete
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _converge, _outcome, _service
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid


def run(module):
    client = _client.Client.of(module)
    name = module.params["name"]
    _client.require_manager(client)
    found = [s for s in client.get("/services", {"filters": {"name": {name: True}}}) or () if s["Spec"]["Name"] == name]
    if not found and module.check_mode:
        module.warn("the swarm has no service %s yet: an earlier task must create it" % name)
        return {"changed": True}
    if not found:
        raise Invalid("name", "the swarm has no service %s" % name)
    if not _service.mode_of(found[0]["Spec"]).endswith("job"):
        raise Invalid("name", "service %s is not a job" % name)
    if module.check_mode:
        return {"changed": True}
    query = {"force": "1"} if module.params["force"] else None
    started = client.call("POST", "/swarm-agent/services/%s/run" % found[0]["ID"], query)
    for warning in started["Warnings"] if started else ():  # released agents send no body
        module.warn(warning)
    if not module.params["wait"]:
        return {"changed": True}
    verdict, _job = _converge.wait(client, found[0]["ID"], module.params["wait_timeout"], {}, scheduled=True)
    if verdict.state != "done":
        raise ApiError("the job has not completed: %s" % verdict.text)
    return {"changed": True, "state_text": verdict.text}


def main():
    spec = dict(
        _client.ARGUMENTS,
        name={"type": "str", "required": True},
        force={"type": "bool", "default": False},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "int", "default": 3600},
    )
    module = AnsibleModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_job " + module.params["name"], lambda: run(module))


if __name__ == "__main__":
    main()
