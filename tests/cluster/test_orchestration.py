"""Modes, updates, rollback, storage, drain and reasons on three real daemons with real engines, through the real docker CLI."""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import IMAGE, SHELL, Event, Lab, SwarmHost, swarm_lab
from tests.cluster.swarms import join_managers

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.usefixtures("cleanup")]

CREATE = ("service", "create", "--no-resolve-image")
SERVE = ("/task", "serve", "x", "7000")
BRIEF = ("-d", "--no-resolve-image")
SLEEP = ("sleep", "100000")
PACE = 1.5  # seconds, of the delays and the watch
LATE = 0.5  # seconds; so much later than it happened an engine may tell of a start


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("orchestration")) as found, found.recorded():
        join_managers(found)
        yield found


def swarmctl(host: SwarmHost, *words: str) -> str:
    return host.ctl(*words)


def images(lab: Lab, service: str) -> Counter[str]:
    return Counter(t["Spec"]["ContainerSpec"]["Image"] for t in lab.tasks(1, service))


def hosts(lab: Lab, service: str) -> list[str]:
    return sorted(t["NodeID"] for t in lab.tasks(1, service))


def number_of(lab: Lab, node_id: str) -> int:
    return next(n for n in lab.hosts if lab.node_id(n) == node_id)


def test_one_on_every_host(lab: Lab) -> None:
    out = lab[2].swarm(*CREATE, "--name", "agent", "--mode", "global", f"{IMAGE}:1", *SERVE)
    assert "converged" in out
    assert len(set(hosts(lab, "agent"))) == 3
    assert "3/3" in lab[1].swarm("service", "ls", "--filter", "mode=global")
    lab[1].swarm("node", "update", "--availability", "drain", lab.node_id(3))
    until(lambda: len(lab.tasks(1, "agent")) == 2, "the drained host's task to go", 30)
    lab[1].swarm("node", "update", "--availability", "active", lab.node_id(3))
    until(lambda: len(lab.tasks(1, "agent")) == 3, "it to come back", 30)
    out = lab[1].swarm(
        "service", "update", "--no-resolve-image", "--image", f"{IMAGE}:2", "--update-monitor", "1s", "agent"
    )
    assert "converged" in out
    assert images(lab, "agent") == {f"{IMAGE}:2": 3}
    lab[1].swarm("service", "rm", "agent")


def test_jobs(lab: Lab) -> None:
    job = (
        "--mode",
        "replicated-job",
        "--replicas",
        "4",
        "--max-concurrent",
        "2",
        SHELL,
        "sh",
        "-c",
        "exit 0",
    )
    out = lab[1].swarm(*CREATE, "--name", "sum", *job)
    assert "job complete" in out
    assert "0/2 (4/4 completed)" in lab[1].swarm("service", "ls")
    states = [
        t["Status"]["State"]
        for t in lab[1].get("/tasks")
        if t["ServiceID"] == lab[1].get("/services/sum")["ID"]
    ]
    assert states == ["complete"] * 4
    swarmctl(lab[3], "run", "sum")
    until(lambda: lab[1].get("/services/sum")["JobStatus"]["JobIteration"] == {"Index": 1}, "another run", 10)
    until(lambda: "(4/4 completed)" in lab[1].swarm("service", "ls"), "it to complete", 60)
    out = lab[1].swarm(*CREATE, "--name", "each", "--mode", "global-job", SHELL, "sh", "-c", "exit 0")
    assert "job complete" in out
    (lab[1].folder / "word").write_text("open sesame")
    lab[1].swarm("secret", "create", "word", str(lab[1].folder / "word"))
    reads = ("sh", "-c", "test \"$(cat /run/secrets/word)\" = 'open sesame'")
    out = lab[1].swarm(
        *CREATE, "--name", "reads", "--mode", "replicated-job", "--secret", "word", SHELL, *reads
    )
    assert "job complete" in out
    for name in ("sum", "each", "reads"):
        lab[1].swarm("service", "rm", name)


@pytest.fixture
def web(lab, cleanup):
    lab[1].swarm(
        *CREATE, "--name", "web", "--replicas", "6", "--update-failure-action", "rollback", "--update-parallelism", "2",
        "--update-monitor", "2s", "--rollback-parallelism", "0", "--rollback-monitor", "1s", f"{IMAGE}:1", *SERVE,
    )  # fmt: skip


