"""A restored site: rehearsals, data without a backup, and migrations."""

import asyncio
import math

import pytest

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.data.backups.control import migrations
from tests.lib.sim_acme import SimAcme
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.lib.sim_receivers import PATH, SimReceivers
from tests.lib.sim_volumes import SimVolumes
from tests.sim.core.test_sim_life import KEY
from tests.sim.data.backups import test_sim_stack_backups as lines
from tests.sim.data.backups.test_sim_backups import LABELS, record_steps
from tests.sim.data.backups.test_sim_state_backups import Target
from tests.sim.data.test_sim_volume_safety import back_up_swarm
from tests.sim.data.test_sim_volumes import PREFIX
from tests.sim.stacks import test_sim_stack_rollback as stacks
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
play_site = lines.play  # a fixture
DATA = "/swarm-agent/restored-data"
DEPENDS, FIRST = "swarm-agent.depends-on", {"swarm-agent.backup-first": "true"}
REQUIRE = {"swarm-agent.volume-affinity": "require"}


def play(story):
    async def run(cluster):
        world = SimVolumes(cluster)
        world.is_pinned, world.max_loss_s = False, math.inf
        await story(cluster, world)
        assert not cluster.leader().manager.replica.leadership.control.faults

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


async def start(cluster):
    await cluster.start(1, 1)
    await cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})


def mount(*sources):
    kinds = {True: "bind", False: "volume"}
    return {"Mounts": [{"Type": kinds[s[0] == "/"], "Source": s, "Target": f"/in/{s[-4:]}"} for s in sources]}


def database(labels=LABELS, *more):
    return stacks.service("db", "web:1", labels, Container=mount("data", *more))


def migration(release, labels=None, *, is_job=False):
    mode = {"Mode": {"ReplicatedJob": {}}} if is_job else {}
    labels = {DEPENDS: "db:healthy"} if labels is None else labels
    environment = {"Env": [f"RELEASE={release}"]}
    return stacks.service(
        "migrate", "batch:1", labels, Container=environment, TaskTemplate=stacks.NEVER, **mode
    )


async def deploy(cluster, *services):
    """Return the outcome's text, and swarmctl's exit code."""
    query = f"change={stacks.CHANGES[await stacks.deploy(cluster, *services, guarded=False)]}"
    for _ in range(120):
        await asyncio.sleep(1)
        outcome = (await cluster.api("GET", "/swarm-agent/stacks/shop", query=query))["Outcome"]
        if outcome["State"] != "pending":
            return outcome["Message"], stacks.CODES[outcome["State"]]
    raise AssertionError(outcome)


async def operate(cluster, verb, **body):
    await cluster.api("POST", f"/swarm-agent/volumes/data/{verb}", body)
    await cluster.until(verb, lambda: "busy" if cluster.store.volumes.get("data").operation else "", 90)
    assert not cluster.store.volumes.get("data").results[verb].error


def count_runs(cluster, name="shop_migrate"):
    return sum(task.status.state == TaskState.COMPLETE for task in cluster.tasks(name))


async def list_findings(cluster, code):
    return [
        one for one in (await cluster.api("GET", "/swarm-agent/doctor"))["Findings"] if one["Code"] == code
    ]


async def lose_all_hosts(cluster, world, prepare=lambda _host: None, **options):
    archive, former = await back_up_swarm(world), [host.node_id for host in cluster.hosts.values()]
    for host in cluster.hosts.values():
        await host.power_cut()
    new = cluster.add_host("m2")
    prepare(new)
    await new.process.run(
        new.daemon.host.recover(RecoverOptions(advertise_addr=new.addr, **options), archive, KEY)
    )
    await cluster.any_leader()
    for name in ("w3", "w4"):
        await cluster.join(cluster.add_host(name), "Worker")
    await cluster.until(
        "down", lambda: "".join(i for i in former if not cluster.store.nodes.get(i).status.since), 90
    )
    await asyncio.sleep(3)


async def list_states(cluster):
    return {one["Name"]: one["State"] for one in (await cluster.api("GET", DATA))["Items"]}


