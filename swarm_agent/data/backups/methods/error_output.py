"""Hides a container's secrets in the error output of a dump command that ran in it."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from swarm_agent.core.objects.backup_credentials import redact
from swarm_agent.core.objects.labels.secret_env import list_secret_variables
from swarm_agent.core.objects.spec.contents import SECRETS_FOLDER
from swarm_agent.shared.hidden_values import hide_credentials

MIN_LENGTH = 4  # shorter values, such as "1" or "yes", are switches and also occur in error codes
MAX_FILE_SIZE = 4096
_VARIABLE = re.compile("KEY|PASS|PWD|SECRET|TOKEN|AUTH", re.IGNORECASE)
_ARGUMENT = re.compile(
    r"""(?:(?<![^\s'"])(?:-p ?|-a |--pass(?:word)?[ =])|(?:PASSWORD|PWD|AUTH)=)"""
    r"""(?:'([^']+)'|"([^"]+)"|([^\s'";|&]+))"""
)


def hide_secrets(text: str, command: Sequence[str], container: Mapping[str, Any]) -> str:
    """Hide the passwords of the command, of the variables and of the secrets. Reads the secrets' files.

    ``container``: the engine's inspection.
    """
    variables = dict(entry.partition("=")[::2] for entry in container["Config"].get("Env") or ())
    sensitive = {name: value for name, value in variables.items() if _VARIABLE.search(name)}
    paths = {value for name, value in sensitive.items() if name.endswith("_FILE")}
    values = [
        *(variables.get(name, "") for name in list_secret_variables(container["Config"])),
        *(value for value in sensitive.values() if value not in paths),
        *map("".join, _ARGUMENT.findall(" ".join(command))),
        *_read_secrets(container.get("Mounts") or (), paths),
    ]
    secrets = {f"SECRET_{index}": value for index, value in enumerate(values) if len(value) >= MIN_LENGTH}
    return hide_credentials(redact(text, secrets))


def _read_secrets(mounts: Sequence[Mapping[str, Any]], paths: set[str]) -> Iterator[str]:
    for mount in mounts:
        source, target = Path(mount.get("Source") or ""), mount["Destination"]
        if (target in paths or target.startswith(f"{SECRETS_FOLDER}/")) and source.is_file():
            with contextlib.suppress(OSError), source.open(errors="replace") as file:
                yield from map(str.strip, file.read(MAX_FILE_SIZE).splitlines())
