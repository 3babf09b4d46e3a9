"""The base of the actions that declare a service, secret, config or network.

The action validates the options, the host reads its files and waits, and the agent builds and compares the
spec. The host's part runs through ``swarm_launcher``, so Ansible's own way of running a module still provides
the interpreter, ``become``, ``environment``, ``async`` and pipelining.
"""

from __future__ import annotations

import re
from typing import Any

from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.plugins.action import normal
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _community_options,
    _contents,
    _network_module,
    _service_module,
    _task,
)
from ansible_collections.swarm.cluster.plugins.module_utils._claims import ARGUMENTS, PLAYBOOK_KEY
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import KEY
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._typed_values import warn_about_options
from ansible_collections.swarm.cluster.plugins.module_utils._validation import keep_paths, validate
from ansible_collections.swarm.cluster.plugins.plugin_utils import host_sources
from ansible_collections.swarm.cluster.plugins.plugin_utils.workload_variables import convert_like_ansible

Json = dict[str, Any]
_OPTION = re.compile(r"(?:unsupported option )?([^\s:;]+)(?:[:;]|$)")  # at the start of an error
_FOREIGN: Json = {"service": _community_options.SERVICE, "network": _community_options.NETWORK}


def collect_sources(*parts: str) -> dict[str, str]:
    return host_sources.collect(*(f"module_utils.{name}" for name in ("_task", *parts)))


# Ansible imports an action before it forks, so this fills the cache once for all tasks.
collect_sources("_service_module", "_network_module", "_contents", "_controls", "_claims")


def pack_arguments(request: Json) -> Json:
    """Return the launcher's arguments."""
    sources = collect_sources(*_task.list_parts(request["kind"], request["params"]))
    return {"sources": host_sources.pack(sources), "request": host_sources.pack(request)}


class InvalidOptions(Exception):
    def __init__(self, errors: list[str]) -> None:
        super().__init__("; ".join(errors))
        named = _OPTION.match(errors[0])
        self.result = {"failed": True, "msg": str(self), **({"path": named[1]} if named else {})}


def build_argument_spec(kind: str) -> Json:
    own = {"service": _service_module.build_argument_spec, "network": _network_module.build_argument_spec}
    return {**(own[kind]() if kind in own else _contents.build_argument_spec(kind)), **ARGUMENTS}


def build_request(kind: str, arguments: Json, *, check_mode: bool, diff: bool) -> Json:
    """Return what ``_task.run`` takes. Raises ``InvalidOptions``."""
    try:
        given = convert_like_ansible(arguments)
    except (TypeError, ValueError) as error:
        raise InvalidOptions([f"options: put keys and long numbers in quotes: {error}"]) from error
    request = {"kind": kind, "check_mode": check_mode, "diff": diff}
    request |= {"run": given.pop(KEY, None), "playbook": given.pop(PLAYBOOK_KEY, "")}
    exclusive = _contents.MUTUALLY_EXCLUSIVE if kind in ("secret", "config") else None
    spec = keep_paths(build_argument_spec(kind))
    validator = ArgumentSpecValidator(spec, mutually_exclusive=exclusive)
    params, errors, secrets = validate(given, validator, _FOREIGN.get(kind, {}))
    if errors:
        raise InvalidOptions(mask_secrets(errors, expand_secrets(secrets)))
    warn_about_options(given, spec)
    return {**request, "params": params, "secrets": sorted(secrets)}


class AskingAction(normal.ActionModule):
    """Runs the launcher in place of the module of the same name, which has only the documentation."""

    kind = ""

    def _execute_module(self, module_args: Json | None = None, **more: Any) -> Json:
        arguments, task = self._task.args if module_args is None else module_args, self._task
        try:
            request = build_request(
                self.kind, arguments, check_mode=bool(task.check_mode), diff=bool(task.diff)
            )
        except InvalidOptions as error:
            return error.result
        result: Json = super()._execute_module(
            module_name=host_sources.LAUNCHER, module_args=pack_arguments(request), **more
        )
        return result
