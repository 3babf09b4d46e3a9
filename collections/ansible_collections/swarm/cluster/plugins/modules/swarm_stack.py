#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a stack."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_stack
short_description: Deploy, roll back or remove a stack from Compose files
version_added: 0.1.0
description:
  - Deploys or removes a stack, atomically, and waits until the services that it has changed have converged.
  - Fails if one of them fails, with the cause and the task's last log lines, or if another change supersedes the deployment.
    A run that changes nothing reports on the latest deployment.
  - If an unchanged service has failed, its failed tasks are retried, or its job runs again. An update that failures have paused is resumed
    once these tasks run.
  - What it deploys is the same as with C(docker stack deploy) and C(swarmctl stack deploy), so all three can be used on one stack.
  - Variables in the files come from O(secret_variables), the task's C(environment) and O(env_files), in this order of precedence.
  - With O(project_dir), services with C(build:) are built on the controller, and their images are uploaded to the managers.
  - Files and folders that are mounted by a relative path travel with the deployment, read-only. A missing or empty folder becomes a volume.
    A path that exists on a node stays a bind mount, so use O(project_dir) for files that all nodes need.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - The diff shows where tasks would run.
      - Images are built, but not uploaded.
  diff_mode:
    support: full
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the stack.
    type: str
    required: true
  state:
    description:
      - V(absent) removes the stack with its services, networks, secrets and configs. Volumes stay.
      - V(rolled_back) returns its services to O(deployment). Jobs do not run again, and volumes stay as they are.
    type: str
    choices: [present, absent, rolled_back]
    default: present
  deployment:
    description:
      - With O(state=rolled_back), the number of the deployment to restore, as M(swarm.cluster.swarm_stack_info) lists it.
    type: int
    version_added: 0.6.0
  rollback_on_failure:
    description:
      - Have the swarm undo the whole deployment if one of the services or jobs that it changes fails. The module then fails, too.
    type: bool
    default: false
    version_added: 0.6.0
  compose:
    description:
      - A list of Compose files, or a single one. Each is a path on the host, a file's text as a lookup returns it, or a mapping. Later entries
        override earlier ones.
      - Relative paths in a file begin at the first file's directory, those in a first text or mapping at C(/).
    type: raw
  env_files:
    description:
      - Files with variables for the Compose files, such as C(.env). Paths are found like those of O(compose), and later files override earlier ones.
      - Like C(docker stack deploy), and unlike C(swarmctl), the module reads no such file by default. It warns if the Compose files use
        variables that only a C(.env) beside the first one has. An empty list turns that warning off.
    type: list
    elements: str
    version_added: 0.9.0
  project_dir:
    description:
      - A directory on the controller, relative to the playbook's. Relative paths in O(compose) begin there.
      - All files, environment variables and registry credentials are then the controller's instead of the host's.
      - Services with C(build:) and without C(image:) need this option, and the C(docker) command on the controller.
    type: str
    version_added: 0.6.0
  build:
    description:
      - Also build the services that have both C(build:) and C(image:). Needs O(project_dir).
    type: bool
    default: false
    version_added: 0.6.0
  engine:
    description:
      - The controller's Docker context, or the URL, of the engine that builds. Needs O(project_dir).
      - By default it is the controller's own, also if C(DOCKER_HOST) or the current context names a swarm.
    type: str
    version_added: 0.6.0
  prepared:
    description:
      - Internal. The action plugin passes the project from O(project_dir) in this file.
    type: path
    version_added: 0.6.0
  request:
    description:
      - Internal. The action plugin sends its requests for O(project_dir) through the module.
    type: dict
    version_added: 0.8.0
  secret_variables:
    description:
      - Variables for the Compose files whose values are not logged, and are masked in the result.
      - They override the task's C(environment), which C(sudo) writes to the host's journal and C(-vvv) prints.
      - The diff then names the changed fields without their values.
    type: dict
  show_values:
    description:
      - Show the values of variables, commands and driver options in the diff. They may be secret.
      - With O(secret_variables), the diff shows no values in any case.
    type: bool
    default: false
    version_added: 0.8.0
  profiles:
    description:
      - Profiles whose services are included.
    type: list
    elements: str
    default: []
  prune:
    description:
      - Remove services that are no longer in O(compose).
    type: bool
    default: false
  follow_external:
    description:
      - Give the services the current version of each external secret and config, unless one of their labels selects a version.
        The stack's own secrets and configs always reach its services.
      - The versions are recorded in labels, so changing this option runs the jobs again that use such a secret or config.
    type: bool
    default: false
    version_added: 0.9.0
  resolve_image:
    description:
      - Whether to resolve image tags to digests, so that all nodes run the same image.
      - V(changed) keeps the digest of a service whose image is named as before. It cannot be combined with O(project_dir).
    type: str
    choices: [always, changed, never]
    default: always
  with_registry_auth:
    description:
      - Send this host's C(docker login) credentials to the nodes. C(DOCKER_AUTH_CONFIG) and credential helpers count, too.
    type: bool
    default: false
  strict:
    description:
      - Fail instead of warning about unsupported Compose options.
    type: bool
    default: false
  detach:
    description:
      - Do not wait for the result.
    type: bool
    default: false
  absent_retries:
    description:
      - With O(state=absent), wait up to this many times O(absent_retries_interval) for the stack's tasks to stop, and fail if they have not.
    type: int
    default: 0
    version_added: 0.9.0
  absent_retries_interval:
    description:
      - The seconds that each of O(absent_retries) allows.
    type: int
    default: 1
    version_added: 0.9.0
  wait_timeout:
    description:
      - Timeout in seconds.
    type: int
    default: 600
  resume:
    description:
      - The RV(resume) value of a run that timed out or was detached. The module then only waits and changes nothing.
    type: dict
