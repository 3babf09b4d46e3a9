"""Strict singletons, leased writers and pre-start steps on real hosts: what engines say of starts and ends, on one machine's clock."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.dispatcher.liveness import UNREACHABLE_S
from swarm_agent.core.netd import lease_watchdog
from swarm_agent.core.objects.leases import FENCE_S, LEASE_S
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, Lab, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.slow]

CREATE = ("service", "create", "--no-resolve-image", "-d")
PATIENCE_S = FENCE_S + 20


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with swarm_lab(tmp_path_factory.mktemp("fencing")) as found:
        found[1].swarm("swarm", "init", "--advertise-addr", found[1].address)
        token = found[1].swarm("swarm", "join-token", "-q", "worker").strip()
        for number in (2, 3):
            found[number].swarm("swarm", "join", "--token", token, f"{found[1].address}:2377")
        found[1].swarm(
            *CREATE, "--name", "db", "--label", "swarm-agent.singleton=strict", "--constraint", "node.role==worker",
            "--restart-delay", "0s", SHELL, "/bin/sh", "-c", "while true; do /bin/sleep 1; done",
        )  # fmt: skip
        found.running(1, "db", 1)
        yield found


def moment(text: str) -> float:
    """Of the engine's words for it, to the microsecond."""
    return datetime.fromisoformat(text[:26].rstrip("Z")).replace(tzinfo=UTC).timestamp()


def inspected(lab: Lab, number: int, container: str) -> dict[str, Any]:
    status, found = lab[number].api("GET", f"/containers/{container}/json")
    assert status == 200, found
    state: dict[str, Any] = found["State"]
    return state


def holder(lab: Lab) -> tuple[int, str]:
    """The host the one task runs on, and its container."""
    (task,) = lab.running(1, "db", 1)
    number = next(n for n in (2, 3) if lab.node_id(n) == task["NodeID"])
    return number, task["Status"]["ContainerStatus"]["ContainerID"]


def lease_end(lab: Lab, number: int, container: str) -> float:
    """When the lease ends under which the container runs, seconds of CLOCK_BOOTTIME, as the guard reads it; 0 while it has none."""
    told = lab[number].space.run("cat", f"{lease_watchdog.FOLDER}/{container}.json", check=False)
    return float(json.loads(told)["until"]) if told else 0.0


def elsewhere(lab: Lab, old: int) -> float:
    """Wait until it runs on the other host; when it was started there."""
    new = 5 - old

    def found() -> str:
        return (
            lab[new]
            .docker("ps", "-q", "--no-trunc", "--filter", "label=com.docker.swarm.service.name=db")
            .strip()
        )

    container = until(found, f"db runs on host {new}", PATIENCE_S)
    return moment(inspected(lab, new, container)["StartedAt"])


def names(lab: Lab, number: int) -> str:
    return lab[number].docker("ps", "-a", "--format", "{{.Names}}")


def settled(lab: Lab) -> None:
    def ready() -> bool:
        status, found = lab[1].call_api("GET", "/nodes")
        return status == 200 and all(n["Status"]["State"] == "ready" for n in found)

    until(ready, "all nodes are ready", 60)
    lab.running(1, "db", 1)


