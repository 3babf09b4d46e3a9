"""Tests whether the engine can start containers, independently of any user's image.

The test starts a container from an empty image. A working host gets as far as looking for its program, and
fails with an error that names it. So nothing is pulled, and no code runs.
"""

from __future__ import annotations

import contextlib
import re

from swarm_agent.agent.engine_client import Engine, EngineError
from swarm_agent.objects.errors import SwarmError

NAME = "swarm-agent-probe"  # of the image and the container
PROGRAM = "expected-to-be-missing"
EMPTY_TAR = bytes(1024)
REMOVE_S = 5.0
_BODY = {"Image": NAME, "Cmd": [PROGRAM], "HostConfig": {"NetworkMode": "none"}}
_VARIABLE = re.compile(r"[0-9a-f]{32,}|\d{6,}")  # ids, which would change the message with each test


async def probe(engine: Engine) -> str:
    """Return the engine's error if it cannot start containers, else "". Raises EngineUnreachable."""
    await _remove(engine, f"/containers/{NAME}")
    try:
        query = {"fromSrc": "-", "repo": NAME}
        progress = await engine.call("POST", "/images/create", query=query, body=EMPTY_TAR)
        if isinstance(progress, dict) and progress.get("error"):
            raise EngineError(500, progress["error"])
        await engine.call("POST", "/containers/create", query={"name": NAME}, body=_BODY)
    except EngineError as err:
        # A refusal, as by an authorization plugin, proves nothing.
        error = str(err) if err.status >= 500 else ""
    else:
        error = await _start(engine)
        await _remove(engine, f"/containers/{NAME}")
    await _remove(engine, f"/images/{NAME}")
    return _VARIABLE.sub("...", error)


async def _start(engine: Engine) -> str:
    try:
        await engine.call("POST", f"/containers/{NAME}/start")
    except EngineError as err:
        if PROGRAM not in str(err) and err.status not in (403, 404):
            return str(err)
    return ""


async def _remove(engine: Engine, path: str) -> None:
    """What cannot be removed now is removed by the next test."""
    with contextlib.suppress(SwarmError):
        await engine.call("DELETE", path, query={"force": "1"}, timeout_s=REMOVE_S)