seealso:
  - module: swarm.cluster.swarm_stack_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Deploy a stack from a file on the host
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    prune: true
    secret_variables:
      DB_PASSWORD: "{{ vault_db_password }}"
  environment:
    TAG: "1.4"

- name: Build a project on the controller, and deploy it without a registry
  swarm.cluster.swarm_stack:
    name: shop
    project_dir: ../shop
    compose:
      - compose.yaml

- name: Deploy an inline Compose definition
  swarm.cluster.swarm_stack:
    name: cache
    compose:
      - services:
          redis:
            image: redis:7

- name: Return a stack to its third deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: rolled_back
    deployment: 3

- name: Remove a stack
  swarm.cluster.swarm_stack:
    name: cache
    state: absent
"""

RETURN = r"""
changes:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
  sample: ["create service shop_web", "update service shop_db"]
changed_variables:
  description: The names of the environment variables that were added, changed or removed, by updated service.
  returned: success, after a deployment or rollback
  type: dict
  sample: {"shop_web": ["LOG_LEVEL"]}
  version_added: 0.8.0
files:
  description: The paths of the Compose files that were read, and of the files that they refer to.
  returned: when O(state=present)
  type: list
  elements: str
  sample: ["/srv/shop/compose.yaml", "/srv/shop/.env"]
  version_added: 0.8.0
reason:
  description: The manager's code for the cause.
  returned: when the deployment has failed or was superseded, with swarm-agent 0.8.0 or later
  type: str
  sample: superseded
  version_added: 0.8.0
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: "stack shop has converged: shop_web is updating, 1 of 2 tasks run"
resume:
  description: Pass this as O(resume) to wait for this change later.
  returned: on timeout, and with O(detach=true) outside check mode
  type: dict
  sample: {"changed": ["shop_web"]}
services:
  description: The stack's services with their progress; empty in check mode, and if the stack is absent.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "shop_web", "State": "converged", "Running": 2, "Wanted": 2}]
