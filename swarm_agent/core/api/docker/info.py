"""``/info`` and the ``Swarm`` header of ``/_ping``: the engine's response with the swarm's part added."""

from __future__ import annotations

import logging
from typing import Any

from swarm_agent.core.agent.session.describe import other_swarm
from swarm_agent.core.api import versions, views
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.http.client import EngineConnection, EngineUnreachable
from swarm_agent.core.http.proxy import pass_to
from swarm_agent.core.http.server import HttpError, Request, Response, error_response, json_response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.system.log_format import LOG_LEVELS


class LogLevel(Spec, frozen=True, kw_only=True):
    level: str | None = None


TWO_MANAGERS = (
    "WARNING: Running Swarm in a two-manager configuration. This configuration provides\n"
    "         no fault tolerance, and poses a high risk to lose control over the cluster.\n"
    "         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the\n"
    "         Swarm for fault-tolerance."
)


async def info(backend: Backend, request: Request) -> Response:
    shown: dict[str, Any] = await backend.engine.call("GET", "/info", client_api=request.api_version)
    warnings = []
    if pools := shown.get("DefaultAddressPools"):
        # After a reload, engines report Go's text for an empty prefix, which CLI 29 cannot decode.
        shown["DefaultAddressPools"] = [pool for pool in pools if pool.get("Base") != "invalid Prefix"]
    if other := other_swarm(shown):
        warnings.append(
            f"WARNING: this engine's own swarm mode is {other}, too. A restart of the engine ends the containers of both swarms"
        )
    shown["Swarm"] = swarm_section(backend)
    if backend.is_manager and shown["Swarm"].get("Managers") == 2:
        warnings.append(TWO_MANAGERS)
    if backend.is_manager and (seconds := backend.leaderless_s()):
        warnings.append(
            f"WARNING: this manager has had no leader for {seconds:.0f} s. It shows the swarm's state from "
            "before that, and nothing can be changed"
        )
    if backend.is_manager and shown["Swarm"].get("Rehearsal"):
        warnings.append("WARNING: this swarm is a rehearsal of a recovery, and makes no backups")
    if trouble := backend.certificate_trouble:
        warnings.append(f"WARNING: {trouble}")
    if warnings:
        shown["Warnings"] = [*(shown.get("Warnings") or ()), *warnings]
    return json_response(shown)


async def log_level(backend: Reader, request: Request) -> Response:  # noqa: ARG001 - of this process
    """Set this daemon's log level until it restarts: ``{"Level": "debug"}``."""
    level = normalise(parse_json(await request.body()), LogLevel).level or ""
    if level not in LOG_LEVELS:
        raise HttpError(400, f"Level must be one of {', '.join(LOG_LEVELS)}, not {level!r}")
    logging.getLogger("swarm_agent").setLevel(level.upper())
    return Response()


def swarm_section(backend: Reader) -> dict[str, Any]:
    remote = [{"NodeID": m.node_id, "Addr": m.addr} for m in backend.remote_managers()]
    out: dict[str, Any] = {
        "NodeID": backend.node_id,
        "NodeAddr": backend.node_addr,
        "LocalNodeState": backend.state,
        "ControlAvailable": backend.state == "active" and backend.is_manager,
        "Error": backend.error,
        "RemoteManagers": remote or None,
    }
    if out["ControlAvailable"]:
        nodes = list(backend.store.nodes.all())
        out["Nodes"] = len(nodes)
        out["Managers"] = sum(1 for n in nodes if n.role == "manager")
        out["FeatureLevel"] = backend.store.feature_level
        cluster = backend.store.cluster
        if cluster is not None:
            out["Cluster"] = views.cluster(cluster)
            out |= {"Rehearsal": cluster.rehearsal} if cluster.rehearsal else {}
    return out


async def ping(backend: Backend, request: Request) -> object:
    """The engine's response, with our ``Swarm`` header."""
    state = backend.state
    if state == "active":
        state = "active/manager" if backend.is_manager else "active/worker"
    try:
        engine = await EngineConnection.open(backend.engine.socket_path)
    except EngineUnreachable as err:
        # Without a version, the docker CLI falls back to 1.24, which has no jobs and no task counts.
        response = error_response(err)
        response.headers += (("Api-Version", ".".join(map(str, versions.NEWEST))), ("Swarm", state))
        return response
    return await pass_to(engine, request, request.head.target, (("Swarm", state),))