@pytest.mark.usefixtures("web")
def test_a_failing_image_rolls_back_by_itself(lab: Lab) -> None:
    """The new image starts and fails."""
    before = {t["ID"] for t in lab.running(1, "web", 6)}
    done = subprocess.run(
        ["docker", "-H", f"unix://{lab[2].socket}", "service", "update", "--no-resolve-image", "--image", SHELL, "web"],
        capture_output=True, text=True, timeout=180, check=False,
    )  # fmt: skip
    said = done.stdout + done.stderr
    assert "rolled back" in said.lower(), said
    shown = until(
        lambda: (
            (s := lab[1].get("/services/web")) and s["UpdateStatus"]["State"] == "rollback_completed" and s
        ),
        "the end of the rollback",
        90,
    )
    assert shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == f"{IMAGE}:1"
    lab.running(1, "web", 6)
    assert images(lab, "web") == {f"{IMAGE}:1": 6}
    assert len({t["ID"] for t in lab.tasks(1, "web")} & before) >= 2, "only what was updated is replaced"


@pytest.mark.usefixtures("web")
def test_an_image_that_does_not_exist_costs_no_task(lab: Lab) -> None:
    before = {t["ID"] for t in lab.running(1, "web", 6)}
    lab[1].swarm(
        "service",
        "update",
        "-d",
        "--no-resolve-image",
        "--image",
        "nowhere/nothing:1",
        "--update-failure-action",
        "pause",
        "web",
    )
    until(lambda: lab[1].get("/services/web")["UpdateStatus"]["State"] == "paused", "the update to pause", 60)
    assert {t["ID"] for t in lab.tasks(1, "web") if t["Status"]["State"] == "running"} == before
    assert "No such image: nowhere/nothing:1" in swarmctl(lab[2], "why", "web")
    assert "web.1" in lab[1].swarm("service", "ps", "web")
    out = lab[1].swarm("service", "rollback", "web")
    assert "converged" in out or "rolled back" in out.lower()
    assert {t["ID"] for t in lab.running(1, "web", 6)} == before


@pytest.mark.usefixtures("web")
def test_revisions_and_stories(lab: Lab) -> None:
    lab[1].swarm(
        "service",
        "update",
        "--no-resolve-image",
        "--update-parallelism",
        "0",
        "--update-monitor",
        "1s",
        "--image",
        f"{IMAGE}:2",
        "web",
    )
    assert images(lab, "web") == {f"{IMAGE}:2": 6}
    listed = json.loads(swarmctl(lab[1], "revisions", "web", "--json"))
    number = next(r["Number"] for r in listed if r["Image"] == f"{IMAGE}:1")
    swarmctl(lab[3], "rollback", "web", "--to", str(number))
    until(lambda: images(lab, "web") == {f"{IMAGE}:1": 6}, "the rollback", 60)
    task = lab.tasks(1, "web")[0]["ID"]
    assert "created by an update" in swarmctl(lab[1], "history", task)


@pytest.mark.usefixtures("web")
def test_a_plan_is_what_happens(lab: Lab) -> None:
    planned = json.loads(swarmctl(lab[2], "plan", "web", "--replicas", "4", "--json"))
    assert planned["Tasks"] == {"keep": 4, "remove": 2}
    assert "converged" in lab[1].swarm("service", "scale", "web=4")
    until(lambda: len(lab.tasks(1, "web")) == 4, "four replicas", 30)
    kept = {s["Slot"] for s in planned["Placement"] if s["Action"] == "keep"}
    assert {t["Slot"] for t in lab.tasks(1, "web")} == kept


def test_a_drain_never_runs_fewer(lab: Lab) -> None:
    """Start-first, as several replicas without volumes move: at no moment that the API shows are there fewer than declared."""
    lab[1].swarm(*CREATE, "-d", "--name", "calm", "--replicas", "4", f"{IMAGE}:1", *SERVE)
    lab.running(1, "calm", 4)
    lab[1].swarm("node", "update", "--availability", "drain", lab.node_id(2))
    least = [4]

    def empty() -> bool:
        least.append(len([t for t in lab.tasks(1, "calm") if t["Status"]["State"] == "running"]))
        return not lab[2].docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=calm").split()

    until(empty, "host 2 to be empty", 60)
    assert min(least) >= 4
    assert "0 tasks left" in swarmctl(lab[1], "drain", lab.node_id(2))
    lab[1].swarm("node", "update", "--availability", "active", lab.node_id(2))
    lab[1].swarm("service", "rm", "calm")


