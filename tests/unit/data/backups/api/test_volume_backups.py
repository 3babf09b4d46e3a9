"""Backup labels at admission, and what the doctor, the metrics and the modules report."""

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.volume_records import (
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.data.findings.managed_volumes import find_problems
from swarm_agent.data.map.managed import find_backup
from swarm_agent.diagnostics.metrics.manager_metrics import collect_backups
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import a_node, play, replace

HOUR = 3600 * SECOND
MIDNIGHT = 20_000 * 24 * HOUR


def build_service(volumes=("data",), **given):
    given = {
        "repository": "/backups",
        "secret": "restic",
        "consistency": "stop",
        "schedule": "@daily",
    } | given
    labels = {f"swarm-agent.volume.backup.{key}": value for key, value in given.items()}
    mounts = [{"Type": "volume", "Source": f"shop_{name}", "Target": f"/{name}"} for name in volumes]
    return {
        "Name": "shop_db",
        "Labels": {STACK_LABEL: "shop", **labels},
        "TaskTemplate": {"ContainerSpec": {"Image": "postgres:15", "Mounts": mounts}},
    }


async def deploy(home, spec):
    await home.ask("POST", "/secrets/create", {"Name": "shop_restic", "Data": "eA=="})
    return (await home.ask("POST", "/services/create", spec))[1].get("message", "")


def add_node(home, name, *volumes, state=NodeState.READY):
    node = a_node(name.ljust(25, "0"), name)
    description = replace(node.description, volumes=volumes, volume_tools=("restic", "rsync"))
    home.backend.put(replace(node, description=description, status=replace(node.status, state=state)))
    return node.id


def test_labels_must_name_existing_secrets_and_volumes(tmp_path):
    async def scenario(home):
        dump = build_service(("data", "logs"), consistency="dump", command="pg_dumpall")
        assert "secret not found: other" in await deploy(home, build_service(secret="other"))
        assert "a dump can back up only one volume" in await deploy(home, dump)
        dump["Labels"]["swarm-agent.volume.backup.volumes"] = "date"
        assert "names date, but the service writes to shop_data, shop_logs" in await deploy(home, dump)
        dump["Labels"]["swarm-agent.volume.backup.volumes"] = "data"
        assert await deploy(home, dump) == ""
        assert find_backup(home.backend.store, "shop_data").secret == "shop_restic"
        assert find_backup(home.backend.store, "shop_logs") is None
        assert (
            "in use by the following service: shop_db"
            in (await home.refusal("DELETE", "/secrets/shop_restic"))[1]
        )

    play(tmp_path, scenario)


def test_failed_and_overdue_backups_are_reported(tmp_path):
    async def scenario(home):
        store = home.backend.store
        await deploy(home, build_service())
        (service,) = store.services.all()
        last = VolumeBackup(id="5cbcea09", at=MIDNIGHT, size=7)
        home.backend.put(
            ManagedVolume(id="shop_data", owner=add_node(home, "host2", "shop_data"), last_backup=last)
        )

        def find(hours, **changes):
            home.backend.put(replace(store.volumes.get("shop_data"), **changes))
            found = find_problems(store, service, MIDNIGHT + hours * HOUR)
            return [one.code.removeprefix("VOLUME_BACKUP_") for one in found]

        assert find(25) == []
        assert find(26) == ["OVERDUE"]
        assert find(26, backup_due=MIDNIGHT + 25 * HOUR) == []  # the schedule was only just added
        failed = VolumeOperation(id="1", kind="backup", target="", error="wrong password")
        assert find(25, results={"backup": failed}) == ["FAILED"]
        assert find(26) == ["FAILED", "OVERDUE"]
        assert [family.samples[0].value for family in collect_backups(store)] == [MIDNIGHT // SECOND, 0, 7]

    play(tmp_path, scenario)


def test_module_does_not_restore_over_an_available_volume_of_the_same_task(tmp_path, capsys, monkeypatch):
    async def list_backups(*_):
        return (VolumeBackup(id="5cbcea09", group="one"),)

    async def scenario(home):
        async def predict(**options):
            return await Modules(home, capsys).run(
                "swarm_volume_restore", name="shop_data", check=True, **options
            )

        await deploy(home, build_service(("data", "wal")))
        owner = add_node(home, "host2", "shop_wal")
        for name in ("shop_data", "shop_wal"):
            home.backend.put(ManagedVolume(id=name, owner=owner))
        assert "together with shop_wal, which is available" in (await predict())["msg"]
        assert (await predict(alone=True))["volumes"] == ["shop_data"]
        assert (await predict(replace=True))["volumes"] == ["shop_data", "shop_wal"]

    monkeypatch.setattr("swarm_agent.data.api.operation_writes.read_backups", list_backups)
    play(tmp_path, scenario)


def test_modules_predict_a_move_and_do_not_restore_over_a_standby(tmp_path, capsys):
    async def scenario(home):
        def run(verb, **options):
            return Modules(home, capsys).run(f"swarm_volume_{verb}", **options)

        assert (await run("backup"))["volumes"] == []
        await deploy(home, build_service())
        lost = add_node(home, "host2", "shop_data", state=NodeState.DOWN)
        standby = VolumeStandby(node_id=add_node(home, "host3", "files"), snapshot=MIDNIGHT, epoch=1)
        add_node(home, "host4")
        home.backend.put(ManagedVolume(id="shop_data", owner=lost, standbys=(standby,)))
        assert "swarmctl volume failover shop_data --accept-loss" in (await run("restore"))["msg"]
        kept = KeptCopy(node_id=standby.node_id, name="", reason="diverged", snapshot=MIDNIGHT)
        home.backend.put(replace(home.backend.store.volumes.get("shop_data"), standbys=(), copies=(kept,)))
        assert f"restore shop_data --copy {MIDNIGHT}" in (await run("restore"))["msg"]

        assert (await run("move", name="files", node="host4", check=True))["volumes"] == ["files"]
        assert home.backend.store.volumes.get("files") is None
        assert "the move continues" in (await run("move", name="files", node="host4", wait_timeout=0))["msg"]
        assert not (await run("info", name="absent", scope="swarm"))["exists"]

    play(tmp_path, scenario)


def test_folder_keeps_the_backups_of_its_former_name(tmp_path, monkeypatch):
    name, former = "shop_dir.uploads", "shop_dir.uploads.Files"
    path, stored = f"/swarm-agent/volumes/{name}", {former: "0000000a"}

    async def read_backups(_backend, wanted, _policy):
        if wanted not in stored:
            raise FailedPrecondition("the repository does not exist")
        return (VolumeBackup(id=stored[wanted]),)

    async def scenario(home):
        await deploy(home, build_service(("dir.uploads",)))
        owner = add_node(home, "host2", name)
        restore = VolumeOperation(id="r", kind="restore", target=owner, backup_of=former)
        home.backend.put(ManagedVolume(id=name, owner=owner, results={"restore": restore}))
        assert [one["ID"] for one in (await home.ask("GET", f"{path}/backups"))[1]] == ["0000000a"]
        # The result of a restore with a mistyped ID replaces the only record of the former name.
        await home.ask("POST", f"{path}/restore", {"Backup": "ffffffff", "Force": True})
        operation = home.backend.store.volumes.get(name).operation
        assert (operation.backup_id, operation.backup_of) == ("ffffffff", former)
        stored[name] = "0000000b"
        assert [one["ID"] for one in (await home.ask("GET", f"{path}/backups"))[1]] == ["0000000b"]

    monkeypatch.setattr("swarm_agent.data.api.operation_writes.read_backups", read_backups)
    play(tmp_path, scenario)
