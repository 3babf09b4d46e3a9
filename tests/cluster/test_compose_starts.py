"""On real engines: which exits finish a service without ``restart:``, and early health checks."""

import json

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, swarm_lab
from tests.cluster.swarms import dissolved

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-services")]
SERVER = "trap 'exit 0' TERM; touch /ready; while :; do sleep 999 & wait; done"


@pytest.fixture(scope="module", params=[{}, {1: "28"}], ids=["system", "28"])
def hosts(tmp_path_factory, request):
    with swarm_lab(tmp_path_factory.mktemp("starts"), (1,), engines=request.param) as found:
        yield found


@pytest.fixture
def lab(hosts):
    with dissolved(hosts):
        hosts[1].swarm("swarm", "init", "--advertise-addr", hosts[1].address)
        yield hosts


def deploy(host, **services):
    path = host.folder / "compose.yaml"
    path.write_text(json.dumps({"x-swarm-defaults": "recommended", "services": services}))
    host.ctl("stack", "deploy", "-c", str(path), "--resolve-image", "never", "--timeout", "90", "shop")


def test_only_an_unprompted_exit_finishes_a_service(lab):
    host = lab[1]
    host.stop_engine()
    host.start_engine(live_restore=False)  # so that its shutdown stops the containers
    services = {
        "seed": {"image": SHELL, "command": ["echo", "row"]},
        "db": {"image": SHELL, "command": ["sh", "-c", SERVER], "depends_on": ["seed"]},
    }
    deploy(host, **services)

    def restart_engine(_container):
        host.stop_engine()
        host.start_engine(live_restore=False)

    def stop_without_agent(container):
        host.kill_agent()
        host.docker("stop", container)
        host.start_agent()

    prompts = (
        lambda container: host.docker("stop", container),
        lambda container: host.docker("kill", "-s", "TERM", container),
        restart_engine,
        stop_without_agent,
    )
    for prompt in prompts:
        (task,) = lab.running(1, "shop_db", 1)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        until(
            lambda id_=container: host.docker("exec", id_, "sh", "-c", "echo /read*").strip() == "/ready",
            "the trap",
        )
        prompt(container)
        until(lambda id_=container: set(host.docker("ps", "-q").split()) - {id_[:12]}, "a new container", 120)
        assert host.docker("inspect", "-f", "{{.State.ExitCode}}", container).strip() == "0"
        until(lambda id_=task["ID"]: [one for one in lab.tasks(1, "shop_db") if one["ID"] != id_], "its task")
    deploy(host, **services)
    assert len(host.docker("ps", "-aq", "-f", "name=shop_seed").split()) == 1
    assert "completed" in host.ctl("stack", "ps", "shop")


def test_task_is_ready_before_the_first_interval_of_its_image(lab):
    host = lab[1]
    host.docker("create", "--name=base", "--health-cmd=test -e /ready", "--health-interval=1h", SHELL, "sh")
    host.docker("commit", "base", f"{SHELL}-checked")
    for release in ("1", "2"):
        command = ["sh", "-c", f"sleep 2; {SERVER}"]
        deploy(host, app={"image": f"{SHELL}-checked", "command": command, "environment": {"N": release}})
        (container,) = host.docker("ps", "-q").split()
        assert host.docker("inspect", "-f", "{{.State.Health.Status}}", container).strip() == "starting"
