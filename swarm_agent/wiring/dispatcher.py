"""What the features add to the sessions of nodes. Workers do not import this module."""

from __future__ import annotations

from swarm_agent.core.dispatcher.extensions import DispatcherExtensions, ViewAddition
from swarm_agent.core.network.model.view_parts import PROXY
from swarm_agent.data.backups.restore import isolation
from swarm_agent.data.departures import finality
from swarm_agent.data.leader.assignments import add_volumes
from swarm_agent.data.leader.lease_horizon import LeaseHorizon
from swarm_agent.data.leader.path_tracker import PathTracker
from swarm_agent.data.leader.removed_services import RemovalDispatcher
from swarm_agent.data.leader.volume_steps import VolumeDispatcher
from swarm_agent.https.control.proxy_part import ProxyPart, is_proxy_host
from swarm_agent.https.control.ready_checks import add_ready_check
from swarm_agent.stacks.leader.assignments import mark_retry, mark_rollback

DISPATCHER = DispatcherExtensions(
    registration_steps=(finality.record_return,),
    assignment_additions=(
        add_volumes,
        add_ready_check,
        mark_retry,  # changes the ready check
        mark_rollback,
    ),
    revision_additions=(isolation.isolate,),
    view_additions=(ViewAddition(PROXY, is_proxy_host, ProxyPart),),
    session_parts=(
        VolumeDispatcher,
        lambda store, propose, sessions, _now: PathTracker(store, propose, sessions),
        lambda store, _propose, sessions, _now: RemovalDispatcher(store, sessions),
    ),
    lease_limits=(LeaseHorizon,),
)
