"""The schedule backs up a stack's files after its databases, but a failing database only delays them."""

import pytest

from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.data.backups.control import backup_order
from tests.lib.fake_engine import Program
from tests.sim.data.backups.test_sim_stack_backups import BACKUP, FILES, play, service  # noqa: F401
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

# ruff: noqa: F811

UPLOADS = "shop_cache"


async def deploy(site, schedule):
    labels = {f"{BACKUP}schedule": schedule}
    site.storages["w1"].host.engine.registry["postgres:17"] = Program()
    database = service("files:/var/lib/postgresql", image="postgres:17", labels=labels)
    await site.deploy({"db": database, "app": service("cache:/uploads", labels=labels)})


async def wait_for_uploads(site):
    """Return the next backup of the uploads, and the database's last one at that time."""

    def get_result(name):
        return site.record(name) and site.record(name).results.get("backup")

    earlier = get_result(UPLOADS)
    await site.until("the backup of the uploads", lambda: get_result(UPLOADS) != earlier, 600)
    return get_result(UPLOADS), get_result(FILES)


def test_first_and_scheduled_backups_store_the_database_first(play):
    async def story(site):
        await deploy(site, "*/2 * * * *")
        for _ in range(2):
            uploads, database = await wait_for_uploads(site)
            assert (uploads.error, database.error) == ("", "")
            assert database.started_at < uploads.started_at < database.started_at + MINUTE
            order = [step.volume for step in site.steps if step.action == "backup"]
            assert order[-2:] == [FILES, UPLOADS]

    play(story, workers=1)


@pytest.mark.slow
@pytest.mark.parametrize("recovers", [True, False])
def test_files_wait_for_a_retry_but_not_forever(play, monkeypatch, recovers):
    monkeypatch.setattr(backup_order, "WAIT", 100 * SECOND)

    async def story(site):
        await deploy(site, "*/5 * * * *")
        await wait_for_uploads(site)
        errors = site.storages["w1"].errors
        errors["backup", FILES] = "the dump has failed"
        await site.until("the failure", lambda: site.record().results["backup"].error, 600)
        failed = site.record().results["backup"]
        if recovers:
            errors.clear()
        uploads, database = await wait_for_uploads(site)
        assert (uploads.error, not database.error) == ("", recovers)
        assert MINUTE < uploads.started_at - failed.started_at < 2 * MINUTE

    play(story, workers=1)
