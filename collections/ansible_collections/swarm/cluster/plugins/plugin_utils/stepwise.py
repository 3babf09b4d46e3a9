# SPDX-License-Identifier: Apache-2.0
"""Action plugins that say what their module waits for: Ansible shows what a module says only when it has ended, so it is run again and again."""

from __future__ import annotations

import math
import time

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.utils.display import Display
from ansible_collections.swarm.cluster.plugins.plugin_utils.spellings import SpellingAction

STEP_S = 10


def in_steps(run, timeout, say, clock=time.monotonic, extends=False, conclude=None):
    """The result of a module that is run again and again until it awaits nothing more, or ``timeout`` seconds are over.

    ``run(seconds, before)`` runs it, for so long at most; ``before``: the result of the run before this one, or None. ``say(text)`` is called whenever
    something else is awaited. With ``extends``, a run that ends during an upgrade of data does not count.
    ``conclude(before)`` runs it once more after a timeout.
    """
    deadline = clock() + timeout
    first, told, done = None, None, None
    while True:
        began = clock()
        done = run(max(0, min(STEP_S, math.ceil(deadline - began))), done)
        if extends and (done.get("resume") or {}).get("upgrading"):
            deadline += clock() - began
        first = first or done
        awaited = done.get("awaited")
        if not awaited or clock() >= deadline:
            done = conclude(done) if awaited and conclude else done
            # only the first run has changed anything
            kept = ("changed", "changes", "changed_variables", "diff", "files", "warnings", "reset", "rebuilt")
            return {**done, **{key: first[key] for key in kept if key in first}}
        if awaited != told:
            say(awaited)
            told = awaited


class Stepwise(SpellingAction):
    """Runs the module of the same name. If that fails because ``wait_timeout`` is over, its result has ``awaited``: what it has waited for; and
    ``resume``, if the module takes it as ``resume`` to go on waiting without changing anything again."""

    wait_s = 300  # the module's default for wait_timeout
    has_jobs = False  # the module abandons them at a timeout, unless it gets will_resume

    def waits(self, arguments):
        """Whether the module may wait for long."""
        return not self._task.check_mode

    def _execute_module(self, module_args=None, task_vars=None, wrap_async=False, **more):
        arguments = self._task.args if module_args is None else module_args

        def run(seconds=None, before=None, is_last=False):
            given = arguments if seconds is None else dict(arguments, wait_timeout=seconds)
            if self.has_jobs and seconds is not None and not is_last:
                given["will_resume"] = True
            if before and before.get("resume"):  # what must not be done again
                given["resume"] = before["resume"]
            return super(Stepwise, self)._execute_module(module_args=given, task_vars=task_vars, wrap_async=wrap_async, **more)

        try:
            timeout = int(arguments.get("wait_timeout", self.wait_s))
        except (TypeError, ValueError):
            return run()  # the module says what is wrong with it
        if wrap_async or not self.waits(arguments):
            return run()
        host = task_vars["inventory_hostname"]
        conclude = (lambda before: run(0, before, is_last=True)) if self.has_jobs else None
        return in_steps(
            run,
            timeout,
            lambda awaited: Display().display("waiting: [%s] until %s" % (host, awaited)),
            extends="wait_timeout" not in arguments,
            conclude=conclude,
        )


def switch(arguments, name, default):
    """An argument that is yes or no, as the module will understand it; what it will refuse counts as the default."""
    try:
        return boolean(arguments.get(name, default))
    except TypeError:
        return default
