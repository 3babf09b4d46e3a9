#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a service."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_service
short_description: Manage swarm services
version_added: 0.1.0
description:
  - Creates, updates or removes a service, and waits until it has converged.
  - Options that are omitted are left unchanged, so that a service scaled by hand or by other tools keeps its size.
    With O(exclusive=true), they are reset.
  - A list or mapping replaces the existing one; an empty one clears it. The options under O(placement), O(limits), O(reservations),
    O(restart_config), O(update_config), O(rollback_config) and O(healthcheck) are set individually.
  - If an unchanged service has failed, its failed tasks are retried, or its job runs again. An update that failures have paused is resumed
    once these tasks run.
  - Must run on a manager. Use C(delegate_to) if the play is for other hosts.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.service
  - swarm.cluster.service_update
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: partial
    details:
      - O(force_update=true) replaces the tasks every time, and O(resolve_image=always) follows a tag that has moved.
options:
  name:
    description:
      - Name of the service.
    type: str
    required: true
  state:
    description:
      - Whether the service should exist.
      - V(rolled_back) returns it to O(revision), or else to its previous specification unless its last change was a rollback.
    type: str
    choices: [present, absent, rolled_back]
    default: present
  revision:
    description:
      - With O(state=rolled_back), the revision to restore, as RV(revision) returned it. Its labels and its count stay as they are.
    type: int
    version_added: 0.9.0
  show_values:
    description:
      - Show the values of variables, commands and driver options in the diff and in RV(service). They may be secret.
    type: bool
    default: false
    version_added: 0.8.0
  wait:
    description:
      - Wait until the service has converged or, with O(state=absent), its tasks have stopped.
      - The module fails if the rollout is paused or rolled back, if its tasks keep failing, or if another update supersedes it.
        The message names the cause, with the task's last log lines.
    type: bool
    default: true
  wait_timeout:
    description: Timeout in seconds.
    type: int
    default: 300
  resume:
    description:
      - The RV(resume) value of a run that timed out or did not wait, with the same other options. The module then only waits and changes nothing.
    type: dict
  constraints:
    description: Deprecated. Use O(placement.constraints).
    type: list
    elements: str
  preferences:
    description: Deprecated list of spread keys. Use O(placement.preferences).
    type: list
    elements: str
  max_replicas_per_node:
    description: Deprecated. Use O(placement.replicas_max_per_node).
    type: int
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Run a web server with three replicas
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    replicas: 3
    publish:
      - published_port: 80
        target_port: 8080
    update_config:
      order: start-first
      failure_action: rollback

- name: Scale the service
  swarm.cluster.swarm_service:
    name: web
    replicas: 5

- name: Undo its last update
  swarm.cluster.swarm_service:
    name: web
    state: rolled_back

- name: Remove it
  swarm.cluster.swarm_service:
    name: web
    state: absent
"""

RETURN = r"""
service:
  description: The service as the API returns it, after the change; empty when it is absent. Values that may be secret need O(show_values).
  returned: success
  type: dict
  sample: {"ID": "k55byvyv9qp3vxxh3m1tlyhdz", "Spec": {"Name": "web"}}
changes:
  description: The paths in the specification that changed, or would change. V(Retry) stands for another attempt of a failed service.
  returned: success
  type: list
  elements: str
  sample: ["TaskTemplate.ContainerSpec.Image", "Mode.Replicated.Replicas"]
reset:
  description: The paths that changed, or would change, only because the task omits them. They include single entries of lists and mappings.
  returned: success, when O(state=present)
  type: list
  elements: str
  sample: ["EndpointSpec.Ports", "TaskTemplate.ContainerSpec.Env.DEBUG"]
  version_added: 0.9.0
changed_variables:
  description: The names of the environment variables that were added, changed or removed, or would be.
  returned: success, when O(state=present)
  type: list
  elements: str
  sample: ["LOG_LEVEL"]
  version_added: 0.8.0
