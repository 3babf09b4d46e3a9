"""What containers as hosts cannot show: kernel modules, a real boot, and the loss of the page cache."""

import json

import pytest

from tests.vm.vm_swarm import IMAGE, MANAGER, NUMBERS, OURS, WORKER, until

PORT = 8090
APP = {
    "image": IMAGE,
    "hostname": "{{.Node.Hostname}}",
    "ports": [f"{PORT}:8080"],
    "networks": ["plain", "secure"],
    "deploy": {"mode": "global"},
}
STACK = {"services": {"app": APP}, "networks": {"plain": {}, "secure": {"driver_opts": {"encrypted": ""}}}}
CONTAINER = f"$({OURS} ps --quiet --filter name=lab_app)"


@pytest.fixture(scope="module", autouse=True)
def app(swarm):
    swarm.deploy(OURS, "lab", STACK)
    wait_until_served(swarm)
    yield
    swarm.ssh(MANAGER, f"{OURS} stack rm lab")  # Docker Swarm would choose the same subnets


def list_names(swarm):
    return set(map(swarm.hosts.name, NUMBERS))


def wait_until_served(swarm):
    names = list_names(swarm)
    until("both tasks at both hosts", lambda: all(swarm.list_backends(n, PORT) == names for n in NUMBERS))


def call_service(swarm, number, *networks):
    """Assert that a task reaches both tasks by the service's name on each network."""
    script = "; ".join(f"/server get app.lab_{name} 8080 /" for name in networks for _ in NUMBERS)
    lines = swarm.ssh(number, f"{OURS} exec {CONTAINER} sh -ec '{script}'").splitlines()
    hosts = [line.rpartition("host=")[2] for line in lines]
    assert [set(hosts[at : at + 2]) for at in range(0, len(hosts), 2)] == [list_names(swarm)] * len(networks)


def read_boot_id(swarm):
    return swarm.ssh(WORKER, "cat /proc/sys/kernel/random/boot_id")


@pytest.mark.parametrize("number", NUMBERS)
def test_overlay_and_published_port(swarm, number):
    call_service(swarm, number, "plain")
    assert [swarm.identify(swarm.request(number, PORT, timeout=30)) for _ in NUMBERS] == ["ours"] * 2
    assert "host=" in swarm.ssh(number, f"curl --silent --show-error 127.0.0.1:{PORT}")


@pytest.mark.parametrize("number", NUMBERS)
def test_encrypted_overlay_uses_kernel_wireguard(swarm, number):
    def count_packets():
        output = swarm.ssh(number, "ip -netns ov-wg -json -stats link show type wireguard")
        (link,) = filter(None, json.loads(output))
        return link["stats64"]["rx"]["packets"]

    before = count_packets()
    call_service(swarm, number, "secure")
    assert count_packets() >= before + 3


def test_power_cut_of_the_manager_loses_no_acknowledged_write(swarm):
    survivor = swarm.ssh(WORKER, f"echo {CONTAINER}")
    created = swarm.ssh(MANAGER, f"echo x | {OURS} config create last-$RANDOM - && echo x >/root/unsynced")
    swarm.hosts.kill(MANAGER)
    try:
        alone = {swarm.hosts.name(WORKER)}
        until("the worker to serve alone", lambda: swarm.list_backends(WORKER, PORT) == alone)
    finally:
        swarm.hosts.start(MANAGER)
    wait_until_served(swarm)
    assert swarm.get(f"/configs/{created.strip()}")["Spec"]["Data"] == "eAo="
    assert swarm.ssh(WORKER, f"echo {CONTAINER}") == survivor
    call_service(swarm, WORKER, "plain", "secure")
    assert "x" not in swarm.ssh(MANAGER, "cat /root/unsynced; rm -f /root/unsynced"), "the cut lost no cache"


def test_reboot_playbook_returns_the_worker_to_service(swarm):
    before = read_boot_id(swarm)
    swarm.play("playbooks/reboot.yml", f"--limit={swarm.hosts.name(WORKER)}")
    assert read_boot_id(swarm) != before
    wait_until_served(swarm)
    call_service(swarm, WORKER, "plain", "secure")
    nodes = [(node["Status"]["State"], node["Spec"]["Availability"]) for node in swarm.get("/nodes")]
    assert nodes == [("ready", "active")] * 2
    for number in NUMBERS:
        restarts = swarm.ssh(number, "systemctl show --value --property=NRestarts swarm-agent{,-net} docker")
        assert restarts.split() == ["0"] * 3


@pytest.mark.parametrize("number", NUMBERS)
def test_agent_needs_no_fallback_for_a_kernel_feature(swarm, number):
    journal = swarm.ssh(number, "journalctl --quiet --output=cat --unit=swarm-agent")
    assert journal
    assert "cannot update rules through netlink" not in journal
    assert "cannot monitor traffic" not in journal
