"""The features' checks of clients' changes, in order. Workers do not import this module."""

from __future__ import annotations

from swarm_agent.access.policy import admission as stack_policies
from swarm_agent.access.policy import releases
from swarm_agent.core.api.leader.extensions import Admission, Rule
from swarm_agent.core.control import changes, references
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.spec.specs import ClusterSpec, ServiceSpec
from swarm_agent.core.objects.stored.records import Config, Content, Node, Service
from swarm_agent.data.api.shared_data import SharedDataCheck
from swarm_agent.data.backups.control import backups, state_backups
from swarm_agent.data.failover import standby_needs
from swarm_agent.data.findings import unmounted_volumes, volumes
from swarm_agent.data.operations import admission as volume_admission
from swarm_agent.data.operations import server_admission
from swarm_agent.data.placement.predecessors import record_predecessors
from swarm_agent.https.control import http_admission, maintenance, proxy_needs, route_secrets
from swarm_agent.images import catalog
from swarm_agent.images.api import image_writes
from swarm_agent.stacks.api.service_images.image_paths import check_volume_labels, read_layouts
from swarm_agent.stacks.api.service_images.new_servers import check_new_servers
from swarm_agent.stacks.planning import standbys, update_forecast
from swarm_agent.status import closed_ports
from swarm_agent.takeover import guard as takeover_guard

ADMISSION = Admission(
    checks=(
        Rule(ServiceSpec, standby_needs.check_spec, is_early=True),
        Rule(changes.ServiceTransition, takeover_guard.check_change),
        Rule(Service, http_admission.check_service, is_early=True),
        Rule(Service, maintenance.check_service, is_early=True),
        Rule(Service, proxy_needs.check_service),
        Rule(Service, volume_admission.check_service),
        Rule(changes.DeclaredService, server_admission.check_service),
        Rule(Node, http_admission.check_node, is_early=True),
        Rule(Node, catalog.check_demotion),
        Rule(changes.NodeRemoval, volume_admission.check_node_removal),
        Rule(Config, takeover_guard.check_journal_kept),
        Rule(Content, references.check_new_version),
        Rule(Content, route_secrets.check_new_version),
        Rule(Content, maintenance.check_new_version),
        Rule(changes.SecretRemoval, takeover_guard.check_journal_unused, is_early=True),
        Rule(changes.SecretRemoval, state_backups.check_secret_unused),
        Rule(changes.SecretRemoval, route_secrets.check_dns_secret_unused),
        Rule(ClusterSpec, backups.check_swarm),
        Rule(ClusterSpec, state_backups.check_swarm),
    ),
    secret_uses=(backups.uses_secret, route_secrets.uses_secret, maintenance.uses_config),
    probes=(
        check_new_servers,
        check_volume_labels,
    ),
    image_readers=(read_layouts,),
    amendments=(record_predecessors,),
    policies=(stack_policies,),
    surveys=(SharedDataCheck,),
    guards=(image_writes.guard_services,),
    warnings=(
        (Cause.ROUTE, Rule(changes.AcceptedService, http_admission.list_warnings)),
        (Cause.PORT_CLOSED, Rule(changes.AcceptedService, closed_ports.list_change_warnings)),
        (Cause.NO_NODE, Rule(changes.AcceptedService, update_forecast.list_warnings)),
        (Cause.VOLUME, Rule(changes.AcceptedService, volumes.list_change_warnings)),
        (Cause.SECOND_WRITER, Rule(changes.AcceptedService, server_admission.list_warnings)),
        (Cause.STANDBYS, Rule(changes.AcceptedService, standbys.list_service_warnings)),
        (Cause.STANDBYS, Rule(changes.AcceptedService, standby_needs.list_warnings)),
        (Cause.VOLUME_LEFT, Rule(changes.AcceptedService, unmounted_volumes.list_update_warnings)),
        (Cause.POLICY, Rule(changes.AcceptedService, releases.list_service_warnings)),
        (Cause.NO_NODE, Rule(changes.AcceptedRollback, update_forecast.list_obstacles)),
        (Cause.VOLUME_LEFT, Rule(changes.AcceptedRemoval, unmounted_volumes.list_removal_warnings)),
        (Cause.ROUTE, Rule(Content, http_admission.list_version_warnings)),
    ),
)
