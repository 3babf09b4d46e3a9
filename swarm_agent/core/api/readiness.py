"""Whether this node can answer calls about the swarm, and how old its data is."""

from __future__ import annotations

from swarm_agent.core.api.backend import NodeInfo, Reader
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.errors import NoLeader, SwarmError

NOT_IN_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
    "to connect this node to swarm and try again."
)
ON_WORKER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. "
    "Please run this command on a manager node or promote the current node to a manager."
)
PREPARING = (
    "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster."
)
LOCKED = (
    "Swarm is encrypted and needs to be unlocked before it can be used. "
    'Please use "docker swarm unlock" to unlock it.'
)
STALE_HEADER = "Swarm-Stale"
START_S = 10.0


def is_managing(backend: NodeInfo) -> bool:
    return backend.state == "active" and backend.is_manager


async def wait_for_start(backend: NodeInfo) -> None:
    """Wait for an agent that is starting, because until then it would respond as a host without a swarm."""
    if backend.state == "pending":
        await backend.started(START_S)


async def must_be_manager(backend: NodeInfo, status: int = 503) -> None:
    """Wait for a manager that is just starting, as clients that connected while the agent restarted expect.

    Raises:
        HttpError: it is not a ready manager; with ``status`` and Docker's message for what it is instead.
    """
    await wait_for_start(backend)
    if backend.state == "locked":
        raise HttpError(status, LOCKED)
    why = f" ({backend.error})" if backend.error else ""
    if backend.state in {"pending", "error"}:
        raise HttpError(status, PREPARING + why)
    if backend.state != "active":
        raise HttpError(status, NOT_IN_SWARM)
    if not backend.is_manager:
        if backend.role == "manager":
            raise HttpError(status, PREPARING + why)
        raise HttpError(status, ON_WORKER)
    backend.cluster_events()  # the first call starts recording them, for clients that ask for past events


async def current(backend: Reader) -> tuple[tuple[str, str], ...]:
    """Wait until the local store has everything that was acknowledged before the call. If there is no leader, return headers that say how stale
    the store is: its index, and for how many seconds there has been no leader.

    Raises:
        NoLeader: there is no leader, and the store is still empty.
        Unavailable: this manager is far behind the leader.
    """
    seconds = await backend.staleness()
    if not seconds:
        return ()
    if backend.store.cluster is None:
        raise NoLeader
    return ((STALE_HEADER, f"{backend.store.index} {seconds:.0f}"),)


def without_leader(err: SwarmError) -> SwarmError:
    """The error to answer when the store may be stale: what it does not have may have been created since. The status stays, as ``docker inspect`` looks for
    things of other kinds only after a 404."""
    if err.http_status != 404:
        return err
    return HttpError(
        404,
        f"{err}. However, this manager's state may be out of date, so try again later, or use another "
        "manager",
    )