@pytest.mark.parametrize("is_job", [False, pytest.param(True, marks=slow)])
def test_next_deployment_repeats_an_undone_migration(is_job):
    async def story(cluster, _world):
        await start(cluster)
        await deploy(cluster, database(), migration(1, is_job=is_job), stacks.gated("web:1"))
        await operate(cluster, "backup")
        await operate(cluster, "restore")
        assert not await list_findings(cluster, "MIGRATION_UNDONE")
        second = database(), migration(2, is_job=is_job), stacks.gated("web:1")
        await deploy(cluster, *second)
        await operate(cluster, "restore")
        await operate(cluster, "backup")  # it is newer than the migration, and still lacks it
        await operate(cluster, "restore")
        command = f"{'swarmctl run' if is_job else 'docker service update --force'} shop_migrate"
        (shown,) = (await cluster.api("GET", "/swarm-agent/volumes/data"))["UndoneMigrations"]
        (found,) = await list_findings(cluster, "MIGRATION_UNDONE")
        assert (shown["Command"], command in str(found)) == (command, True)
        for _ in range(2):
            assert (await deploy(cluster, *second))[1] == 0
            assert count_runs(cluster) == 3
        assert not await list_findings(cluster, "MIGRATION_UNDONE")

    play(story)


@slow
def test_migration_without_dependencies_is_only_named_until_the_kept_copy_returns():
    async def story(cluster, _world):
        await start(cluster)
        await deploy(cluster, database())
        await operate(cluster, "backup")
        services = database(), migration(1, {}), stacks.gated("web:1")
        await deploy(cluster, *services)
        await operate(cluster, "restore")
        await deploy(cluster, *services)
        assert (count_runs(cluster), len(list(migrations.list_all_undone(cluster.store)))) == (1, 1)
        await operate(cluster, "restore", Backup=f"copy:{cluster.store.volumes.get('data').copies[0].id}")
        assert not list(migrations.list_all_undone(cluster.store))

    play(story)


@pytest.mark.parametrize("is_job", [False, pytest.param(True, marks=slow)])
def test_migration_runs_only_after_its_backup(is_job):
    def release(number):
        return (
            database(),
            migration(number, {DEPENDS: "db:healthy"} | FIRST, is_job=is_job),
            stacks.gated(f"web:{number}"),
        )

    async def story(cluster, world):
        await start(cluster)
        assert (await deploy(cluster, *release(1)))[1] == 0
        assert len(world.backups["data"]) == 1
        world.storages["w1"].errors["backup"] = "the bucket is full"
        text, code = await deploy(cluster, *release(2))
        assert (code, "the bucket is full" in text, count_runs(cluster)) == (2, True, 1), text
        world.storages["w1"].errors.clear()
        assert (await deploy(cluster, *release(2)))[1] == 0
        last = max(cluster.tasks("shop_migrate"), key=lambda task: task.created_at)
        assert len(world.backups["data"]) == count_runs(cluster) == 2
        assert last.created_at <= world.backups["data"][-1][0].at < last.status.finished_at

    play(story)


@slow
def test_migration_that_mounts_the_volume_gets_one_backup():
    def release(number):
        job = stacks.job("batch:1", labels=FIRST, Container=mount("data") | {"Env": [f"RELEASE={number}"]})
        return job, database(LABELS | {DEPENDS: "migrate:completed"})

    async def story(cluster, world):
        await start(cluster)
        for number in (1, 2):
            text, code = await deploy(cluster, *release(number))
            assert (code, count_runs(cluster)) == (0, number), text
        assert len(world.backups["data"]) in (1, 2)  # the first release has no data to lose

    play(story)


@slow
def test_backup_first_without_backups_is_rejected():
    async def story(cluster, _world):
        await start(cluster)
        text, code = await deploy(cluster, database({}), migration(1, FIRST), stacks.gated("web:1"))
        assert (code, "none of the volumes that it depends on has backups" in text) == (2, True), text

    play(story)


