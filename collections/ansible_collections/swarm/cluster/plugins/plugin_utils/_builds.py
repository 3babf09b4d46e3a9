# SPDX-License-Identifier: Apache-2.0
"""Read a Compose project on the controller, build its images there, and upload them through the task's host.

``swarm_agent.images.builds`` does the work, as in swarmctl. This module adds the API calls and the output.
"""

from __future__ import annotations

import base64
import importlib.machinery
import importlib.util
import json
import os
import sys
import tempfile
import time
import uuid
import zipimport
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display
from ansible_collections.swarm.cluster.plugins.action.swarm_program import Source, find_source
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _stack, _stack_module
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, text_map
from ansible_collections.swarm.cluster.plugins.module_utils._shared.own_files import OwnFiles


def _load_agent_package() -> None:
    """Make ``swarm_agent`` importable from the sources that the collection installs on the hosts."""
    if "swarm_agent" not in sys.modules:
        source = Source(find_source())
        if source.wheel:  # Ansible's own hook claims every path in a collection, and cannot read archives
            sys.path_hooks.insert(0, zipimport.zipimporter)
        spec = importlib.machinery.PathFinder.find_spec("swarm_agent", [str(source.wheel or source.path)])
        if spec is None or spec.loader is None:
            raise ImportError(f"{source.path} has no package swarm_agent")
        sys.modules["swarm_agent"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["swarm_agent"])


# Ansible's tools import this file without the agent's sources.
_LOAD_ERROR = ""
try:
    _load_agent_package()
    from swarm_agent.images.builds.engine import choose_engine
    from swarm_agent.images.builds.errors import BuildFailed, ImageError, ImageRequestFailed
    from swarm_agent.images.builds.project import ProjectBuilder, check_deployable
    from swarm_agent.images.builds.store_client import IMAGES, ImageStoreClient
    from swarm_agent.images.builds.upload import format_size
except (AnsibleActionFail, ImportError) as error:
    _LOAD_ERROR = str(error)

Json = dict[str, Any]
_MODULE = "swarm.cluster.swarm_stack"
_OUTPUT_BYTES = 4000  # of a failed build, in the error
_LINE_INTERVAL_S = 5.0


class HostTransport:
    """Sends each request through the module, so that it takes the same way to the API as the deployment."""

    is_remote = True

    def __init__(self, action: Any, task_vars: Json, params: Json) -> None:
        self._action = action
        self._task_vars = task_vars
        given = action._task.args  # unlike in params, a path is not expanded on the controller
        self._options = {key: given[key] for key in _client.ARGUMENTS if key in given}
        self._options["name"] = params["name"]
        self._min_timeout_s = params["timeout"]
        # Each request costs a module run. Through a context, it must also cross a network before its timeout.
        self.piece_bytes = (8 if params["context"] else 64) << 20

    def transfer(self, name: str, data: bytes) -> str:
        """Copy data into the task's temporary directory on the host, and return its path."""
        shell = self._action._connection._shell
        if shell.tmpdir is None:
            self._action._make_tmp_path()
        path: str = shell.join_path(shell.tmpdir, name)
        self._action._transfer_data(path, data)
        self._action._fixup_perms2((shell.tmpdir, path), execute=True)
        return path

    def request(
        self, method: str, target: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
    ) -> tuple[int, bytes]:
        request: Json = {"method": method, "target": target, "headers": dict(headers)}
        if body is not None and method == "POST" and target.startswith(IMAGES):
            request["body"] = body.decode()
        elif body is not None:  # large or secret
            request["file"] = self.transfer("request", body)
        timeout = max(int(timeout_s), self._min_timeout_s)
        arguments = {**self._options, "compose": [], "timeout": timeout, "request": request}
        context = self._action._connection._play_context
        before, context.no_log = context.no_log, True  # -vvv prints responses
        try:
            result = ActionBase._execute_module(self._action, _MODULE, arguments, task_vars=self._task_vars)
        finally:
            context.no_log = before
        if "content" not in result:
            cause = str(result.get("msg")).removeprefix(f"swarm_stack {self._options['name']}: ")
            raise ImageRequestFailed(cause)
        return result["status"], base64.b64decode(result["content"])


