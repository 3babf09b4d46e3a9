"""Plays two overlapping commands on a stack with a migration, and judges them by what the engines ran.

The stack ``race`` has ``api``, and ``web``, which waits for ``migrate``. Every release has its own number.
"""

from __future__ import annotations

import contextvars
import json
import re
from collections import Counter
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple
from unittest import mock

from tests.lib.deployments.clients import POLL_S, ListedStack, Result, StackModule, Swarmctl
from tests.lib.deployments.model import require
from tests.lib.deployments.pipelines import Pipelines
from tests.lib.deployments.stories import AFTER_COMMIT, BEFORE_COMMIT, Command
from tests.lib.deployments.swarm import Json, read_release
from tests.lib.deployments.wire import Wire
from tests.lib.fake_engine import Container
from tests.lib.sim_host import SimHost

STACK = "race"
MIGRATION_S = 15.0
TIMEOUT_S = 300
STOP_AT_ONCE_S = 0.1
LATENCY_S = 0.02  # lets the other pipeline in between two requests
SERVERS = {"api", "web"}
DEPLOYMENTS = ("deploy", "prune")
ONCE = "a write takes effect once"
_MIGRATE = "migrate"


class Run(NamedTuple):
    """A container, with the time of its start."""

    service: str
    release: int
    container: Container
    at: float

    def __str__(self) -> str:
        end = "runs" if self.container.running else f"exited with {self.container.exit_code}"
        return f"{self.service} {self.release} from {self.at:.1f} {end}"

    @property
    def is_broken(self) -> bool:
        return "BROKEN=yes" in self.container.body["Env"]

    @property
    def has_completed(self) -> bool:
        container = self.container
        return not (container.running or container.exit_code or container.engine_signals)


@dataclass
class Attempt:
    """A command, with what was true when it ended."""

    command: Command
    result: Result
    worked: set[tuple[str, int]]  # the services and their releases that had run or completed
    serving: set[str]
    began: float
    ended: float

    @property
    def is_refused(self) -> bool:
        return "would interrupt" in self.result.text and self.has_no_deployment

    @property
    def is_unreached(self) -> bool:
        """Whether it has found no daemon or no leader before its write."""
        is_down = re.search(r"cannot reach|not running|did not respond|have a leader", self.result.text)
        return bool(is_down) and self.has_no_deployment and "may have arrived" not in self.result.text

    @property
    def has_no_deployment(self) -> bool:
        return not (self.result.is_ok or re.search(r"deployment \d+ of stack", self.result.text))


def list_deployed(command: Command) -> set[str]:
    """Return the services that a deployment gives its release."""
    names = SERVERS | (set() if command.verb == "prune" else {_MIGRATE})
    return names & {"": names, "web": {"web", _MIGRATE}}.get(command.only, {command.only})


def list_changed(command: Command) -> set[str]:
    """Return the services that a command may change."""
    if command.verb == "deploy":
        return list_deployed(command)
    return {_MIGRATE} if command.verb == "restart" else {*SERVERS, _MIGRATE}


def build_project(command: Command, form: str) -> Json:
    def build(name: str) -> Json:
        variables = {"RELEASE": str(command.release), "BROKEN": "yes" * (command.broken == name)}
        return {"image": "app:1", "environment": variables, "deploy": {"restart_policy": {"delay": "1s"}}}

    services = {"api": build("api"), "web": build("web")}
    migration = {"image": "app:1", "environment": build(_MIGRATE)["environment"]}
    if command.verb != "prune" and form == "step":
        services["web"]["pre_start"] = [migration]
    elif command.verb != "prune":
        mode = {"deploy": {"mode": "replicated-job"}} if form == "job" else {}
        services[_MIGRATE] = {**migration, "restart": "no", **mode}
        services["web"]["depends_on"] = {_MIGRATE: {"condition": "service_completed_successfully"}}
    return {"services": services}


