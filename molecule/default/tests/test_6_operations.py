"""The playbooks for daily operation, on a swarm that serves meanwhile."""

from __future__ import annotations

import threading
from pathlib import Path

from devtools.hosts.calls import calling
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import Play, Swarm, play

MANAGER = 3
WORKER = 4


def _play(inventory: Path, name: str, *words: str) -> Play:
    done = play(inventory, *words, playbook=f"playbooks/{name}.yml")
    assert done.code == 0, done.said
    return done


def test_a_host_is_emptied_and_takes_tasks_again(swarm: Swarm, inventory: Path, spread_echo: None) -> None:
    name = swarm.hosts.name(WORKER)
    refused = play(inventory, playbook="playbooks/drain.yml")
    assert "name the hosts with --limit" in " ".join(refused.said.split())
    assert len(_play(inventory, "drain", "--limit", name).changed) == 1
    assert name not in swarm.running(1, "echo")
    back = ("--limit", name, "--extra-vars", "cluster_availability=active")
    assert len(_play(inventory, "drain", *back).changed) == 1


def test_a_host_is_rebooted_without_its_tasks(swarm: Swarm, inventory: Path, spread_echo: None) -> None:
    name = swarm.hosts.name(WORKER)

    def power_on() -> None:
        """The tests' hosts are containers, and stay off after a reboot until somebody starts them."""
        wait_for("the host to go down", lambda: name not in swarm.hosts.running(), timeout=120)
        swarm.hosts.start(WORKER)

    thread = threading.Thread(target=power_on)
    thread.start()
    done = _play(inventory, "reboot", "--limit", name, "--extra-vars", "cluster_timeout=120")
    thread.join()
    assert ("Reboot the host", name) in done.changed
    node = swarm.nodes(1)[name]
    assert (node["Status"]["State"], node["Spec"]["Availability"]) == ("ready", "active")
    assert "swarm-agent.before-maintenance" not in node["Spec"]["Labels"]


def test_a_backup_is_fetched_with_its_key(inventory: Path, tmp_path: Path) -> None:
    files = [tmp_path / "swarm.backup", tmp_path / "swarm.key"]
    words = f"cluster_backup={files[0]} cluster_backup_key={files[1]}"
    _play(inventory, "backup", "--extra-vars", words)
    key = files[1].read_text()
    assert files[0].stat().st_size > 1000
    _play(inventory, "backup", "--extra-vars", words)
    assert files[1].read_text() == key


def test_tokens_are_renewed(swarm: Swarm, inventory: Path) -> None:
    before = swarm.get(1, "/swarm")["JoinTokens"]
    _play(inventory, "rotate_tokens")
    after = swarm.get(1, "/swarm")["JoinTokens"]
    assert all(before[role] != after[role] for role in ("Worker", "Manager"))


def test_the_root_changes_under_load(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    """To one that the swarm makes, and to a company's own."""
    hosts = [1, 2, 3, 4]
    made = [tmp_path / "ca.key", tmp_path / "ca.crt"]
    run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3650", "-subj", "/O=Example Ltd",
         "-keyout", str(made[0]), "-out", str(made[1])], timeout=60)  # fmt: skip
    own = ("--extra-vars", f"cluster_ca_key={made[0]} cluster_ca_cert={made[1]}")
    roots = {swarm.get(1, "/swarm")["TLSInfo"]["TrustRoot"]}
    with calling(swarm, hosts, 8080) as calls:
        for words in ((), own):
            assert len(_play(inventory, "rotate_ca", *words).changed) == 1
            roots.add(swarm.get(1, "/swarm")["TLSInfo"]["TrustRoot"])
    assert (calls.lost, calls.answered > 0, len(roots)) == ([], True, 3)
    assert made[1].read_text() in roots
    assert _play(inventory, "rotate_ca", *own).changed == set()


def test_the_doctor_says_what_is_wrong(swarm: Swarm, inventory: Path) -> None:
    """It may remember what earlier tests did to the hosts, too."""
    swarm.hosts.ssh(WORKER, "systemctl stop swarm-agent")
    done = play(inventory, playbook="playbooks/doctor.yml")
    swarm.hosts.ssh(WORKER, "systemctl start swarm-agent")
    print(done.said)
    assert done.code != 0
    assert f"{swarm.hosts.name(WORKER)}: the node " in " ".join(done.said.split())


def test_a_manager_moves_to_another_address(swarm: Swarm, inventory: Path) -> None:
    name, old = swarm.hosts.name(MANAGER), swarm.hosts.address(MANAGER)
    new = str(swarm.hosts.subnet.network_address + 100)
    gateway = swarm.hosts.subnet.network_address + 1
    ports = "tcp dport { 2377, 2378, 7946 }"

    def known(address: str) -> None:
        """To the others, by this address alone."""
        done = _play(
            inventory, "readdress", "--limit", name, "--extra-vars", f"swarm_advertise_addr={address}"
        )
        assert {host for _, host in done.changed} == {name}
        wait_for(
            f"{name} at {address}",
            lambda: (
                swarm.nodes(1)[name]["ManagerStatus"]
                == {"Reachability": "reachable", "Addr": f"{address}:2377"}
            ),
            timeout=60,
        )
        assert _play(inventory, "readdress").changed == set()

    # The tests go on using the old address, which the swarm finds closed. As the host still has it, the new one is stated.
    swarm.hosts.ssh(
        MANAGER,
        f"ip address add {new}/24 dev eth0 && ip route replace default via {gateway} src {new}"
        " && nft add table ip moved && nft 'add chain ip moved input { type filter hook input priority -10; }'"
        f" && nft 'add rule ip moved input ip daddr {old} {ports} drop'",
    )
    known(new)
    swarm.hosts.ssh(
        MANAGER,
        f"nft delete table ip moved; ip route replace default via {gateway} src {old}; ip address delete {new}/24 dev eth0",
    )
    known(old)
