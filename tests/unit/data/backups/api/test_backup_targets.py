"""Backup targets: declared by the module swarm_settings, and named by services."""

import pytest

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.data.findings.managed_volumes import find_problems
from swarm_agent.data.map.managed import find_backup
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play, replace
from tests.unit.data.backups.api.test_volume_backups import add_node, build_service, deploy

OFFSITE = {"repository": "s3:s3.example.com/b", "secret": "restic", "schedule": "@daily", "keep": "daily=7"}


def build_user(**labels):
    spec = build_service(target="offsite")
    for key in ("repository", "secret", "schedule"):
        del spec["Labels"][f"swarm-agent.volume.backup.{key}"]
    spec["Labels"] |= {f"swarm-agent.volume.backup.{key}": value for key, value in labels.items()}
    return spec


def test_service_combines_its_labels_with_the_target(tmp_path, capsys):
    async def scenario(home):
        store, modules = home.backend.store, Modules(home, capsys)

        def declare(**targets):
            return modules.run("swarm_settings", backup_targets=targets)

        assert "offsite is not in swarm_backup_targets, which has none" in await deploy(home, build_user())
        await modules.run("swarm_settings", labels={"team": "a"})
        assert [(await declare(offsite=OFFSITE))["changed"] for _ in range(2)] == [True, False]
        assert store.cluster.spec.labels["team"] == "a"
        assert not (await modules.run("swarm_settings", labels={"team": "a"}))["changed"]

        assert "secret not found: restic" in await deploy(home, build_user())  # although shop_restic exists
        await modules.run("swarm_secret", name="restic", data="hush")
        assert "backup.command is required" in await deploy(home, build_user(consistency="dump"))
        assert await deploy(home, build_user(keep="last=2")) == ""
        assert find_backup(store, "shop_data") == BackupPolicy(
            **OFFSITE | {"keep": (("last", 2),)}, consistency="stop"
        )

        assert "in use by the following service" in (await home.refusal("DELETE", "/secrets/restic"))[1]
        assert "in use by service shop_db: it cannot be removed" in (await declare())["msg"]
        assert "secret not found: s3" in (await declare(offsite=OFFSITE | {"env_secret": "s3"}))["msg"]
        await declare(offsite=OFFSITE | {"schedule": "@hourly"})
        assert find_backup(store, "shop_data").schedule == "@hourly"

        home.backend.put(ManagedVolume(id="shop_data", owner=add_node(home, "host2", "shop_data")))
        home.backend.put(replace(store.cluster, spec=replace(store.cluster.spec, labels={})))
        (found,) = find_problems(store, next(iter(store.services.all())), 0)
        assert "is not backed up: backup target offsite" in found.what

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("target", "error"),
    [
        ({"repository": "/backups"}, "secret: is required"),
        (OFFSITE | {"shedule": "@daily"}, "shedule: no such setting"),
        (OFFSITE | {"schedule": "daily"}, "schedule 'daily' has 1 fields"),
        (OFFSITE | {"keep": 7}, "not a retention rule"),
        (OFFSITE | {"repository": "rest:https://user:hunter2@example.com"}, "must not contain a password"),
        (OFFSITE | {"state_secret": "Restic"}, "no service or volume may use it"),
        (OFFSITE | {"state_secret": "state", "schedule": None}, "schedule: is required"),
        ("/backups", "must be a dictionary"),
    ],
)
def test_invalid_target_is_rejected(tmp_path, capsys, target, error):
    async def scenario(home):
        result = await Modules(home, capsys).run("swarm_settings", backup_targets={"offsite": target})
        assert error in result["msg"]
        assert "hunter2" not in result["msg"]

    play(tmp_path, scenario)


def test_password_of_the_state_is_kept_from_workers(tmp_path, capsys):
    async def scenario(home):
        modules, reserved = Modules(home, capsys), "no service or volume may use it"
        targets = {"offsite": OFFSITE | {"state_secret": "state"}}
        await modules.run("swarm_secret", name="restic", data="hush")
        _, secret = await home.ask("POST", "/secrets/create", {"Name": "state", "Data": "eA=="})
        reference = {
            "SecretID": secret["ID"],
            "SecretName": "state",
            "File": {"Name": "s", "UID": "0", "GID": "0"},
        }
        reader = {
            "Name": "web",
            "TaskTemplate": {"ContainerSpec": {"Image": "web:1", "Secrets": [reference]}},
        }
        assert await deploy(home, reader) == ""
        assert reserved in (await modules.run("swarm_settings", backup_targets=targets))["msg"]
        await home.ask("DELETE", "/services/web")

        assert (await modules.run("swarm_settings", backup_targets=targets))["changed"]
        assert reserved in await deploy(home, reader)
        assert reserved in await deploy(home, build_user(secret="state"))
        assert await deploy(home, build_user()) == ""
        body = {"Secret": "state"}
        assert reserved in (await home.refusal("POST", "/swarm-agent/volumes/shop_data/restore", body))[1]

    play(tmp_path, scenario)
