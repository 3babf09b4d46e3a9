"""Unchanged Compose projects give the same responses on three hosts as under ``docker compose``."""

import pytest

from tests.cluster.builds.workstation import Workstation
from tests.cluster.network.lab import side_by_side
from tests.cluster.projects.project_lab import (
    NAMES,
    SampleProject,
    prepare_host,
    reboot,
    record_compose,
    run_each,
)
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.swarms import wait_until_ready

pytestmark = [pytest.mark.engine, pytest.mark.part("cluster-projects")]

MANAGERS, LAPTOP = (1, 2, 3), 4
ENGINES = {1: "20.10", 2: "28", 3: "26", LAPTOP: "28"}
DEPLOY = ("deploy", "--resolve-image=never")  # the hosts have the base images, and there is no registry


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    def prepare(number):
        prepare_host(hosts[number], has_music=number in (2, LAPTOP), has_sensor=number in (3, LAPTOP))

    folder, module = tmp_path_factory.mktemp("projects"), "tests.cluster.projects.agent"
    with swarm_lab(folder, tuple(ENGINES), engines=ENGINES, module=module) as hosts:
        try:
            hosts[LAPTOP].kill_agent()
            side_by_side(prepare, ENGINES)
            # Busy cores must not look like a lost host.
            hosts[1].swarm(
                "swarm", "init", "--advertise-addr", hosts[1].address, "--dispatcher-heartbeat=20s"
            )
            token = hosts[1].swarm("swarm", "join-token", "-q", "manager").strip()
            for number in MANAGERS[1:]:
                hosts[number].swarm("swarm", "join", "--token", token, f"{hosts[1].address}:2377")
            wait_until_ready(hosts)
            yield hosts
        finally:
            for host in hosts.hosts.values():
                host.kill_agent()


@pytest.fixture(scope="module")
def laptop(lab):
    return Workstation(lab[LAPTOP])


@pytest.fixture(scope="module")
def names(request):
    """The projects of the selected tests, so that ``-k`` deploys no others."""
    items = (item for item in request.session.items if item.module is request.module)
    return sorted({item.callspec.params["name"] for item in items})


@pytest.fixture(scope="module")
def expected(laptop, names):
    return run_each(lambda name: record_compose(laptop, name), names)


@pytest.fixture(scope="module")
def deployed(lab, laptop, names):
    def record(name):
        project, pages = SampleProject(laptop, name, "swarm", lab[2].address), {}
        project.check_out(1)
        project.run_stack(lab[1], *DEPLOY, "--build")
        pages["deployed"] = project.store("deployed")
        assert "nothing has changed" in project.run_stack(lab[1], *DEPLOY)
        project.check_out(2)
        project.run_stack(lab[1], *DEPLOY)
        pages["updated"] = project.store("updated")
        project.run_stack(lab[1], "rollback")
        pages["restored"] = project.store("restored")
        return pages

    return run_each(record, names)


@pytest.fixture(scope="module")
def rebooted(lab, deployed):
    for number in MANAGERS:
        reboot(lab, number, witness=number % len(MANAGERS) + 1)
        wait_until_ready(lab)


@pytest.mark.parametrize("name", NAMES)
def test_deployment_update_and_rollback_match_compose(expected, deployed, name):
    assert deployed[name].result() == expected[name].result()


@pytest.mark.parametrize("name", ["redis"])
def test_loopback_port_is_private(lab, deployed, name):
    def connect(space, address):
        script = f"exec 3<>/dev/tcp/{address}/6379 && echo PING >&3 && head -1 <&3"
        return space.run("timeout", "10", "bash", "-c", script, check=False).strip()

    deployed[name].result()
    assert connect(lab[1].space, "127.0.0.1") == "+PONG"
    assert not connect(lab.client, lab[1].address)


@pytest.mark.parametrize("name", NAMES)
def test_data_survives_reboots(lab, laptop, deployed, rebooted, name):
    page = deployed[name].result()["restored"]
    for number in MANAGERS:
        assert SampleProject(laptop, name, "swarm", lab[number].address).wait_for_page(page) == page
