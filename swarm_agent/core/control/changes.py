"""The changes that admission checks or warns about, where a record alone does not describe them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.objects.stored.records import Config, Node, Secret, Service
from swarm_agent.core.store import View


class ServiceTransition(NamedTuple):
    before: Service
    after: Service


class DeclaredService(NamedTuple):
    """A service as one of our own clients writes it. These refuse more than Docker Swarm does."""

    before: Service | None
    after: Service


class NodeRemoval(NamedTuple):
    node: Node


class SecretRemoval(NamedTuple):
    owner: Secret | Config


class AcceptedService(NamedTuple):
    usage: ClusterUsage
    service: Service
    is_alone: bool = False  # a command for several services warns once about what they share
    may_forecast: bool = True  # a large change has no time to forecast each service


class AcceptedRemoval(NamedTuple):
    before: View  # it still has the services
    services: Sequence[Service]


class AcceptedRollback(NamedTuple):
    usage: ClusterUsage
    service: Service
