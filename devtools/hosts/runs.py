"""Random changes of an inventory, each applied by playbooks as an operator would: hosts come, go and change their group, settings and versions
change, runs are cut short, hosts are down. A seed gives the same changes each time.
"""

from __future__ import annotations

import json
import random
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Play, Swarm, cut, play, tasks

LEAST_MANAGERS = 3
LEAST_HOSTS = 4


def copy_checkout(directory: Path, added: str, file: str) -> Path:
    """A checkout with something added to a file of the program, which makes it another version."""
    for name in ("pyproject.toml", "README.md", "LICENSE", "requirements.lock"):
        shutil.copy(ROOT / name, directory / name)
    shutil.copytree(
        ROOT / "swarm_agent", directory / "swarm_agent", ignore=shutil.ignore_patterns("__pycache__")
    )
    with (directory / "swarm_agent" / file).open("a") as out:
        out.write(added)
    return directory


@dataclass
class Runs:
    """``sources``: the versions of the agent to change between, the present one first. ``known``: tasks of site.yml, to cut runs at."""

    swarm: Swarm
    seed: int
    managers: list[int]
    workers: list[int]
    sources: list[Path]
    known: list[str] = field(default_factory=list)
    outside: list[int] = field(default_factory=list)
    variables: dict[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._rng = random.Random(self.seed)

    def step_at_random(self, port: int) -> str:
        possible = [self.change_log_level, self.change_engine_settings, self.change_version]
        if self.outside:
            possible += [self.add] * 3
        if len(self.managers + self.workers) > LEAST_HOSTS:
            possible.append(self.remove)
        if self.workers:
            possible += [self.promote] * 2
        if len(self.managers) > LEAST_MANAGERS:
            possible += [self.demote] * 2
        return self.step(port, [self._rng.choice(possible)], self._rng.choice(["", "", "cut", "down"]))

    def step(self, port: int, changes: Sequence[Callable[[], str]], how: str = "") -> str:
        """Make changes and apply them while clients call a published port. Returns what was done, for people.

        ``how`` disturbs a first run: it is "cut" short, or a host is "down".
        """
        before = {*self.managers, *self.workers}
        done = ", ".join(change() for change in changes)
        inventory = self.swarm.hosts.write_inventory(self.managers, self.workers)
        staying = sorted(before & {*self.managers, *self.workers})
        if how == "down":
            done += self._with_a_host_down(inventory, self._rng.choice(staying), port)
        with calling(self.swarm, staying, port) as calls:
            if how == "cut":
                done += self._cut(inventory)
            self._to_its_end(inventory, done)
        assert not calls.lost, (
            f"seed {self.seed}, {done}: {len(calls.lost)} of {calls.answered} calls were lost: {calls.lost[:9]}"
        )
        self._check(inventory, done)
        return f"{done}: {calls.answered} calls answered"

    # --- changes

    def change_log_level(self) -> str:
        level = self._rng.choice(["debug", "info", "warning"])
        self.variables["swarm_agent_log_level"] = level
        return f"log level {level}"

    def change_engine_settings(self) -> str:
        """The first can be reloaded, the second needs a restart of the engine."""
        settings = {"debug": self._rng.random() < 0.5, "experimental": self._rng.random() < 0.5}
        self.variables["swarm_engine_settings"] = settings
        return f"engine settings {settings}"

    def change_version(self) -> str:
        self.sources.reverse()
        self.variables["swarm_agent_source"] = str(self.sources[0])
        return f"version of {self.sources[0]}"

    def add(self) -> str:
        host = self.outside.pop(self._rng.randrange(len(self.outside)))
        self.workers.append(host)
        return f"host {host} is added"

    def remove(self) -> str:
        spare = self.managers if len(self.managers) > LEAST_MANAGERS else []
        host = self._rng.choice(self.workers + spare)
        (self.workers if host in self.workers else self.managers).remove(host)
        self.outside.append(host)
        return f"host {host} is removed"

    def promote(self) -> str:
        host = self.workers.pop(self._rng.randrange(len(self.workers)))
        self.managers.append(host)
        return f"host {host} becomes a manager"

    def demote(self) -> str:
        host = self.managers.pop(self._rng.randrange(len(self.managers)))
        self.workers.append(host)
        return f"host {host} becomes a worker"

    # --- runs

    def _words(self) -> tuple[str, ...]:
        return ("--extra-vars", json.dumps(self.variables))

    def _cut(self, inventory: Path) -> str:
        at = self._rng.choice(self.known)
        cut(inventory, *self._words(), at=at)
        return f", cut at {at!r}"

    def _with_a_host_down(self, inventory: Path, host: int, port: int) -> str:
        """The others are configured; this one when it is back. Connections to its tasks break, so nobody calls meanwhile."""
        self.swarm.hosts.kill(host)
        ran = play(inventory, *self._words())
        assert ran.code != 0, ran.said
        self.swarm.hosts.start(host)
        wait_for(f"host {host} to be back", lambda: self._is_ready(host), timeout=120)
        # A rebooted node can be ready a moment before it forwards published ports.
        wait_for(f"port {port} on host {host}", lambda: self.swarm.answer(host, port), timeout=30)
        return f", host {host} down at first"

    def _is_ready(self, host: int) -> bool:
        via = next(number for number in self.managers if number != host)
        node = self.swarm.nodes(via).get(self.swarm.hosts.name(host))
        return node is None or node["Status"]["State"] == "ready"

    def _to_its_end(self, inventory: Path, done: str) -> Play:
        gone = ",".join(self.swarm.hosts.name(number) for number in self.outside)
        ran = play(
            inventory,
            *self._words(),
            "--extra-vars",
            f"cluster_remove={gone}",
            playbook="playbooks/scale.yml",
        )
        assert ran.code == 0, f"seed {self.seed}, {done}:\n{ran.said}"
        self.known = tasks(ran.said) or self.known
        return ran

    def _check(self, inventory: Path, done: str) -> None:
        """The swarm is what the inventory says, and another run has nothing to do."""
        nodes = self.swarm.nodes(self.managers[0])
        found = {name: (node["Spec"]["Role"], node["Status"]["State"]) for name, node in nodes.items()}
        name = self.swarm.hosts.name
        wanted = {name(n): ("manager", "ready") for n in self.managers} | {
            name(n): ("worker", "ready") for n in self.workers
        }
        assert found == wanted, f"seed {self.seed}, {done}"
        reached = {n["ManagerStatus"]["Reachability"] for n in nodes.values() if "ManagerStatus" in n}
        assert reached == {"reachable"}, f"seed {self.seed}, {done}"
        again = play(inventory, *self._words())
        assert (again.code, again.changed) == (0, set()), f"seed {self.seed}, {done}:\n{again.said}"
