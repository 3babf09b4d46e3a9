"""The label ``publish.allow``, from a Compose file to what nodes receive, through updates and rollbacks."""

# ruff: noqa: F811 - fixtures
import pytest

from swarm_agent.core.dispatcher.published_ports import published
from swarm_agent.core.objects.labels.port_addresses import ALLOW_LABEL
from swarm_agent.core.objects.stored.records import UpdateStatus
from tests.unit.core.api.backend_double import replace
from tests.unit.https.api.test_http_routes import update
from tests.unit.stacks.api.test_private_ports import build_file, deploy, get_service, get_spec
from tests.unit.stacks.api.test_stack_refusals import refuse
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

PORTS, OFFICE = "'81:80', {target: 80, published: 82, mode: host}", "192.0.2.0/24"


def allow(clients=OFFICE):
    return f"deploy: {{labels: {{{ALLOW_LABEL}: '{clients}'}}}}"


def list_allowed(s):
    return [port.allowed for mode in ("ingress", "host") for port in published(get_service(s), mode)]


@pytest.mark.parametrize("scope", ["stack", "service"])
def test_list_replaces_no_task_and_survives_a_rollback(shop, scope):
    async def story(s):
        await deploy(s, PORTS)
        revision = get_service(s).revision_id
        await deploy(s, PORTS, more=allow())
        assert (list_allowed(s), get_service(s).revision_id) == ([(OFFICE,)] * 2, revision)
        if scope == "stack":
            output = await s.ctl("rollback", "shop", "-d")
        else:
            output = str(await update(s.home, "shop_web", await get_spec(s), "&rollback=previous"))
        assert f"{ALLOW_LABEL} is kept" in output
        assert list_allowed(s) == [(OFFICE,)] * 2
        assert "opens the ports of service shop_web to every client" in await deploy(s, PORTS)
        assert list_allowed(s) == [(), ()]

    shop(story)


def test_mistakes_are_refused(shop):
    async def story(s):
        many = ",".join(f"192.0.2.{n}" for n in range(251))
        for ports, more, error in (
            (PORTS, allow("192.0.2.1/24"), "has host bits set"),
            (PORTS, allow(""), "name 1 to 256 addresses"),
            ("", allow(), "the service has none"),
            (PORTS, f"labels: {{{ALLOW_LABEL}: {OFFICE}}}", "no effect on containers"),
            ("'1001-1200:1001-1200'", allow(many), "more than 50000 combinations"),
        ):
            assert error in await refuse(s, build_file(ports, more))

    shop(story)


def test_scaling_during_an_update_keeps_the_list_of_the_previous_ports(shop):
    async def story(s):
        await deploy(s, PORTS, more=allow())
        await deploy(s, "")
        s.home.backend.put(
            replace(get_service(s), update_status=UpdateStatus(state="updating", message="", started_at=1))
        )
        await update(s.home, "shop_web", await get_spec(s) | {"Mode": {"Replicated": {"Replicas": 2}}})
        assert get_service(s).previous_spec.labels[ALLOW_LABEL] == OFFICE

    shop(story)


def test_revision_does_not_bring_back_a_port_without_its_list(shop):
    async def story(s):
        path = "/swarm-agent/services/shop_web/rollback?to="
        await deploy(s, "")
        await deploy(s, "'81:80'", more=allow())
        assert (await s.home.ask("POST", f"{path}1"))[0] == 200
        assert ALLOW_LABEL not in get_service(s).spec.labels
        await deploy(s, "", image="b")
        assert "81/tcp, which may have been private" in (await s.home.refusal("POST", f"{path}2"))[1]

    shop(story)