class _DisplayProgress:
    def __init__(self, host: str) -> None:
        self._host = host
        self._shown_at = time.monotonic()

    def note(self, text: str) -> None:
        if self._host:
            Display().display(f"image: [{self._host}] {text}")
        self._shown_at = time.monotonic()

    def advance(self, name: str, done: int, total: int) -> None:
        if time.monotonic() - self._shown_at >= _LINE_INTERVAL_S:
            self.note(f"{name}: {format_size(done)} of {format_size(total)}")


def prepare_project(action: Any, params: Json, task_vars: Json, *, is_listed: bool = False) -> str:
    """Return the path on the host of the finished project, for the module. Raises Invalid.

    ``is_listed``: other entries of the lists may yet create or free what the stack needs.
    """
    if _LOAD_ERROR:
        raise Invalid("project_dir", f"needs swarm-agent's sources on the controller: {_LOAD_ERROR}")
    environment: Json = {}
    action._compute_environment_string(environment)
    environment = text_map(environment, "environment")
    transport = HostTransport(action, task_vars, params)
    store = ImageStoreClient(transport)
    folder = Path(action._loader.path_dwim(params["project_dir"]))
    if not folder.is_dir():
        raise Invalid("project_dir", f"there is no directory {folder} on the controller")
    variables = {
        **os.environ,
        **environment,
        **text_map(params["secret_variables"] or {}, "secret_variables"),
    }
    own = OwnFiles(task_vars.get("ansible_inventory_sources") or (), task_vars.get("playbook_dir", ""))
    try:
        project = _stack.read(
            store,
            params["compose"],
            variables,
            with_logins=params["with_registry_auth"],
            env_files=params["env_files"],
            folder=str(folder),
            build="all" if params["build"] else "missing",
            Name=params["name"],
            Profiles=params["profiles"],
            Digests=params["resolve_image"] in (None, "always"),
            resolve=params["resolve_image"],
            own=own,
            **_stack_module.build_consent(params),
        )
        variables |= project.pop("BuildVariables", {})
        if params["strict"] and project["Warnings"]:
            raise Invalid("compose", "; ".join(project["Warnings"]))
        if project.get("Builds"):
            only_policy = is_listed or action._task.check_mode
            check_deployable(store, project, prune=params["prune"], only_policy=only_policy)
            progress = _DisplayProgress("" if action._task.no_log else task_vars["inventory_hostname"])
            _build(store, progress, project, params, variables, own=own, dry_run=action._task.check_mode)
    except ImageError as error:
        raise Invalid("compose", str(error)) from error
    project.pop("Builds", None)
    return transport.transfer(f"project-{uuid.uuid4().hex}.json", json.dumps(project).encode())


def _build(
    store: ImageStoreClient,
    progress: _DisplayProgress,
    project: Json,
    params: Json,
    variables: Mapping[str, str],
    *,
    own: Any,
    dry_run: bool,
) -> None:
    engine, remark = choose_engine(params["engine"], os.environ)  # the task's environment is for the host
    if remark:
        progress.note(f"{remark}; the option engine selects one")
    with tempfile.TemporaryFile() as output:
        try:
            builder = ProjectBuilder(store, engine, progress, variables, output, own=own)
            builder.run(project, dry_run=dry_run, compares_inputs=params["resolve_image"] != "always")
        except BuildFailed as error:
            start = max(0, output.seek(0, os.SEEK_END) - _OUTPUT_BYTES)
            output.seek(start)
            lines = output.read().decode(errors="replace").splitlines()
            # Without the first line if it is cut: a part of a secret would not be masked.
            raise ImageError("\n".join([str(error), *lines[1 if start else 0 :]])) from error
