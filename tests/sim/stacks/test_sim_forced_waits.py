"""A command that waits for a migration can be repeated with force, and a repeated migration is reported."""

# ruff: noqa: F811 - fixtures
import html
import re
from urllib.parse import urlencode

import pytest

from swarm_agent.cli.dashboard import DO, PAGES
from tests.lib.sim_project import open_project
from tests.sim.stacks.test_sim_protected_work import (
    DEPLOY,
    IMAGES,
    begin,
    declare,
    find_container,
    is_running,
    project,  # noqa: F401
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("command", "service"),
    [("scale shop_db=0", "db"), ("restart shop_db", "db"), ("scale shop_migrate=0", "migrate")],
)
def test_repetition_with_force_ends_the_wait(project, command, service):
    begin(project, "awaited", "hung:1")
    container = find_container(project, f"shop_{service}")
    project.succeed(f"{command} --detach")
    project.sleep(5)
    assert is_running(project, container)
    assert "interrupts it" in project.succeed(f"{command} --force").err
    project.sleep(5)
    assert not is_running(project, container)


def test_forced_stop_ends_the_migration_that_an_abandoned_one_waited_for(project):
    first = begin(project, "awaited", "hung:1")
    project.write(declare("slow:2", "awaited"))
    project.succeed(f"{DEPLOY} --detach")
    project.sleep(2)
    project.call("POST", "/swarm-agent/services/shop_migrate/abandon")
    project.succeed("stop shop_migrate --detach --force")
    project.sleep(5)
    assert not is_running(project, first)


def test_dashboard_offers_force(project):
    begin(project, "awaited", "hung:1")
    container = find_container(project, "shop_db")

    def read(target):
        return html.unescape(project.swarm.exchange("GET", f"{PAGES}/{target}", None)[1].decode())

    (forced,) = re.findall('id="force" href="([^"]*)"', read("plan?do=restart&service=shop_db"))
    page = read(forced)
    assert ("interrupts it" in page, 'id="force"' in page) == (True, False)
    project.sleep(5)
    assert is_running(project, container)
    form = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', page))
    assert project.swarm.exchange("POST", DO, urlencode(form).encode())[0] == 303
    project.sleep(5)
    assert not is_running(project, container)


@pytest.mark.parametrize("form", ["job", "awaited"])
def test_deployment_reports_a_migration_that_a_lost_host_repeats(tmp_path, form):
    with open_project(tmp_path, 2, equip=lambda host: host.engine.registry.update(IMAGES)) as project:
        services = declare("slow:1", form)
        for name, role in (("db", "manager"), ("migrate", "worker")):
            placement = {"placement": {"constraints": [f"node.role=={role}"]}}
            services[name] = services[name] | {"deploy": services[name].get("deploy", {}) | placement}
        project.write(services)
        project.succeed(f"{DEPLOY} --detach")
        project.sleep(4)
        hosts = project.cluster.hosts.values()
        (host,) = (one for one in hosts if any("migrate" in each.name for each in one.engine.running()))
        project.swarm.sim.run(host.power_cut())
        assert f"shop_migrate was started again, because host {host.name}" in project.succeed(DEPLOY).err
        project.sleep(660)
        assert "started again" not in project.succeed(DEPLOY).err
