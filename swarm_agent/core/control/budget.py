"""Limits the work of one pass, because passes share the main loop and each becomes one log entry.

Controllers do not count their work. The view counts the rows that they read, the transaction those that they
write, and they yield after each slot (``controller.Steps``). The budget adds this up, and stops them there.
A unit of cost is about a microsecond.
"""

from __future__ import annotations

from contextlib import closing

from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.transaction import Transaction

MAX_WRITES = 200  # rows, approximately
MAX_COST = 10_000
MIN_SHARE = 7_000  # what a key may use after its first write: enough to create 50 tasks

STEP_COST = 50  # of a key or a slot, besides one unit for each row that it reads
WRITE_COST = 80  # of writing a row and, for a new task, of assigning it
SEARCH_COST = 40  # of starting the search for a group of tasks
NODE_COST = 4  # of filtering and ranking a node


class PassBudget:
    """What one pass has used, and whether it may continue."""

    def __init__(self, tx: Transaction, max_writes: int = MAX_WRITES) -> None:
        self._tx = tx
        self._max_writes = max_writes
        self._charged = 0
        self._nodes_read_before = tx.usage.nodes_read

    def charge(self, cost: int) -> None:
        self._charged += cost

    @property
    def read_cost(self) -> int:
        """The cost of all work so far, except writing."""
        nodes_read = self._tx.usage.nodes_read - self._nodes_read_before
        return self._charged + self._tx.view.meter.rows_read + nodes_read * NODE_COST

    @property
    def cost(self) -> int:
        """The cost of the pass, including the placement of its new tasks, which is still to come."""
        tx = self._tx
        placing = len(tx.unplaced_revisions) * SEARCH_COST + tx.nodes_to_rank * NODE_COST
        return self.read_cost + len(tx.written) * WRITE_COST + placing

    @property
    def is_full(self) -> bool:
        return len(self._tx.written) >= self._max_writes

    @property
    def is_spent(self) -> bool:
        """Whether the pass should start nothing new."""
        return self.is_full or self.cost >= MAX_COST

    def run(self, steps: Steps | None) -> bool:
        """Run the steps of one key for as long as the budget allows. Return whether all have run.

        A stopped key starts again from its beginning in a later pass. So it is stopped only after progress
        that lasts: a change of a row, or a scan that it remembers. Once it has changed a row, it may also use
        as much again as it needed to get there, or else the repeated beginnings would dominate.
        """
        self._charged += STEP_COST
        if steps is None:
            return True
        tx, limit = self._tx, None
        start, changes, written = self.cost, tx.changes, len(tx.written)
        share = MIN_SHARE if start < MAX_COST + STEP_COST else 0  # an early key runs even in a spent pass
        with closing(steps):
            for scanned in steps:
                self._charged += STEP_COST if scanned is None else scanned.cost
                if scanned is not None:
                    if self.is_spent:
                        return False
                    start = self.cost
                elif tx.changes != changes:
                    cost = self.cost
                    limit = limit or max(MAX_COST, cost + max(share, cost - start))
                    if cost >= limit or len(tx.written) - written >= self._max_writes:
                        return False
        return True
