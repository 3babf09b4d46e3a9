"""A service that cannot become what was asked for is told soon and with each reason once; what was stated can be taken away again."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from devtools.hosts.hosts import REGISTRY_NAME
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.swarm import Play, Swarm, play

REGISTRY = f"{REGISTRY_NAME}:{OPEN_PORT}"


def declare(inventory: Path, tmp_path: Path, **options: Any) -> Play:
    """The module as a playbook of one task."""
    book = tmp_path / "book.yml"
    task = {"name": "Have it", "swarm.cluster.swarm_service": options}
    book.write_text(json.dumps([{"hosts": "managers[0]", "gather_facts": False, "tasks": [task]}]))
    return play(inventory, playbook=str(book))


def words(done: Play) -> str:
    return " ".join(done.said.split())


def test_an_image_that_is_not_there(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    done = declare(
        inventory, tmp_path, name="lost", image=f"{REGISTRY}/nothing:v1", replicas=2, resolve_image="never"
    )
    swarm.docker(1, "service", "rm", "lost")
    assert done.code == 2, done.said
    message = words(done).partition("msg: ")[2]
    assert "a task failed 3 times in a row, last on " in message, done.said
    assert "No such image" in message, done.said
    assert message.count("a task failed") == 1, done.said
    assert "(wait_timeout)" not in words(done), done.said


def test_a_task_that_none_follows(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    done = declare(
        inventory, tmp_path, name="once", image=f"{REGISTRY}/crash:latest", restart_config={"condition": "none"}
    )  # fmt: skip
    swarm.docker(1, "service", "rm", "once")
    assert done.code == 2, done.said
    assert "service once: a task failed on " in words(done), done.said
    assert "task: non-zero exit" in words(done), done.said
    assert "(wait_timeout)" not in words(done), done.said


def test_zero_takes_limits_and_reservations_away(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    def resources() -> dict[str, Any]:
        found: dict[str, Any] = swarm.get(1, "/services/bounded")["Spec"]["TaskTemplate"]["Resources"]
        return {kind: {k: v for k, v in of.items() if v} for kind, of in found.items() if of}

    service = {"name": "bounded", "image": f"{REGISTRY}/echo:latest", "wait": False, "exclusive": False}
    both = {"memory": "64M", "cpus": 0.25}
    made = declare(inventory, tmp_path, **service, limits=both, reservations=both)
    assert made.code == 0, made.said
    bounds = {"MemoryBytes": 64 << 20, "NanoCPUs": 250_000_000}
    assert resources() == {"Limits": bounds, "Reservations": bounds}
    none = {"memory": "0", "cpus": 0}
    freed = declare(inventory, tmp_path, **service, limits=none, reservations={"memory": "0"})
    assert (freed.code, len(freed.changed)) == (0, 1), freed.said
    assert {kind: of for kind, of in resources().items() if of} == {"Reservations": {"NanoCPUs": 250_000_000}}
    again = declare(inventory, tmp_path, **service, limits=none, reservations={"memory": "0"})
    swarm.docker(1, "service", "rm", "bounded")
    assert (again.code, again.changed) == (0, set()), again.said
