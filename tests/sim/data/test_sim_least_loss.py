"""The commands that precede a failover work where they are printed, and lose less than it would."""

import contextlib

import pytest

from tests.lib.data_judge.events import Player
from tests.lib.data_judge.operator import Operator
from tests.lib.data_judge.site import JudgedSite
from tests.lib.data_judge.stories import DataStory
from tests.lib.sim_cluster import simulation
from tests.lib.sim_faults import FAULTS

pytestmark = pytest.mark.slow
DATA = "shop_data"


@contextlib.contextmanager
def open_site(folder, **fields):
    """Yield a running site whose failover is manual, and the host that owns its data."""
    with simulation(1) as sim:
        site = JudgedSite(sim, DataStory((), failover="manual", **fields), folder)
        with site.open():
            Player(site, {}).play()
            yield site, site.cluster[site.ledger.places[DATA]]


def follow_advice(site):
    """Return the verbs of the commands after which the database runs again."""
    operator = Operator(site)
    assert operator.revive("shop_db"), site.log
    assert site.wait(lambda: not site.list_down(), 40), site.log
    site.sleep(2)
    return [command.split()[1] for command, _ in operator.done]


def stall_standbys(site, *, is_stalled):
    for storage in site.ledger.storages.values():
        storage.hangs = {"pull"} if is_stalled else set()


def test_backup_is_restored_instead_of_an_older_snapshot(tmp_path):
    with open_site(tmp_path, has_backups=True) as (site, owner):
        stall_standbys(site, is_stalled=True)
        site.sleep(30)
        saved = set(site.ledger.history[DATA])
        assert site.run(f"volume backup {DATA}").is_ok
        site.ledger.broken.add(owner.name)
        site.sim.run(owner.power_cut())
        site.sleep(30)
        stall_standbys(site, is_stalled=False)
        assert follow_advice(site) == ["restore"]
        assert saved.issubset(site.ledger.history[DATA])


def test_group_moves_from_a_broken_owner_on_which_one_writer_still_runs(tmp_path):
    with open_site(tmp_path, mounts=("uploads",)) as (site, owner):
        site.impaired = owner.name
        site.act(FAULTS["runtime-missing"].inject, owner)
        site.act(owner.engine.fail, site.list_containers("shop_db", owner.name)[0])
        site.sleep(60)
        assert site.list_down() == ["shop_db"]
        assert follow_advice(site) == ["move"]
        assert not site.ledger.unjudged
