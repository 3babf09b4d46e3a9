"""Bugs planted in the code of a cluster: stories and checks that do not find them prove nothing about the code without them.

Each bug is a patch. The story made for its kind passes without the patch and fails with it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from swarm_agent.core.agent.tasks.container_controller import ContainerController
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.agent.tasks.worker import Worker
from swarm_agent.core.api.leader import service_writes
from swarm_agent.core.control import allocator
from swarm_agent.core.control.orchestrator import (
    dependencies,
    drain,
    jobs,
    node,
    slot,
    slot_index,
    task_reaper,
    update,
)
from swarm_agent.core.control.orchestrator.restart import restart
from swarm_agent.core.control.scheduler import feasibility, start_order
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.transaction import KeyKind
from swarm_agent.core.dispatcher.heartbeat_monitor import HeartbeatMonitor
from swarm_agent.core.dispatcher.status_writer import StatusWriter
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.manager.replica import Replica
from swarm_agent.core.node.manager_role import ManagerRole
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import ApplyResult, Group, Put
from tests.lib.sim_chaos import chaos
from tests.lib.sim_checks import ClusterChecks, unsettled
from tests.lib.sim_cluster import SimCluster, simulation
from tests.sim.planted_stories import (
    a_daemon_is_killed_while_it_cleans_up,
    a_database_is_drained_twice,
    a_job_loses_a_node,
    a_job_runs_twice,
    a_leaders_disk_is_full,
    a_lonely_leader_is_asked,
    a_node_is_drained,
    a_node_joins_and_the_leader_is_lost,
    a_node_stops_fitting,
    a_port_changes_hands,
    a_service_waits_for_a_job,
    a_slot_is_given_up,
    a_task_fails_while_nobody_leads,
    a_volume_is_on_a_node_that_is_down,
    an_engine_errs,
    an_update_is_taken_back,
    an_update_meets_a_lost_node,
    attempts_are_counted_over_a_change_of_leaders,
    leader_and_worker_are_lost_together,
    leaders_follow_each_other,
    more_tasks_than_ports,
    slow_ones_are_replaced,
    start_first_meets_a_lost_node,
    taken_back_in_its_midst,
    two_services_on_one_network,
)

pytestmark = pytest.mark.slow

Story = Callable[[SimCluster], Awaitable[None]]
Patch = Callable[[pytest.MonkeyPatch], None]


def play(story: Story) -> None:
    async def main(cluster: SimCluster) -> None:
        await cluster.start(3, 2)
        await story(cluster)
        await cluster.until("everything is as declared", lambda: unsettled(cluster), 60)

    with simulation(3) as sim:
        sim.loop.after_step = ClusterChecks(sim.cluster)
        sim.run(main(sim.cluster))


# -- bugs ------------------------------------------------------------------------------------------------------------------------


def lower_states_count(m: pytest.MonkeyPatch) -> None:
    def group(self: StatusWriter, task_id: str, node_id: str, status: Any) -> Group | None:
        task = self._store.tasks.get(task_id)
        if task is None or task.node_id != node_id or status == task.status:
            return None
        return Group(task_id, (Put(msgspec.structs.replace(task, status=status), task.version),))

    m.setattr(StatusWriter, "_group", group)


def nobody_waits_for_the_old_task(m: pytest.MonkeyPatch) -> None:
    m.setattr(slot, "stopped", lambda view, task: True)


def ports_are_never_given_back(m: pytest.MonkeyPatch) -> None:
    real = ClusterUsage._book

    def book(self: ClusterUsage, task: Task | None, sign: int) -> None:
        if task is None or not (sign < 0 and task.status.state == TaskState.RUNNING):
            real(self, task, sign)

    m.setattr(ClusterUsage, "_book", book)


def ports_are_not_looked_at(m: pytest.MonkeyPatch) -> None:
    m.setattr("swarm_agent.core.control.scheduler.feasibility.ports.host_ports", lambda revision: [])


def taken_addresses_are_given(m: pytest.MonkeyPatch) -> None:
    real = allocator._free

    def free(usage: ClusterUsage, pool: str, parts: Any, taken: Any) -> str:
        usage.cursors.pop(pool, None)
        return real(usage, pool, parts, taken[1:])

    m.setattr(allocator, "_free", free)


def a_new_leader_is_told_nothing(m: pytest.MonkeyPatch) -> None:
    m.setattr(Worker, "statuses", lambda self: [])


def strays_stay(m: pytest.MonkeyPatch) -> None:
    async def nothing(self: Worker) -> bool:
        return True

    m.setattr(Worker, "_remove_strays", nothing)


def a_new_leader_waits_for_nobody(m: pytest.MonkeyPatch) -> None:
    async def nothing(self: HeartbeatMonitor) -> None:
        pass

    m.setattr(HeartbeatMonitor, "mark_all_unknown", nothing)


def failures_are_reported_at_once(m: pytest.MonkeyPatch) -> None:
    async def give_up(self: Runner, do: Any, err: str) -> None:
        self._fail(err)

    async def nothing(self: Runner) -> bool:
        return False

    m.setattr(Runner, "_give_up", give_up)
    m.setattr(Runner, "_stop_what_nobody_started", nothing)  # which would mend it


def writes_are_answered_before_they_are_agreed_on(m: pytest.MonkeyPatch) -> None:
    real = Replica.propose

    async def propose(self: Replica, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        if self.leadership is None or not groups or groups[0].key == "bootstrap":
            return await real(self, groups, by, did)
        asyncio.ensure_future(real(self, groups, by)).add_done_callback(
            lambda done: done.cancelled() or done.exception()
        )
        return ApplyResult(self.store.index + 1, (True,) * len(groups))

    async def barrier(self: Replica) -> None:
        pass

    m.setattr(Replica, "propose", propose)
    m.setattr(Replica, "read_barrier", barrier)


def replacements_do_not_wait(m: pytest.MonkeyPatch) -> None:
    m.setattr(slot, "moves_start_first", lambda service: True)
    m.setattr(drain, "moves_start_first", lambda service: True)
    m.setattr(start_order, "moves_start_first", lambda service: True)


def new_leaders_count_attempts_from_nothing(m: pytest.MonkeyPatch) -> None:
    began = [0]
    real_init = Leadership.__init__

    def init(self: Leadership, *parts: Any) -> None:
        began[0] = parts[0].replica.now()
        real_init(self, *parts)

    def anew(service: Service, task: Task, tasks: list[Task], now: int) -> Any:
        if task.created_at < began[0]:
            task = msgspec.structs.replace(task, attempt=0, failures=0)
        return restart(service, task, tasks, now)

    m.setattr(Leadership, "__init__", init)
    m.setattr(slot, "restart", anew)


def rollback_forgets_the_old_revision(m: pytest.MonkeyPatch) -> None:
    m.setattr(service_writes, "previous_of", lambda view, service: view.revisions.get(service.revision_id))


def one_task_of_a_job_is_not_counted(m: pytest.MonkeyPatch) -> None:
    real = jobs._fill

    def fill(p: Any, service: Service, run: Any) -> None:
        wanted = service.spec.mode.replicated_job
        assert wanted is not None
        more = msgspec.structs.replace(wanted, max_concurrent=(wanted.max_concurrent or 1) + 1)
        mode = msgspec.structs.replace(service.spec.mode, replicated_job=more)
        spec = msgspec.structs.replace(service.spec, mode=mode)
        real(p, msgspec.structs.replace(service, spec=spec), run)

    m.setattr(jobs, "_fill", fill)


def what_a_job_has_done_is_forgotten(m: pytest.MonkeyPatch) -> None:
    def reap_slot(p: Any, service: Service, tasks: list[Task]) -> None:
        for task in tasks:
            if task.status.state.terminal:
                p.delete(task)

    m.setattr(jobs, "reap_slot", reap_slot)


def secrets_are_left_on_the_node(m: pytest.MonkeyPatch) -> None:
    async def nothing(self: ContainerController) -> None:
        pass

    m.setattr(ContainerController, "wipe", nothing)


def updates_do_not_count_who_is_on_its_way(m: pytest.MonkeyPatch) -> None:
    real = update._list_end_times
    m.setattr(update, "_list_end_times", lambda *arguments: [at for at in real(*arguments) if at])


def whoever_has_begun_has_come_to_run(m: pytest.MonkeyPatch) -> None:
    """A slot counts as updated as soon as its new task is made."""
    real = update._list_end_times
    m.setattr(update, "_list_end_times", lambda *arguments: [at or 1 for at in real(*arguments)])


def start_first_stops_at_once(m: pytest.MonkeyPatch) -> None:
    real = slot._may_take_over
    m.setattr(
        slot,
        "_may_take_over",
        lambda p, service, new, old: slot.starts_first(service, new) or real(p, service, new, old),
    )


def updates_begin_with_the_first_slot(m: pytest.MonkeyPatch) -> None:
    """As they did: whether anything runs there or not."""
    real = update._list_in_order
    m.setattr(update, "_list_in_order", lambda *arguments: sorted(real(*arguments), key=lambda one: one[0]))


def steps_of_an_update_are_never_forgotten(m: pytest.MonkeyPatch) -> None:
    """What it found out about a slot, of a service so large that it is kept."""
    m.setattr(slot_index, "KEPT", 0)
    real = slot_index.SlotIndex._forget

    def forget(self: slot_index.SlotIndex, slot: int | str) -> None:
        kept = self.steps.get(slot)
        real(self, slot)
        if kept is not None:
            self.steps[slot] = kept

    m.setattr(slot_index.SlotIndex, "_forget", forget)


def joins_are_remembered_by_the_leader_alone(m: pytest.MonkeyPatch) -> None:
    """As they were: whoever leads next begins with none."""
    real = Leadership.__init__

    def init(self: Leadership, *parts: Any) -> None:
        real(self, *parts)
        self.control.controllers.queue.drop(lambda key: key.kind == KeyKind.EVEN)

    m.setattr(Leadership, "__init__", init)


def nodes_that_are_unknown_join_anew(m: pytest.MonkeyPatch) -> None:
    def note(p: Any, node: Any) -> None:
        since = max(p.now, p.view.base.now) if takes_tasks(node) else 0
        if bool(since) != bool(node.active_since):
            p.put(msgspec.structs.replace(node, active_since=since))

    m.setattr(node, "note_join", note)


def any_copy_of_a_volume_will_do(m: pytest.MonkeyPatch) -> None:
    m.setattr("swarm_agent.data.map.claims.derive_claims", lambda view, task, **_: [])


def required_volumes_are_preferred(m: pytest.MonkeyPatch) -> None:
    def lax(labels: Any) -> Any:
        found = options(labels)
        if found.volume_affinity == "require":
            found = found._replace(volume_affinity="prefer")
        return found

    m.setattr(feasibility, "options", lax)


def nobody_waits_for_others(m: pytest.MonkeyPatch) -> None:
    m.setattr(dependencies, "waits", lambda p, service, task: "")


def one_completion_is_enough(m: pytest.MonkeyPatch) -> None:
    def completed(view: Any, service: Service) -> bool:
        return any(t.status.state == TaskState.COMPLETE for t in view.tasks.by("service", service.id))

    m.setattr(dependencies, "completed", completed)


def trouble_is_over_once_it_has_started(m: pytest.MonkeyPatch) -> None:
    def at_once(self: ManagerRole, manager: Manager) -> None:
        self.trouble = ""

    m.setattr(ManagerRole, "_note_recovery", at_once)


def a_slot_of_a_job_is_filled_twice(m: pytest.MonkeyPatch) -> None:
    """A task that waits for its restart delay is taken for none, and nobody minds two."""
    real, hand_over = jobs._fill, slot._hand_over

    def fill(p: Any, service: Service, run: Any) -> Any:
        waiting = {t.slot for slot in run.busy for t in p.at(service.id, slot) if t.start_after}
        run.busy -= waiting
        run.open_from = min([*waiting, run.open_from])
        return real(p, service, run)

    m.setattr(jobs, "_fill", fill)
    m.setattr(
        slot, "_hand_over", lambda p, service, tasks: None if service.job else hand_over(p, service, tasks)
    )


def the_last_of_a_slot_is_forgotten(m: pytest.MonkeyPatch) -> None:
    m.setattr(task_reaper, "newest", lambda tasks: None)


CASES: tuple[tuple[Patch, Story], ...] = (
    (lower_states_count, a_node_stops_fitting),
    (nobody_waits_for_the_old_task, slow_ones_are_replaced),
    (ports_are_never_given_back, a_port_changes_hands),
    (ports_are_not_looked_at, more_tasks_than_ports),
    (taken_addresses_are_given, two_services_on_one_network),
    (a_new_leader_is_told_nothing, a_task_fails_while_nobody_leads),
    (strays_stay, a_daemon_is_killed_while_it_cleans_up),
    (a_new_leader_waits_for_nobody, leader_and_worker_are_lost_together),
    (failures_are_reported_at_once, an_engine_errs),
    (writes_are_answered_before_they_are_agreed_on, a_lonely_leader_is_asked),
    (replacements_do_not_wait, a_node_is_drained),
    (new_leaders_count_attempts_from_nothing, attempts_are_counted_over_a_change_of_leaders),
    (rollback_forgets_the_old_revision, an_update_is_taken_back),
    (one_task_of_a_job_is_not_counted, a_job_runs_twice),
    (what_a_job_has_done_is_forgotten, a_job_runs_twice),
    (updates_do_not_count_who_is_on_its_way, an_update_meets_a_lost_node),
    (whoever_has_begun_has_come_to_run, an_update_meets_a_lost_node),
    (start_first_stops_at_once, start_first_meets_a_lost_node),
    (updates_begin_with_the_first_slot, taken_back_in_its_midst),
    (steps_of_an_update_are_never_forgotten, an_update_meets_a_lost_node),
    (joins_are_remembered_by_the_leader_alone, a_node_joins_and_the_leader_is_lost),
    (nodes_that_are_unknown_join_anew, leaders_follow_each_other),
    (any_copy_of_a_volume_will_do, a_database_is_drained_twice),
    (required_volumes_are_preferred, a_volume_is_on_a_node_that_is_down),
    (nobody_waits_for_others, a_service_waits_for_a_job),
    (one_completion_is_enough, a_service_waits_for_a_job),
    (trouble_is_over_once_it_has_started, a_leaders_disk_is_full),
    (a_slot_of_a_job_is_filled_twice, a_job_loses_a_node),
    (the_last_of_a_slot_is_forgotten, a_slot_is_given_up),
)
SAYS: dict[Patch, str] = {
    updates_do_not_count_who_is_on_its_way: "ended healthy tasks in",
    whoever_has_begun_has_come_to_run: "ended healthy tasks in",
    start_first_stops_at_once: "nothing runs in its place",
    updates_begin_with_the_first_slot: "ended healthy tasks in",
    any_copy_of_a_volume_will_do: "silently left its copy",
    required_volumes_are_preferred: "requires volume data",
    nobody_waits_for_others: "setup is not complete",
    one_completion_is_enough: "setup is not complete",
    trouble_is_over_once_it_has_started: "its daemon says nothing",
    a_slot_of_a_job_is_filled_twice: "has several live tasks",
}
"""The check that is to catch it, where others might."""


@pytest.mark.parametrize("story", dict.fromkeys(story for _, story in CASES), ids=lambda s: s.__name__)
def test_the_story_without_its_bug(story: Story) -> None:
    play(story)


@pytest.mark.parametrize(("patch", "story"), CASES, ids=[patch.__name__ for patch, _ in CASES])
def test_the_bug_is_caught(patch: Patch, story: Story, monkeypatch: pytest.MonkeyPatch) -> None:
    patch(monkeypatch)
    with pytest.raises(AssertionError, match=SAYS.get(patch)):
        play(story)


@pytest.mark.parametrize("patch", [secrets_are_left_on_the_node])
def test_stories_of_chance_catch_it(patch: Patch, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each seed of these passes without the bug (``test_sim_cluster.py``); one of them is enough."""
    patch(monkeypatch)
    assert any(_fails(seed) for seed in range(100, 112))


def _fails(seed: int) -> bool:
    try:
        chaos(seed)
    except AssertionError:
        return True
    return False