revision:
  description: The number of the service's revision after the change.
  returned: success, outside check mode, unless O(state=absent)
  type: int
  version_added: 0.9.0
rebuilt:
  description: Whether O(recreate) has replaced the service, or would.
  returned: success
  type: bool
  version_added: 0.9.0
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: "service web has converged: 2 of 3 tasks run"
resume:
  description: Pass this as O(resume) to wait for this change later.
  returned: on timeout, and with O(wait=false) outside check mode
  type: dict
  sample: {"id": "k55byvyv9qp3vxxh3m1tlyhdz", "stale": {}}
state_text:
  description: The service's progress, in one sentence.
  returned: success, when O(wait=true)
  type: str
  sample: 3 of 3 tasks run
"""

import base64
import functools
import json
import random
import re
import time
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _compare, _converge, _deprecated, _hidden_values, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils import _change, _content_versions, _exclusive, _port_addresses, _recovery, _service, _service_options
from ansible_collections.swarm.cluster.plugins.module_utils import _community_options, _logins, _missing, _revisions
from ansible_collections.swarm.cluster.plugins.module_utils import _service_parts as parts
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

PRIVATE_OPTIONS = ("env", "command", "args", "healthcheck", "labels", "container_labels", "logging", "log_driver", "mounts", "networks")


class ServiceModule:
    """Applies the module's options to the swarm."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.client = _client.Client.of(module)
        self.name = module.params["name"]
        resolve = str(self.params["resolve_image"]).lower()
        self.params["resolve_image"] = {"true": "always", "yes": "always", "false": "never", "no": "never"}.get(resolve, resolve)
        self.missing = []  # what an earlier task may have created, had this not been check mode
        self.recovery = _recovery.Recovery(self.client, self.params["resume"])
        self.renewed = set()  # in check mode: the kind and name of each secret and config that would have a new version by now

    @functools.cached_property
    def versions(self):
        return _content_versions.CurrentVersions(self.client, self.renewed)

    def run(self):
        return _missing.tolerate_missing_file(self.module, self.apply, {"service": {}, "changed_variables": [], "reset": [], "rebuilt": False})

    def apply(self):
        for warning in _deprecated.migrate_service_options(self.params):
            self.module.warn(warning)
        _service.check_name(self.name)
        if self.params["resolve_image"] not in ("always", "changed", "never"):
            raise Invalid("resolve_image", "must be always, changed or never")
        if self.params["exclusive"] and self.params["state"] == "present":
            if self.params["image"] is None:
                raise Invalid("image", "is required with exclusive, because the task is the whole specification")
            self.params.update(mode=self.params["mode"] or "replicated", labels=self.params["labels"] or {}, publish=self.params["publish"] or [])
        _service.assignments(self.params, _ANY_IDS)  # refuse invalid values before calling the API
        _client.require_manager(self.client)
        if self.params["revision"] is not None and self.params["state"] != "rolled_back":
            raise Invalid("revision", "needs state: rolled_back")
        step = self.rolled_back if self.params["state"] == "rolled_back" and not self.params["resume"] else self.present
        result = {"rebuilt": False, **_client.undisturbed(self.absent if self.params["state"] == "absent" else step)}
        return result if self.params["show_values"] else dict(result, service=_hidden_values.hide_values(result["service"]))

    def describe_change(self, before, after):
        """The result's keys for two specifications, or for their changed parts."""
        variables = [((one.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Env") for one in (before, after)]
        if not self.params["show_values"]:
            before, after = _hidden_values.hide_change("", before, after)
        names = [name for name, _old, _new in _hidden_values.compare_variables(*variables)]
        return {"diff": {"before": before, "after": after}, "changed_variables": names}

    # -- absent

    def absent(self):
        service = self.find()
        result = {"changed": service is not None, "service": {}, "changes": []}
        if service is None:
            return result
        result["diff"] = {"before": {"service": self.name}, "after": {}}
        try:
            self.client.change("DELETE", "/services/" + service["ID"])
        except ApiError as error:
            if error.status != 404:
                raise
        if self.params["wait"] and not self.module.check_mode:
            self.wait_gone(service["ID"])
        return result

    def wait_gone(self, service_id):
        if left := _change.wait_until_stopped(self.client, {service_id}, self.params["wait_timeout"]):
            raise ApiError("service %s is removed, but after %d s, %d of its tasks are still running" % (self.name, self.params["wait_timeout"], left))

    # -- rolled back

    def rolled_back(self):
        for option in (*_service_options.SPEC, "exclusive", "recreate", "force_update", "registry_auth", "with_registry_auth"):
            if self.params[option] is not None and self.params[option] is not False:
                raise Invalid(option, "cannot be combined with state: rolled_back")
        service = self.find()
        if service is None:
            raise Invalid("name", "there is no service %s to roll back" % self.name)
        result, warnings = _revisions.roll_back(self.client, service, self.params["revision"])
        for warning in warnings:
            self.module.warn(warning)
        return self.settle(service["ID"], result, None)

    # -- present

    def present(self):
        if self.params["resume"]:  # an earlier run has changed it, and this one goes on waiting
            if set(self.params["resume"]) - {"changes", "revision", "log", "retry"} != {"id", "stale"}:
                raise Invalid("resume", "is not what an earlier run has returned")
            return self.wait(self.params["resume"], dict(changed=False, changes=[], changed_variables=[], reset=[], revision=self.params["resume"].get("revision")))
        service = self.find()
        if service is None:
            return self.create()
        before = service["Spec"]
        mode = _service.mode_of(before)
        if self.params["mode"] not in (None, mode):
            if not self.params["recreate"]:
                raise Invalid(
                    "mode",
                    "service %s is %s, and a service's mode cannot be changed. Set recreate to remove the service and create it again"
                    % (self.name, mode),
                )
            return self.create(replaces=before)
        self.params["mode"] = mode  # which tells what replicas means
        wanted, reset = self.add_omitted(self.wanted(before), before)
        changed = _service.without_live_count(before, _compare.difference(before, wanted))
        if self.params["exclusive"] and not changed:
            changed = [_compare.Assignment(("Labels", label), before["Labels"][label]) for label in self.versions.list_outdated(before)]
        after = _service.complete(before, _compare.apply(before, changed))
        if self.params["force_update"]:
            template = after.setdefault("TaskTemplate", {})
            template["ForceUpdate"] = (template.get("ForceUpdate") or 0) + 1
            path = ("TaskTemplate", "ForceUpdate")
            changed.append(_compare.Assignment(path, template["ForceUpdate"]))
        stale = None
        if changed:
            stale = service.get("UpdateStatus") or {}
            query = {"version": service["Version"]["Index"], "registryAuthFrom": "spec"}
            self.send("/services/%s/update" % service["ID"], query, after)
        if predicted := self.versions.predict_labels(after):  # the swarm would refuse versions that do not exist yet
            after = dict(after, Labels=dict(after["Labels"], **predicted))
            changed = [one for one in changed if one.path[0] != "Labels"] + [_compare.Assignment(("Labels",), after["Labels"])]
        result = {
            "changed": bool(changed),
            "changes": [".".join(a.path) for a in changed],
            "reset": reset,
            **self.describe_change(**_compare.diff(before, after, changed)),
            "service": dict(service, Spec=after),
        }
        if not changed and self.auth_header() and self.replace_credentials(service["ID"]):
            result.update(changed=True, changes=["RegistryAuth"])
        if not changed and self.recovery.start([_change.find_progress(self.client, service["ID"])]):
            result.update(changed=True, changes=[*result["changes"], "Retry"])
        return self.settle(service["ID"], result, stale)

    def replace_credentials(self, service_id):
        """Return whether the stored registry credentials differed."""
        path = "/swarm-agent/services/%s/registry-auth" % service_id
        try:
            return self.client.change("POST", path, headers=self.auth_header())["Changed"]
        except ApiError as error:
            if error.status not in (404, 501):
                raise
        self.module.warn("until all managers are upgraded, a change of registry_auth alone needs force_update")
        return False

    def create(self, replaces=None):
        if self.params["image"] is None:
            raise Invalid("image", "service %s does not exist yet, and creating it needs an image" % self.name)
        base = _service.new_spec(self.name, self.params)
        wanted = self.add_omitted(self.wanted(base), base)[0]
        spec = _service.complete(base, _compare.apply(base, wanted))
        result = {
            "changed": True,
            "changes": sorted({".".join(a.path) for a in wanted}),
            "reset": self.add_omitted(wanted, replaces)[1] if replaces else [],
            "rebuilt": bool(replaces),
            **self.describe_change(_compare.readable("", replaces or {}), _compare.readable("", spec)),
            "service": {"Spec": spec},
        }
        if replaces:
            self.make_room(spec)
            if self.module.check_mode:
                return result
        answer = self.send("/services/create", None, spec)
        return self.settle(answer.get("ID"), result, {})

    def make_room(self, spec):
        """Remove the service that ``spec`` replaces, unless the swarm would refuse this one. Name and ports are still taken when it is asked."""
        alone = dict(_port_addresses.release_ports(spec), Name="check-%032x" % random.getrandbits(128))
        self.request(_client.DRY_RUN + "/services/create", None, alone, self.client.call)
        self.absent()

    def request(self, path, query, spec, call):
        """The swarm's response; {} in check mode if it lacks an object that the service needs."""
        try:
            return {} if self.missing else call("POST", path, query, spec, self.auth_header())
        except ApiError as error:
            if not self.module.check_mode or not _missing.parse_refusal(error):
                raise
            self.missing += map(" ".join, _missing.parse_refusal(error))
            return {}

    def send(self, path, query, spec):
        answer = self.request(path, query, spec, self.client.change)
        if self.missing:  # in check mode
            self.module.warn(
                "the swarm has no %s yet, so whether service %s would be accepted is not known" % (", ".join(self.missing), self.name)
            )
        for warning in answer.get("Warnings") or ():
            self.module.warn(warning)
        return answer

    def settle(self, service_id, result, stale):
        """Wait if requested. ``stale``: the update status from before the change, None if nothing was changed."""
        if self.module.check_mode:
            return result
        resume = {"id": service_id, "stale": stale, "changes": result["changes"], **self.recovery.save()}
        revision = _change.find_revision(self.client, service_id)
        if revision:
            resume["revision"] = result["revision"] = revision
        if not self.params["wait"]:
            return dict(result, service=self.client.get("/services/" + service_id), resume=resume)
        return self.wait(resume, result)

    def wait(self, resume, result):
        """Wait for the change that ``resume`` describes, and fail unless it succeeds."""
        try:
            verdict, log = self.wait_for_outcome(resume)
            verdict = verdict or self.wait_without_outcome(resume)
            service = self.client.get("/services/" + resume["id"])
        except ApiError as error:
            if error.status != 404:
                raise
            verdict, log = _converge.Verdict("failed", "the change was superseded by the removal of the service"), ""
        else:
            if verdict.state != "failed" and (cause := self.find_reversal(service, resume)):
                verdict, log = _converge.Verdict("failed", cause), ""
        if verdict.state == "done":
            return dict(result, service=service, state_text=verdict.text)
        result.pop("service", None)  # it would bury the reason
        result["msg"] = "service %s cannot converge: %s%s" % (self.name, verdict.text, log)
        if verdict.state == "waiting":
            result["awaited"] = "service %s has converged: %s" % (self.name, verdict.text)
            result["msg"] = "timed out (wait_timeout) waiting until " + result["awaited"] + log
            result["resume"] = dict(resume, log=log, **self.recovery.save())
        self.module.fail_json(**result)
        raise AssertionError("fail_json does not return")

    def wait_for_outcome(self, resume):
        """The manager's verdict, or None with an older agent, and the log of the cause."""
        if "revision" not in resume:
            return None, ""
        deadline = time.monotonic() + self.params["wait_timeout"]
        if pending := self.recovery.wait(self.params["wait_timeout"]):
            return _converge.Verdict("waiting", pending), ""
        fetch = functools.partial(_change.fetch_progress, self.client, resume["id"], revision=resume["revision"])
        progress, log = _change.wait(lambda query: fetch(**query), deadline - time.monotonic(), resume.get("log", ""))
        if progress is None:
            return None, ""
        for warning in progress.get("Warnings", ()) if progress["Outcome"]["State"] != "pending" else ():
            self.module.warn(warning)
        return _converge.Verdict(_change.to_verdict_state(progress), _change.format_state(progress)), log

    def wait_without_outcome(self, resume):
        hold = _converge.monitor_seconds(self.client.get("/services/" + resume["id"])["Spec"])
        resumed = bool(self.params["resume"])
        return _converge.wait(self.client, resume["id"], self.params["wait_timeout"], resume["stale"], hold, resumed=resumed)[0]

    def find_reversal(self, service, resume):
        """What has undone the change unnoticed, or "". A new count or label makes no revision, and the revision is read only after the write."""
        status, stale = service.get("UpdateStatus") or {}, resume["stale"]
        if stale is not None and status.get("State") == "rollback_completed" and status.get("StartedAt") != stale.get("StartedAt"):
            return "rolled back: %s" % status.get("Message")
        previous = service.get("PreviousSpec")
        if not previous or not resume.get("changes"):
            return ""
        wanted = _service.assignments(dict(self.params, mode=_service.mode_of(previous)), self.ids())
        wanted = self.add_omitted(_port_addresses.assign_label(wanted, self.params["publish"], service["Spec"]), service["Spec"])[0]
        differing = _service.without_live_count(service["Spec"], _compare.difference(service["Spec"], wanted))
        # The previous spec shows that a value was applied, but stays as it is if a service is scaled during an update.
        lost = sorted({".".join(a.path) for a in differing if a.holds(previous) or a.path[0] == "Mode"}.intersection(resume["changes"]))
        return "the change was superseded by another update of " + ", ".join(lost) if lost else ""

    # -- looking things up

    def find(self):
        """Find the service by its exact name; in a path, an id would match, too."""
        for service in self.client.get("/services", {"filters": {"name": {self.name: True}}}) or ():
            if service["Spec"]["Name"] == self.name:
                return service
        return None

    def wanted(self, before):
        found = _port_addresses.assign_label(_service.assignments(self.params, self.ids()), self.params["publish"], before)
        image, resolve = self.params["image"], self.params["resolve_image"]
        if image is None or "@" in image or resolve == "never":
            return found
        now = ((before.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Image")
        same = _service.image_name(now) == _service.image_name(image)
        if same and resolve == "changed":
            return found
        resolved = self.resolve(image)
        if resolved is None:
            return found
        path = ("TaskTemplate", "ContainerSpec", "Image")
        return [_compare.Assignment(path, resolved, None) if a.path == path else a for a in found]

    def add_omitted(self, wanted, before):
        """With exclusive, the assignments for the whole specification, and the paths that they reset."""
        if not self.params["exclusive"]:
            return wanted, []
        labels = self.versions.build_labels(_compare.apply({}, wanted))
        return _exclusive.complete(wanted, before, labels, keeps_count=self.params["replicas"] == -1)

    def resolve(self, image):
        """The image with the digest from its registry; None, with a warning, if the registry does not provide it."""
        try:
            answer = self.client.get("/distribution/%s/json" % image, headers=self.auth_header())
        except ApiError as error:
            self.module.warn("could not get the digest of image %s from its registry, so each node will resolve the tag itself: %s" % (image, error))
            if not self.auth_header() and re.search("unauthorized|denied|auth", str(error), re.IGNORECASE):
                self.module.warn("to use this host's docker login for image %s, set with_registry_auth: true" % image)
            return None
        digest = ((answer or {}).get("Descriptor") or {}).get("digest")
        return "%s@%s" % (_service.image_name(image), digest) if digest else None

    def ids(self):
        """The ids of the networks, secrets and configs that the options name, by name."""
        names = [parts.network(option, "networks[%d]" % i)[0] for i, option in enumerate(self.params["networks"] or ())]
        found = {"networks": {name: self.id_of("networks", name, "/networks/" + quote(name, safe="")) for name in names}}
        for option, kind in (("secrets", "secret"), ("configs", "config")):
            names = [ref[kind + "_name"] for ref in self.params[option] or () if not ref[kind + "_id"]]
            found[option] = {name: self.id_of(option, name, "/%s/%s" % (option, quote(name, safe=""))) for name in names}
        return found

    def id_of(self, option, name, path):
        try:
            found = self.client.get(path, {"scope": "swarm"} if option == "networks" else None)
        except ApiError as error:
            if error.status != 404:
                raise
            if not self.module.check_mode:
                raise Invalid(option, "the swarm has no %s %s; create it first (swarm_%s)" % (option[:-1], name, option[:-1])) from error
            self.missing.append("%s %s" % (option[:-1], name))
            return name
        return found.get("ID") or found["Id"]

    @functools.cached_property
    def login(self):
        if auth := self.params["registry_auth"]:
            return {"username": auth["username"], "password": auth["password"]}
        if not self.params["with_registry_auth"] or self.params["state"] != "present":
            return None
        if not self.params["image"]:
            raise Invalid("with_registry_auth", "needs image, which names the registry")
        warnings = []
        found = _logins.find_logins([self.params["image"]], warnings, functools.partial(Invalid, "with_registry_auth"))
        for warning in warnings:
            self.module.warn(warning)
        return next(iter(found.values()), None)

    def auth_header(self):
        return {"X-Registry-Auth": base64.urlsafe_b64encode(json.dumps(self.login).encode()).decode()} if self.login else {}


class _AnyId(dict):
    def __missing__(self, key):
        return key


_ANY_IDS = dict.fromkeys(("networks", "secrets", "configs"), _AnyId())


def assignments_of(mode):
    """For refusals: what an option is in the specification may depend on the mode."""
    return lambda given: _service.assignments(dict(given, mode=mode), _ANY_IDS)


def build_argument_spec():
    spec = dict(_service_options.SPEC, **_deprecated.SERVICE_SPEC)
    spec.update(_client.ARGUMENTS)
    spec.update(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent", "rolled_back"], "default": "present"},
        revision={"type": "int"},
        exclusive={"type": "bool", "default": False},
        recreate={"type": "bool", "default": False},
        resolve_image={"type": "raw", "default": "changed"},
        registry_auth={
            "type": "dict",
            "options": {
                "username": {"type": "str", "required": True},
                "password": {"type": "str", "required": True, "no_log": True},
            },
        },
        with_registry_auth={"type": "bool", "default": False},
        force_update={"type": "bool", "default": False},
        show_values={"type": "bool", "default": False},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "int", "default": 300},
        resume={"type": "dict"},
    )
    return spec


def main():
    module = _community_options.CompatibleModule(PRIVATE_OPTIONS, _community_options.SERVICE, argument_spec=build_argument_spec(), supports_check_mode=True)
    _outcome.finish(module, "swarm_service " + module.params["name"], ServiceModule(module).run, assignments_of(module.params["mode"]))


if __name__ == "__main__":
    main()
