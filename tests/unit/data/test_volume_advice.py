"""The advice in a refusal leads back to a volume's data, and not to its deletion."""

import pytest

from swarm_agent.core.objects.errors import UserError
from tests.unit.data.test_managed_volumes import swarm  # noqa: F401
from tests.unit.data.test_volume_claims import PREFER


def test_move_back_to_earlier_data_does_not_advise_deleting_it(swarm):  # noqa: F811
    swarm.start(PREFER)
    swarm.cycle("n1")
    swarm.report(swarm.hosts()[0], volumes=("data",))
    with pytest.raises(UserError, match=r"n1 has earlier data .* swarmctl volume use data n1") as refusal:
        swarm.move("n1")
    assert "volume rm" not in str(refusal.value)
