"""Backs up the swarm's state to a backup target. Leader only; its own node runs restic."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import STATE_REPOSITORY, BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Cluster, Secret
from swarm_agent.core.objects.stored.volume_records import StateBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import Change, Group, Put, Store, rehearsal
from swarm_agent.core.system import supervision
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.data.backups.control import backups, state_backups, state_changes, state_health
from swarm_agent.data.backups.control.schedule import FailedBackup
from swarm_agent.data.leader.volume_steps import VolumeDispatcher, add_credentials
from swarm_agent.status.findings import Finding, finding

log = logging.getLogger(__name__)

MARGIN_S = 60.0  # so that the node's own timeout, which has the cause, comes first
RETRY_S = 60.0
LISTING_S = 30.0
RESTORING_S = 1.0
LONGEST_SLEEP_S = 600.0  # the wall clock can be set meanwhile
ROWS_PER_PAUSE = 200
READING_S = 72 * 3600.0  # the node ends a verification or repair that makes no progress


class StateBackupScheduler:
    """``own``: the id of the leader's node, so that the password never leaves the managers."""

    def __init__(
        self,
        store: Store,
        propose: Propose,
        steps: VolumeDispatcher,
        new_id: Callable[[], str],
        now: Callable[[], int],
        *,
        own: str,
    ) -> None:
        self._store, self._propose, self._steps = store, propose, steps
        self._new_id, self._now, self._own = new_id, now, own
        self._wake = asyncio.Event()
        self._kinds = [kind for kind in store.tables if kind not in state_changes.EXEMPT_KINDS]
        self._unwatch: Callable[[], None] | None = None  # set while changes cause backups
        self._changed_at = 0  # the first change since the last attempt began
        self._behind_since = 0  # the first change that the target lacks
        self._has_new_writer = False  # in a volume's repository, since the last attempt began
        self._failed: FailedBackup | None = None
        self._reading: asyncio.Task[None] | None = None  # a verification or repair
        self._read_location = ""
        self._listed_at = now()

    async def run(self) -> None:
        """Until cancelled."""
        with contextlib.ExitStack() as watches:
            watches.callback(self._store.watch(lambda *_: self._wake.set(), Cluster, Secret))
            watches.callback(self._ignore_changes)
            watches.callback(self._cancel_reading)
            while True:
                self._wake.clear()
                try:
                    delay_s = await self._back_up_if_due()
                except SwarmError as error:
                    log.warning("cannot record the backup of the swarm's state: %s", error)
                    delay_s = RETRY_S
                await wait_for_event(self._wake, delay_s)

    def find_problems(self) -> Iterator[Finding]:
        if self._behind_since and self._now() > self._behind_since + state_backups.MAX_LAG:
            text = "the swarm's state in the backup target lacks changes that are more than 5 minutes old"
            yield finding("STATE_BACKUP_OVERDUE", "", "state backup", text, since=self._behind_since)

    async def _back_up_if_due(self) -> float | None:
        """Return the seconds until the next look; None: until the settings change."""
        policy = None if rehearsal.is_active(self._store) else state_backups.resolve_policy(self._store)
        if self._reading is not None and self._reading.done():
            reading, self._reading = self._reading, None
            reading.result()
        if policy is None or policy.repository != self._read_location:
            self._cancel_reading()
        if policy is None:
            self._ignore_changes()
            return None
        if self._store.nodes.get(self._own) is None:
            return RESTORING_S  # a restore adds this node last, after it has ended the backups' history
        if self._unwatch is None:
            await self._watch_changes(state_backups.load_status(self._store, policy))
            return 0
        now = self._now()
        due = state_backups.find_due_time(self._store, policy, now, self._changed_at, self._failed)
        if due <= now or self._has_new_writer:
            await self._back_up(policy, now)
            return 0
        if self._reading is None:
            action, at = state_health.find_next_action(state_backups.load_status(self._store, policy), policy)
            if 0 < at <= now:  # here, because no backup is pruning the repository now
                self._reading = asyncio.create_task(self._read(policy, action), name="state verification")
                self._reading.add_done_callback(lambda _: self._wake.set())
                self._read_location = policy.repository
            elif at:
                due = min(due, at)
        due = min(due, await self._look_for_other_writer(policy, now))
        return min((due - now) / SECOND, LONGEST_SLEEP_S)

    async def _look_for_other_writer(self, policy: BackupPolicy, now: int) -> int:
        """List the repository if that is due, and return when to call again."""
        due = self._listed_at + state_backups.LISTING_INTERVAL
        if self._listed_at <= now < due:
            return due
        self._listed_at = now
        status = state_backups.load_status(self._store, policy)
        if status.failures or not status.history:  # the next backup lists it
            return now
        step = VolumeStep(id=self._new_id(), action="list-backups", backup=policy, backup_of=STATE_REPOSITORY)
        report = await self._run_step(step, status, LISTING_S)
        if report.error:
            log.warning("cannot list the backups of the swarm's state: %s", report.error)
            return now
        owner = backups.build_owner(self._store, STATE_REPOSITORY)
        found = backup_choice.find_other_writer(report.backups, owner, now)
        other = backups.summarize(found) if found else None
        if other != status.other_writer:
            await self._update_status(
                policy, lambda known: state_backups.record_other_writer(known, other, self._store.index)
            )
        return now

    async def _watch_changes(self, status: StateBackup) -> None:
        """Begin to watch, and detect the changes that an earlier leader has not backed up."""
        self._unwatch = self._store.watch(supervision.guard(self._on_commit), *self._kinds)
        if await self._compute_digest() != status.digest:
            self._changed_at = self._now() - state_backups.CHANGE_DELAY
            self._behind_since = status.attempted_at if status.failures else self._now()

    def _ignore_changes(self) -> None:
        if self._unwatch is not None:
            self._unwatch()
        self._unwatch, self._changed_at, self._behind_since = None, 0, 0

    def _on_commit(self, _index: int, changes: Sequence[Change]) -> None:
        if any(map(state_changes.shows_new_writer, changes)):
            self._has_new_writer = True
            self._wake.set()
        if not self._changed_at and any(map(state_changes.needs_backup, changes)):
            self._changed_at = self._now()
            self._behind_since = self._behind_since or self._changed_at
            self._wake.set()

    async def _compute_digest(self) -> str:
        total, rows = 0, [row for kind in self._kinds for row in self._store.tables[kind].all()]
        for count, row in enumerate(rows, 1):
            total += state_changes.hash_row(row)
            if count % ROWS_PER_PAUSE == 0:
                await asyncio.sleep(0)
        return f"{total:x}"

    async def _back_up(self, policy: BackupPolicy, now: int) -> None:
        status = state_backups.load_status(self._store, policy)
        history = status.history or self._new_id()[:8]
        step = state_backups.build_step(policy, replace(status, history=history), self._new_id(), now)
        if self._reading is not None:  # it takes no lock
            step = replace(step, backup=replace(policy, keep=()))
        self._changed_at, self._has_new_writer = 0, False
        index, digest = self._store.index, await self._compute_digest()
        report = await self._run_step(step, status, policy.timeout / SECOND + MARGIN_S)
        if report.error:
            log.warning("the backup of the swarm's state failed: %s", report.error)
        else:
            log.info("the swarm's state was backed up to %s", policy.repository)
        if report.backups:
            self._behind_since = self._changed_at
        digest = (
            "" if self._changed_at else digest
        )  # after a change meanwhile, the backup may have either state
        due = self._failed.due if self._failed and status.failures else now
        self._failed = FailedBackup(due, now, self._now())
        await self._update_status(
            policy,
            lambda known: state_backups.record_attempt(
                replace(known, history=history), step, report, index, digest
            ),
        )

    async def _read(self, policy: BackupPolicy, action: str) -> None:
        status = state_backups.load_status(self._store, policy)
        step = state_health.build_step(status, policy, action, self._new_id(), self._now())
        report = await self._run_step(step, status, READING_S)
        if action == "verify" and step.after_damage and not report.error and not report.damaged_backups:
            intact = replace(status, health=replace(status.health, damaged_backups=()))
            last = state_health.build_step(intact, policy, "forget", self._new_id(), self._now())
            ended = await self._run_step(last, status, policy.timeout / SECOND + MARGIN_S)
            report = replace(report, error=ended.error)
        level = logging.WARNING if report.error else logging.INFO
        log.log(level, "the repository of the swarm's state: %s: %s", action, report.error or "complete")
        await self._update_status(
            policy, lambda known: state_health.record_result(known, step, report, self._now())
        )

    def _cancel_reading(self) -> None:
        if self._reading is not None:
            self._reading.cancel()
        self._reading = None

    async def _run_step(self, step: VolumeStep, status: StateBackup, timeout_s: float) -> VolumeReport:
        assert step.backup is not None
        if problem := state_backups.find_password_problem(self._store, step.backup):
            return VolumeReport(id="", error=problem)
        step = add_credentials(self._store, step, step.backup)
        step = backups.add_former_secret(self._store, step, status.secret)
        return await self._steps.query(self._own, step, timeout_s)

    async def _update_status(
        self, policy: BackupPolicy, change: Callable[[StateBackup], StateBackup]
    ) -> None:
        while cluster := self._store.cluster:
            changed = replace(cluster, state_backup=change(state_backups.load_status(self._store, policy)))
            if (await self._propose((Group("cluster", (Put(changed, cluster.version),)),))).accepted[0]:
                return


async def begin_new_history(store: Store, propose: Propose) -> None:
    """Keep the backups of a restored state from displacing those of the newer state that it replaces."""
    while (cluster := store.cluster) and (status := cluster.state_backup) and status.history:
        changed = replace(cluster, state_backup=replace(status, history="", other_writer=None))
        await propose((Group("cluster", (Put(changed, cluster.version),)),))
