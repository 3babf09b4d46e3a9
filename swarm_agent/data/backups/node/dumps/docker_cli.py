"""Runs ``docker`` for the commands that write or read a dump, so that the data bypasses the event loop."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from swarm_agent.core.agent.engine.engine_client import Engine, EngineClient, missing_is_fine
from swarm_agent.data.node import processes
from swarm_agent.data.node.processes import ProgramFailed, VolumeError


class DockerFailed(VolumeError):
    """``docker``, or the command in its container, has ended with an error."""

    def __init__(self, text: str, exit_code: int) -> None:
        super().__init__(text)
        self.exit_code = exit_code


async def run_docker(
    engine: Engine,
    what: str,
    *argv: str,
    stdout: int,
    stdin: int | None = None,
    env: Mapping[str, str] | None = None,
) -> str:
    """Return the end of the error output. ``what``: the command's name in an error."""
    processes.require("docker")
    assert isinstance(engine, EngineClient)
    host = f"--host=unix://{engine.socket_path}"
    errors: deque[str] = deque(maxlen=processes.ERROR_LINES)
    try:
        await processes.run(
            ["docker", host, *argv], stdin=stdin, stdout=stdout, env=env, on_error=errors.append
        )
    except ProgramFailed as error:
        text = what + str(error).removeprefix("docker").rstrip(": ")
        if text.endswith(("code 126", "code 127")):  # docker exec prints this cause to stdout
            text += ": the program was not found, or is not executable"
        raise DockerFailed(text, error.exit_code) from None
    return "; ".join(line[: processes.ERROR_WIDTH] for line in errors)


async def remove_container(engine: Engine, name: str) -> None:
    with missing_is_fine():
        await engine.call("DELETE", f"/containers/{name}", query={"force": "1", "v": "1"})
