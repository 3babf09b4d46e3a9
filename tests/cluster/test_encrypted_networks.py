"""Encrypted networks as their users ask for them: all by default, or one by Docker's option."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.cluster.network.lab import Listener, probe, until
from tests.cluster.swarm_lab import IMAGE, Lab, SwarmHost, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.slow]

PORT = 8091
BRIEF = ("-d", "--no-resolve-image", "--stop-grace-period=0s")
ENCRYPTED = {"swarm-agent.encrypted": "true"}
OPT_OUT = {"swarm-agent.encrypted": "false"}


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with swarm_lab(tmp_path_factory.mktemp("sealed"), (1, 2), wireguard=False) as found:
        request = {"AdvertiseAddr": found[1].address}
        status, refusal = found[1].call_api("POST", "/swarm/init", request)
        assert (status, "swarm_encrypt_networks: false" in refusal["message"]) == (400, True)
        assert found[1].call_api("POST", "/swarm/init", request | {"Spec": {"Labels": OPT_OUT}})[0] == 200
        token = found[1].swarm("swarm", "join-token", "-q", "worker").strip()
        found[2].swarm("swarm", "join", "--token", token, f"{found[1].address}:2377")
        yield found


def label_all(lab: Lab, labels: dict[str, str]) -> tuple[int, object]:
    """Ask for these labels of the swarm."""
    swarm = lab[1].get("/swarm")
    path = f"/swarm/update?version={swarm['Version']['Index']}"
    return lab[1].call_api("POST", path, {**swarm["Spec"], "Labels": labels})


def serve(lab: Lab, name: str, *options: str) -> None:
    """A task on each host that greets with the service's name and its host's id."""
    lab[1].swarm(
        "service", "create", *BRIEF, f"--name={name}", "--mode=global", f"--hostname={name}-on-{{{{.Node.ID}}}}", *options,
        f"{IMAGE}:1", "/task", "serve", "-", "7000",
    )  # fmt: skip


def greetings(enter: list[str], address: str, port: int) -> set[str]:
    return {str(answer.get("name")) for answer in probe(enter, "tcp", address, port, 4)}


def test_hosts_without_wireguard_are_named(lab: Lab) -> None:
    spec = {"Name": "safe", "Driver": "overlay", "Options": {"encrypted": ""}}
    status, made = lab[1].call_api("POST", "/networks/create", spec)
    names = ", ".join(sorted(node["Description"]["Hostname"] for node in lab[1].get("/nodes")))
    assert (status, made["Warning"]) == (
        201,
        f"{names} cannot encrypt, and will run no tasks on this network",
    )
    serve(lab, "shy", "--network=safe")
    until(
        lambda: "has no network plugin wireguard" in lab[1].ctl("why", "shy"), "the reason why nothing runs"
    )
    status, answer = label_all(lab, ENCRYPTED)
    assert status == 400
    assert f"{names} would be cut off" in str(answer)


@pytest.fixture
def wireguard(lab):
    """WireGuard starts on the hosts while a service is waiting for it."""
    lab[1].swarm("network", "create", "-d", "overlay", "--opt=encrypted", "safe")
    serve(lab, "shy", "--network=safe")
    until(lambda: "has no network plugin wireguard" in lab[1].ctl("why", "shy"), "the service to wait")
    for host in lab.hosts.values():
        host.start_wireguard()
    lab.running(1, "shy", 2)
    serve(lab, "open", f"-p{PORT}:7000")
    lab.running(1, "open", 2)


@pytest.mark.usefixtures("wireguard")
def test_tasks_start_once_it_runs_and_speak_in_secret(lab: Lab) -> None:
    ids = {n: lab.node_id(n) for n in (1, 2)}
    ((container,), _) = lab.containers("shy").values()
    addresses = lab[1].resolve(container, "tasks.shy")
    wire = Listener(lab[2].space.enter, "wire", "eth0", f"shy-on-{ids[2]}", f"open-on-{ids[2]}")
    try:
        inside = lab[1].in_container(container)
        seen = {greeting for address in addresses for greeting in greetings(inside, address, 7000)}
        assert seen == {f"shy-on-{ids[n]}" for n in (1, 2)}
        assert greetings(lab.client.enter, lab[1].address, PORT) == {f"open-on-{ids[n]}" for n in (1, 2)}
        assert wire.next() == f"open-on-{ids[2]}", "what clients are answered through the other host"
    finally:
        wire.close()
    (shown,) = json.loads(lab[1].swarm("network", "inspect", "safe"))
    assert shown["Options"]["encrypted"] == ""
    assert shown["Options"]["com.docker.network.driver.mtu"] == "1390"


def test_swarm_encrypts_all_once_its_port_is_open(lab: Lab) -> None:
    for host in lab.hosts.values():
        host.start_wireguard()
    serve(lab, "open", f"-p{PORT}:7000")
    lab.running(1, "open", 2)
    both = {f"open-on-{lab.node_id(n)}" for n in (1, 2)}
    before = lab.containers("open")
    chain = "chain input { type filter hook input priority -10; udp dport 7947 drop; }"
    lab[2].space.run("nft", f"table ip provider {{ {chain}; }}")
    status, answer = label_all(lab, {})
    assert status == 200, answer
    until(lambda: "Allow UDP 7947" in lab[1].ctl("doctor", check=False), "the finding")
    assert greetings(lab.client.enter, lab[1].address, PORT) == both
    lab[2].space.run("nft", "delete table ip provider")
    until(lambda: not any(map(_clear, lab.hosts.values())), "no tunnel in clear", 60)
    assert lab.containers("open") == before
    wire = Listener(lab[2].space.enter, "wire", "eth0", *both, "the end")
    try:
        until(lambda: greetings(lab.client.enter, lab[1].address, PORT) == both, "answers of both hosts")
        lab.client.run("bash", "-c", f"echo the end >/dev/udp/{lab[2].address}/9")
        assert wire.next() == "the end"
    finally:
        wire.close()
    assert label_all(lab, OPT_OUT)[0] == 200
    until(lambda: greetings(lab.client.enter, lab[1].address, PORT) == both, "answers without encryption")


def _clear(host: SwarmHost) -> bool:
    """Whether any tunnel leaves the host in clear: its port is open there."""
    return ":4789" in host.space.run("ss", "-nul")
