"""``swarmctl stack backup`` and ``restore``, and the modules' option ``stack``, in a simulated swarm."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarm_agent import cli
from swarm_agent.cli.client import CommandClient
from swarm_agent.cli.stacks.changes import print_backups
from swarm_agent.cli.volumes.operations import ShownOperations
from swarm_agent.shared.client import polling
from tests.ansible.test_volume_operations import swarm  # noqa: F401
from tests.lib.fake_engine import Program
from tests.sim.data.backups.test_sim_stack_backups import EXPORTS, FILES, Site, service

SERVICES = {"web": service("files:/u", "cache:/c", f"{EXPORTS}:/e")}
BOTH = ["shop_cache", FILES]


@pytest.fixture
def site(swarm, tmp_path):  # noqa: F811
    async def start():
        site = Site(swarm.cluster, tmp_path)
        await site.start(1)
        await site.deploy(SERVICES)
        await site.until("the records", lambda: all((one := site.record(n)) and one.epoch for n in BOTH))
        return site

    return swarm.sim.run(start())


@pytest.fixture
def swarmctl(swarm, monkeypatch, capsys):  # noqa: F811
    def exchange(_client, method, target, data, headers):
        return swarm.exchange(method, target, data, headers)

    def run(*words, command="stack", name="shop"):
        code = 0
        try:
            cli.main(["--socket", "unused", command, *words, name])
        except SystemExit as error:
            code = error.code
        run.stdout, stderr = capsys.readouterr()
        return code, run.stdout + stderr

    monkeypatch.setattr(CommandClient, "exchange", exchange)
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=swarm.sim.loop.time, sleep=swarm.sleep))
    monkeypatch.setattr(ShownOperations, "_wait_for_service", lambda *_: None)
    return run


def list_done(site, verb):
    return [name for name in BOTH if (result := site.record(name).results.get(verb)) and not result.error]


@pytest.mark.slow
def test_commands_do_what_they_can_and_name_the_rest(site, swarmctl):
    site.storages["w1"].errors["backup", "shop_cache"] = "connection refused"
    code, output = swarmctl("backup", "--partial")
    assert (code, list_done(site, "backup")) == (2, [FILES])
    assert "connection refused" in output

    code, output = swarmctl("restore")
    assert (code, list_done(site, "restore")) == (2, [])
    assert "shop_cache: it has no backup yet" in output
    assert f"leaves out {EXPORTS}" in output

    site.storages["w1"].errors.clear()
    assert (swarmctl("backup")[0], list_done(site, "backup")) == (2, BOTH)
    assert (swarmctl("restore", "--partial", "--dry-run")[0], list_done(site, "restore")) == (0, [])
    code, output = swarmctl("restore", "--partial")
    assert (code, list_done(site, "restore"), site.violations) == (0, BOTH, [])
    assert f"stack shop: restored shop_cache, {FILES}" in output


def test_modules_act_on_a_whole_stack(swarm, site):  # noqa: F811
    assert "set partial=true" in swarm.run("swarm_volume_backup", stack="shop")["msg"]
    assert "not found" in swarm.run("swarm_volume_backup", stack="blog")["msg"]
    assert swarm.run("swarm_volume_backup", stack="shop", partial=True)["volumes"] == BOTH
    assert not swarm.run("swarm_volume_restore", stack="shop", partial=True)["changed"]
    assert swarm.run("swarm_volume_restore", stack="shop", partial=True, replace=True)["volumes"] == BOTH
    assert list_done(site, "restore") == BOTH


@pytest.mark.slow
def test_module_does_not_roll_back_a_read_only_path(swarm, site):  # noqa: F811
    services = {"web": service("files:/u", "cache:/c", f"{EXPORTS}:/e:ro")}
    swarm.sim.run(site.deploy(services, {"target": "offsite", "host_paths": [EXPORTS]}))
    swarm.sleep(20)
    assert len(swarm.run("swarm_volume_backup", stack="shop")["volumes"]) == 3
    assert swarm.run("swarm_volume_restore", stack="shop", replace=True)["volumes"] == BOTH


def test_shrunken_backup_is_named_and_the_other_volumes_can_be_restored(swarm, site, swarmctl):  # noqa: F811
    swarmctl("backup", "--partial")
    backup, rows = site.backups["shop_cache"].pop()
    site.backups["shop_cache"].append((replace(backup, shrunk_from="5cbcea09", former_size=5 << 20), rows))
    text = "is much smaller than the earlier backup 5cbcea09"
    assert text in swarm.run("swarm_volume_restore", name="shop_cache", replace=True, check=True)["msg"]
    code, output = swarmctl("restore", "--partial")
    assert (code, list_done(site, "restore")) == (0, [FILES])
    assert text in output


@pytest.mark.slow
def test_plan_shows_the_last_result_of_each_backup_and_changes_nothing(swarm, site, capsys):  # noqa: F811
    volumes = {"files": {}, "cache": {}}
    project = {"services": SERVICES, "volumes": volumes, "x-swarm-backup": "offsite"}

    def read_results():
        print_backups(swarm.sim.run(site.deploy(SERVICES, verb="plan")))
        return capsys.readouterr().err.splitlines()

    assert read_results() == [f"volume {name}: no backup is recorded yet" for name in BOTH]
    assert swarm.run("swarm_volume_backup", stack="shop", partial=True)["volumes"] == BOTH
    stored = [site.record(name).last_backup.id for name in BOTH]
    swarm.sleep(60)
    site.storages["w1"].errors["backup", FILES] = "the disk is full"
    assert swarm.run("swarm_volume_backup", name=FILES)["failed"]
    swarm.sleep(60)
    failure = (
        f"volume {FILES}: the last backup FAILED 1m ago, and the newest backup was made 2m ago "
        f"({stored[1]}, 0 B): backup on w1: the disk is full"
    )
    success = f"volume shop_cache: the last backup succeeded 2m ago ({stored[0]}, 0 B)"
    assert read_results() == [success, f"warning: {failure}"]
    for check in (True, False):
        result = swarm.run("swarm_stack", name="shop", compose=[project], resolve_image="never", check=check)
        assert (result["changed"], failure in result["warnings"]) == (False, True)
        last = {one["name"]: one.get("last") for one in result["backups"]}
        assert (last[EXPORTS], last[FILES]["state"], last[FILES]["age_seconds"] // 60) == (None, "failed", 1)


def test_plan_shows_a_copy_of_one_instant_for_two_databases_in_a_volume(swarm, site):  # noqa: F811
    services = {"db": service("files:/var/lib/postgresql", image="postgres:17")}
    methods = []
    redis = service("files:/data", image="redis:7")
    for more in ({}, {"queue": redis}, {"queue": redis | {"command": "redis-server --appendonly yes"}}):
        (store,) = swarm.sim.run(site.deploy({"web": service()} | services | more, verb="plan"))["Backups"]
        methods.append(store["Method"])
    assert methods == ["a dump of PostgreSQL"] * 2 + ["files, from a point-in-time copy"]


def test_plan_keeps_the_dump_if_exclusions_may_cover_a_second_server(swarm, site):  # noqa: F811
    db = service("files:/var/lib/postgresql", image="postgres:17")
    spread = service("cache:/var/lib/mysql", "files:/var/lib/mysql/shop", image="mysql:8")
    services, methods = {"db": db, "spread": spread}, []
    for volumes in ({}, {"files": {"exclude": ["/index"]}}):
        plan = swarm.sim.run(
            site.deploy({"web": service()} | services, {"target": "offsite", "volumes": volumes}, "plan")
        )
        methods += [store["Method"] for store in plan["Backups"] if store["Name"] == FILES]
    assert methods == ["", "a dump of PostgreSQL, without /index"]


@pytest.mark.slow
def test_database_is_backed_up_before_the_files_that_it_refers_to(swarm, site, swarmctl):  # noqa: F811
    db = service("files:/var/lib/postgresql", image="postgres:17")
    site.storages["w1"].host.engine.registry["postgres:17"] = Program()
    swarm.sim.run(site.deploy({"db": db, "web": service("cache:/c")}))
    swarm.sleep(30)

    def is_database_first():
        uploads, database = (site.record(name).results["backup"] for name in BOTH)
        return database.finished_at <= uploads.started_at

    assert swarmctl("backup")[0] == 0
    assert is_database_first()
    for options in ({"stack": "shop"}, {}):
        assert swarm.run("swarm_volume_backup", **options)["volumes"] == BOTH
        assert is_database_first()


@pytest.mark.slow
def test_stopped_database_is_reported_by_backup_and_restore(swarm, site, swarmctl):  # noqa: F811
    db = service("files:/var/lib/postgresql", image="postgres:17")
    web = service("cache:/c", labels={"swarm-agent.depends-on": "db:started"})
    site.storages["w1"].host.engine.registry["postgres:17"] = Program()
    swarm.sim.run(site.deploy({"db": db, "web": web}))
    swarm.sleep(30)
    assert "instead of a dump" not in swarmctl("backup")[1]
    assert swarm.run("swarm_stack", name="shop", state="stopped", services=["db"], detach=True)["changed"]
    swarm.sleep(30)
    code, output = swarmctl("backup")
    assert (code, f"the database of {FILES} is stopped" in output) == (0, True)
    assert swarm.run("swarm_volume_restore", stack="shop", replace=True)["warnings"] == [
        "shop_web does not run after the restore: it waits for service shop_db, which is stopped"
    ]
