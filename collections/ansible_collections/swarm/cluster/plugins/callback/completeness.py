# SPDX-License-Identifier: Apache-2.0
"""Observe whether a run has left out a declaration."""

from __future__ import annotations

DOCUMENTATION = r"""
name: completeness
type: aggregate
short_description: Observe whether a run is complete, so that it may prune
version_added: 0.13.0
description:
  - M(swarm.cluster.swarm_leftovers) needs this callback to prune, because no module sees a skipped task.
  - A task with a literal C(state) other than C(present), or of a service without C(image), may be skipped.
    So may the tasks of this collection's own playbooks and roles.
  - It prints nothing.
requirements:
  - C(callbacks_enabled = swarm.cluster.completeness) in the section C(defaults) of C(ansible.cfg)
author:
  - The swarm-agent authors (@swarm-agent)
"""

import functools
import inspect
from collections import Counter
from collections.abc import Callable
from typing import Any

from ansible import context
from ansible.plugins.callback import CallbackBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import completeness, expected_tasks
from ansible_collections.swarm.cluster.plugins.plugin_utils.expected_tasks import describe, get_action, is_own

_ENDS = ("end_play", "end_batch", "end_host", "end_role")


def _guard(method: Callable[..., None]) -> Callable[..., None]:
    """Turn an error into a gap. Ansible would only warn, and the run would seem complete."""

    @functools.wraps(method)
    def guarded(self: CallbackModule, *arguments: Any, **more: Any) -> None:
        try:
            method(self, *arguments, **more)
        except Exception as error:  # noqa: BLE001
            self.gaps.append(
                f"{completeness.CALLBACK} could not observe it ({type(error).__name__}: {error})"
            )

    return guarded


def _find_included_blocks() -> list[Any]:
    """Return what the strategy has just loaded, before tags filter it. The event has only the file's name."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if (
            frame.f_globals["__name__"].startswith("ansible.plugins.strategy")
            and "new_blocks" in frame.f_locals
        ):
            return list(frame.f_locals["new_blocks"])
    raise LookupError("the strategy does not show the tasks of an include")


class CallbackModule(CallbackBase):
    """Compares the tasks that have started with those of all plays, handlers and includes."""

    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = completeness.CALLBACK
    CALLBACK_NEEDS_ENABLED = True

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.gaps: list[str] = []
        self._playbooks = 0
        self._play: Any = None
        self._expected: dict[str, Any] = {}
        self._started: dict[str, Any] = {}
        self._ends: Counter[str] = Counter()  # how often each task has ended a play, a host or a role

    @_guard
    def v2_playbook_on_start(self, playbook: Any) -> None:
        self._playbooks += 1
        for play in playbook.get_plays():
            self._expected |= expected_tasks.list_expected(play.compile())

    @_guard
    def v2_playbook_on_play_start(self, play: Any) -> None:
        self._play = play
        self._expected |= expected_tasks.list_expected(play.handlers)

    @_guard
    def v2_playbook_on_include(self, _included: Any) -> None:
        self._expected |= expected_tasks.list_expected([*_find_included_blocks(), *self._play.handlers])

    @_guard
    def v2_playbook_on_task_start(self, task: Any, **_more: Any) -> None:
        if task._uuid in self._expected:
            self._started[task._uuid] = self._expected[task._uuid]
        if task._get_meta() in _ENDS and not is_own(task):
            self._ends[describe(task)] += 1
        if get_action(task) == "swarm_leftovers":
            completeness.write_observed(task._uuid, [*self.gaps, *self._list_omissions()])

    def v2_playbook_on_handler_task_start(self, task: Any) -> None:
        self.v2_playbook_on_task_start(task)

    @_guard
    def v2_runner_on_skipped(self, result: Any) -> None:
        if result.task._uuid in self._expected:
            self.gaps.append(f"{describe(result.task)} was skipped on {result.host}")
        elif describe(result.task) in self._ends:
            self._ends[describe(result.task)] -= 1

    def v2_runner_item_on_skipped(self, result: Any) -> None:
        self.v2_runner_on_skipped(result)

    @_guard
    def v2_runner_on_failed(self, result: Any, ignore_errors: bool = False) -> None:
        """Any task counts, because a failure also changes what the later tasks compute."""
        if not (ignore_errors and is_own(result.task)):
            self.gaps.append(f"{describe(result.task)} has failed on {result.host}")

    @_guard
    def v2_runner_on_unreachable(self, result: Any) -> None:
        self.gaps.append(f"{result.host} was unreachable")

    def _list_omissions(self) -> list[str]:
        found = [f"{task} has ended a play, a host or a role early" for task in +self._ends]
        found += [
            f"{describe(task)} has not run"
            for id_, task in self._expected.items()
            if id_ not in self._started
            and not any(expected_tasks.is_repetition(task, other) for other in self._started.values())
        ]
        if self._playbooks < len(context.CLIARGS["args"]):
            found.append("another playbook follows")
        return found
