"""Runs the remaining steps under load, and applies the checks after each."""

import contextlib
import threading
import time

from devtools.hosts.shell import Failure
from tests.operations import (
    disaster,
    health,
    installation,
    on_data,
    on_hosts,
    on_inventory,
    on_services,
    plan,
    rehearsal,
    verdicts,
)
from tests.operations.outside import choose_ports
from tests.operations.state import RunState
from tests.operations.user import Scene, User

_MODULES = (on_services, on_data, on_hosts, on_inventory, disaster, rehearsal)
OPERATIONS = {kind: next(getattr(m, kind) for m in _MODULES if hasattr(m, kind)) for kind in plan.KINDS}
STARTS = {
    "release": plan.Model(),
    "release-only": plan.Model(stays_on_release=True),
    "head": plan.Model(is_upgraded=True),
}
_DECLARING = (
    "deploy",
    "rollback",
    "rotate_secret",
    "rotate_password",
    "revoke",
    "workloads",
    "defaults",
    "group",
)
_RESTORING = ("restore", "disaster")
RESOLUTION_S = 420
MONITOR_PERIOD_S = 5


def create_run(lab, start="release", commit=""):
    lab.create(RunState(start, on_hosts.resolve_commit(commit), STARTS[start], choose_ports()))


def plan_steps(lab, *, seed=None, count=0, words=""):
    """Replace the remaining steps, and forget the violations of earlier ones. Raises ValueError."""
    state = lab.state
    steps = (
        plan.parse_steps(words, state.model) if seed is None else plan.draw_steps(seed, count, state.model)
    )
    state.seeds += [] if seed is None else [seed]
    remaining = list(map(plan.format_step, steps))
    if remaining[:1] != state.remaining[:1]:
        state.chosen = {}
    state.remaining, state.is_finished, state.violations = remaining, False, []
    lab.save()


def describe_failure(state):
    steps = " ".join(state.done + state.remaining[: state.is_in_step])
    return "\n".join(
        [
            "Commands, typed in ~/notes of the test's own home directory:",
            *state.commands,
            "",
            *state.violations,
            "",
            f"Seed: {_format_seeds(state)}. To run these steps again, or fewer:",
            f"python -m tests.operations run --new {state.start} --commit {state.commit} --steps '{steps}'",
        ]
    )


def _format_seeds(state):
    return ", then ".join(map(str, state.seeds)) or "none"


