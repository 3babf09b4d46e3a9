"""The label ``secret-env``, which gives tasks variables from the secrets of their service. Pure.

1. An entry names one of the service's secrets: by its name, with or without the stack's prefix, or by its
   target. Only the target keeps the key of a Compose file whose secret has a ``name`` of its own.
2. The value is the secret's content without its trailing newlines, as official images read a ``*_FILE``.
3. Messages have no value, nor the text after an ``=``, where a user may have put the password itself.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Container, Iterable, Mapping
from typing import Any

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec

LABEL = "swarm-agent.secret-env"
CONTAINER_LABEL = "swarm-agent.secret-variables"  # on a task's container: the names of these variables
MAX_BYTES = 128 * 1024 - 1  # of NAME=VALUE, beyond which Linux starts no program

SecretVariables = tuple[tuple[str, str], ...]  # each variable with its secret

_ENTRY = re.compile(r"([A-Za-z_][A-Za-z0-9_.-]*)\s*=\s*(\S.*)")
_PATH = f"Labels['{LABEL}']"
# The leader reads these from the spec, to find a database's files for its backups and restores.
_LOCATIONS = ("PGDATA", "PG_MAJOR", "POSTGRES_INITDB_WALDIR", "POSTGRESQL_DATA_DIR")


def parse_entries(text: str) -> SecretVariables:
    """Return the entries, sorted by variable. Commas or line breaks separate them."""
    found: dict[str, str] = {}
    for number, entry in enumerate(filter(str.strip, re.split("[,\n]", text)), 1):
        match = _ENTRY.fullmatch(entry.strip())
        if match is None:
            raise ValueError(
                f"entry {number} is not VARIABLE=SECRET. A variable's name has letters, digits, "
                "_, . and -, and begins with a letter or _"
            )
        if match[1] in found:
            raise ValueError(f"variable {match[1]} is listed twice")
        found[match[1]] = match[2]
    if not found:
        raise ValueError("the value is empty: write VARIABLE=SECRET, or remove the label")
    return tuple(sorted(found.items()))


def format_entries(entries: Iterable[tuple[str, str]]) -> str:
    return ", ".join(map("=".join, entries))


def remove_entries(text: str, overridden: Container[str]) -> str:
    """Return a label's value without these variables; "" if none is left."""
    return format_entries(entry for entry in parse_entries(text) if entry[0] not in overridden)


def resolve_variables(spec: ServiceSpec) -> SecretVariables:
    """Return each variable with the full name of its secret, which is "" where ``check_spec`` would raise."""
    entries = parse_entries(spec.labels[LABEL]) if LABEL in spec.labels else ()
    return tuple((variable, min(_find_secrets(spec, name), default="")) for variable, name in entries)


def _find_secrets(spec: ServiceSpec, name: str) -> set[str]:
    names = (name, f"{spec.labels[STACK_LABEL]}_{name}") if STACK_LABEL in spec.labels else (name,)
    return {
        one.secret_name or ""
        for one in defaults.container(spec.task_template).secrets or ()
        if one.secret_name in names or (one.file and one.file.name == name)
    }


def check_spec(spec: ServiceSpec, entries: SecretVariables) -> None:
    """Raise InvalidSpec if the label's entries do not fit the rest of the spec."""
    for variable, name in entries:
        if problem := _find_problem(spec, variable, sorted(_find_secrets(spec, name))):
            raise InvalidSpec(f"label {LABEL}: variable {variable} {problem}", _PATH)


def _find_problem(spec: ServiceSpec, variable: str, secrets: list[str]) -> str:
    container, driver = defaults.container(spec.task_template), spec.task_template.log_driver
    logged = (driver and driver.options) or {}
    if not secrets:
        own = ", ".join(sorted({one.secret_name or "" for one in container.secrets or ()})) or "none"
        return f"names no secret of the service (it has {own}): add the secret to the service's secrets"
    if len(secrets) > 1:
        return f"could mean secret {' or '.join(secrets)}: use a name or target that only one of them has"
    if any(line.partition("=")[0] == variable for line in container.env or ()):
        return "is also in the service's environment: remove it there"
    if variable in _LOCATIONS:
        return "locates a database's files, which backups must know: set it in the service's environment"
    if variable in logged.get("env", "").split(",") or logged.get("env-regex"):
        return "could be copied into the logs: remove the log option env-regex, and the variable from env"
    return ""


def build_variable(variable: str, secret: str, data: bytes) -> str:
    """Return ``NAME=VALUE``. Raises InvalidSpec if no variable can have this content."""
    line = f"{variable}=".encode() + data.rstrip(b"\n")
    if b"\0" in line:
        problem = "has a NUL byte"
    elif line.endswith(b"\r"):  # removing it would give another value than a program reads from the file
        problem = "ends with a carriage return, as in a file with Windows line endings"
    elif data.startswith(codecs.BOM_UTF8):
        problem = "begins with a byte order mark"
    elif len(line) > MAX_BYTES:
        problem = f"has more than {MAX_BYTES - len(variable) - 1} bytes"
    elif (text := line.decode(errors="replace")).encode() != line:
        problem = "is not UTF-8 text"
    else:
        return text
    raise InvalidSpec(
        f"label {LABEL}: secret {secret} cannot be the variable {variable}, because its content {problem}: "
        "change the content, or read the secret's file instead",
        _PATH,
    )


def list_secret_variables(config: Mapping[str, Any]) -> list[str]:
    """Return the names of a container's variables from secrets. ``config``: of the engine's inspection."""
    names = (config.get("Labels") or {}).get(CONTAINER_LABEL)
    return names.split(",") if names else []
