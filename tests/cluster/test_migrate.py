"""swarmctl migrate with unusual services, on a host that runs both swarms."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import IMAGE, SHELL, swarm_lab

pytestmark = pytest.mark.part("takeover")
WEB, BUSYBOX = "127.0.0.1:1/web:1", "127.0.0.1:1/shell:1"  # registry lookups fail at once


def on_engines(*releases):
    """Give the test's lab one host for each release."""
    return pytest.mark.parametrize("lab", [releases], ids="+".join, indirect=True)


@pytest.fixture
def lab(request, tmp_path_factory):
    engines = dict(enumerate(request.param, 1))
    with swarm_lab(tmp_path_factory.mktemp("m"), tuple(engines), engines=engines) as lab:
        for host in lab.hosts.values():
            host.kill_agent()
            host.stop_engine()
            host.start_engine(live_restore=False)
            host.docker("tag", f"{IMAGE}:1", WEB)
            host.docker("tag", SHELL, BUSYBOX)
        host = lab[1]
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


@on_engines("20.10")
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


@on_engines("28")
def test_group_that_fails_here_is_switched_back(lab):
    host = lab[1]
    node = host.api("GET", "/info")[1]["Swarm"]["NodeID"]
    create(host, "db", f"--env=NODE={{{{.Node.ID}}}} {BUSYBOX} sh -c", f"test $NODE = {node} && sleep 999")
    wait_started(host)
    migrate(host, "import")
    assert migrate(host, "switch db --timeout=15")["Error"].startswith("db was switched back")
    assert host.docker("service", "ls", "--format={{.Replicas}}").split() == ["1/1"]


def read_state(host, name):
    """What Docker would change with any write: the service, and its running tasks."""
    return host.api("GET", f"/services/{name}")[1], sorted(
        host.docker("ps", "-qf", f"name=^{name}[.]").split()
    )


@on_engines("28")
def test_crashing_services_neither_keep_the_database_away_nor_are_changed(lab):
    host = lab[1]
    node = host.api("GET", "/info")[1]["Swarm"]["NodeID"]
    host.docker("network", "create", "-d", "overlay", "net")
    common = "--network=net --endpoint-mode=dnsrr"
    port = "--publish=mode=host,published=8081,target=7000"
    create(host, "db", f"{common} --mount=src=db,dst=/db {BUSYBOX} sleep 999")
    create(host, "web", f"{common} {port} {WEB} /task serve web 7000")
    words = f"{common} --replicas=2 --restart-delay=10m --env=NODE={{{{.Node.ID}}}} {BUSYBOX} sh -c"
    create(host, "stuck", words, f'test $NODE = {node} && test -z "$BAD" && sleep 999')
    wait_started(host)
    update = "service update -d --no-resolve-image --update-delay=30s --update-monitor=30s --env-add=BAD=1"
    host.docker(*update.split(), "stuck")
    until(lambda: read_state(host, "stuck")[0].get("UpdateStatus", {}).get("State") == "paused", "a pause")
    until(lambda: len(read_state(host, "stuck")[1]) == 1, "the new task to exit")
    before = {name: read_state(host, name) for name in ("db", "web", "stuck")}
    migrate(host, "import --overlap=web")
    error = migrate(host, "switch db --timeout=40 --accept=updating --accept=not-running")["Error"]
    assert error.startswith("db was switched back: stuck has 0 of 1 healthy tasks")
    assert "docker service rollback stuck" in error
    assert {name: read_state(host, name) for name in before} == before

    # The earlier spec fails only here, which shows after the database has moved.
    host.docker("service", "rollback", "-d", "stuck")
    until(lambda: len(read_state(host, "stuck")[1]) == 2, "the rollback", 60)
    until(
        lambda: read_state(host, "stuck")[0]["UpdateStatus"]["State"] == "rollback_completed", "its end", 60
    )
    before["stuck"] = read_state(host, "stuck")
    migrate(host, "import")

    def is_served_here():
        handover = host.get("/nodes")[0]["Description"].get("PortHandover", {})
        serving = handover.get(before["web"][0]["ID"], {}).get("State") == "serving"
        return serving and lab.tasks(1, "db") and lab.greeting(1, 8081)[:1] == ["web"]

    with ThreadPoolExecutor() as pool:
        switch = pool.submit(migrate, host, "switch db --timeout=30")
        until(is_served_here, "the port to follow the database", 90)
        assert switch.result()["Error"].startswith("db was switched back")
    assert [read_state(host, name) for name in ("web", "stuck")] == [before["web"], before["stuck"]]
    returned, containers = read_state(host, "db")
    assert (returned["PreviousSpec"], len(containers)) == (returned["Spec"], 1)


@on_engines("28", "20.10")
def test_stale_node_and_lost_journal(lab):
    """All hosts of a lab have the same name, so the one that leaves looks like an earlier membership."""
    host, other = lab[1], lab[2]
    other.docker(
        "swarm", "join", "--token", host.docker("swarm", "join-token", "-q", "worker").strip(), host.address
    )
    stale = other.api("GET", "/info")[1]["Swarm"]["NodeID"]
    create(host, "monitor", f"--mode=global --mount=src=log,dst=/log {BUSYBOX} sleep 999")
    until(lambda: host.docker("service", "ls", "--format={{.Replicas}}").split() == ["2/2"], "both tasks", 60)
    other.docker("swarm", "leave")
    until(
        lambda: host.api("GET", f"/nodes/{stale}")[1]["Status"]["State"] == "down", "the node to be down", 60
    )
    (blocker,) = migrate(host, "check")["Blockers"]
    assert f"docker node rm {stale}" in blocker["Remedy"]
    accept = f"--accept={blocker['ID']} --timeout=40"
    for step in ("import", "switch monitor"):
        assert "Error" not in migrate(host, f"{step} {accept}")
    path = "/configs/swarm-agent-migration"
    assert "swarmctl migrate finish" in host.call_api("DELETE", path)[1]["message"]
    config = host.get(path)
    emptied = config["Spec"] | {"Labels": {"state": "{}"}}
    assert host.call_api("POST", f"{path}/update?version={config['Version']['Index']}", emptied)[0] == 200
    assert migrate(host, f"back monitor {accept}")["Error"] == "blocked by changed:monitor"
    for step in ("import", "back monitor"):
        assert "Error" not in migrate(host, f"{step} {accept}")
    # docker service ls would also count the last task of the stale node.
    owners = host.docker("ps", '--format={{.Label "com.docker.swarm.node.id"}}').split()
    assert owners == [host.api("GET", "/info")[1]["Swarm"]["NodeID"]]
    assert lab.tasks(1, "monitor") == []


@on_engines("20.10")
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
