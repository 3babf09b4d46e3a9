"""A guest host does not join a swarm whose VXLAN port its own Docker Swarm uses."""

import asyncio
from unittest import mock

import pytest

from swarm_agent.core.config import AgentConfig
from swarm_agent.core.environment import Environment
from swarm_agent.core.manager.certificate_issuer import CertificateIssuer
from swarm_agent.core.node import enrollment
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.spec.specs import JoinRequest
from swarm_agent.core.objects.stored.records import HostNet
from swarm_agent.core.store.replay import StateReader
from tests.unit.core.node.test_enrollment import Engine, init


def join(port, engine_swarm, propose):
    cluster = init(AgentConfig(), data_path_port=port).bootstrap[0]
    environment = Environment(address=mock.AsyncMock(return_value="192.0.2.2"))
    issuer = CertificateIssuer(
        mock.MagicMock(cluster=cluster, feature_level=cluster.feature_level),
        propose,
        lambda: "new",
        environment.certificates,
        None,
        lambda *_: False,
    )

    async def issue(_transport, _address, _root, request):
        return await issuer.issue(request)

    host_net = mock.AsyncMock(return_value=HostNet())
    host = enrollment.Enrollment(
        AgentConfig(guest=True), Engine(engine_swarm), str, environment, host_net, StateReader()
    )
    request = JoinRequest(
        advertise_addr="192.0.2.2", remote_addrs=("192.0.2.1",), join_token=cluster.join_tokens.worker
    )
    with mock.patch.multiple(enrollment, fetch_root=mock.AsyncMock(), ask_for_certificate=issue):
        return asyncio.run(host.to_join(request))


@pytest.mark.parametrize(("port", "cluster"), [(4789, None), (4790, {"DataPathPort": 4790})])
def test_join_with_a_used_port_is_rejected(port, cluster):
    propose = mock.AsyncMock()
    with pytest.raises(UserError, match=f"also uses UDP port {port}"):
        join(port, {"LocalNodeState": "active", "Cluster": cluster}, propose)
    propose.assert_not_called()


@pytest.mark.parametrize(("port", "state"), [(4790, "active"), (4789, "inactive")])
def test_join_with_a_free_port_is_accepted(port, state):
    assert join(port, {"LocalNodeState": state}, mock.AsyncMock()).membership.node_id == "new"
