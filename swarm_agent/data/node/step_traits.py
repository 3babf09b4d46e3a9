"""Lists what a node does differently in the steps of a move, a backup and each other operation. Pure.

A step names its kind and carries none of these facts, because the leader may be of the previous release.
"""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.volume_steps import VolumeStep


class StepTraits(msgspec.Struct, frozen=True, kw_only=True):
    adopts: bool = False  # the data is in a Docker volume outside the pool
    sends_data: bool = False  # another node pulls the data
    may_start_empty: bool = False  # without a standby's snapshot, the new owner gets an empty volume
    needs_images: bool = False  # the step ``image`` fails without any of them, not only the writer's
    replaces_data: bool = False  # with a backup or a kept copy, so the volume need not exist
    stores_backup: bool = False  # it may create the repository, and may read while tasks run
    deletes_copies: bool = False  # so the node first checks that its own copy is current
    delays_start: bool = False  # a new volume's task waits until every repository has been read
    only_reads: bool = False  # a verification outside a backup, which ends no damage


_DEFAULT = StepTraits()
_BY_KIND = {
    "adopt": StepTraits(adopts=True),
    "move": StepTraits(sends_data=True),
    "failover": StepTraits(may_start_empty=True, needs_images=True),
    "restore": StepTraits(replaces_data=True),
    "backup": StepTraits(stores_backup=True),
    "prune": StepTraits(deletes_copies=True),
    "lookup": StepTraits(delays_start=True),
    "verify": StepTraits(only_reads=True),
}


def get_traits(step: VolumeStep) -> StepTraits:
    return _BY_KIND.get(step.operation, _DEFAULT)