class Races:
    """The first command of a race goes the story's way, and the second one through swarmctl."""

    def __init__(self, client: Swarmctl, wire: Wire, form: str) -> None:
        self.client, self.wire, self.swarm = client, wire, client.swarm
        self.form = form
        self.migration = "web-pre-start" if self.form == "step" else _MIGRATE
        self.runs: list[Run] = []
        self.attempts: list[Attempt] = []  # of the present race
        self.begun: list[Run] = []  # the migrations of the present race that are protected
        self.crowded: list[Run] = []  # migrations that started beside another one
        for host in self.swarm.cluster.hosts.values():
            host.engine.on_start = partial(self._observe_start, host, host.engine.on_start)

    def _observe_start(self, host: SimHost, observe_other, container: Container) -> None:
        stack, _, name = container.labels["com.docker.swarm.service.name"].partition("_")
        if stack != STACK:
            observe_other(container)
            return
        loop, variables = self.swarm.sim.loop, container.body["Env"]
        run = Run(
            _MIGRATE if name == self.migration else name, read_release(variables), container, loop.time()
        )
        if run.service == _MIGRATE and any(one.container.running for one in self.list_migrations()):
            self.crowded.append(run)
        self.runs.append(run)
        if run.service == _MIGRATE:
            loop.call_later(STOP_AT_ONCE_S, self._note_begun, run)
        code = 3 * run.is_broken
        if code or run.service == _MIGRATE:
            lifetime = MIGRATION_S if run.service == _MIGRATE else 0.5
            loop.call_later(lifetime, host.engine.fail, container, code, context=contextvars.Context())

    def _note_begun(self, run: Run) -> None:
        """The manual excepts a task whose start has crossed the order to stop it."""
        if not run.container.engine_signals:
            self.begun.append(run)

    def list_migrations(self) -> list[Run]:
        return [one for one in self.runs if one.service == _MIGRATE]

    def read_history(self) -> list[Json]:
        status, content = self.swarm.exchange("GET", f"/swarm-agent/stacks/{STACK}", None)
        return json.loads(content)["Deployments"] if status == 200 else []

    # Commands

    def execute(self, command: Command, *, is_module: bool = False) -> Attempt:
        began = self.swarm.sim.loop.time()
        if command.verb in DEPLOYMENTS:
            result = self._deploy(command, is_module=is_module)
        else:
            words = {
                "rollback": ("stack", "rollback", STACK),
                "restart": ("restart", "--stack", STACK, f"{STACK}_{self.migration}"),
            }[command.verb]
            force = ["--force"] * command.is_forced
            result = self.client.run_command(*words, "--timeout", str(TIMEOUT_S), *force)[0]
        good = [
            one for one in self.runs if (one.has_completed or one.service in SERVERS) and not one.is_broken
        ]
        worked = {(one.service, one.release) for one in good}
        serving = {one.service for one in good if one.container.running}
        self.attempts.append(Attempt(command, result, worked, serving, began, self.swarm.sim.loop.time()))
        return self.attempts[-1]

    def _deploy(self, command: Command, *, is_module: bool) -> Result:
        file = self.client.folder / f"race-{command.release}-{is_module}.yaml"
        file.write_text(json.dumps(build_project(command, self.form)))
        only = self.migration if command.only == _MIGRATE else command.only
        flags = {"prune": command.verb == "prune", "rollback_on_failure": command.is_guarded}
        flags = {name: True for name, is_set in (flags | {"force": command.is_forced}).items() if is_set}
        if not is_module:
            words = [f"--{name.replace('_', '-')}" for name in flags] + ["--only", only] * bool(only)
            words += ["-c", str(file), "--resolve-image", "never", "--timeout", str(TIMEOUT_S), STACK]
            return self.client.run_command("stack", "deploy", *words)[0]
        entry = {"name": STACK, "compose": [str(file)], "resolve_image": "never", "wait_timeout": TIMEOUT_S}
        entry |= flags | {"only": [only] if only else None}
        if isinstance(self.client, ListedStack):
            return self.client.run_module("swarm_workloads", owner="race", stacks=[entry | {"adopt": True}])
        return self.client.run_module("swarm_stack", **entry)

    def play(self, first: Command, second: Command) -> None:
        """Each race begins with a good release, so that any race of a story can be left out."""
        for step in (1,) if self.read_history() else (0, 1):  # a rollback needs two
            base = self.execute(Command(release=first.release * 100 + step))
            require(base.result.is_ok, "a good release succeeds", base.result.text)
        self.runs = [one for one in self.runs if one.container.running]
        self.attempts, self.begun, known = [], [], self.read_history()[-1]["Number"]
        pipelines, is_module = Pipelines(self.swarm), isinstance(self.client, StackModule)
        self.wire.cuts = [one.cut for one in sorted((first, second), key=lambda one: one.delay_s) if one.cut]
        with (
            mock.patch.object(self.client, "pause", lambda seconds: pipelines.pause(max(seconds, POLL_S))),
            mock.patch.object(self.wire, "before_request", partial(pipelines.pause, LATENCY_S)),
        ):
            pipelines.run(
                (first.delay_s, partial(self.execute, first, is_module=is_module)),
                (second.delay_s, partial(self.execute, second)),
            )
        self.wire.heal()
        self.swarm.sleep(2 * MIGRATION_S + 10)  # for what no client waits for
        added = [one for one in self.read_history() if one["Number"] > known]
        details = self.describe(added)
        self.check_migrations(details)
        self.check_effects(added, details)
        for attempt, other in zip(self.attempts, reversed(self.attempts), strict=True):
            self.check_result(attempt, other, added, f"{attempt.command}{details}")

    # Promises

    def describe(self, added: list[Json]) -> str:
        lines = ["", f"containers: {', '.join(map(str, self.runs))}"]
        lines += [f"{one['Number']} {one['State']} {one['Result']} {one['Changes']}" for one in added]
        lines += [
            f"{one.command}, {one.began:.1f} to {one.ended:.1f}:\n{one.result.text}" for one in self.attempts
        ]
        return "\n".join(lines)

    def check_migrations(self, details: str) -> None:
        commands, migrations = [one.command for one in self.attempts], self.list_migrations()
        if not any(one.is_forced for one in commands):
            is_intact = not any(one.container.engine_signals for one in self.begun)
            require(is_intact, "no migration is interrupted without force", details)
        require(not self.crowded, "a migration does not start beside another one", details)
        # After a later release of only the migration, that one is what web waits for.
        releases = {one.release for one in commands if one.verb == "deploy"}
        for web in (one for one in self.runs if one.service == "web" and one.release in releases):
            is_ready = any(one.has_completed and one.at + MIGRATION_S <= web.at for one in migrations)
            require(is_ready, "a release starts after its migration", details)

    def check_effects(self, added: list[Json], details: str) -> None:
        """Only a failed migration is repeated by a second deployment of the same files."""
        commands = [one.command for one in self.attempts if not (one.is_refused or one.is_unreached)]
        verbs = Counter(one.verb for one in commands)
        recorded = Counter(one["State"] == "rollback" for one in added if one["By"] != "the leader")
        require(recorded[True] <= verbs["rollback"], ONCE, details)
        require(recorded[False] <= verbs["deploy"] + verbs["prune"], ONCE, details)
        allowed = Counter(one.release for one in commands if _MIGRATE in list_changed(one))
        started = Counter(one.release for one in self.list_migrations())
        require((started - allowed).total() <= verbs["restart"], ONCE, details)
        completed = Counter(one.release for one in self.list_migrations() if one.has_completed)
        require(max(completed.values(), default=0) <= 1 + verbs["restart"], ONCE, details)

    def check_result(self, attempt: Attempt, other: Attempt, added: list[Json], details: str) -> None:
        require(attempt.result.code in (None, 0, 2, 3), "a result is known", details)
        if attempt.result.code == 3:
            require(any(one["State"] == "rollback" for one in added), "code 3 means a rollback", details)
        if attempt.is_refused:
            self.check_refusal(attempt, other, details)
        elif attempt.is_unreached:
            has_died = {attempt.command.cut, other.command.cut} & {BEFORE_COMMIT, AFTER_COMMIT}
            require(has_died, "a running swarm is reached", details)
            self.check_unchanged(attempt, other, details)
        elif attempt.result.is_ok:
            self.check_success(attempt, other, added, details)
        else:
            require(has_cause(attempt, other), "a good command that nobody replaces succeeds", details)

    def check_success(self, attempt: Attempt, other: Attempt, added: list[Json], details: str) -> None:
        command = attempt.command
        if command.verb == "restart":
            runs = (one for one in self.list_migrations() if one.at > attempt.began)
            is_done = any(one.has_completed and one.at + MIGRATION_S <= attempt.ended for one in runs)
            require(is_done, "a restart succeeds once the migration has completed", details)
        elif command.verb == "rollback":
            is_recorded = any(one["State"] == "rollback" for one in added) or "nothing" in attempt.result.text
            require(is_recorded and attempt.serving == SERVERS, "a rollback's services run", details)
        else:
            wanted = {(name, command.release) for name in list_deployed(command)}
            require(wanted <= attempt.worked, "success means that the release has worked", details)
            if not may_replace(other, attempt):
                running = {(one.service, one.release) for one in self.runs if one.container.running}
                servers = {(name, release) for name, release in wanted if name in SERVERS}
                require(servers <= running, "a release that nobody replaces stays", details)

    def check_refusal(self, attempt: Attempt, other: Attempt, details: str) -> None:
        """The leader knows of a start before the engine does, and of an exit after it."""
        runs = self.list_migrations()
        is_busy = any(one.at - 5 < attempt.ended and attempt.began < one.at + MIGRATION_S + 5 for one in runs)
        require(is_busy and not attempt.command.is_forced, "only a running migration needs force", details)
        self.check_unchanged(attempt, other, details)

    def check_unchanged(self, attempt: Attempt, other: Attempt, details: str) -> None:
        release = attempt.command.release
        has_run = release != other.command.release and any(one.release == release for one in self.runs)
        require(not has_run, "a refused command changes nothing", details)


def may_replace(other: Attempt, attempt: Attempt) -> bool:
    """Return whether the other command may have come later, and has then superseded this one."""
    own, theirs = attempt.command, other.command
    if other.is_refused or other.is_unreached or theirs.release == own.release:
        return False
    is_in_order = attempt.began > other.began + 1 and not (own.cut or theirs.cut)
    is_apart = theirs.verb in DEPLOYMENTS and list_changed(own).isdisjoint(list_changed(theirs))
    # Any later deployment ends the watch over a guarded one.
    return not is_in_order and (own.is_guarded or not is_apart)


def has_cause(attempt: Attempt, other: Attempt) -> bool:
    """Return whether a command may fail: it meets a broken release, or the other one supersedes it."""
    own, theirs = attempt.command, other.command
    if own.verb in DEPLOYMENTS:
        is_broken = own.broken in list_changed(own)
    else:  # it repeats or restores what the other one has left
        is_broken = theirs.broken in list_changed(theirs) or theirs.verb == "prune"
    return is_broken or may_replace(other, attempt)
