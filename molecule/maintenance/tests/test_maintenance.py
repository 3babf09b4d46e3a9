"""The maintenance playbooks keep tasks with their data, and the swarm consistent."""

import contextlib
import os
import pty
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import wait_for

# The host's only mirror is then a directory with a newer version of a package whose program runs.
OFFER_UPDATE = r"""set -e
mkdir -p /srv/updates/sample/DEBIAN /srv/updates/sample/usr/bin; cd /srv/updates
cp /usr/bin/sleep sample/usr/bin/sample
for n in 1 2; do
    printf 'Package: sample\nVersion: %s\nArchitecture: all\nMaintainer: -\nDescription: -\n' $n >Packages
    cp Packages sample/DEBIAN/control; dpkg-deb --build sample $n.deb
done
printf 'Filename: ./2.deb\nSize: %s\nSHA256: %.64s\n' $(stat -c %s 2.deb) "$(sha256sum 2.deb)" >>Packages
dpkg --install 1.deb; systemd-run sample infinity
echo 'deb [trusted=yes] copy:/srv/updates ./' >sources.list
echo 'Dir::Etc { sourcelist "/srv/updates/sources.list"; sourceparts "-"; };' >/etc/apt/apt.conf.d/updates
"""


def get_node(swarm, number):
    return swarm.nodes(1)[swarm.hosts.name(number)]


def reboot(swarm, run, **options):
    """Reboot host 3. It is a container, which stays off until it is started."""
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(run, "reboot", host=3, cluster_timeout=150, **options)
        wait_for(
            "shutdown", lambda: result.done() or swarm.hosts.name(3) not in swarm.hosts.running(), timeout=180
        )
        if not result.done():
            wait_for("node down", lambda: get_node(swarm, 3)["Status"]["State"] == "down", timeout=90)
            swarm.hosts.start(3)
        return result.result()


def reset_on_terminal(inventory, directory, answer):
    primary, secondary = pty.openpty()
    command = [
        "ansible-playbook",
        "playbooks/reset.yml",
        "-i",
        inventory,
        "-e",
        f"cluster_backup_dir={directory} cluster_backup_key={directory}/swarm.key",
    ]
    env = {key: value for key, value in os.environ.items() if key != "CI" and not key.startswith("ANSIBLE_")}
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), secondary)
    output = b""
    with subprocess.Popen(["setsid", "--ctty", *command], cwd=ROOT, env=env, **streams) as process:
        os.close(secondary)
        with contextlib.suppress(OSError):  # the terminal was closed
            while chunk := os.read(primary, 4096):
                output += chunk
                if answer and b"Type yes to continue" in output:
                    time.sleep(2)  # Ansible discards pending input after it prints the prompt
                    os.write(primary, answer)
                    answer = b""
    os.close(primary)
    print(output.decode())
    assert output.index(b"This destroys the swarm") < output.index(b"Type yes to continue")
    return process.returncode


def test_rebuilt_manager_replaces_its_former_node(swarm, run):
    former = get_node(swarm, 2)["ID"]
    swarm.delete_state(2)
    assert f"former node {former} of {swarm.hosts.name(2)} would be removed" in run("site", "--check")
    assert f"former node {former} of {swarm.hosts.name(2)} was removed" in run("site")
    nodes = swarm.get(1, "/nodes")
    assert [node["ManagerStatus"]["Reachability"] for node in nodes] == ["reachable"] * 3
    assert former not in [node["ID"] for node in nodes]
    assert "former node" not in run("site")


def test_demoted_host_is_removed_once_it_is_down_and_unlisted(swarm, run):
    """This precedes the tests that leave volumes on the host."""
    name, option = swarm.hosts.name(3), {"swarm_remove_unlisted_after": "1s"}
    try:
        swarm.hosts.write_inventory([1, 2], [3])
        assert f"Changed: demote {name} to a worker" in run("site")
        swarm.hosts.kill(3)
        wait_for("node down", lambda: get_node(swarm, 3)["Status"]["State"] == "down", timeout=90)
        run("site", "--tags=apps")
        assert f"Not ready: {name}." in run("site", code=4, **option)
        swarm.hosts.write_inventory([1, 2], [])
        assert "not in the inventory" in run("site", "--limit=managers", **option)
        assert f"Changed: remove {name} from the swarm" in run("site", **option)
        assert name not in swarm.nodes(1)
    finally:
        swarm.hosts.write_inventory([1, 2, 3], [])
        swarm.hosts.start(3)
    wait_for(
        "the host to leave", lambda: "Swarm: inactive" in swarm.docker(3, "info", check=False), timeout=120
    )
    assert f"Changed: join {name} as a manager" in run("site")


