"""Engine settings that switch its storage or need IP forwarding, as in moby's ``image_store_choice.go``."""

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import trust_as_template

from tests.ansible.test_playbooks import COLLECTION
from tests.lib.ansible_filters import create_templar
from tests.lib.ansible_modules import run_module

CLASSIC = {"version": "28.5.2", "containerd_store": False, "driver": "overlay2", "root": "/var/lib/docker"}
FRESH_29 = {**CLASSIC, "version": "29.3.1", "containerd_store": True, "driver": "overlayfs"}
STORE = {"features": {"containerd-snapshotter": True}}
NFTABLES = {"firewall-backend": "nftables"}


def build_templar(engine, applied, stated, edited=None):
    loader, variables = DataLoader(), {}
    for folder in ("defaults", "vars"):
        path = COLLECTION / "roles/swarm_engine" / folder / "main.yml"
        variables |= loader.load_from_file(str(path), trusted_as_template=True)
    usual = {
        "taken_up": {"settings": applied, "current": True},
        "running": 1,
        "pools": [],
        "pools_lost": False,
    }
    host = {
        "engine": usual | engine,
        "missing": [],
        "daemon_json": dict.fromkeys(("settings", "reverted"), applied if edited is None else edited),
    }
    variables |= {"swarm_engine_settings": stated, "ansible_facts": {"cluster_host": host}}
    return create_templar(variables, "swarm_engine_plan")


@pytest.mark.parametrize(
    ("engine", "applied", "stated", "switching"),
    [
        (FRESH_29, {}, {"storage-driver": "overlay2"}, ["storage-driver"]),
        (FRESH_29, {}, {"storage-driver": "overlayfs"}, []),
        (FRESH_29, {}, {"features": {"containerd-snapshotter": False}}, ["features.containerd-snapshotter"]),
        (FRESH_29, STORE, {"features": {"cdi": True}}, ["features.containerd-snapshotter"]),
        (FRESH_29, {}, {"features": {"cdi": True}}, []),
        ({**FRESH_29, "version": "28.5.2"}, STORE, {"features": {}}, ["features.containerd-snapshotter"]),
        (CLASSIC, {}, {"storage-driver": "overlay2", "data-root": "/var/lib/docker"}, []),
        (CLASSIC, {}, {"storage-driver": "btrfs"}, ["storage-driver"]),
        (CLASSIC, {}, STORE, ["features.containerd-snapshotter"]),
        ({**CLASSIC, "version": "20.10.24"}, {}, STORE, []),
        (CLASSIC, {}, {"data-root": "/srv/docker"}, ["data-root"]),
        ({**CLASSIC, "root": "/mnt/link-target"}, {"data-root": "/srv/docker"}, {"mtu": 1400}, []),
        (CLASSIC, {}, {"userns-remap": "default"}, ["userns-remap"]),
    ],
)
def test_switch_of_storage_is_recognised(engine, applied, stated, switching):
    templar = build_templar(engine, applied, stated)
    assert templar.evaluate_expression(trust_as_template("swarm_engine_plan.switching")) == switching


@pytest.mark.parametrize(
    ("engine", "removed", "kept", "switching"),
    [
        (FRESH_29, STORE, {}, ["features.containerd-snapshotter"]),
        (FRESH_29, {"storage-driver": "overlayfs"}, {}, ["storage-driver"]),
        (FRESH_29, {"storage-driver": "overlayfs"}, STORE, []),
        (CLASSIC, {"storage-driver": "overlay2"}, {}, []),
        ({**CLASSIC, "driver": "vfs"}, {"storage-driver": "vfs"}, {}, ["storage-driver"]),
    ],
)
def test_switch_by_a_setting_removed_from_the_file_is_recognised(engine, removed, kept, switching):
    templar = build_templar(engine, removed | kept, {}, edited=kept)
    assert templar.evaluate_expression(trust_as_template("swarm_engine_plan.switching")) == switching


@pytest.mark.parametrize(
    ("stated", "settings"),
    [
        ({}, None),
        ({"firewall-backend": "iptables"}, []),
        (NFTABLES, ["ipv4/ip_forward"]),
        ({**NFTABLES, "ipv6": True}, ["ipv4/ip_forward", "ipv6/conf/all/forwarding"]),
        ({**NFTABLES, "ip-forward": False}, []),
    ],
)
def test_only_the_nftables_backend_needs_forwarding(stated, settings):
    templar = build_templar({"taken_up": None}, {}, stated)
    file = templar.template(trust_as_template("{{ swarm_engine_files[1] }}"))
    assert file["state"] == ("not_empty" if settings is None else "file" if settings else "absent")
    assert file["content"].splitlines()[2:] == [
        f"ExecStartPre=/bin/sh -c 'echo 1 >/proc/sys/net/{setting}'" for setting in settings or ()
    ]


@pytest.mark.parametrize(("stated", "is_guest"), [(NFTABLES, True), ({}, False)])
def test_forwarding_files_stay_in_guest_mode_and_without_a_backend(tmp_path, capsys, stated, is_guest):
    templar = build_templar({"taken_up": None}, stated, stated)
    templar.available_variables.update(swarm_engine_guest=is_guest, swarm_engine_forward_policy="drop")
    (tmp_path / "present").touch()
    for item in templar.template(trust_as_template("{{ swarm_engine_files[:2] }}")):
        files = [{**item, "path": str(tmp_path / name)} for name in ("present", "missing")]
        assert not run_module(capsys, None, "swarm_files", files=files)["changed"]
