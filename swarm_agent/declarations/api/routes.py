"""The API routes that declare an object. Each request that they make is authorized by itself."""

from __future__ import annotations

from swarm_agent.core.api.routes import LOGIN
from swarm_agent.core.api.routing import MANAGER, VIEWER, ManagerModule, route

contents = ManagerModule("declarations.api.contents")
networks = ManagerModule("declarations.api.networks")
services = ManagerModule("declarations.api.services")
serving = ManagerModule("declarations.api.serving")

ROUTES = (
    route(MANAGER, VIEWER, "POST /swarm-agent/declare/service", services.serve,
          "Apply the options of swarm_service; each write needs its own role", serving.DeclaredView,
          takes=services.ServiceDeclaration, headers=LOGIN),
    route(MANAGER, VIEWER, "POST /swarm-agent/declare/secret", contents.serve_secret,
          "Apply the options of swarm_secret; each write needs its own role", serving.DeclaredView,
          takes=contents.ContentDeclaration),
    route(MANAGER, VIEWER, "POST /swarm-agent/declare/config", contents.serve_config,
          "Apply the options of swarm_config; each write needs its own role", serving.DeclaredView,
          takes=contents.ContentDeclaration),
    route(MANAGER, VIEWER, "POST /swarm-agent/declare/network", networks.serve,
          "Apply the options of swarm_network; each write needs its own role", serving.DeclaredView,
          takes=networks.NetworkDeclaration),
)  # fmt: skip
