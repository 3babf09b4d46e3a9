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
  - Fails if a task fails and the restart policy does not allow another one, if tasks keep failing, or if another run replaces this one.
  - After a failure or a timeout, the run starts no further task. A task that is running is not interrupted, and the message names it.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Checks that the job exists, and that an active run does not forbid another one.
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
      - Stop and replace an active run. Otherwise, the new run of a job without a schedule waits for the running tasks.
      - For a scheduled job with an active run, the task then fails, unless C(swarm-agent.schedule.overlap) is C(replace).
    type: bool
    default: false
    version_added: 0.8.0
  output:
    description:
      - Return the exit codes and the output of the run's tasks, also if it fails. Ignored if O(wait=false).
      - The output is read from the tasks' logs. It is limited to the last 10,000 lines of each task, and to the last MiB of each stream.
      - A log that cannot be read, as with the log driver C(none), causes a warning.
      - If the job prints secrets, set C(no_log) on the task. Even with V(false), the message of a failure has the last lines of a log.
    type: bool
    default: true
    version_added: 0.9.0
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
- name: Build the report
  swarm.cluster.swarm_job:
    name: report
  register: report

- name: Show its output
  ansible.builtin.debug:
    var: report.stdout_lines
"""

RETURN = r"""
state_text:
  description: The job's progress, in one sentence.
  returned: success, when O(wait=true)
  type: str
  sample: 1 of 1 tasks are complete
rc:
  description: 0 if the run has completed, or else the exit code of the first of RV(tasks).
  returned: when O(output=true), if the run has completed or a task has exited with an error
  type: int
  version_added: 0.9.0
stdout:
  description: Standard output of the first of RV(tasks). With a TTY, it includes the standard error.
  returned: when O(output=true) and O(wait=true)
  type: str
  version_added: 0.9.0
stderr:
  description: Standard error of that task.
  returned: when O(output=true) and O(wait=true)
  type: str
  version_added: 0.9.0
truncated:
  description: Whether a part of that task's output is over the limit, or could not be read.
  returned: when O(output=true) and O(wait=true)
  type: bool
  version_added: 0.9.0
tasks:
  description:
    - Up to ten tasks of the run, the most recent first. Completed tasks precede the others, or failed tasks if the run has failed.
    - C(rc) is null for a task without an exit code.
  returned: when O(output=true) and O(wait=true)
  type: list
  elements: dict
  sample: [{id: k3x9q2a, node: host-2, state: complete, rc: 0, stdout: "3 migrations applied\n", stderr: "", truncated: false}]
  version_added: 0.9.0
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _change, _client, _job_output, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import changes, failed_jobs, jobs
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid


def wait(client, job_id, iteration, timeout):
    progress, log = _change.wait(lambda query: changes.fetch_progress(client, job_id, run=iteration, **query), timeout)
    if progress["Outcome"]["State"] == "superseded":  # the run may have completed just before the next one began
        job = client.get("/services/" + job_id)
        complete, wanted = jobs.count_completions(job, jobs.list_tasks(client, job_id, iteration), client.get("/nodes"))
        if complete >= max(wanted, 1):
            return _change.Verdict("done", "%d of %d tasks are complete" % (complete, wanted))
        return _change.Verdict("failed", "run %d was superseded by run %d" % (iteration, jobs.get_iteration(job["JobStatus"])))
    state = _change.to_verdict_state(progress)
    return _change.Verdict(state, _change.format_count(progress) if state == "done" else _change.format_state(progress) + log)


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
    if "JobStatus" not in found[0]:
        raise Invalid("name", "service %s is not a job" % name)
    started = jobs.start_run(client, found[0]["ID"], force=module.params["force"])
    for warning in started["Warnings"]:
        module.warn(warning)
    if module.check_mode or not module.params["wait"]:
        return {"changed": True}
    job_id, iteration = found[0]["ID"], started["Iteration"]
    is_removed = False
    try:
        verdict = wait(client, job_id, iteration, module.params["wait_timeout"])
    except ApiError as error:
        is_removed = error.status == 404
        verdict = _change.Verdict("failed", "the run was superseded by the removal of the job" if is_removed else str(error))
    if verdict.state != "done" and not is_removed:
        verdict = verdict._replace(text=verdict.text + failed_jobs.abandon(client, name, iteration))
    output = {}
    if module.params["output"]:
        output = _job_output.collect(client, job_id, iteration, module.warn, succeeded=verdict.state == "done")
    if verdict.state != "done":
        module.fail_json(msg="swarm_job %s: the job has not completed: %s" % (name, verdict.text), changed=True, **output)
    return {"changed": True, "state_text": verdict.text, **output}


def main():
    spec = dict(
        _client.ARGUMENTS,
        name={"type": "str", "required": True},
        force={"type": "bool", "default": False},
        output={"type": "bool", "default": True},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "int", "default": 3600},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_job " + module.params["name"], lambda: run(module))


if __name__ == "__main__":
    main()
