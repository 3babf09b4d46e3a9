"""``x-swarm-standbys`` becomes labels of the services with data."""

import pytest
import yaml

from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, NO_STANDBY, PREFIX, STANDBYS_LABEL
from swarm_agent.data.backups.control import stack_labels
from swarm_agent.data.failover import stack_standbys
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import BadProject, read_stack

MEMBER = {GROUP_LABEL: "shop"}
BIND = {"driver_opts": {"type": "none", "o": "bind", "device": "/srv"}}
NFS = {"driver_opts": {"type": "nfs", "o": "addr=192.0.2.1", "device": ":/srv"}}


def service(*volumes, **deploy):
    return {"image": "app:1", "volumes": list(volumes), "deploy": deploy}


def read(services, standbys=1, **more):
    volumes = {"data": {}, "cache": {}, "bound": BIND, "nfs": NFS}
    top = {"services": services, "volumes": volumes, "x-swarm-standbys": standbys, **more}
    return read_stack(Sources(files=("/c.yaml",), contents={"/c.yaml": yaml.safe_dump(top).encode()}), "shop")


def fill(services, standbys=1, **more):
    stack = stack_standbys.fill_labels(
        "shop", stack_labels.fill_labels(read(services, standbys, **more).spec)
    )
    keys = (GROUP_LABEL, NO_STANDBY, STANDBYS_LABEL)
    return {
        spec.name.removeprefix("shop_"): {key: spec.labels[key] for key in keys if key in spec.labels}
        for spec in stack.services
    }


def test_only_writers_of_local_volumes_join_the_group():
    services = {
        "db": service("data:/d"),
        "reader": service("data:/d:ro"),
        "job": service("data:/d", mode="replicated-job"),
        "remote": service("nfs:/d"),
        "web": service(),
    }
    assert fill(services) == {key: {} for key in services} | {"db": MEMBER}


@pytest.mark.parametrize(
    ("standbys", "labels", "expected"),
    [
        (0, {}, {}),
        (None, {}, {}),
        ("2", {}, MEMBER | {STANDBYS_LABEL: "2"}),
        ({"count": 2}, {STANDBYS_LABEL: "3"}, MEMBER | {STANDBYS_LABEL: "3"}),
        (1, {GROUP_LABEL: "own"}, {GROUP_LABEL: "own"}),
        (1, {f"{PREFIX}failover.grace-period": "30s"}, MEMBER),
    ],
)
def test_count_becomes_a_label_and_own_labels_win(standbys, labels, expected):
    assert fill({"db": service("data:/d", labels=labels)}, standbys) == {"db": expected}


@pytest.mark.parametrize("key", ["cache", "db:/c"])
def test_opt_out_reaches_every_writer(key):
    found = fill(
        {"db": service("data:/d", "cache:/c"), "web": service("cache:/x")}, {"volumes": {key: False}}
    )
    assert found == dict.fromkeys(("db", "web"), MEMBER | {NO_STANDBY: "shop_cache"})


@pytest.mark.parametrize(
    "blocked",
    [
        service("cache:/c", mode="global"),
        service("cache:/c", "bound:/b"),
        service("cache:/c", "/srv/exports:/e"),
        service("cache:/c", labels={"swarm-agent.volume-affinity": "prefer"}),
        service("cache:/c", replicas=2, placement={"max_replicas_per_node": 1}),
    ],
)
def test_service_that_cannot_fail_over_stays_out_with_its_fellow_writers(blocked):
    services = {"blocked": blocked, "web": service("cache:/c"), "db": service("data:/d")}
    backup = {"x-swarm-backup": {"target": "offsite", "host_paths": ["/srv/exports"]}}
    assert fill(services, **backup) == {"blocked": {}, "web": {}, "db": MEMBER}


@pytest.mark.parametrize(
    ("standbys", "error"),
    [
        (5, "x-swarm-standbys: '5' is not a number of standbys: write 1 to 4, or 0 for none"),
        (-1, "is not a number of standbys"),
        (True, "'true' is not a number of standbys"),
        ([1], "must be a single value"),
        ({"count": "many"}, "x-swarm-standbys.count: 'many' is not a number"),
        ({"cuont": 1}, "did you mean count"),
        ({"volumes": {"dta": False}}, "is not declared in the top-level section volumes"),
        ({"volumes": {"data": "never"}}, "is neither true nor false"),
        ({"volumes": {"/srv": True}}, "a host path cannot have a standby"),
    ],
)
def test_invalid_value_is_rejected(standbys, error):
    with pytest.raises(BadProject, match=error):
        read({"db": service("data:/d")}, standbys)
