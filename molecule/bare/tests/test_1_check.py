"""``--check`` ends well in every state that a host can be in, and foretells what the run then does, task by task and host by host."""

from __future__ import annotations

from pathlib import Path

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play

MANAGER, WORKER = 1, 2


def foretold_and_done(inventory: Path, *words: str, playbook: str = "site.yml") -> set[tuple[str, str]]:
    """What the run changed, having seen that --check foretold just that and that a second run changes nothing."""
    foretold = play(inventory, *words, "--check", "--diff", playbook=playbook)
    assert foretold.code == 0, foretold.said
    done = play(inventory, *words, playbook=playbook)
    assert done.code == 0, done.said
    assert foretold.changed == done.changed, foretold.said + done.said
    again = play(inventory, *words, playbook=playbook)
    assert (again.code, again.changed) == (0, set()), again.said
    return set(done.changed)


def test_a_mirror_that_does_not_answer(swarm: Swarm, inventory: Path) -> None:
    """The run fails and names the mirror."""
    dead = "table inet dead"
    swarm.hosts.ssh(
        WORKER,
        f"nft 'add {dead}; add chain inet dead out {{ type filter hook output priority 0; }};"
        " add rule inet dead out tcp dport { 80, 443, 3128 } drop'",
    )
    refused = play(inventory, "--limit", swarm.hosts.name(WORKER))
    swarm.hosts.ssh(WORKER, f"nft delete {dead}")
    words = " ".join(refused.said.split())
    assert refused.code == 2, refused.said
    assert "could not download packages from this host''s mirror (http" in words, refused.said
    assert "swarm_engine_packages_dir" in words


def test_bare_hosts(swarm: Swarm, inventory: Path) -> None:
    for number in (MANAGER, WORKER):
        assert swarm.hosts.ssh(number, "command -v docker dockerd nft conntrack || true").split() in (
            [],
            ["/usr/sbin/nft"],
        )
    changed = foretold_and_done(inventory)
    assert {("Install required packages", swarm.hosts.name(number)) for number in (MANAGER, WORKER)} < changed
    assert {host for task, host in changed if task in ("Create a swarm", "Join the swarm")} == {
        swarm.hosts.name(MANAGER),
        swarm.hosts.name(WORKER),
    }
    for number in (MANAGER, WORKER):
        assert "BEGIN CERTIFICATE" in swarm.hosts.ssh(number, "head /etc/ssl/certs/ca-certificates.crt")
    nodes = swarm.nodes(MANAGER).values()
    assert {node["Status"]["State"] for node in nodes} == {"ready"}
    encrypting = {"Type": "Network", "Name": "wireguard"}
    assert all(encrypting in node["Description"]["Engine"]["Plugins"] for node in nodes), "by wireguard-go"


def test_a_second_run_reads_no_package_lists(swarm: Swarm, inventory: Path) -> None:
    """Debian 13 has the docker command in a package of its own; it was missed, and apt asked, in each run."""
    read = "stat --format %y /var/lib/apt/lists /var/cache/apt/pkgcache.bin /var/log/dpkg.log"
    before = [swarm.hosts.ssh(number, read) for number in (MANAGER, WORKER)]
    assert swarm.docker(WORKER, "info", "--format", "{{.Swarm.LocalNodeState}}") == "active"
    again = play(inventory)
    assert (again.code, again.changed) == (0, set()), again.said
    assert [swarm.hosts.ssh(number, read) for number in (MANAGER, WORKER)] == before


def test_a_host_without_the_docker_command_is_taken_out_and_put_in_again(
    swarm: Swarm, inventory: Path
) -> None:
    """Afterwards it has an engine and nothing of ours: a state of its own."""
    swarm.hosts.ssh(WORKER, "dpkg --purge --force-depends docker-cli 2>&1")
    name = swarm.hosts.name(WORKER)
    foretold_and_done(inventory, "--limit", name, playbook="playbooks/reset.yml")
    assert set(swarm.nodes(MANAGER)) == {swarm.hosts.name(MANAGER)}
    # Nothing that we set is in the way of the engine's own swarm mode.
    init = "curl --silent --fail-with-body --unix-socket /run/docker.sock -H 'Content-Type: application/json'"
    swarm.hosts.ssh(WORKER, f"""{init} -d '{{"ListenAddr": "127.0.0.1"}}' http://engine/swarm/init""")
    swarm.hosts.ssh(WORKER, f"{init} -X POST 'http://engine/swarm/leave?force=1'")
    changed = foretold_and_done(inventory, "--limit", name)
    assert ("Install required packages", name) in changed
    assert ("Install the program", name) in changed
    assert swarm.docker(WORKER, "info", "--format", "{{.Swarm.LocalNodeState}}") == "active"


def test_an_agent_that_is_in_no_swarm(swarm: Swarm, inventory: Path) -> None:
    name = swarm.hosts.name(WORKER)
    swarm.docker(WORKER, "swarm", "leave")
    swarm.docker(MANAGER, "node", "rm", "--force", name)
    node = "Set the node's role, availability and labels"
    assert foretold_and_done(inventory) == {("Join the swarm", name), (node, name)}


def test_rebuilt_worker_replaces_its_former_node(swarm, inventory):
    former = swarm.nodes(MANAGER)[swarm.hosts.name(WORKER)]["ID"]
    watches = "cat /proc/$(systemctl show --value -p MainPID swarm-agent-net)/fdinfo/* | grep -c ^inotify"
    watched = swarm.hosts.ssh(WORKER, watches)
    swarm.delete_state(WORKER)
    assert any("former nodes" in task for task, _host in foretold_and_done(inventory))
    nodes = swarm.get(MANAGER, "/nodes")
    assert [(node["Status"]["State"], node["ID"] == former) for node in nodes] == [("ready", False)] * 2
    wait_for("the watches", lambda: swarm.hosts.ssh(WORKER, watches, check=False) == watched, timeout=30)
    swarm.hosts.ssh(WORKER, "test -S /var/lib/swarm-agent/net/agent.sock")


def test_a_member_whose_agent_is_stopped(swarm: Swarm, inventory: Path) -> None:
    start = "Start the network plugin and the agent"
    for number in (MANAGER, WORKER):
        swarm.hosts.ssh(number, "systemctl stop swarm-agent")
        assert foretold_and_done(inventory) == {(start, swarm.hosts.name(number))}


def test_an_engine_that_is_stopped(swarm: Swarm, inventory: Path) -> None:
    swarm.hosts.ssh(WORKER, "systemctl stop docker.socket docker.service")
    name = swarm.hosts.name(WORKER)
    changed = foretold_and_done(inventory)
    assert changed == {("Start the engine", name)}
    wait_for("the worker", lambda: swarm.nodes(MANAGER)[name]["Status"]["State"] == "ready", timeout=60)


def test_volume_tools_are_installed(swarm: Swarm, inventory: Path) -> None:
    """The invalid device ends the run after the packages, so that the agents stay as they are."""
    hosts = (MANAGER, WORKER)

    def list_tools() -> list[list[str]]:
        script = "for name in btrfs restic rsync; do command -v $name >/dev/null && echo $name; done"
        return [swarm.hosts.ssh(number, script, check=False).split() for number in hosts]

    assert list_tools() == [[], []]
    done = play(inventory, "-e", "swarm_agent_volumes=true swarm_agent_volume_pool_device=/etc/hostname")
    assert "/etc/hostname is not a block device" in " ".join(done.said.split()), done.said
    assert done.changed == {("Install the volume tools", swarm.hosts.name(number)) for number in hosts}
    assert list_tools() == [["btrfs", "restic", "rsync"]] * 2
