"""Engine settings that switch its storage or need IP forwarding, as in moby's ``image_store_choice.go``."""

import pytest
from ansible.parsing.dataloader import DataLoader
from ansible.template import Templar, trust_as_template

from tests.ansible.test_playbooks import COLLECTION

CLASSIC = {"version": "28.5.2", "containerd_store": False, "driver": "overlay2", "root": "/var/lib/docker"}
FRESH_29 = {**CLASSIC, "version": "29.3.1", "containerd_store": True, "driver": "overlayfs"}
STORE = {"features": {"containerd-snapshotter": True}}
NFTABLES = {"firewall-backend": "nftables"}


def build_templar(engine, applied, stated):
    loader, variables = DataLoader(), {}
    for folder in ("defaults", "vars"):
        path = COLLECTION / "roles/swarm_engine" / folder / "main.yml"
        variables |= loader.load_from_file(str(path), trusted_as_template=True)
    host = {"engine": {"taken_up": {"settings": applied}, **engine}, "daemon_json": {"settings": applied}}
    variables |= {"swarm_engine_settings": stated, "ansible_facts": {"cluster_host": host}}
    return Templar(loader, variables)


@pytest.mark.parametrize(
    ("engine", "applied", "stated", "switching"),
    [
        (FRESH_29, {}, {"storage-driver": "overlay2"}, ["storage-driver"]),
        (FRESH_29, {}, {"storage-driver": "overlayfs"}, []),
        (FRESH_29, {}, {"features": {"containerd-snapshotter": False}}, ["features.containerd-snapshotter"]),
        (FRESH_29, STORE, {"features": {"cdi": True}}, []),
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
    assert templar.evaluate_expression(trust_as_template("swarm_engine_switching")) == switching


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
    assert templar.evaluate_conditional(trust_as_template("swarm_engine_has_backend")) == (
        settings is not None
    )
    file = templar.template(trust_as_template("{{ swarm_engine_forwarding_file }}"))
    assert file["state"] == ("file" if settings else "absent")
    assert file["content"].splitlines()[2:] == [
        f"ExecStartPre=/bin/sh -c 'echo 1 >/proc/sys/net/{setting}'" for setting in settings or ()
    ]
