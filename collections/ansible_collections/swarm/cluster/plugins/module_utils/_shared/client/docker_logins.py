# SPDX-License-Identifier: Apache-2.0
"""Find the registry logins that the docker command would use.

For each registry, the first of these sources that has a login wins:

1. the variable ``DOCKER_AUTH_CONFIG``;
2. the registry's entry in ``credHelpers`` of ``config.json``, or else ``credsStore``;
3. ``auths`` of ``config.json``.
"""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Any

HUB_ADDRESS = "https://index.docker.io/v1/"
HUB_NAMES = ("docker.io", "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com")
HELPER_TIMEOUT_S = 30


def find_logins(
    images: Iterable[str], warnings: list[str], make_error: Callable[[str], Exception]
) -> dict[str, Any]:
    """Return the logins for the images' registries, in the form of ``X-Registry-Config``.

    ``make_error`` turns a message into the exception to raise.
    """
    config, from_variable = _read_config(make_error), _read_variable(warnings)
    logins = {}
    for address in dict.fromkeys(map(_parse_registry, images)):
        key = _find_key(address, from_variable)
        if login := from_variable[key] if key else _find_stored(config, address, warnings, make_error):
            logins[address] = {**login, "serveraddress": address}
    return logins


def _parse_registry(image: str) -> str:
    """Return the address of an image's registry. A test compares it with the agent's ``registries.py``."""
    domain, slash, _path = image.partition("/")
    if not slash or domain in HUB_NAMES or domain.lower() == "docker.io":
        return HUB_ADDRESS
    if "." in domain or ":" in domain or domain == "localhost":
        return domain.lower()
    # No repository has capitals, so engines take such a first part for a host.
    return HUB_ADDRESS if domain == domain.lower() else domain


def _find_key(address: str, keys: Collection[str]) -> str | None:
    """Return the key for a registry: its name, or else a URL of it."""
    names = HUB_NAMES if address == HUB_ADDRESS else (address,)
    urls = (key for key in keys if re.sub("^https?://", "", key.lower()).partition("/")[0] in names)
    return address if address in keys else next(urls, None)


def _read_config(make_error: Callable[[str], Exception]) -> dict[str, Any]:
    path = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker", "config.json")
    try:
        config = json.loads(path.read_bytes().strip() or b"{}")
        auths = _decode_auths(config)
    except FileNotFoundError:
        return {"auths": {}}
    except (OSError, ValueError, TypeError, AttributeError) as error:
        raise make_error(f"cannot read {path}: {error}") from error
    return {**config, "auths": auths}


def _read_variable(warnings: list[str]) -> dict[str, Any]:
    try:
        auths = _decode_auths(json.loads(os.environ.get("DOCKER_AUTH_CONFIG") or "{}"))
    except (ValueError, TypeError, AttributeError):
        warnings.append('DOCKER_AUTH_CONFIG is ignored: it is not {"auths": {REGISTRY: {"auth": BASE64}}}')
        return {}
    return {key: login for key, login in auths.items() if login}


def _decode_auths(config: Any) -> dict[str, Any]:
    """An entry whose login is kept by a helper becomes {}."""
    if not isinstance(config, dict) or not isinstance(config.get("auths") or {}, dict):
        raise TypeError('it is not a JSON object like {"auths": {...}}')
    logins = {}
    for key, entry in (config.get("auths") or {}).items():
        try:
            user, _colon, password = base64.b64decode(entry.get("auth") or "").decode().partition(":")
        except (ValueError, TypeError, AttributeError):
            raise ValueError(f'the entry for {key} is not {{"auth": BASE64}}: log in again') from None
        if not user:
            user, password = entry.get("username"), entry.get("password") or ""
        token = {"identitytoken": entry["identitytoken"]} if entry.get("identitytoken") else {}
        logins[key] = {"username": user, "password": password, **token} if user else {}
    return logins


def _find_stored(
    config: dict[str, Any], address: str, warnings: list[str], make_error: Callable[[str], Exception]
) -> dict[str, str]:
    helpers = config.get("credHelpers") or {}
    helper_key, auths_key = _find_key(address, helpers), _find_key(address, config["auths"])
    helper = helpers[helper_key] if helper_key else config.get("credsStore")
    try:
        if helper and (login := _query_helper(helper, helper_key or auths_key or address)):
            return login
    except ValueError as cause:
        error = make_error(str(cause))
        if helper_key or auths_key:
            raise error from cause
        warnings.append(str(error))  # nothing indicates that this registry needs a login
    return dict(config["auths"].get(auths_key, {}))


def _query_helper(helper: str, registry: str) -> dict[str, str]:
    """Return the login that one of Docker's credential helpers keeps, or {}. Raises ValueError."""
    command = f"docker-credential-{helper}"
    try:
        done = subprocess.run(  # pylint: disable=ansible-bad-function
            [command, "get"],
            input=registry.encode(),
            capture_output=True,
            check=False,
            timeout=HELPER_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ValueError(f"cannot query {command} for the credentials of {registry}: {error}") from error
    if done.returncode:
        return {}
    try:
        found = json.loads(done.stdout)
        user, secret = found["Username"], found["Secret"]
    except (ValueError, KeyError, TypeError):
        raise ValueError(f"{command} returned no valid credentials for {registry}") from None
    if user == "<token>":  # how helpers mark a secret that is not a password
        return {"identitytoken": secret}
    return {"username": user, "password": secret} if user or secret else {}
