# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: store or remove a registry login that all nodes use."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.docker_logins import HUB_NAMES
from ansible_collections.swarm.cluster.plugins.module_utils._shared.hidden_values import HIDDEN, NEW, OLD
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]
REQUIRED_IF = [("state", "present", ("username", "password"))]

_PATH = "/swarm-agent/logins"
_HUB = "docker.io"
_MAX_ADDRESS = 512
_MAX_REPOSITORY = 255
_ADDRESS = re.compile(r"(?:https?://)?(?:(?P<domain>[^/]*)(?:/v[12])?|(?P<scope>.*?))/*", re.DOTALL)
_LABEL = r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
_COMPONENT = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_SCOPE = re.compile(rf"{_LABEL}(?:\.{_LABEL})*(?::[0-9]+)?(?:/{_COMPONENT})*")


def build_argument_spec() -> Json:
    return {
        **_client.ARGUMENTS,
        "registry": {"type": "str", "required": True},
        "username": {"type": "str"},
        "password": {"type": "str", "no_log": True},
        "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    }


def normalize_registry(text: str) -> str:
    """Return the name under which the swarm stores a login. Raises ``Invalid``.

    A test compares it with ``scope_of`` in the agent's ``registries.py``.
    """
    if "@" in text:  # not quoted, because it may contain a password
        raise Invalid("registry", "must not contain credentials or a digest: use username and password")
    match = _ADDRESS.fullmatch(text) if len(text) <= _MAX_ADDRESS else None
    if match is None:
        raise Invalid("registry", f"may have at most {_MAX_ADDRESS} characters")
    scope = match["domain"] or match["scope"] or _HUB
    domain, slash, path = scope.partition("/")
    domain = _HUB if domain.lower() in HUB_NAMES else domain.lower()
    is_host = "." in domain or ":" in domain or domain == "localhost"
    if not is_host or len(path) > _MAX_REPOSITORY or not _SCOPE.fullmatch(domain + slash + path):
        raise Invalid(
            "registry",
            f"{text!r} is not a registry: use a host name such as registry.example.com:5000 or {_HUB}, "
            "optionally followed by a path such as /team",
        )
    return domain + slash + path


def list_logins(client: _client.Client) -> list[Json]:
    """Return the swarm's logins, each with ``Server``, ``Username``, ``CreatedAt`` and ``UpdatedAt``."""
    return list(client.get(_PATH) or ())


class RegistryLogin:
    """Applies a module's options to one login. The constructor validates them, and sends no request."""

    def __init__(self, module: Any) -> None:
        self.module = module
        self.params = module.params
        if self.params["password"]:
            module.no_log_values.add(self.params["password"])
        # An empty variable must not send a private registry's password to Docker Hub.
        if not re.sub("^https?://", "", self.params["registry"]).partition("/")[0]:
            raise Invalid("registry", f"has no host name: for Docker Hub, use {_HUB}")
        self.registry = normalize_registry(self.params["registry"])
        for name in ("username", "password"):
            if self.params["state"] == "present" and not self.params[name]:
                raise Invalid(name, "must not be empty")
        self.client = _client.Client.of(module)

    def run(self) -> Json:
        _client.require_manager(self.client)
        stored = next((one for one in list_logins(self.client) if one["Server"] == self.registry), None)
        before = self._format(stored["Username"]) if stored else {}
        if self.params["state"] == "present":
            return self._store(before)
        if stored and not self.module.check_mode:
            self.client.call("DELETE", f"{_PATH}/{quote(self.registry, safe='')}")
        return self._build_result(["login"] if stored else [], before, {})

    def _store(self, before: Json) -> Json:
        after = self._format(self.params["username"])
        body = {"Server": self.registry, "Username": after["username"], "Password": self.params["password"]}
        is_new = before != after
        # The API returns no password, so only a dry run can compare it.
        response = self._predict(body) if self.module.check_mode or not is_new else {}
        changed = is_new or response["Changed"]
        if changed and not self.module.check_mode:
            response = self.client.call("POST", _PATH, body=body)
        for warning in response.get("Warnings", ()):
            self.module.warn(warning)
        if is_new:
            return self._build_result(["Username" if before else "login"], before, after)
        if changed:
            return self._build_result(["Password"], {**before, "password": OLD}, {**after, "password": NEW})
        return self._build_result([], before, after)

    def _predict(self, body: Json) -> Json:
        return dict(self.client.call("POST", _client.DRY_RUN + _PATH, body=body))

    def _format(self, username: str) -> Json:
        return {"registry": self.registry, "username": username, "password": HIDDEN}

    def _build_result(self, changes: list[str], before: Json, after: Json) -> Json:
        return {
            "changed": bool(changes),
            "changes": changes,
            "registry": self.registry,
            "diff": {"before": before, "after": after},
        }
