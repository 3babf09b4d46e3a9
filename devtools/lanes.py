"""Decides which parts run at the same time.

1. One lane is for the parts that only compute, or run single programs. Each uses all cores.
2. Two lanes are for labs: parts with real daemons or a browser, which mostly wait, but have deadlines.
   A part with several workers takes both.
3. A part that measures, soaks or emulates takes all lanes.
4. Lower tiers start first. Within a tier, the labs with one worker come first, the longest of them leading,
   so that both lanes end together.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import combinations
from typing import TypeVar

from devtools.parts import TIERS, Part

LABS = 2
T = TypeVar("T")


def count_labs(part: Part) -> int:
    return 0 if part.only_computes else LABS if part.split else 1


def can_overlap(parts: Sequence[Part]) -> bool:
    labs = [count_labs(part) for part in parts]
    fits = sum(labs) <= LABS and labs.count(0) <= 1
    return len(parts) == 1 or (fits and not any(part.runs_alone for part in parts))


def has_overlap(parts: Sequence[Part]) -> bool:
    """Whether any two of these parts may run at the same time."""
    return any(map(can_overlap, combinations(parts, 2)))


def sort_by_start(parts: Sequence[Part]) -> list[Part]:
    def rank(part: Part) -> tuple[int, ...]:
        labs = count_labs(part)
        return part.runs_alone, TIERS.index(part.tier), labs, -part.minutes if labs else 0

    return sorted(parts, key=rank)


def run_in_lanes(parts: Sequence[Part], run: Callable[[Part, int], T]) -> dict[Part, T]:
    """Call ``run`` with each part and the number of a set of test hosts that no running part uses.

    After an exception, no further part starts, and it is raised when the running ones have ended.
    """
    waiting = sort_by_start(parts)
    running: dict[Future[T], Part] = {}
    host_sets: dict[Part, int] = {}
    results: dict[Part, T] = {}
    with ThreadPoolExecutor(LABS + 1) as pool:
        while waiting or running:
            for part in list(waiting):
                if can_overlap([*running.values(), part]):
                    taken = {host_sets[other] for other in running.values() if other.uses_hosts}
                    host_sets[part] = min(set(range(LABS)) - taken) if part.uses_hosts else 0
                    running[pool.submit(run, part, host_sets[part])] = part
                    waiting.remove(part)
            for future in wait(running, return_when=FIRST_COMPLETED).done:
                results[running.pop(future)] = future.result()
    return {part: results[part] for part in parts}