def test_data_that_is_required_waits_for_its_node(lab: Lab) -> None:
    """The node of a database dies: it waits, with the reason; the node is back: the same data."""
    lab[1].swarm(
        *CREATE, "-d", "--name", "db", "--label", "swarm-agent.volume-affinity=require", "--restart-delay", "1s",
        "--mount", "type=volume,source=dbdata,target=/data", SHELL,
        "sh", "-c", "test -e /data/born || echo first-$HOSTNAME > /data/born; exec sleep 100000",
    )  # fmt: skip
    (task,) = lab.running(1, "db", 1)
    home = number_of(lab, task["NodeID"])
    other = next(n for n in lab.hosts if n not in (home, lab.leader()))

    def data(number: int) -> str:
        (container,) = (
            lab[number].docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=db").split()
        )
        return lab[number].docker("exec", container, "cat", "/data/born").strip()

    born = until(lambda: data(home), "the first data", 20)
    until(lambda: _volumes(lab, home, other), "the node to tell of its volume", 20)
    lab.cut(home)
    said = until(lambda: (s := _why(lab[other], "db")) and "dbdata" in s and s, "the reason", 60)
    assert "which is down" in said
    assert not [t for t in lab.tasks(other, "db") if t.get("NodeID") not in (None, task["NodeID"])]
    lab.mend(home)
    again = until(lambda: lab.tasks(other, "db"), "the task to be reinstated", 90)
    assert [t["ID"] for t in again] == [task["ID"]]
    assert number_of(lab, again[0]["NodeID"]) == home
    assert data(home) == born
    lab[other].swarm("service", "rm", "db")


def _why(host: SwarmHost, service: str) -> str:
    try:
        return swarmctl(host, "why", service)
    except AssertionError:
        return ""  # no leader at this moment


def _volumes(lab: Lab, home: int, via: int) -> Any:
    """The scheduler's own knowledge shows in a plan: the task stays where its volume is."""
    planned = json.loads(swarmctl(lab[via], "plan", "db", "--force", "--json"))
    step = planned["Placement"][0]
    return step["Action"] == "replace" and step


