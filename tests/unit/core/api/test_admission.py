"""Where the features' admission checks run among the core's own."""

import dataclasses

import pytest

from swarm_agent.core.api.leader.extensions import AcceptedChange, Admission, CheckedChange, Rule
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.wiring.admission import ADMISSION
from tests.unit.core.api.backend_double import play

EMPTY = Admission(**{field.name: () for field in dataclasses.fields(Admission)})
ROUTE = {"swarm-agent.http.hosts": "shop.test", "swarm-agent.http.port": "80"}


async def create(home, name, port, labels=None):
    spec = {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": {"Image": "registry.test/web:1"}},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port}]},
    }
    return (await home.ask("POST", "/services/create", spec))[1]


def refuse(_view, service):
    raise InvalidSpec(f"{service.spec.name} is unwanted")


@pytest.mark.parametrize(
    ("is_early", "port", "error"),
    [(True, 8080, "b is unwanted"), (False, 8080, "already in use"), (False, 8081, "b is unwanted")],
)
def test_only_an_early_check_precedes_a_conflict(tmp_path, is_early, port, error):
    async def story(home):
        await create(home, "a", 8080)
        checks = (Rule(Node, refuse, is_early=True), Rule(Service, refuse, is_early=is_early))
        home.backend.admission = dataclasses.replace(EMPTY, checks=checks)
        assert error in (await create(home, "b", port))["message"]
        assert len(await home.get("/services")) == 1

    play(tmp_path, story)


def test_every_rule_is_for_a_change_that_reaches_its_list():
    assert {rule.kind for rule in ADMISSION.checks} <= set(CheckedChange.__args__)
    assert {rule.kind for _code, rule in ADMISSION.warnings} <= set(AcceptedChange.__args__)


def test_taken_route_is_refused_without_features(tmp_path):
    async def story(home):
        home.backend.admission = EMPTY
        await create(home, "a", 8080, ROUTE)
        assert "in use by service 'a'" in (await create(home, "b", 8081, ROUTE))["message"]

    play(tmp_path, story)


def test_missing_password_file_is_reported_before_a_taken_port(tmp_path):
    async def story(home):
        await create(home, "a", 8080)
        labels = ROUTE | {"swarm-agent.http.auth": "secret:users"}
        assert "there is no secret users" in (await create(home, "b", 8080, labels))["message"]

    play(tmp_path, story)
