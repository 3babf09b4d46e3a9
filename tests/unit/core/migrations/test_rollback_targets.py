"""Each release's stacks return to the deployments that were chosen before changes had records."""

import pytest

from swarm_agent.stacks.deployments import results, targets
from tests.lib.released_state import RELEASES
from tests.unit.core.migrations.test_conversion import convert

# By release and stack: the default target, the deployments that are offered, and the protected ones.
TARGETS = {
    "50d2776f": {"blog": ([], [1], [3]), "news": ([1], [1], [3]), "wiki": ([], [], [1])},
    "557dbaa9": {"blog": ([], [1], [3]), "news": ([1], [1], [3]), "wiki": ([], [], [1])},
    "58d86d0ce": {"blog": ([], [1], [3]), "plain": ([], [], [1]), "wiki": ([], [], [1])},
    "58d86d0ce-from-77386e4f": {"blog": ([], [1], [3]), "plain": ([], [], [1]), "wiki": ([], [], [1])},
    "58d86d0ce-returning": {"blog": ([], [], [1])},
    "77386e4f": {"blog": ([], [1], [3]), "plain": ([], [], [1]), "wiki": ([], [], [1])},
    "77386e4f-from-97a7eb90": {"blog": ([], [], [1]), "news": ([], [], [3])},
    "8f9ca460": {"blog": ([], [1], [3]), "news": ([1], [1], [3]), "wiki": ([], [], [1])},
    "97a7eb90": {"blog": ([], [], [1]), "news": ([], [], [3])},
    "af9013d9": {"blog": ([], [1], [3]), "news": ([2], [1, 2], [3])},
    "b37b323": {"blog": ([], [], [1]), "news": ([], [], [3])},
    "b3c08148": {"blog": ([], [1], [3]), "news": ([1], [1], [3])},
}


@pytest.mark.parametrize("release", RELEASES)
def test_conversion_keeps_the_targets(release):
    store, found = convert(release).store, {}
    for stored in store.stacks.all():
        stack = results.review(store, stored, store.now)
        choices = targets.list_default_target, targets._list_tolerable, targets.list_protected
        found[stack.id] = tuple([one.number for one in choose(stack)] for choose in choices)
    assert found == TARGETS.get(release, {})