class Runner:
    def __init__(self, lab):
        self._lab, self._state = lab, lab.state
        self._judged_at = lab.state.changed_at  # notifications until then are judged
        self._databases = {}  # the host of each system identifier since the last check

    def run(self, minutes):
        """Start no step after ``minutes``. Violations go to the state."""
        lab, state, deadline = self._lab, self._state, time.monotonic() + 60 * minutes
        lab.log(f"seed {_format_seeds(state)}, commit {state.commit}: {' '.join(state.remaining)}")
        with lab.open(), contextlib.ExitStack() as stack:
            try:
                self._start()
                stack.enter_context(lab.clients.run(self._list_databases))
                if not state.is_in_step:
                    self._check()
                while state.remaining and time.monotonic() < deadline:
                    self._run_step(plan.parse_step(state.remaining[0]))
                if not state.remaining:
                    self._finish()
            except Failure as error:
                self._report([f"{error}\nThe run cannot go on."])

    def _list_databases(self):
        lab, state = self._lab, self._state
        found = lab.probes.list_processes(state.hosts, "db")
        for database in found:
            if identifier := lab.probes.read_database_id(database):
                state.database_id = state.database_id or identifier
                self._databases[identifier] = lab.hosts.name(database.host)
        return found

    def _create_user(self, operation=None, scene=None):
        return User(self._lab, operation or plan.Operation("site"), scene or Scene())

    def _report(self, violations):
        state = self._state
        step = f"step {len(state.done) + 1}, {state.remaining[0]}" if state.is_in_step else "between steps"
        for violation in violations:
            state.violations.append(f"{step}: {violation}")
            self._lab.log(f"VIOLATION in {state.violations[-1]}")
        if violations:
            self._lab.save_journals(str(len(state.done) + 1))

    def _start(self):
        """Switch the hosts on, and finish the installation or the repair that an interruption has left."""
        lab, state, user = self._lab, self._state, self._create_user()
        user.disturb(state.hosts, stops_database=True, is_planned=False)
        user.scene.avoided.clear()
        lab.rent(state.hosts)
        lab.point_domain(state.managers)
        if state.repair:
            # A reboot has undone some faults, whose scripts then fail.
            with contextlib.suppress(Failure):
                on_hosts.repair_fault(user)
            state.repair = None
        if installation.has_swarm(state) and "disaster" not in state.chosen:
            user.scene.avoided.update(state.chosen.values())  # it may have left, or not joined yet
            health.wait_until_empty("a leader", lambda: [] if user.ask("docker node ls -q") else ["no nodes"])
        if not installation.has_swarm(state):
            lab.log("installing the hosts and the application, which takes a few minutes")
        installation.install(user)
        if state.is_in_step and not state.chosen:
            health.wait_until_empty("the nodes", lambda: health.compare_nodes(lab))
            health.wait_for_database(lab)
            health.adopt_site(lab)

    def _run_step(self, step):
        lab, state, scene = self._lab, self._state, Scene()
        state.is_in_step = True
        state.commands.append(f"## {len(state.done) + 1}: {state.remaining[0]}")
        lab.log(f"step {len(state.done) + 1} of {len(state.done + state.remaining)}: {state.remaining[0]}")
        lab.save()
        first, *others = (self._create_user(operation, scene) for operation in step)
        threads = [threading.Thread(target=self._overlap, args=(other,), daemon=True) for other in others]
        for other, thread in zip(others, threads, strict=True):
            first.partner, other.partner, other.is_second = other, first, True
            thread.start()
        earlier_violations, start = len(state.violations), time.time()
        with self._monitor(self._create_user(scene=scene)):
            try:
                self._operate(first)
                for thread in threads:
                    thread.join()
            finally:
                scene.is_abandoned = True
        self._report(scene.violations)
        if any(operation.is_among(_DECLARING) for operation in step):
            state.declared_at = start
        if state.violations[earlier_violations:]:
            self._recover()
        self._check()
        state.done.append(state.remaining.pop(0))
        state.model, state.is_in_step, state.chosen = plan.advance(state.model, step), False, {}
        lab.save()

    def _recover(self):
        """Undo a violation as a user would, so that the run can find further faults."""
        lab, user = self._lab, self._create_user(plan.Operation("redeploy"))
        with contextlib.suppress(Failure):  # the checks after the step report what remains
            if "Drain" in "".join(health.compare_nodes(lab)):
                user.type(f"{on_hosts.PLAYBOOK}.drain -e cluster_availability=active")
        with contextlib.suppress(Failure):
            if health.compare_status_processes(lab):
                user.type(on_inventory.CONVERGE)
        if health.compare_processes(lab) or health.compare_pages(lab):
            self._state.has_deployed_project = False
            self._operate(user)

    @contextlib.contextmanager
    def _monitor(self, user):
        """Run the doctor periodically, as a monitoring system would. Each false code is reported once."""
        over, violations = threading.Event(), {}

        def poll():
            while not over.wait(MONITOR_PERIOD_S):
                with contextlib.suppress(Failure):  # the operation `doctor` judges the command's errors
                    for finding in health.list_findings(self._lab, user.manager):
                        for text in verdicts.judge_critical_reports([finding], self._state.disturbances, 0):
                            violations.setdefault(finding.code, text)

        thread = threading.Thread(target=poll, daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
        self._report(list(violations.copy().values()))

    def _overlap(self, user):
        user.scene.has_begun.wait()
        user.partner.is_done.wait(user.partner.operation.compute_moment(user.operation.rank))
        try:
            self._operate(user)
        except Exception as error:  # noqa: BLE001 - a thread's exception would not fail the run
            self._report([f"{user.operation} raised {error!r}"])

    def _operate(self, user):
        try:
            OPERATIONS[user.operation.kind](user)
        except (Failure, OSError) as error:
            if not user.scene.is_abandoned:
                self._report([str(error)])
        finally:
            for event in (user.scene.has_begun, user.is_idle, user.is_done):
                event.set()

    def _check(self):
        lab, state = self._lab, self._state
        state.changed_at = time.time()
        health.settle(lab)
        settled = time.time()
        state.disturbances = [one._replace(end=min(one.end, settled)) for one in state.disturbances]

        def list_missing_writes():
            # One more second lets the watch for a second database see this step's last state.
            return (
                [] if max(state.acknowledged.copy().values(), default=0) > settled + 1 else ["none arrives"]
            )

        health.wait_until_empty("an acknowledged row", list_missing_writes, 60)
        acknowledged = state.acknowledged.copy()
        present = lab.probes.read_rows(state.hosts)
        requests, reports = lab.clients.take_requests(), state.reports[:]
        databases, self._databases = self._databases.copy(), {}
        new_reports = [one for one in reports if one.at > self._judged_at]
        self._judged_at = max((one.at for one in new_reports), default=self._judged_at)
        self._report(
            verdicts.judge_rows(acknowledged, present, state.given_up, state.loss_since)
            + verdicts.judge_writers(lab.clients.take_sightings())
            + verdicts.judge_databases(state.database_id, databases)
            + verdicts.judge_requests(requests, state.disturbances)
            + verdicts.judge_critical_reports(new_reports, state.disturbances)
        )
        lost = verdicts.list_lost_rows(acknowledged, present, state.given_up)
        state.given_up |= lost
        state.loss_since = verdicts.NEVER
        failed = [verdicts.format_request(one) for one in sorted(requests) if one.error]
        rows = f"{len(lost)} of {len(acknowledged)} rows lost"
        lab.log(f"    settled: {len(failed)} of {len(requests)} requests failed, {rows}", "\n".join(failed))
        self._check_levels()
        # A crash soon after a deployment reopens its result, and rollbacks skip one that stays undecided.
        health.wait_until_empty("the release's result", lambda: health.list_pending_releases(lab))
        lab.save()

    def _check_levels(self):
        lab, state, levels = self._lab, self._state, {}

        def list_excesses():
            levels.update({lab.hosts.name(number): lab.probes.measure(number) for number in state.hosts})
            state.levels = state.levels or dict(levels)
            return verdicts.judge_levels(state.levels, levels)

        try:
            health.wait_until_empty("the resources to return to their level", list_excesses, 120)
        except Failure as error:
            self._report([str(error)])
            state.levels = dict(levels)  # so that it is reported once
        highest = {name: max(one[name] for one in levels.values()) for name in verdicts.LEVELS if levels}
        lab.log(f"    levels: {highest}")

    def _repeat_migration(self):
        """A restore can undo the last migration, which the doctor reports until the next deployment."""
        done = [operation for word in self._state.done for operation in plan.parse_step(word)]
        is_reported = any(one.code == "MIGRATION_UNDONE" for one in health.list_findings(self._lab))
        if is_reported and any(operation.is_among(_RESTORING) for operation in done):
            self._operate(self._create_user(plan.Operation("redeploy")))

    def _finish(self):
        lab, state = self._lab, self._state
        self._repeat_migration()
        last_fault = max(one.end for one in state.disturbances)

        def list_open_problems():
            now = time.time()
            return verdicts.judge_resolutions(
                state.reports[:], now, last_fault
            ) or verdicts.judge_resolutions(health.list_findings(lab), now, last_fault)

        for check in (
            lambda: health.wait_until_empty("the end of all problems", list_open_problems, RESOLUTION_S),
            lambda: on_data.check_newest_backup(lab),
            lambda: lab.probes.read_state_backup(lab.probes.find_newest_state()),
        ):
            try:
                check()
            except Failure as error:
                self._report([str(error)])
        self._check()
        state.is_finished = True