"""

import base64
import json
import os
import time
from urllib.parse import quote

from ansible.module_utils.common.parameters import remove_values
from ansible_collections.swarm.cluster.plugins.module_utils import _change, _client, _community_options, _content_versions, _missing, _outcome, _recovery, _stack
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, text_map

ROLLBACK_LEVEL = 8
MISSING = "the stack can only be deployed if an earlier task creates what is missing: %s"
REQUIRED_IF = [("state", "present", ("compose",)), ("state", "rolled_back", ("deployment",))]


class StackModule:
    """Applies the module's options to one stack."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.client = _client.Client.of(module)
        self.path = "/swarm-agent/stacks/" + quote(module.params["name"], safe="")
        self.recovery = _recovery.Recovery(self.client, self.params["resume"])
        self.renewed = set()  # in check mode: the kind and name of each secret and config that would have a new version by now

    def run(self):
        if self.params["request"]:
            return self.relay(self.params["request"])
        level = _client.require_manager(self.client)["Swarm"].get("FeatureLevel", 1)
        state = self.params["state"]
        if self.params["deployment"] is not None and (state != "rolled_back" or self.params["deployment"] < 1):
            raise Invalid("deployment", "must be at least 1, and needs state: rolled_back")
        if state == "absent":
            return self.absent()
        if level < ROLLBACK_LEVEL and (state == "rolled_back" or self.params["rollback_on_failure"]):
            raise Invalid("state" if state == "rolled_back" else "rollback_on_failure", "needs feature level 8: upgrade all managers")
        if self.params["resume"]:
            return self.resumed()
        if state == "rolled_back":
            return self.rolled_back()
        return _missing.tolerate_missing_file(self.module, self.present, {"services": [], "files": [], "changed_variables": {}})

    def relay(self, request):
        """Send a request of the action plugin, and return the response as it is."""
        data = request["body"].encode() if "body" in request else None
        if "file" in request:
            with open(request["file"], "rb") as file:
                data = file.read()
        response, content = self.client.exchange(request["method"], request["target"], data, request["headers"])
        return {"changed": False, "status": response.status, "content": base64.b64encode(content).decode()}

    def rolled_back(self):
        body = {"To": self.params["deployment"], "DryRun": self.module.check_mode}
        return self.report(self.client.call("POST", self.path + "/rollback", body=body))

    def absent(self):
        timeout = 0 if self.module.check_mode else self.params["absent_retries"] * self.params["absent_retries_interval"]
        ids = {one["ID"] for one in self.list_live()} if timeout > 0 else ()
        try:
            answer = self.client.change("DELETE", self.path)
        except ApiError as error:
            if error.status != 404:
                raise
            return {"changed": False, "changes": [], "services": []}
        self.warn(answer["Warnings"])
        gone = answer["Removed"]
        if ids and (left := _change.wait_until_stopped(self.client, ids, timeout)):
            self.fail({"changed": True}, "the stack is removed, but after %d s, %d of its tasks are still running" % (timeout, left))
        return {
            "changed": bool(gone),
            "changes": ["remove " + name for name in gone],
            "services": [],
            "diff": {"before": {name: {} for name in gone}, "after": {}},
        }

    def list_live(self):
        return self.client.get("/services", {"filters": {"label": {"com.docker.stack.namespace=" + self.params["name"]: True}}}) or ()

    def resumed(self):
        """An earlier run has made the change, and this one goes on waiting."""
        if set(self.params["resume"]) - {"deployment", "change", "log", "retry"} != {"changed"}:
            raise Invalid("resume", "is not what an earlier run has returned")
        result = {"changed": False, "changes": []}
        # Ansible has masked the parts of these names that equal a secret.
        masked, secrets = self.params["resume"]["changed"], self.module.no_log_values
        changed = {s["Name"] for s in self.services() if remove_values(s["Name"], secrets) in masked}
        change = next(iter(self.params["resume"].get("change") or ()), "")
        return dict(result, services=self.settle(changed, result, self.params["resume"].get("deployment", 0), change))

    def read_project(self):
        """The stack's specs, with the warnings about them and the files that they come from."""
        return self.read_prepared() or _stack.read(
            self.client,
            self.params["compose"],
            {**os.environ, **text_map(self.params["secret_variables"] or {}, "secret_variables")},
            Name=self.params["name"],
            Profiles=self.params["profiles"],
            Digests=self.params["resolve_image"] != "never",
            env_files=self.params["env_files"],
            with_logins=self.params["with_registry_auth"],
        )

    def present(self):
        project = self.read_project()
        if self.params["strict"] and project["Warnings"]:
            raise Invalid("compose", "; ".join(project["Warnings"]))
        self.warn(project.get("Notes", []) + project["Warnings"])
        versions = _content_versions.CurrentVersions(self.client, self.renewed)
        spec = _content_versions.label_stack(project["Spec"], versions) if self.params["follow_external"] else project["Spec"]
        if self.params["resolve_image"] == "changed":
            if self.params["project_dir"]:
                raise Invalid("resolve_image", "must be always or never with project_dir")
            spec = _stack.keep_digests(spec, self.list_live())
        body = {"Spec": spec, "RegistryAuth": project["RegistryAuth"], "Prune": self.params["prune"]}
        body["RollbackOnFailure"] = self.params["rollback_on_failure"]
        try:
            answer = self.plan(body) if self.module.check_mode else self.client.call("POST", self.path + "/deploy", body=body)
        except ApiError as error:
            if not self.module.check_mode or not ("not found" in str(error) or _missing.parse_refusal(error)):
                raise
            self.module.warn(MISSING % error)
            return {"changed": True, "changes": [], "services": [], "files": project["Files"]}
        if self.renewed:
            answer["Changes"] = _content_versions.predict_changes(answer["Changes"], spec, versions)
        unchanged = {one["Name"] for one in spec.get("Services") or ()} - {one["Name"] for one in answer["Changes"] if one["Kind"] == "service"}
        if unchanged:
            self.recovery.start(one for one in self.services() if one["Name"] in unchanged)
        return self.report(answer, answer["Deployment"] if self.params["rollback_on_failure"] else 0, files=project["Files"])

    def plan(self, body):
        answer, missing = _missing.plan_stack(
            self.params["name"], body["Spec"], lambda spec: self.client.call("POST", self.path + "/plan", body=dict(body, Spec=spec))
        )
        if missing:
            self.module.warn(MISSING % ", ".join(map(" ".join, missing)))
        return answer

    def report(self, answer, deployment=0, **more):
        """``deployment``: the number of one that the swarm judges by itself."""
        self.warn(answer["Warnings"])
        result = {
            "changed": bool(answer["Changes"] or self.recovery.names),
            "changes": ["%s %s %s" % (c["Action"], c["Kind"], c["Name"]) for c in answer["Changes"]] + ["retry service " + name for name in self.recovery.names],
            "services": [],
            "diff": _stack.halves(answer["Changes"], self.params["show_values"], has_secrets=bool(self.params["secret_variables"])),
            "changed_variables": _stack.list_variables(answer["Changes"]),
            **more,
        }
        if not self.module.check_mode:
            changed = {change["Name"] for change in answer["Changes"] if change["Kind"] == "service"}
            change = answer.get("Change", "")
            if self.params["detach"]:
                return dict(result, services=self.services(), resume=dict(build_resume(changed, deployment, change), **self.recovery.save()))
            result["services"] = self.settle(changed, result, deployment, change)
        return result

    def read_prepared(self):
        """The project as the action plugin has read and built it on the controller; None if it is on this host."""
        if not self.params["prepared"]:
            for option in ("build", "engine"):
                if self.params[option]:
                    raise Invalid(option, "needs project_dir, because images are built on the controller")
            if self.params["project_dir"]:
                raise Invalid("project_dir", "needs at least one entry in compose")
            return None
        with open(self.params["prepared"], "rb") as file:
            return json.load(file)

    def warn(self, warnings):
        for text in warnings:
            self.module.warn(text)

    def services(self):
        return self.fetch()["Services"]

    def fetch(self, query=None):
        """The stack, which this module has deployed."""
        try:
            return self.client.get(self.path, query)
        except ApiError as error:
            if error.status != 404:
                raise
            raise ApiError("the deployment was superseded by the removal of the stack", 404) from error

    def fail(self, result, cause):
        self.module.fail_json(**dict(result, msg="swarm_stack %s: %s" % (self.params["name"], cause)))

    def time_out(self, result, progress, resume, log=""):
        awaited = "stack %s has converged: %s" % (self.params["name"], progress)
        self.fail(dict(result, awaited=awaited, resume=dict(resume, **self.recovery.save())), "timed out (wait_timeout) waiting until " + awaited + log)

    def settle(self, changed, result, deployment, change):
        """Wait for the outcome, and return the services. ``change``: what identifies it; "" with an older agent."""
        stack, log = None, (self.params["resume"] or {}).get("log", "")
        deadline = time.monotonic() + self.params["wait_timeout"]
        pending, failures = self.recovery.wait_for_outcomes(self.params["wait_timeout"])
        if pending:
            self.time_out(result, pending, build_resume(changed, deployment, change))
        if change:
            stack, log = _change.wait(lambda query: self.fetch(dict(query, change=change)), deadline - time.monotonic(), log)
        if not stack:
            return self.settle_without_outcome(changed, result, deployment, build_resume(changed, deployment))
        outcome = stack["Outcome"]
        if outcome["State"] == "pending":
            own = [service for service in stack["Services"] if service["Name"] in outcome["Services"]]
            progress = _stack.format_progress([service for service in own if service["State"] != "converged"])
            resume = dict(build_resume(changed, deployment, change), log=log)
            self.time_out(result, progress or "its new tasks are being monitored", resume, log)
        self.warn([text for s in stack["Services"] if s["Name"] in outcome["Services"] for text in s.get("Warnings", ())])
        if outcome["State"] != "succeeded":
            self.fail(dict(result, reason=outcome["Reason"]), outcome["Message"] + log)
        for name in sorted(failures.keys() & set(outcome["Services"])):  # the outcome does not cover a later run of a job
            self.fail(dict(result, reason=failures[name]["Reason"]), failures[name]["Message"])
        others = [s for s in stack["Services"] if s["Name"] not in outcome["Services"] and s["State"] not in ("converged", "rolled back")]
        if others:
            self.module.warn("not part of this change: " + _stack.format_progress(others))
        return stack["Services"]

    def settle_without_outcome(self, changed, result, deployment, resume):
        """Wait until all services have stayed as declared for a while."""
        began = time.monotonic()
        steady_since = None
        while True:
            stack = self.fetch()
            services = stack["Services"]
            if deployment:
                state, text = _stack.judge_deployment(stack, deployment)
            elif self.params["state"] == "rolled_back":  # a failed job may remain
                state, text = _stack.judge([s for s in services if s["Name"] in changed], ())
            else:
                state, text = _stack.judge(services, changed)
            now = time.monotonic()
            steady_since = (steady_since or now) if state == "done" else None
            # What was as declared all along need not show that it stays so.
            if state == "done" and (deployment or not changed or now - steady_since >= _stack.SETTLED_S):
                return services
            if state == "failed":
                self.fail(result, "the stack cannot converge: " + text)
            if now - began > self.params["wait_timeout"]:
                self.time_out(result, text, resume)
            time.sleep(0.5)


