# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the host's part of a task that declares a service, secret, config or network.

``swarm_launcher`` runs it without Ansible's library, so nothing that it imports may need that library.
The action has validated the options.
"""

from __future__ import annotations

import importlib
import os
from typing import Any, NoReturn

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _drafts
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]
_RUNNERS = {
    "service": "_service_module",
    "network": "_network_module",
    "secret": "_contents",
    "config": "_contents",
}
_CONTROLS = ("started", "stopped", "restarted")


def list_parts(kind: str, params: Json) -> list[str]:
    """Return the files that a task imports when it runs. Only these are sent to the host, and compiled."""
    optional = {"_controls": params["state"] in _CONTROLS, "_claims": params["owner"] is not None}
    return [_RUNNERS[kind], *(name for name, is_needed in optional.items() if is_needed)]


class _TaskFailed(Exception):
    def __init__(self, result: Json) -> None:
        super().__init__(result["msg"])
        self.result = result


class HostTask:
    """Has what the modules' code uses of an ``AnsibleModule``."""

    def __init__(self, request: Json) -> None:
        self._request = request
        self.kind: str = request["kind"]
        self.params: Json = _expand_paths(request["params"])
        self.check_mode: bool = request["check_mode"]
        package = __name__.rpartition(".")[0]
        self._parts: Json = {
            name: importlib.import_module(f"{package}.{name}") for name in list_parts(self.kind, self.params)
        }
        self.warnings: list[str] = []
        self.client: _client.Client | None = None

    @property
    def argument_spec(self) -> Json:
        return dict(self._parts["_service_module"].build_argument_spec())

    def warn(self, text: str) -> None:
        self.warnings.append(text)

    def fail_json(self, msg: str, **result: Any) -> NoReturn:
        raise _TaskFailed({**result, "failed": True, "msg": msg})

    def make_client(self, path: str, timeout: int, check_mode: bool) -> _client.Client:
        if self.client is None and check_mode:
            self.client = _drafts.RunClient(path, timeout, self._request["run"] or {}, self.warn)
        self.client = self.client or _client.Client(path, timeout)
        return self.client

    def declare(self) -> Json:
        """Return the result, which may be a failure."""
        label, claim = f"swarm_{self.kind} {self.params['name']}", None
        try:
            if claims := self._parts.get("_claims"):
                claim = claims.begin(
                    _client.Client.of(self), self.kind, self.params, self._request["playbook"]
                )
            result = self._apply()
        except _TaskFailed as error:
            result = error.result
        except Invalid as error:
            result = {"failed": True, "msg": f"{label}: {error}", "path": error.path}
        except _client.ApiError as error:
            result = {
                "failed": True,
                "msg": f"{label}: {error}",
                "status": error.status,
                "cause": error.cause,
            }
            result.update({"path": error.body["option"]} if "option" in error.body else {})
            result.update({"changed": True} if error.body.get("changed") else {})
        if claim and (problem := claim.finish(self.warn, has_failed=bool(result.get("failed")))):
            result = {**result, "failed": True, "msg": f"{label}: {problem}"}
        return result

    def _apply(self) -> Json:
        runner = self._parts[_RUNNERS[self.kind]]
        if controls := self._parts.get("_controls"):
            return dict(controls.control_service(self))
        if self.kind == "service":
            return dict(runner.ServiceModule(self).run())
        if self.kind == "network":
            return dict(runner.NetworkModule(self).run())
        result: Json = runner.ContentModule(self, self.kind).run()
        if self._request["diff"] and result.get("diff"):
            diffs = runner.split_diff(result["diff"])
            result["diff"] = diffs if len(diffs) > 1 else diffs[0]
        return result


def _expand_paths(params: Json) -> Json:
    """Expand ~ and this host's variables, as Ansible does for options of the type path."""

    def expand(path: str) -> str:
        return os.path.expanduser(os.path.expandvars(path))  # noqa: PTH111 - it leaves an unknown user alone

    paths: Json = {name: expand(params[name]) for name in ("socket", "data_src") if params.get(name)}
    if params.get("env_files"):
        paths["env_files"] = list(map(expand, params["env_files"]))
    return {**params, **paths}


def run(request: Json) -> Json:
    """Return the task's result. An error or a warning may quote a log, so secrets are masked in them."""
    task = HostTask(request)
    result, secrets = task.declare(), expand_secrets(request["secrets"])
    if result.get("failed"):
        result = mask_secrets(result, secrets)
    report = {} if request["run"] is None or task.client is None else _drafts.build_report(task.client)
    return {**result, **report, "warnings": mask_secrets(task.warnings, secrets)}
