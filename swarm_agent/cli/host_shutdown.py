"""Makes the local agent stop its tasks, and waits for that. ``swarm-agent-shutdown.service`` runs it."""

from __future__ import annotations

import contextlib
import http.client
import sys

from swarm_agent.cli.client import ApiConnection

RESPONSE_S = 15.0  # the agent first waits up to 10 s for systemd


def prepare_shutdown(socket_path: str) -> str:
    """Return the agent's confirmation. The unit's timeout limits the wait for the tasks."""
    with contextlib.closing(ApiConnection(socket_path, RESPONSE_S)) as connection:
        connection.request("POST", "/swarm-agent/prepare-shutdown")
        sock, response = connection.sock, connection.getresponse()
        if response.status != 200:
            raise OSError(f"status {response.status}: {response.read().decode(errors='replace').strip()}")
        sock.settimeout(None)
        return response.read().decode().strip()


def main(socket_path: str) -> None:
    try:
        print(prepare_shutdown(socket_path))
    except (OSError, http.client.HTTPException) as err:
        sys.exit(f"the agent has not stopped its tasks: {err}")


if __name__ == "__main__":
    main(*sys.argv[1:])
