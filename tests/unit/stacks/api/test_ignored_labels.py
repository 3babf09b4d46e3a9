"""Warnings about labels that have no effect, and about what backups leave out."""

import pytest

from swarm_agent.status.labels import find_in_other_objects, find_in_service
from tests.unit.core.api.backend_double import play
from tests.unit.data.backups.api.test_volume_backups import build_service

STANDBYS = "swarm-agent.volume.standbys"
IN_DEPLOY = "on the service (deploy.labels"


def collect_warnings(tmp_path, spec):
    warnings = []

    async def scenario(home):
        await home.ask("POST", "/secrets/create", {"Name": "shop_restic", "Data": "eA=="})
        _, response = await home.ask("POST", "/services/create", spec)
        assert "ID" in response, response
        warnings.extend(response.get("Warnings") or ())
        (service,) = home.backend.store.services.all()
        assert len(list(find_in_service(service))) == sum("no effect" in text for text in warnings)

    play(tmp_path, scenario)
    return warnings


def build_spec(service=(), container=(), volume=()):
    mount = {"Type": "volume", "Source": "data", "Target": "/data"}
    mount["VolumeOptions"] = {"Labels": dict.fromkeys(volume, "1")}
    template = {
        "ContainerSpec": {"Image": "db:1", "Labels": dict.fromkeys(container, "1"), "Mounts": [mount]}
    }
    return {"Name": "db", "Labels": dict.fromkeys(service, "1"), "TaskTemplate": template}


@pytest.mark.parametrize(
    ("place", "label", "advice"),
    [
        ("container", STANDBYS, f"{STANDBYS} {IN_DEPLOY}"),
        ("volume", "swarm-agent.volume.standby", f"{STANDBYS} {IN_DEPLOY}"),
        ("container", "swarm-agent-socket", f"swarm-agent-socket {IN_DEPLOY}"),
        ("container", "swarm-agent.secret.token", f"swarm-agent.secret.token {IN_DEPLOY}"),
        ("container", "swarm-agent.maintenance", "swarm-agent.maintenance on a node"),
        ("service", "swarm_agent.volume.standbys", f"{STANDBYS} {IN_DEPLOY}"),
        ("service", "swram-agent.drain", f"swarm-agent.drain {IN_DEPLOY}"),
        ("service", "SwarmAgent.singleton", f"swarm-agent.singleton {IN_DEPLOY}"),
        ("service", "x-swarm-agent.depends_on", f"swarm-agent.depends-on {IN_DEPLOY}"),
    ],
)
def test_warning_names_the_right_place(tmp_path, place, label, advice):
    (warning,) = collect_warnings(tmp_path, build_spec(**{place: [label]}))
    assert f"label {label} has no effect" in warning
    assert f"set {advice}" in warning


def test_labels_of_other_tools_get_no_warning(tmp_path):
    others = ["swarm.cronjob.schedule", "swarm.schedule", "agent.drain", "swarm-agent-smoke-test"]
    ours = "swarm-agent.min-healthy"
    assert collect_warnings(tmp_path, build_spec([*others, ours], [*others, ours], others)) == []


def test_label_on_another_object_is_a_finding(tmp_path):
    async def scenario(home):
        secret = {"Name": "token", "Data": "eA==", "Labels": {"swarm-agent.secrets": "track"}}
        await home.ask("POST", "/secrets/create", secret)
        (found,) = find_in_other_objects(home.backend.store)
        assert found.what == "label swarm-agent.secrets has no effect on secret token"
        refusal = await home.refusal("POST", "/services/create", build_spec(["swarm-agent.maintenance"]))
        assert "a label of nodes" in refusal[1]

    play(tmp_path, scenario)


def test_backup_warns_once_about_each_pipe_without_pipefail(tmp_path):
    commands = {"command": "sh -c 'dump | sort | gzip'", "restore-command": '["sh", "-c", "gunzip | load"]'}
    dump, restore = collect_warnings(tmp_path, build_service(consistency="dump", **commands))
    assert "backup.command has a pipe without pipefail" in dump
    assert "backup.restore-command has a pipe without pipefail" in restore


def test_backup_warns_about_bind_mounts_and_commands(tmp_path):
    spec = build_service(consistency="dump", command="pg_dumpall | gzip")
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] += [
        {"Type": "bind", "Source": "/srv/uploads", "Target": "/uploads"},
        {"Type": "bind", "Source": "/etc/localtime", "Target": "/etc/localtime", "ReadOnly": True},
    ]
    pipe, restore, bind = collect_warnings(tmp_path, spec)
    assert "leave out host path /srv/uploads" in bind
    assert "so | is passed as a plain argument" in pipe
    assert "restore-command" in restore
