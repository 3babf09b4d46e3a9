# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: options of community.docker's modules that ours do not declare.

One is dropped if its value asks for what happens anyway. Otherwise it is translated, or refused with the
alternative.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._typed_values import remove_misfits

Json = dict[str, Any]

_FALSE = ("false", "no", "off", "0")
_TRUE = ("true", "yes", "on", "1")
_ENGINE_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
_REMOTE = "run the task on a manager (delegate_to), or set context to a Docker context that reaches one"
_ATTACH = "set attachable: true, and attach containers with the option networks of docker_container"
_LOCAL = "use community.docker.docker_network for a network of one host"

# For each option, the values that need nothing, and the alternative for the others.
_CONNECTION: dict[str, tuple[tuple[str, ...], str]] = {
    **dict.fromkeys(("tls", "validate_certs", "tls_verify", "use_ssh_client"), (_FALSE, _REMOTE)),
    **dict.fromkeys(("ca_path", "ca_cert", "cacert_path", "tls_ca_cert", "tls_hostname"), ((), _REMOTE)),
    **dict.fromkeys(("client_cert", "cert_path", "tls_client_cert"), ((), _REMOTE)),
    **dict.fromkeys(("client_key", "key_path", "tls_client_key"), ((), _REMOTE)),
    **dict.fromkeys(("docker_host", "docker_url"), ((), _REMOTE)),
    **dict.fromkeys(("api_version", "docker_api_version"), (("auto",), "leave it out")),
    "debug": (_FALSE, "leave it out"),
    "docker_cli": ((), "leave it out, because the module does not run the docker command"),
}
NETWORK = {
    **dict.fromkeys(("connected", "containers"), (("[]",), _ATTACH)),
    **dict.fromkeys(("appends", "incremental"), ((*_TRUE, *_FALSE), _ATTACH)),
    "config_only": (_FALSE, _LOCAL),
    "enable_ipv4": (_TRUE, "leave it out, because every network has IPv4 addresses"),
    "ipam_driver": (("default",), "use ipam_config"),
    **dict.fromkeys(("ipam_driver_options", "ipam_options"), (("{}",), "use ipam_config")),
}
# The names before community.docker 2.0.0.
_FLAT_NAMES = {
    "constraints": "placement.constraints",
    "log_driver": "logging.driver",
    "log_driver_options": "logging.options",
    "limit_cpu": "limits.cpus",
    "limit_memory": "limits.memory",
    "reserve_cpu": "reservations.cpus",
    "reserve_memory": "reservations.memory",
    "restart_policy": "restart_config.condition",
    "restart_policy_attempts": "restart_config.max_attempts",
    "restart_policy_delay": "restart_config.delay",
    "restart_policy_window": "restart_config.window",
    **{
        f"update_{name}": f"update_config.{name}"
        for name in ("delay", "parallelism", "failure_action", "monitor", "max_failure_ratio", "order")
    },
}
SERVICE = {old: ((), f"use {new}") for old, new in _FLAT_NAMES.items()}


def translate(given: Json, own: Mapping[str, tuple[tuple[str, ...], str]]) -> tuple[Json, list[str]]:
    """Return the options for our module, and the errors. ``own``: the table of that module, if it has one."""
    options, errors, known = {}, [], {**_CONNECTION, **own}
    for name, value in given.items():
        if name in ("docker_host", "docker_url") and str(value).startswith("unix://"):
            path = "/" + value.removeprefix("unix://").lstrip("/")
            options.update({} if path in _ENGINE_SOCKETS else {"socket": path})
        elif name == "cli_context":
            options["context"] = value
        elif name not in known:
            options[name] = value
        elif value is not None and str(value).lower() not in known[name][0]:
            errors.append(f"{name}: this option of community.docker is not supported: {known[name][1]}")
    if str(options.get("scope")) == "local":
        errors.append(f"scope: {_LOCAL}")
        del options["scope"]
    return options, errors


class CompatibleModule(PrivateOptionsModule):
    """Translates the options before Ansible validates them."""

    def __init__(self, foreign: Mapping[str, tuple[tuple[str, ...], str]], **settings: Any) -> None:
        self._foreign = foreign
        self._errors: list[str] = []
        super().__init__(**settings)
        if self._errors:
            self.fail_json("; ".join(self._errors), path=self._errors[0].partition(":")[0])

    def _load_params(self) -> None:
        super()._load_params()
        self.params, self._errors = translate(self.params, self._foreign)
        self.params, misfits = remove_misfits(self.params, self.argument_spec)
        self._errors += misfits
