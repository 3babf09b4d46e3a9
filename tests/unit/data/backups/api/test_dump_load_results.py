"""How the dashboard and ``swarmctl`` show the load of a dump."""

import pytest

from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    BackupRepository,
    DumpLoad,
    ManagedVolume,
    VolumeBackup,
)
from tests.unit.core.api.backend_double import play
from tests.unit.data.backups.api.test_volume_backups import MIDNIGHT, add_node, build_service, deploy
from tests.unit.diagnostics.dashboard.test_dashboard_content import read


@pytest.mark.parametrize(
    ("state", "text"),
    [
        ("loaded", "dump loaded: the server read 1 key"),
        ("skipped", "load skipped: read 1 key"),
        ("failed", "dump does not load: retention is suspended"),
    ],
)
def test_dashboard_shows_the_last_load(tmp_path, state, text):
    async def scenario(home):
        await deploy(home, build_service())
        load = DumpLoad(state=state, detail="read 1 key", backup_id="5cbcea09", at=MIDNIGHT)
        health = BackupHealth(load=load, failed_load=load if state == "failed" else None)
        volume = ManagedVolume(
            id="shop_data",
            owner=add_node(home, "host2", "shop_data"),
            last_backup=VolumeBackup(id="5cbcea09", at=MIDNIGHT),
            repository=BackupRepository(location="/backups", health=health),
        )
        home.backend.put(volume)
        assert text in await read(home, "volumes")

    play(tmp_path, scenario)