def test_update_of_a_running_program_causes_one_reboot(swarm, run):
    options = {"cluster_install_updates": True, "cluster_only_if_needed": True}
    before = get_node(swarm, 3)["Spec"]
    swarm.hosts.ssh(3, OFFER_UPDATE)
    try:
        output = reboot(swarm, run, **options)
        assert (
            output.index("[Drain the")
            < output.index("[Install the system")
            < output.index("[Reboot the host")
        )
        assert swarm.hosts.ssh(3, "dpkg-query --show sample").split() == ["sample", "2"]
        assert get_node(swarm, 3)["Spec"] == before
        assert "changed=0" in reboot(swarm, run, **options)
    finally:
        swarm.hosts.ssh(3, "rm /etc/apt/apt.conf.d/updates")


def test_reboot_keeps_the_volume_and_rebalances(swarm, run, volume):
    before = get_node(swarm, 3)["Spec"]
    with calling(swarm, [1, 2], 8080) as calls:
        reboot(swarm, run)
    assert list(swarm.running(1, "db")) == [swarm.hosts.name(3)]
    assert [n for n in (1, 2, 3) if volume in swarm.docker(n, "volume", "ls", "-q")] == [3]
    assert not swarm.get(1, "/services/db")["Spec"]["TaskTemplate"]["Placement"].get("Constraints")
    assert len(swarm.running(1, "web")) == 3
    assert get_node(swarm, 3)["Spec"] == before
    assert (calls.lost, calls.answered > 0) == ([], True)


def test_drain_reports_data_and_outlasts_site(swarm, run, volume):
    assert f"stays on {swarm.hosts.name(3)}: " in (output := run("drain", host=3))
    assert f"volume {volume}. Its tasks wait for this node" in output
    swarm.docker(1, "node", "update", "--label-add", "swarm-agent.maintenance=true", swarm.hosts.name(3))
    output = run("site", host=3)
    assert ("changed=0" in output, f"Drained: {swarm.hosts.name(3)}." in output) == (True, True)
    assert get_node(swarm, 3)["Spec"]["Availability"] == "drain"

    for words in (["--check"], []):
        assert volume in run("prune", *words, host=3)
    assert volume in swarm.docker(3, "volume", "ls", "-q")

    run("drain", host=3, cluster_availability="active")
    assert len(swarm.running(1, "web")) == 3


def test_limited_reset_drains_first(swarm, run, volume):
    assert f"the only current copy of volume {volume}" in run("reset", "--check", host=3, code=2)
    swarm.docker(1, "service", "update", "-d", "--label-add", "swarm-agent.volume-affinity=prefer", "db")
    assert f"volume {volume} (db)" in run("reset", "--check", host=3)
    with calling(swarm, [1, 2], 8080) as calls:
        run("reset", host=3)
    assert (calls.lost, calls.answered > 0) == ([], True)
    assert len(swarm.nodes(1)) == 2
    assert volume in swarm.hosts.ssh(3, "ls /var/lib/docker/volumes")


def test_host_that_reboots_without_state_creates_no_swarm(swarm, run, ensure_members):
    ensure_members(3)
    swarm.hosts.ssh(
        3, "echo 'R! /var/lib/swarm-agent/*\nR! /var/lib/swarm-agent/.m*' >/etc/tmpfiles.d/wipe.conf"
    )
    output = reboot(swarm, run, code=2)
    swarm.hosts.ssh(3, "rm /etc/tmpfiles.d/wipe.conf")
    assert "its state is inactive" in output
    assert swarm.get(3, "/info")["Swarm"]["LocalNodeState"] == "inactive"
    run("reset", host=3)
    assert len(swarm.nodes(1)) == 2


def test_reset_of_a_stopped_manager_leaves_no_voter(swarm, run, ensure_members):
    ensure_members(3)
    swarm.hosts.ssh(3, "systemctl stop swarm-agent")
    run("reset", host=3)
    assert len(swarm.nodes(1)) == 2
    # With a dead third voter, this would cost the quorum.
    run("reset", host=2)
    swarm.docker(1, "swarm", "update", "--task-history-limit", "6")


def test_full_reset_needs_a_backup_and_confirmation(swarm, run, ensure_members, inventory, tmp_path):
    ensure_members(1)
    swarm.docker(1, "service", "rm", "db", check=False)  # without its host, it would fail the restore
    swarm_id = swarm.get(1, "/swarm")["ID"]
    (tmp_path / "file").touch()
    assert "Nothing was removed" in run("reset", code=2, cluster_backup_dir=f"{tmp_path}/file/below")
    assert reset_on_terminal(inventory, tmp_path / "declined", b"\r") == 2
    assert swarm.get(1, "/swarm")["ID"] == swarm_id

    assert reset_on_terminal(inventory, tmp_path, b"yes\r") == 0
    assert "swarm-agent" not in swarm.hosts.ssh(1, "ls /var/lib")
    (backup,) = tmp_path.glob("*.backup")
    run("restore", host=1, cluster_backup=str(backup), cluster_backup_key=f"{tmp_path}/swarm.key")
    assert swarm.get(1, "/swarm")["ID"] == swarm_id

    assert f"Backup: {tmp_path}/swarm-" in run("reset", cluster_backup_dir=str(tmp_path))
    assert "swarm-agent" not in swarm.hosts.ssh(1, "ls /var/lib")