def test_site_starts_without_the_data_that_has_no_backup():
    async def story(cluster, world):
        await start(cluster)
        cluster["w1"].paths.add("/srv/exports")
        web = stacks.service("web", "web:1", REQUIRE, Container=mount("shop_dir.uploads"))
        web["Mode"] = {"Replicated": {"Replicas": 2}}
        worker = stacks.service("worker", "web:1", REQUIRE, Container=mount("shop_dir.uploads", "cache"))
        db = database(LABELS | {"swarm-agent.host-paths.require": "/srv/exports"}, "/srv/exports")
        assert (await deploy(cluster, db, web, worker))[1] == 0
        await operate(cluster, "backup")
        await lose_all_hosts(cluster, world)
        missing = dict.fromkeys(("/srv/exports", "cache", "shop_dir.uploads"), "missing")
        assert await list_states(cluster) == missing | {"data": "restorable"}
        await operate(cluster, "restore", Force=True)
        await cluster.api("POST", f"{DATA}/give-up", {"Names": [*missing, "data"]})
        for name, replicas in (("db", 1), ("web", 2), ("worker", 1)):
            await cluster.until_running(f"shop_{name}", replicas, 90)
        assert (
            len({task.node_id for name in ("web", "worker") for task in cluster.running(f"shop_{name}")}) == 1
        )
        assert await list_states(cluster) == dict.fromkeys(missing, "empty") | {"data": "restored"}

    play(story)


@slow
def test_volume_whose_labels_have_made_no_backup_can_start_empty():
    async def story(cluster, world):
        await start(cluster)
        await deploy(cluster, database())
        await lose_all_hosts(cluster, world)
        await cluster.api("POST", f"{DATA}/give-up", {"Names": ["data"]})
        await cluster.until_running("shop_db", 1, 90)
        assert await list_states(cluster) == {"data": "empty"}

    play(story)


@slow
@pytest.mark.parametrize("mode", ["isolated", "connected"])
def test_rehearsal_does_not_act_as_production(mode):
    async def story(cluster, world):
        target = await Target(world).start(workers=1)
        receivers, acme = SimReceivers(cluster), SimAcme(cluster["m1"].now)
        await receivers.add("ops")
        await cluster.api("POST", PATH, {"HeartbeatURL": "https://beat.example.com/beat"})
        await acme.attach(cluster)
        every_minute = {"swarm-agent.schedule": "* * * * *"}
        invoices = stacks.service("invoices", "web:1", every_minute, Mode={"ReplicatedJob": {}})
        on_host = stacks.service("probe", "web:1", TaskTemplate={"Networks": [{"Target": "host"}]})
        web = stacks.service(
            "web", "web:1", {"swarm-agent.http.hosts": "a.example.com", "swarm-agent.http.port": "80"}
        )
        db = database(LABELS | {f"{PREFIX}backup.schedule": "* * * * *"})
        root = stacks.service("root", "web:1", {"swarm-agent.privileged": "true", "swarm-agent.pid": "host"})
        await stacks.deploy(cluster, db, invoices, on_host, root, web, guarded=False)
        await asyncio.sleep(75)
        assert all((world.backups["data"], cluster.tasks("shop_invoices"), receivers.attempts["beat"]))
        addresses = {host.addr for host in cluster.hosts.values()}

        def prepare(host):
            host.transmit, host.run_certificate_job = receivers._transmit, cluster["m1"].run_certificate_job
            host.volumes.execute = target._wrap(host.volumes.execute)
            before.extend(count_effects())

        def count_effects():
            return [
                receivers.attempts.total(),
                len(target.actions),
                len(world.backups["data"]),
                len(acme.jobs),
            ]

        before = []
        await lose_all_hosts(cluster, world, prepare, rehearsal=mode)
        node = await cluster.api("GET", f"/nodes/{cluster['m2'].node_id}")
        spec = {**node["Spec"], "Labels": {"swarm-agent.proxy": "true"}}
        await cluster.api("POST", f"/nodes/{node['ID']}/update", spec, f"version={node['Version']['Index']}")
        steps = record_steps(world)
        await operate(cluster, "restore", Force=True)
        await cluster["m2"].kill()
        cluster["m2"].start()
        await asyncio.sleep(100)
        for path in ("volumes/data/backup", "volumes/data/rekey", "state-backup", "notifications/test"):
            with pytest.raises(ApiError, match="is a rehearsal"):
                await cluster.api("POST", f"/swarm-agent/{path}", {})
        assert count_effects() == before
        assert {step.read_only for step in steps} == {True}
        assert not cluster.tasks("shop_invoices")
        assert not [one for one in addresses if f"{one}'" in repr(list(cluster.store.nodes.all()))]
        assert cluster.store.certificates.get("a.example.com").current.source == "private"
        assert bool(cluster.running("shop_probe")) == (mode == "connected")
        excluded = sorted((await cluster.api("GET", DATA))["Excluded"])
        assert excluded == ["shop_probe", "shop_root"] * (mode == "isolated")
        (container,) = (c for h in ("w3", "w4") for c in cluster[h].engine.running() if "shop_db" in c.name)
        assert (container.body["HostConfig"]["NetworkMode"] == "none") == (mode == "isolated")
        assert await list_findings(cluster, "REHEARSAL")
        assert not await list_findings(cluster, "JOB_OVERDUE") + await list_findings(
            cluster, "VOLUME_BACKUP_OVERDUE"
        )

    play(story)