@pytest.mark.part("cluster-volumes")
def test_all_writers_of_a_volume_end_before_its_failover(tmp_path: Path) -> None:
    """The writers get their lease while they run. This comes first, so that only one lab exists at a time."""
    with swarm_lab(tmp_path, pool_size="1G") as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
        token = lab[1].swarm("swarm", "join-token", "-q", "manager").strip()
        for number in (2, 3):
            lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        prefix = "swarm-agent.volume."
        lab[1].swarm(
            *CREATE, "--name", "db", "--replicas=2", f"--constraint=node.id!={lab.node_id(1)}", "--mount=src=data,dst=/data",
            "--label=swarm-agent.standby-group=shop", f"--label={prefix}failover=manual",
            f"--label={prefix}replication-interval=2s",
            SHELL, "/bin/sh", "-c", "while true; do echo row >>/data/log; /bin/sleep 1; done",
        )  # fmt: skip
        tasks = lab.running(1, "db", 2)
        old = next(n for n in (2, 3) if lab.node_id(n) == tasks[0]["NodeID"])
        containers = [task["Status"]["ContainerStatus"]["ContainerID"] for task in tasks]
        assert not any(lease_end(lab, old, container) for container in containers)

        automatic = (f"--label-add={prefix}failover=auto", f"--label-add={prefix}failover.grace-period=1s")
        lab[1].swarm("service", "update", "-d", "--no-resolve-image", *automatic, "db")
        until(lambda: all(lease_end(lab, old, container) for container in containers), "both have a lease")
        standbys = partial(lab[1].get, "/swarm-agent/volumes/data")
        until(lambda: any(one["SnapshotAt"] for one in standbys()["Standbys"]), "a snapshot", 60)
        until(
            lambda: all(
                lease_end(lab, old, one) > lease_watchdog.boottime() + LEASE_S - 1 for one in containers
            ),
            "a renewal",
        )
        lab.cut(old)

        moved = [task["Status"]["ContainerStatus"]["ContainerID"] for task in until(
            lambda: list_running_on(lab, 5 - old), "the writers run on the standby", PATIENCE_S + 20
        )]  # fmt: skip
        started = min(moment(inspected(lab, 5 - old, container)["StartedAt"]) for container in moved)
        for container in containers:
            state = inspected(lab, old, container)
            assert (state["Running"], state["ExitCode"]) == (False, 137)
            assert moment(state["FinishedAt"]) < started


def list_running_on(lab: Lab, number: int) -> list[dict[str, Any]]:
    """The two tasks on a host, once both run."""
    node_id = lab.node_id(number)
    tasks = [
        t for t in lab[1].get("/tasks") if t.get("NodeID") == node_id and t["Status"]["State"] == "running"
    ]
    return tasks if len(tasks) == 2 else []


def test_a_host_that_is_cut_off_ends_it_before_another_starts_it(lab: Lab) -> None:
    old, container = holder(lab)
    began = time.time()
    lab.cut(old)
    try:
        started = elsewhere(lab, old)
        state = inspected(lab, old, container)
        assert not state["Running"]
        assert state["ExitCode"] == 137
        assert began + LEASE_S - 2 < moment(state["FinishedAt"]) < started
    finally:
        lab.mend(old)
    settled(lab)
    assert "the lease of this node has expired" in (lab[old].folder / "agent.log").read_text()


def test_an_agent_that_was_killed_leaves_nothing_running(lab: Lab) -> None:
    old, container = holder(lab)
    lab[old].kill_agent()
    try:
        started = elsewhere(lab, old)
        state = inspected(lab, old, container)
        assert not state["Running"]
        assert state["ExitCode"] == 137
        assert moment(state["FinishedAt"]) < started
        assert container[:12] in (lab[old].folder / "netd.log").read_text()
    finally:
        lab[old].start_agent()
    settled(lab)


def test_an_agent_that_is_stopped_leaves_nothing_running(lab: Lab) -> None:
    """SIGSTOP: it lives, and does nothing; its connections stay open."""
    old, container = holder(lab)
    agent = lab[old].agent
    assert agent is not None
    agent.send_signal(signal.SIGSTOP)
    try:
        started = elsewhere(lab, old)
        assert moment(inspected(lab, old, container)["FinishedAt"]) < started
    finally:
        agent.send_signal(signal.SIGCONT)
    settled(lab)


def test_neither_agent_nor_engine_is_needed_to_end_it(lab: Lab) -> None:
    """Live restore: the container outlives its engine, too."""
    old, container = holder(lab)
    assert lease_watchdog.processes(container), "it is found by its control group"
    lab[old].kill_agent()
    lab[old].stop_engine(signal.SIGKILL)
    try:
        assert lease_watchdog.processes(container), "it runs on"
        until(lambda: not lease_watchdog.processes(container), "the guard ends it", PATIENCE_S)
        gone = time.time()
        assert gone < elsewhere(lab, old)
    finally:
        lab[old].space.run("rm", "-f", "/run/docker.pid")
        lab[old].start_engine()
        lab[old].start_agent()
    settled(lab)


def test_announced_restart_excuses_a_host_only_while_its_kernel_replies(lab: Lab) -> None:
    old, _ = holder(lab)
    node_id = lab.node_id(old)

    def read_state() -> str:
        return str(lab[1].get(f"/nodes/{node_id}")["Status"]["State"])

    assert lab[old].call_api("POST", "/swarm-agent/announce-restart?seconds=240")[0] < 300
    lab[old].kill_agent()
    try:
        time.sleep(2 * UNREACHABLE_S)
        assert read_state() == "ready"
        lab.cut(old)
        until(lambda: read_state() == "down", "the node is down", 60)
        elsewhere(lab, old)
    finally:
        lab.mend(old)
        lab[old].start_agent()
    settled(lab)


