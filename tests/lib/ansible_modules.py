"""Runs modules of the collection in the test's own process, as Ansible would run them on a host."""

from __future__ import annotations

import importlib
import json
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.testing import patch_module_args

COLLECTIONS = str(Path(__file__).resolve().parents[2] / "collections")
ASKING = (
    "swarm_service",
    "swarm_secret",
    "swarm_config",
    "swarm_network",
)  # their actions run swarm_launcher
_PLUGINS = "ansible_collections.swarm.cluster.plugins"


def run_module(
    capsys: pytest.CaptureFixture[str],
    socket: str | None,
    name: str,
    /,
    *,
    check: bool = False,
    **options: Any,
) -> dict[str, Any]:
    """What a module prints at its end, warnings included."""
    if COLLECTIONS not in sys.path:
        sys.path.insert(0, COLLECTIONS)
    words = {**({"socket": socket} if socket else {}), **options}
    if name in ASKING:
        return _run_task(name, words, check)
    module = importlib.import_module(f"{_PLUGINS}.modules.{name}")
    capsys.readouterr()
    warnings: list[str] = []  # Ansible would keep those of earlier modules
    with (
        patch_module_args({"_ansible_check_mode": check, **words}),
        mock.patch.object(AnsibleModule, "warn", lambda _module, text: warnings.append(text)),
        mock.patch("signal.signal"),  # AnsibleModule sets a handler, which only the main thread may do
        pytest.raises(SystemExit),
    ):
        module.main()
    result: dict[str, Any] = json.loads(capsys.readouterr().out)
    result.pop("invocation", None)
    result.pop("_ansible_new_secrets", None)  # the controller takes them out, to mask its output
    return {**result, "warnings": warnings}


def _run_task(name: str, options: dict[str, Any], check: bool) -> dict[str, Any]:
    """Do what the action and then the launcher do."""
    asking, task = (
        importlib.import_module(f"{_PLUGINS}.{one}") for one in ("plugin_utils.asking", "module_utils._task")
    )
    diff = options.pop("_ansible_diff", False)
    try:
        request = asking.build_request(name.removeprefix("swarm_"), options, check_mode=check, diff=diff)
    except asking.InvalidOptions as error:
        return {**error.result, "warnings": []}
    return json.loads(json.dumps(task.run(json.loads(json.dumps(request)))))
