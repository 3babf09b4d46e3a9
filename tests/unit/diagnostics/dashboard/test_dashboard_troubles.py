"""Ten troubles, each planted in a swarm that is fine otherwise. Whoever opens the dashboard reads the cause and the place on the first page, or behind its first link."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from html import unescape
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.cli.dashboard import PAGES
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.conditions import MANAGER_FAILED, STATE_DISK
from swarm_agent.core.objects.stored.records import HeldPort, Task, UpdateStatus
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from swarm_agent.status.findings import finding
from tests.lib.direct_log import make_conditions
from tests.unit.core.api.backend_double import House, play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, image, update, with_nodes
from tests.unit.diagnostics.dashboard.test_dashboard import raw

Plant = Callable[[House], Awaitable[None]]


def node(home: House, name: str) -> Any:
    return next(one for one in home.backend.store.nodes.all() if one.description.hostname == name)


def told(home: House, name: str, **about: Any) -> None:
    row = node(home, name)
    home.backend.put(replace(row, description=replace(row.description, **about)))


def ended(home: House, task: Task, err: str) -> None:
    status = replace(task.status, state=TaskState.FAILED, err=err, finished_at=home.backend.now())
    home.backend.put(replace(task, status=status, failures=5))


async def down(home: House) -> None:
    row = node(home, "host3")
    home.backend.put(
        replace(
            row,
            status=replace(
                row.status,
                state=NodeState.DOWN,
                message="heartbeat failure",
                message_code=Cause.HEARTBEAT_FAILURE,
            ),
        )
    )


async def no_memory(home: House) -> None:
    template = {**SPEC["TaskTemplate"], "Resources": {"Reservations": {"MemoryBytes": 1 << 45}}}
    await create(home, {**SPEC, "Name": "db", "TaskTemplate": template})


async def a_typing_error(home: House) -> None:
    template = {**SPEC["TaskTemplate"], "Placement": {"Constraints": ["node.labels.disk==sdd"]}}
    await create(home, {**SPEC, "Name": "db", "TaskTemplate": template})


async def a_bad_image(home: House) -> None:
    await update(home, {**image("web:2"), "UpdateConfig": {"Parallelism": 1, "Delay": 3600 * SECOND}})
    service = next(one for one in home.backend.store.services.all() if one.spec.name == "web")
    task = next(
        one
        for one in home.backend.store.tasks.by("service", service.id)
        if one.revision_id == service.revision_id
    )
    ended(home, task, "No such image: web:2")
    status = UpdateStatus(
        state="paused",
        message=f"update paused due to failure or early termination of task {task.id}",
        stored_cause=UpdateCause(code=Cause.TASK_ENDED, task_id=task.id),
    )
    home.backend.put(replace(home.backend.store.services.get(service.id), update_status=status))


async def a_crash_loop(home: House) -> None:
    task = next(one for one in home.backend.store.tasks.all() if one.service_name == "web")
    ended(home, task, "task: non-zero exit (137): out of memory")


async def a_full_disk(home: House) -> None:
    told(home, "host2", conditions=make_conditions(STATE_DISK, "the disk of /var/lib/swarm-agent is full"))


async def a_port(home: House) -> None:
    told(home, "host2", held_ports=(HeldPort(protocol="tcp", number=80, holder="nginx"),))
    ports = [{"Protocol": "tcp", "PublishedPort": 80, "TargetPort": 80}]
    await create(home, {**SPEC, "Name": "shop", "EndpointSpec": {"Ports": ports}})


async def a_broken_manager(home: House) -> None:
    row = node(home, "host2")
    about = replace(row.description, conditions=make_conditions(MANAGER_FAILED, "log: segment 3 is damaged"))
    home.backend.put(replace(row, role="manager", spec=replace(row.spec, role="manager"), description=about))


async def no_leader(home: House) -> None:
    home.backend.stale_s = 42.0
    home.backend.put()  # or the facts of a moment ago would do


async def a_firewall(home: House) -> None:
    what = "packets of containers are lost from host1 to host3"
    found = finding("PATH_BLOCKED", "host3", "path from host1 to host3", what, port="4789")
    home.backend.diagnosis = Diagnosis((found,), {})


TROUBLES: dict[str, tuple[Plant, str, tuple[str, ...]]] = {
    "a host is down": (down, "", ("host3", "the node is down", "heartbeat failure", "NODE_DOWN in the manual")),
    "a service needs more memory than there is": (no_memory, "", ("db", "insufficient resources on 3 nodes")),
    "a constraint has a typing error": (a_typing_error, "", ("db", "scheduling constraints not satisfied", "node.labels.disk is not set on host1, but must be sdd")),
    "an update has an image that does not exist": (a_bad_image, "", ("web", "paused", "No such image: web:2")),
    "a task crashes again and again": (a_crash_loop, "", ("web", "exit (137): out of memory")),
    "a disk is full": (a_full_disk, "", ("host2", "the disk of /var/lib/swarm-agent is full")),
    "another program has a published port": (a_port, "", ("host2", "80", "nginx")),
    "a manager does not work": (a_broken_manager, "", ("host2", "segment 3 is damaged")),
    "most managers are away": (no_leader, "", ("Manager host1 has had no leader for 42 s",)),
    "a firewall blocks packets between hosts": (a_firewall, "network", ("host3", "packets of containers are lost", "UDP 4789")),
}  # fmt: skip


@pytest.mark.parametrize("name", TROUBLES)
def test_it_is_seen(name: str, tmp_path: Path) -> None:
    plant, first, words = TROUBLES[name]

    async def story(home: House) -> None:
        with_nodes(home, "host2", "host3")
        home.backend.put(replace(node(home, "host1"), role="manager"))
        await create(home)
        _, _, before = await raw(home, f"{PAGES}/{first}")
        await plant(home)
        later = home.backend.now() + 600 * SECOND
        home.backend.now = lambda: later + home.backend.store.index  # type: ignore[method-assign]
        _, _, page = await raw(home, f"{PAGES}/{first}")
        seen = re.findall(r"<main.*</main>", page, re.DOTALL)[0]
        if links := re.findall(r'href="([^"]+)"', seen):
            _, _, page = await raw(home, unescape(links[0]))
            seen += re.findall(r"<main.*</main>", page, re.DOTALL)[0]
        text = unescape(re.sub(r"<[^>]+>", " ", seen))
        assert [word for word in words if word not in text] == [], text
        assert not all(word in before for word in words)

    play(tmp_path, story)