def test_a_restarted_agent_keeps_it_running(lab: Lab) -> None:
    """If it is back before the managers give the node up."""
    old, container = holder(lab)
    with lab.patient(1):
        until(
            lambda: lease_end(lab, old, container) > lease_watchdog.boottime() + LEASE_S - 1,
            "a beat since then",
            10,
        )
        ends = lease_end(lab, old, container)
        until(lambda: lease_end(lab, old, container) > ends, "another", 10)
        ends = lease_end(lab, old, container)
        lab[old].kill_agent()
        lab[old].start_agent()
        settled(lab)
        until(
            lambda: lease_watchdog.boottime() > ends and lease_end(lab, old, container) > ends,
            "the lease of before to be over, and the restarted agent's to be there",
            LEASE_S + 15,
        )
        assert inspected(lab, old, container)["Running"]
        assert holder(lab) == (old, container)


def test_a_task_finds_the_devices_it_was_given(lab: Lab) -> None:
    """The engine's own resources and the agent's."""
    lab[1].kill_agent(signal.SIGTERM)
    lab[1].start_agent(more='[generic_resources]\ncard = ["/dev/kmsg"]\n')
    settled(lab)
    until(lambda: "GenericResources" in str(lab.nodes(1)[lab.node_id(1)]), "host 1 tells of them")
    lab[1].swarm(
        *CREATE, "--name", "dev", "--constraint", f"node.id=={lab.node_id(1)}", "--generic-resource", "gpu=2",
        "--generic-resource", "disk=1", "--generic-resource", "card=1", SHELL, "/bin/sleep", "1000",
    )  # fmt: skip
    lab.running(1, "dev", 1)
    container = lab[1].docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=dev").strip()
    env = lab[1].docker("exec", container, "/bin/busybox", "env").split()
    wanted = ["DOCKER_RESOURCE_CARD=/dev/kmsg", "DOCKER_RESOURCE_DISK=1", "DOCKER_RESOURCE_GPU=one,two"]
    assert [line for line in env if line.startswith("DOCKER_RESOURCE_")] == wanted
    lab[1].docker("exec", container, "/bin/test", "-c", "/dev/kmsg")
    lab[1].swarm("service", "rm", "dev")


def test_a_pre_start_step_runs_once_before_the_task(lab: Lab) -> None:
    lab[1].swarm(
        *CREATE, "--name", "app", "--label", "swarm-agent.pre-start=/bin/sh -c 'echo $WORD >>/data/log'",
        "--env", "WORD=migrated", "--mount", "type=volume,source=appdata,target=/data", "--constraint", "node.role==manager",
        SHELL, "/bin/sh", "-c", "echo serving >>/data/log; while true; do /bin/sleep 1; done",
    )  # fmt: skip
    lab.running(1, "app", 1)
    container = lab[1].docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=app").strip()
    assert lab[1].docker("exec", container, "/bin/cat", "/data/log").split() == ["migrated", "serving"]
    assert "pre-start" not in lab[1].docker("ps", "-a", "--format", "{{.Names}}")
    lab[1].swarm("service", "rm", "app")


def test_a_pre_start_step_that_fails_says_why(lab: Lab) -> None:
    lab[1].swarm(
        *CREATE, "--name", "bad", "--label", "swarm-agent.pre-start=/bin/sh -c 'echo no such table; exit 3'",
        "--restart-condition", "none", SHELL, "/bin/sleep", "1000",
    )  # fmt: skip
    service = lab[1].get("/services/bad")["ID"]

    def errors() -> list[str]:
        tasks = [t for t in lab[1].get("/tasks") if t["ServiceID"] == service]
        return [t["Status"].get("Err", "") for t in tasks if t["Status"]["State"] == "failed"]

    assert until(errors, "it failed") == ["task: pre-start step: non-zero exit (3): no such table"]
    lab[1].swarm("service", "rm", "bad")

    def is_gone(number: int) -> bool:
        return "bad." not in names(lab, number)

    for number in (1, 2, 3):
        until(partial(is_gone, number), "it is gone")