def build_resume(changed, deployment, change=""):
    """The value with which a later run waits for this change."""
    resume = {"changed": sorted(changed)}
    if deployment:
        resume["deployment"] = deployment
    if change:  # as a key, because Ansible masks the parts of values that equal a secret
        resume["change"] = {change: ""}
    return resume


def build_argument_spec():
    return dict(
        _client.ARGUMENTS,
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent", "rolled_back"], "default": "present"},
        deployment={"type": "int"},
        rollback_on_failure={"type": "bool", "default": False},
        compose={"type": "raw"},
        secret_variables={"type": "dict", "no_log": True},
        show_values={"type": "bool", "default": False},
        env_files={"type": "list", "elements": "str"},
        project_dir={"type": "str"},
        build={"type": "bool", "default": False},
        engine={"type": "str"},
        prepared={"type": "path"},
        request={"type": "dict"},
        profiles={"type": "list", "elements": "str", "default": []},
        prune={"type": "bool", "default": False},
        follow_external={"type": "bool", "default": False},
        resolve_image={"type": "str", "choices": ["always", "changed", "never"], "default": "always"},
        with_registry_auth={"type": "bool", "default": False},
        strict={"type": "bool", "default": False},
        detach={"type": "bool", "default": False},
        absent_retries={"type": "int", "default": 0},
        absent_retries_interval={"type": "int", "default": 1},
        wait_timeout={"type": "int", "default": 600},
        resume={"type": "dict"},
    )


def main():
    module = _community_options.CompatibleModule(["compose", "request"], {}, argument_spec=build_argument_spec(), supports_check_mode=True, required_if=REQUIRED_IF)
    _outcome.finish(module, "swarm_stack " + module.params["name"], StackModule(module).run)


if __name__ == "__main__":
    main()
