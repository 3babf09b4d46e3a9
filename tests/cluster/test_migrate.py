"""swarmctl migrate with unusual services, on one host that runs both swarms."""

import json

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import IMAGE, SHELL, swarm_lab

pytestmark = pytest.mark.part("cluster-api")
WEB, BUSYBOX = "127.0.0.1:1/web:1", "127.0.0.1:1/shell:1"  # registry lookups fail at once


@pytest.fixture(params=["20.10", "28"])
def lab(request, tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("m"), (1,), engines={1: request.param}) as lab:
        host = lab[1]
        host.kill_agent()
        host.stop_engine()
        host.start_engine(live_restore=False)
        host.docker("tag", f"{IMAGE}:1", WEB)
        host.docker("tag", SHELL, BUSYBOX)
        host.docker("swarm", "init", "--advertise-addr", host.address)
        host.start_agent(more="guest = true\njoin_port = 2387\nraft_port = 7956\n")
        host.swarm("swarm", "init", "--advertise-addr", host.address, "--data-path-port=4799")
        yield lab
        # Containers would otherwise wait for the network plugin while the engine stops.
        host.swarm("swarm", "leave", "--force")


def migrate(host, words):
    result = json.loads(
        host.ctl("migrate", *words.split(), "--json", f"--from={host.engine_socket}", check=False)
    )
    print(words, result)
    return result


def create(host, name, words, *command):
    common = ("service", "create", "-d", "--no-resolve-image", "--stop-signal=KILL", f"--name={name}")
    host.docker(*common, *words.split(), *command)


def wait_started(host):
    def list_states():
        return {task["Status"]["State"] for task in host.api("GET", "/tasks")[1]}

    until(lambda: list_states() <= {"running", "complete"}, "Docker's tasks", 90)


def test_services_move_there_and_back(lab):
    host = lab[1]
    host.docker("network", "create", "-d", "overlay", "--attachable", "net")
    host.docker("secret", "create", "key", __file__)
    port = "--endpoint-mode=dnsrr --publish=mode=host,published=8081,target=7000"
    create(host, "web", f"--network=net {port} {WEB} /task serve web 7000")
    create(host, "db", f"--network=net -p 80 --secret=key --mount=src=db,dst=/db {BUSYBOX} sleep 999")
    create(host, "once", f"--network=host --restart-condition=none {BUSYBOX} echo")
    host.docker("run", "-d", "--name=plain", "--network=net", BUSYBOX, "sleep", "999")
    wait_started(host)
    completed = host.docker("ps", "-aq", "--filter=name=once")
    assert "Error" not in migrate(host, "import --overlap=web")
    assert not migrate(host, "import")["Changed"]
    assert migrate(host, "switch web")["Error"].startswith("blocked by attached-container:")
    host.docker("rm", "-f", "plain")
    until(lambda: "Error" not in migrate(host, "switch web --check"), "the container to be detached")
    for words in ("switch --all", "back db", "switch db", "finish"):
        assert "Error" not in migrate(host, f"{words} --timeout=40")
        assert lab.greeting(1, 8081)[0] == "web"
        assert len(host.docker("ps", "-q").split()) == 2
    assert host.get("/services/db")["Endpoint"]["Ports"][0]["PublishedPort"] == 30000
    assert host.docker("ps", "-aq", "--filter=name=once") == completed


def test_group_that_fails_here_is_switched_back(lab):
    host = lab[1]
    node = host.api("GET", "/info")[1]["Swarm"]["NodeID"]
    create(host, "db", f"--env=NODE={{{{.Node.ID}}}} {BUSYBOX} sh -c", f"test $NODE = {node} && sleep 999")
    wait_started(host)
    migrate(host, "import")
    assert migrate(host, "switch db --timeout=15")["Error"].startswith("db was switched back")
    assert host.docker("service", "ls", "--format={{.Replicas}}").split() == ["1/1"]


def test_app_that_exits_without_its_database_is_started_again(lab):
    host = lab[1]
    host.docker("network", "create", "-d", "overlay", "net")
    common = "--network=net --endpoint-mode=dnsrr --dns=127.0.0.1"
    create(host, "db", f"{common} {WEB} /task serve db 7000")
    wait_started(host)
    command = "busybox ping -c1 db. && sleep 999"
    create(host, "app", f"{common} --replicas=2 --restart-condition=none {BUSYBOX} sh -c", command)
    wait_started(host)
    for words in ("import", "switch app", "back app"):
        assert "Error" not in migrate(host, f"{words} --timeout=60")
        assert len(host.docker("ps", "-q").split()) == 3
