"""The findings and the metric that announce the end of the root CA."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.ca import ca
from swarm_agent.core.ca.root import make_root
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.defaults import DAY
from swarm_agent.diagnostics.findings.doctor import findings
from swarm_agent.diagnostics.findings.ranking import rank
from swarm_agent.diagnostics.metrics.manager_metrics import first_expiry
from tests.lib.model_cluster import ModelCluster

ROOT = make_root()
ENDS = ca.life_of(ROOT.cert).ends


@pytest.fixture
def cluster():
    c = ModelCluster.of("n1")
    c.write(replace(c.store.cluster, root_ca=ROOT))
    return c


@pytest.mark.parametrize(
    ("days", "expected"),
    [
        (91, []),
        (90, [("ROOT_CA_EXPIRING", 1)]),
        (7, [("ROOT_CA_EXPIRING", 3)]),
        (0, [("ROOT_CA_EXPIRED", 3)]),
    ],
)
def test_finding_begins_90_days_ahead(cluster, days, expected):
    found = filter(None, findings(cluster.store, None, None, ENDS - days * DAY))
    assert [(one.code, one.degree) for one in found if one.code.startswith("ROOT_CA")] == expected


def test_expired_root_is_listed_before_the_nodes_that_are_down(cluster):
    cluster.set_node("n1", state=NodeState.DOWN)
    found = rank(filter(None, findings(cluster.store, None, None, ENDS + DAY)))
    assert [one.code for one in found[:2]] == ["ROOT_CA_EXPIRED", "NODE_DOWN"]


@pytest.mark.parametrize(
    ("node_ends", "first"), [(ENDS + DAY, ENDS), (ENDS - DAY, ENDS - DAY)], ids=["root", "node"]
)
def test_metric_has_the_earlier_end(cluster, node_ends, first):
    cluster.write(replace(cluster.node("n1"), cert_not_after=node_ends))
    assert first_expiry(cluster.store) == first