@slow
def test_backed_up_volume_of_a_removed_service_is_listed():
    async def story(cluster, world):
        await start(cluster)
        await deploy(cluster, database())
        await operate(cluster, "backup")
        await deploy(cluster, stacks.service("web", "web:1"))
        assert await list_states(cluster) == {}
        await lose_all_hosts(cluster, world)
        assert await list_states(cluster) == {"data": "unused"}
        await operate(
            cluster, "restore", Force=True, Repository=LABELS[f"{PREFIX}backup.repository"], Secret="password"
        )
        assert await list_states(cluster) == {}

    play(story)


@slow
def test_rehearsal_names_a_constraint_and_leaves_production_running():
    async def story(cluster, world):
        await start(cluster)
        pinned = {"Placement": {"Constraints": ["node.hostname==w1"]}}
        db = stacks.service("db", "web:1", LABELS, Container=mount("data"), TaskTemplate=pinned)
        await deploy(cluster, db)
        await operate(cluster, "backup")
        await lose_all_hosts(cluster, world, rehearsal="isolated")
        with pytest.raises(ApiError, match=r"shop_db.1 cannot run on m2: node.hostname .* must be w1"):
            await operate(cluster, "restore", Force=True)
        (found,) = await list_findings(cluster, "VOLUME_UNAVAILABLE")
        assert "leave production's w1 as it is" in found["What"]
        assert "bring" not in found["Do"]
        assert "is off" not in str(await cluster.api("GET", "/swarm-agent/doctor"))
        service = await cluster.api("GET", "/services/shop_db")
        service["Spec"]["TaskTemplate"]["Placement"] = {}
        version = f"version={service['Version']['Index']}"
        await cluster.api("POST", "/services/shop_db/update", service["Spec"], version)
        with pytest.raises(ApiError, match="Leave that host running, and pass --force"):
            await operate(cluster, "restore")
        await operate(cluster, "restore", Force=True)
        await cluster.until("start", lambda: "" if cluster.running("shop_db") else "waits", 90)

    play(story)


@slow
@pytest.mark.parametrize("is_backed_up", [True, False])
def test_stack_with_one_line_returns_on_blank_hosts(play_site, is_backed_up):
    async def story(site):
        cluster, path = site.cluster, name_path_volume(lines.EXPORTS)
        cluster["w1"].paths.add(lines.EXPORTS)
        services = lines.SITE | {"export": lines.service(f"{lines.EXPORTS}:/e", "cache:/c")}
        await site.deploy(
            services, {"target": "offsite", "host_paths": [lines.EXPORTS], "volumes": {"cache": False}}
        )
        for name in (lines.FILES, path) if is_backed_up else ():
            await site.run("backup", name)
        await lose_all_hosts(cluster, site)
        items = (await cluster.api("GET", DATA))["Items"]
        assert {(one["Name"], one["Volume"], one["State"], one["OptedOut"]) for one in items} == {
            (lines.EXPORTS, path, "restorable", False),
            (lines.FILES, lines.FILES, "restorable", False),
            ("shop_cache", "shop_cache", "missing", True),
        }
        for name in (lines.FILES, path) if is_backed_up else ():
            await site.run("restore", name, Force=True)
        await cluster.api("POST", f"{DATA}/give-up", {"Names": [one["Name"] for one in items]})
        for name, replicas in (("web", 2), ("worker", 1), ("export", 1)):
            await cluster.until_running(f"shop_{name}", replicas, 90)
        state = "restored" if is_backed_up else "empty"
        assert await list_states(cluster) == {lines.EXPORTS: state, lines.FILES: state, "shop_cache": "empty"}

    play_site(story)
