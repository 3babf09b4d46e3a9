"""The playbooks for daily operation keep tasks with their data, and lose no request."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import run, wait_for

# The host's only mirror is then a directory with a newer version of a package whose program runs.
# The update records the tasks that the host runs at that moment.
OFFER_UPDATE = r"""set -e
mkdir -p /srv/updates/sample/DEBIAN /srv/updates/sample/usr/bin; cd /srv/updates
cp /usr/bin/sleep sample/usr/bin/sample
printf '#!/bin/sh\ndocker ps --quiet --filter name=echo >/srv/updates/tasks\n' >sample/DEBIAN/postinst
chmod 755 sample/DEBIAN/postinst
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


def find_volume(swarm, volume):
    return [number for number in (1, 2, 3, 4) if volume in swarm.docker(number, "volume", "ls", "-q").split()]


@pytest.mark.usefixtures("spread")
def test_drain_keeps_the_data_and_outlasts_site_and_prune(project, swarm, volume, serving):
    name = swarm.hosts.name(3)
    project.run_unchanged("drain", code=2)  # without --limit
    with serving(1, 2, 3):
        accepted = project.run("drain", limit=3, cluster_accept_outage=True)
        assert f"volume {volume}" in " ".join(accepted.said.split())
        assert (name in swarm.running(1, "echo"), swarm.running(1, "db")) == (False, {})
        project.run_unchanged("site", limit=3)
        assert get_node(swarm, 3)["Spec"]["Availability"] == "drain"
        swarm.docker(3, "run", "--name=ended", "--entrypoint=/bin/busybox", f"{REGISTRY}/echo", "true")
        project.run("prune", limit=3)
        assert "ended" not in swarm.docker(3, "ps", "--all", "--format={{.Names}}").split()
        project.run("drain", limit=3, cluster_availability="active")
    assert name in swarm.running(1, "echo")
    wait_for("the database", lambda: name in swarm.running(1, "db"), timeout=180, every=1)
    assert find_volume(swarm, volume) == [3]


def reboot_if_needed(project, swarm):
    """Return whether host 3 has rebooted, and the output. A container stays off until it is started."""
    options = {"cluster_install_updates": True, "cluster_only_if_needed": True}

    def is_off():
        return swarm.hosts.name(3) not in swarm.hosts.running()

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(project.run, "reboot", "-vvv", limit=3, **options)
        wait_for("the shutdown", lambda: result.done() or is_off(), timeout=900, every=1)
        if has_rebooted := is_off():
            wait_for(
                "the node", lambda: get_node(swarm, 3)["Status"]["State"] == "down", timeout=300, every=1
            )
            swarm.hosts.start(3)
        return has_rebooted, result.result().said


@pytest.mark.usefixtures("spread")
def test_update_causes_one_reboot_of_a_locked_manager_with_data(
    project, swarm, volume, serving, unlock_key, wait_for_nodes
):
    name, before = swarm.hosts.name(3), get_node(swarm, 3)["Spec"]
    swarm.hosts.ssh(3, OFFER_UPDATE)
    assert swarm.hosts.ssh(3, "cat /srv/updates/tasks")
    with serving(1, 2):
        has_rebooted, output = reboot_if_needed(project, swarm)
    assert (has_rebooted, unlock_key in output) == (True, False)
    assert swarm.hosts.ssh(3, "dpkg-query --show sample; cat /srv/updates/tasks").split() == ["sample", "2"]
    assert (list(swarm.running(1, "db")), find_volume(swarm, volume)) == ([name], [3])
    assert not swarm.get(1, "/services/db")["Spec"]["TaskTemplate"]["Placement"].get("Constraints")
    assert name in swarm.running(1, "echo")
    assert get_node(swarm, 3)["Spec"] == before

    # An interrupted run can leave the manager locked.
    swarm.hosts.ssh(3, "systemctl restart swarm-agent", timeout=300)
    assert swarm.get(3, "/info")["Swarm"]["LocalNodeState"] == "locked"
    assert not reboot_if_needed(project, swarm)[0]
    wait_for_nodes([1, 2, 3], [4])
    assert swarm.get(3, "/info")["Swarm"]["LocalNodeState"] != "locked"
    swarm.hosts.ssh(3, "rm /etc/apt/apt.conf.d/updates")


@pytest.mark.usefixtures("spread")
def test_lost_worker_is_reported_and_rejoins_by_itself(project, swarm, wait_for_nodes, wait_for_watcher):
    name, before = swarm.hosts.name(4), swarm.running(1, "echo")

    def is_replaced():
        running = swarm.running(1, "echo")
        return name not in running and sum(map(len, running.values())) == 4

    swarm.hosts.kill(4)
    try:
        wait_for("the tasks on the other hosts", is_replaced, timeout=180, every=1)
        after = swarm.running(1, "echo")
        assert all(set(ids) <= set(after[host]) for host, ids in before.items() if host != name)
        assert name in project.run("doctor", code=2).said
        project.run_unchanged("site", code=4)
    finally:
        swarm.hosts.start(4)
    wait_for_nodes([1, 2, 3], [4])
    wait_for_watcher(4)
    wait_for("the worker's port", lambda: swarm.answer(4, 8080), timeout=120)


def test_tokens_and_root_are_replaced(project, swarm, serving, tmp_path):
    before = swarm.get(1, "/swarm")["JoinTokens"]
    project.run("rotate_tokens")
    assert set(before.values()).isdisjoint(swarm.get(1, "/swarm")["JoinTokens"].values())

    key, certificate = tmp_path / "ca.key", tmp_path / "ca.crt"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3650"]
    run([*request, "-subj", "/O=Example Ltd", "-keyout", str(key), "-out", str(certificate)])
    own = {"cluster_ca_key": str(key), "cluster_ca_cert": str(certificate)}
    with serving(1, 4):
        project.run("rotate_ca", **own)
        assert swarm.get(1, "/swarm")["TLSInfo"]["TrustRoot"] == certificate.read_text()
        project.run_unchanged("rotate_ca", **own)
        project.run("rotate_ca")
    assert swarm.get(1, "/swarm")["TLSInfo"]["TrustRoot"] != certificate.read_text()


def test_manager_moves_to_another_address_and_back(project, swarm):
    old, new, gateway = swarm.hosts.address(2), swarm.hosts.address(90), swarm.hosts.subnet[1]

    def move(address):
        done = project.run("readdress", limit=2, swarm_advertise_addr=address)
        assert done.changed_hosts == {swarm.hosts.name(2)}

        def has_moved():
            status = get_node(swarm, 2)["ManagerStatus"]
            return (status["Reachability"], status["Addr"]) == ("reachable", f"{address}:2377")

        wait_for(f"the manager at {address}", has_moved, timeout=180, every=1)

    # SSH keeps using the old address, which is closed to the swarm.
    rule = f"type filter hook input priority -10; ip daddr {old} tcp dport {{ 2377, 2378, 7946 }} drop;"
    swarm.hosts.ssh(
        2,
        f"ip address add {new}/24 dev eth0 && ip route replace default via {gateway} src {new}"
        f" && nft 'table ip moved {{ chain input {{ {rule} }}; }}'",
    )
    move(new)
    swarm.hosts.ssh(
        2,
        f"nft delete table ip moved; ip route replace default via {gateway} src {old}"
        f"; ip address delete {new}/24 dev eth0",
    )
    move(old)
    project.run_unchanged("readdress")
