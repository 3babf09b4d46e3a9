# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: notice a project's .env file that swarm_stack was not asked to read."""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils._shared.bounded_read import (
    MAX_PROJECT_FILE_BYTES,
    read_file,
)
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

_DEFINED = re.compile(r"^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*[=:]", re.MULTILINE)
_USED = re.compile(r"\$\$|\$\{?(\w+)")


def describe_unread(files: Sequence[str], contents: Mapping[str, str], given: Mapping[str, str]) -> list[str]:
    """Return a warning if the Compose files use variables that only the .env beside the first one has."""
    try:
        path = Path(files[0]).with_name(".env")
        data = read_file(path, MAX_PROJECT_FILE_BYTES) if path.is_file() else b""
    except (IndexError, OSError):
        return []
    # The file is not deployed, so its encoding must not fail the task.
    defined = _DEFINED.findall(data.decode("utf-8-sig", "replace"))
    texts = (base64.b64decode(contents[file]).decode(errors="replace") for file in files)
    used = {name for text in texts for name in _USED.findall(text)}
    names = ", ".join(sorted(used.intersection(defined).difference(given)))
    return [f"{path} sets {names}, but is read only if the option env_files lists it"] if names else []


@contextlib.contextmanager
def explain_errors(unread: Sequence[str]) -> Iterator[None]:
    """Add the warning of ``describe_unread`` to a refusal, which a missing variable may have caused."""
    try:
        yield
    except Exception as error:  # the host's client and the controller's raise different classes
        if unread and getattr(error, "status", 0) == 400:
            raise Invalid("compose", "\n".join([str(error), *unread])) from error
        raise