def test_what_waits_for_others(lab: Lab) -> None:
    lab[1].swarm(
        *CREATE,
        "-d",
        "--name",
        "app",
        "--label",
        "swarm-agent.depends-on=store:healthy",
        f"{IMAGE}:1",
        *SERVE,
    )
    until(lambda: "waits for service store" in swarmctl(lab[1], "why", "app"), "the reason", 30)
    lab[1].swarm(*CREATE, "-d", "--name", "store", f"{IMAGE}:1", *SERVE)
    lab.running(1, "app", 1)
    done = subprocess.run(
        ["docker", "-H", f"unix://{lab[1].socket}", "service", "update", "--label-add", "swarm-agent.depends-on=app", "store"],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert "would wait for each other forever: store -> app -> store" in done.stderr
    for name in ("app", "store"):
        lab[1].swarm("service", "rm", name)


def test_evening_out(lab: Lab) -> None:
    lab[1].swarm("node", "update", "--availability", "pause", lab.node_id(3))
    lab[1].swarm(*CREATE, "-d", "--name", "even", "--replicas", "6", f"{IMAGE}:1", *SERVE)
    lab.running(1, "even", 6)
    lab[1].swarm("node", "update", "--availability", "active", lab.node_id(3))
    assert swarmctl(lab[2], "rebalance", "even").splitlines()[0] == "would move 2 of 6"
    swarmctl(lab[2], "rebalance", "even", "--apply", "--parallel", "2")
    until(lambda: sorted(Counter(hosts(lab, "even")).values()) == [2, 2, 2], "an even spread", 60)
    lab[1].swarm("service", "rm", "even")


def test_docker_cli_ends_a_migration_only_with_the_label(lab: Lab) -> None:
    def list_states() -> list[str]:
        return lab[1].swarm("service", "ps", "--format={{.ID}} {{.DesiredState}}", "schema").splitlines()

    job = ("--mode=replicated-job", "--env=VERSION=1", "--stop-grace-period=1s")
    lab[1].swarm(*CREATE, "-d", "--name=schema", *job, SHELL, *SLEEP)
    until(lambda: "Running" in lab[1].swarm("service", "ps", "schema"), "the migration to run", 60)
    first = list_states()
    with pytest.raises(AssertionError, match="FailedPrecondition"):
        lab[1].swarm("service", "rm", "schema")
    for change in ("--label-add=swarm-agent.interruptible=true", "--label-rm=swarm-agent.interruptible"):
        lab[1].swarm("service", "update", "-d", change, "schema")
        assert lab[1].get("/services/schema")["JobStatus"]["JobIteration"].get("Index", 0) == 0
    lab[1].swarm("service", "update", "-d", "--env-add=VERSION=2", "schema")
    assert list_states() == first
    lab[1].swarm("service", "update", "-d", "--label-add=swarm-agent.interruptible=true", "schema")
    until(lambda: set(list_states()) - set(first), "the next run", 60)
    lab[1].swarm("service", "rm", "schema")


def create(lab: Lab, name: str, *arguments: str, command: tuple[str, ...] = SLEEP, running: int = 0) -> None:
    lab[1].swarm(
        "service", "create", *BRIEF, "--stop-grace-period=0s", f"--name={name}", *arguments, SHELL, *command
    )
    if running:
        lab.running(1, name, running)


def update(lab: Lab, name: str, *arguments: str) -> None:
    lab[1].swarm("service", "update", *BRIEF, *arguments, name)


def status(lab: Lab, name: str, wanted: str) -> dict[str, str]:
    """Wait until the service's update stands so; what is shown of it."""

    def reached() -> dict[str, str] | None:
        shown: dict[str, str] = lab[1].get(f"/services/{name}").get("UpdateStatus") or {}
        return shown if shown.get("State") == wanted else None

    try:
        found: dict[str, str] = until(reached, f"{name} to be {wanted}", 90)
    except AssertionError as error:
        shown = lab[1].get(f"/services/{name}").get("UpdateStatus")
        raise AssertionError(f"{error}; {shown}; {lab[1].ctl('why', name)}") from error
    return found


def since(lab: Lab, name: str, began: dict[str, str], action: str) -> list[Event]:
    """What the engines did for a service since its update began."""
    at = seconds(began["StartedAt"])
    return [event for event in lab.history(name, action) if event.at >= at]


def seconds(text: str) -> float:
    """Of a time as the API shows it."""
    return datetime.fromisoformat(text).timestamp()


def by_slot(events: list[Event]) -> dict[str, Event]:
    """The first in each slot."""
    return {event.slot: event for event in reversed(events)}


def given(lab: Lab, name: str, variable: str) -> dict[str, str]:
    """By slot, the variable's value in the containers that run: "1", or "1/2" while there are two."""
    found: dict[str, list[str]] = {}
    for slot, shown in lab.inspected(name):
        values = dict(line.split("=", 1) for line in shown["Config"]["Env"] or ())
        found.setdefault(slot, []).append(values.get(variable, ""))
    return {slot: "/".join(sorted(values)) for slot, values in found.items()}


def all_given(lab: Lab, name: str, variable: str, value: str, slots: int) -> None:
    """Wait until so many containers run, all with that value."""
    wanted = {str(slot): value for slot in range(1, slots + 1)}
    until(lambda: given(lab, name, variable) == wanted, f"{name} to run as {wanted}", 60)


def test_order_delay_parallelism_and_monitor(lab: Lab) -> None:
    paced = (f"--update-delay={PACE}s", f"--update-monitor={PACE}s")
    create(lab, "stops", "--replicas=3", *paced, running=3)
    create(
        lab,
        "starts",
        "--replicas=4",
        *paced,
        "--update-parallelism=2",
        "--update-order=start-first",
        running=4,
    )
    for name in ("stops", "starts"):
        update(lab, name, "--env-add=V=2")
    for name, at_once in (("stops", 1), ("starts", 2)):
        done = status(lab, name, "completed")
        begins = since(lab, name, done, "start")
        replicas = len(begins)
        all_given(lab, name, "V", "2", replicas)  # with start-first, the last old task stops only now
        ends = since(lab, name, done, "die")
        assert (replicas, len(ends)) == ((3, 3) if name == "stops" else (4, 4))
        for slot, begin in by_slot(begins).items():
            assert (by_slot(ends)[slot].at < begin.at) == (name == "stops"), "who is first"
        for early, late in zip(begins, begins[at_once:], strict=False):
            assert late.at - early.at >= PACE - LATE, f"{at_once} at a time, and a rest between them"
        assert seconds(done["CompletedAt"]) - begins[-1].at >= PACE - LATE, "it is watched"
    lab[1].swarm("service", "rm", "stops", "starts")


def test_retry_starts_task_after_bind_source_is_created(lab: Lab, tmp_path: Path) -> None:
    source = tmp_path / "late"
    create(lab, "late", "--restart-delay=1h", f"--mount=type=bind,source={source},target=/data")
    until(lambda: "swarmctl retry late" in lab[1].ctl("why", "late"), "the back-off", 60)
    source.mkdir()
    assert lab[1].ctl("retry", "late") == "retrying 1 task of late\n"
    lab.running(1, "late", 1)
    lab[1].swarm("service", "rm", "late")


def test_an_update_that_is_crossed(lab: Lab) -> None:
    """By a scaling, by another update, by a rollback, and the next one by a drain: the end is as declared last, and is said."""
    create(
        lab, "busy", "--replicas=4", "--env=V=0", "--update-delay=1h", "--update-monitor=100ms", "--rollback-parallelism=0",
        "--rollback-monitor=100ms", running=4,
    )  # fmt: skip
    update(lab, "busy", "--env-add=V=1")
    until(lambda: "1" in given(lab, "busy", "V").values(), "the first of the update", 60)
    lab[1].swarm("service", "scale", "-d", "busy=6")
    until(lambda: sum(lab.spread("busy").values()) == 6, "six", 60)
    assert lab[1].get("/services/busy")["UpdateStatus"]["State"] == "updating"
    update(lab, "busy", "--env-add=V=2")
    until(lambda: "2" in given(lab, "busy", "V").values(), "the first of the next update", 60)
    lab[1].swarm("service", "rollback", "-d", "busy")
    said = status(lab, "busy", "rollback_completed")
    assert said["Message"] == "rollback completed"
    all_given(lab, "busy", "V", "1", 6)
    update(lab, "busy", "--env-add=V=3", "--update-parallelism=2", "--update-delay=500ms")
    until(lambda: "3" in given(lab, "busy", "V").values(), "the first of the third", 60)
    lab[1].swarm("node", "update", "--availability=drain", lab.node_id(2))
    until(lambda: 2 not in lab.spread("busy"), "the drain", 60)
    status(lab, "busy", "completed")
    all_given(lab, "busy", "V", "3", 6)
    until(
        lambda: lab[1].ctl("why", "busy") == "every task of busy that should run is running\n",
        "nothing to say",
        60,
    )
    lab[1].swarm("node", "update", "--availability=active", lab.node_id(2))
    lab[1].swarm("service", "rm", "busy")


def test_a_crash_loop_is_forced_and_mended(lab: Lab) -> None:
    """``--force`` does not wait for the long rest, and fails as truly; an image that works ends the loop."""
    line = ("sh", "-c", "test $BAD = 0 || exit 7; exec sleep 100000")
    create(lab, "loop", "--env=BAD=1", "--restart-delay=60s", "--update-monitor=5s", command=line)
    until(lambda: "restart back-off" in lab[1].ctl("why", "loop"), "the rest", 60)
    update(lab, "loop", "--force")
    said = status(lab, "loop", "paused")
    assert len(since(lab, "loop", said, "start")) == 1
    update(lab, "loop", "--env-add=BAD=0", "--update-monitor=100ms")
    status(lab, "loop", "completed")
    all_given(lab, "loop", "BAD", "0", 1)
    told = lab[1].ctl("history", lab.running(1, "loop", 1)[0]["ID"]).splitlines()
    assert "non-zero exit (7)" in told[0]
    assert "created by an update" in told[-1]
    lab[1].swarm("service", "rm", "loop")
