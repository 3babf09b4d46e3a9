"""Decides what swarmctl adds to the user's SSH configuration, as ``ssh -G`` prints it."""

from __future__ import annotations

import math
from collections.abc import Mapping
from urllib.parse import urlsplit

# ssh also limits each step of a login to the product of these values, and a person may have to approve it.
# So they are slow, and the link's own heartbeat detects a dead connection after the login.
KEEP_ALIVE = {"ServerAliveInterval": "5", "ServerAliveCountMax": "24"}
_FAST_KEEP_ALIVE = KEEP_ALIVE | {"ServerAliveCountMax": "4"}  # without a master, which the heartbeat needs
_SILENCE_S = 25  # after which ssh exits with the fast values
CONNECT_TIMEOUT_S = 25
MAX_CONTROL_PATH = 86  # macOS allows 103 bytes, and ssh first binds a name that is 17 longer
# Settings for interactive logins, which would break a channel. Older releases of ssh lack some of them.
_NEUTRAL = {
    "remotecommand": "none",
    "sessiontype": "default",
    "stdinnull": "no",
    "forkafterauthentication": "no",
    "clearallforwardings": "yes",
}

SshSettings = Mapping[str, str]


def parse_destination(url: str) -> list[str]:
    """Return the last arguments of ssh for ``ssh://[USER@]HOST[:PORT]``. Raises ValueError."""
    try:
        parts = urlsplit(url)
        name, port = parts.hostname, parts.port
    except ValueError as err:
        raise ValueError(f"{url}: {err}") from err
    if parts.password is not None:
        raise ValueError("the address must have the form ssh://USER@HOST, without a password")
    if not name or parts.path.strip("/"):
        raise ValueError(f"{url} must have the form ssh://USER@HOST or ssh://HOST:PORT")
    if ":" not in name:  # urlsplit lowers the name, but the Host patterns of ssh are case-sensitive
        name = parts.netloc.rpartition("@")[2].partition(":")[0]
    user = ("-l", parts.username) if parts.username else ()
    return [*user, *(("-p", str(port)) if port else ()), "--", name]


def parse_settings(text: str) -> SshSettings:
    """Return nothing for a program other than OpenSSH, which cannot be expected to share a login."""
    settings = {key: value for key, _, value in (line.partition(" ") for line in text.splitlines())}
    return settings if "controlmaster" in settings else {}


def has_keep_alive(settings: SshSettings) -> bool:
    """Return whether ssh notices a dead link before a request times out and blames the agent."""
    interval, count = (int(settings.get(key.lower(), 0)) for key in KEEP_ALIVE)
    return bool(interval and count) and interval * (count + 1) <= _SILENCE_S


def has_proxy(settings: SshSettings) -> bool:
    return "proxyjump" in settings or "proxycommand" in settings


def compute_login_timeout(settings: SshSettings) -> int:
    """Return the seconds for which ssh waits for the host during a login."""
    is_kept = has_keep_alive(settings)
    return math.prod(int(settings[key.lower()] if is_kept else ours) for key, ours in KEEP_ALIVE.items())


def wants_persistent_login(settings: SshSettings) -> bool:
    return (
        settings.get("controlmaster") in ("auto", "autoask")
        and settings.get("controlpersist", "no") != "no"
        and 0 < len(settings.get("controlpath", "").encode()) <= MAX_CONTROL_PATH
    )


def list_options(settings: SshSettings) -> list[str]:
    options = {key: value for key, value in _NEUTRAL.items() if key in settings}
    if settings.get("connecttimeout", "none") == "none":
        options["ConnectTimeout"] = str(CONNECT_TIMEOUT_S)
    if settings.get("loglevel") in ("SILENT", "QUIET", "FATAL"):  # the errors name the cause of a failure
        options["LogLevel"] = "ERROR"
    if not has_keep_alive(settings):
        options |= KEEP_ALIVE if settings else _FAST_KEEP_ALIVE
    return ["-T", *(word for key, value in options.items() for word in ("-o", f"{key}={value}"))]
