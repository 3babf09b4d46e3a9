"""The engine is upgraded host by host, each without its tasks, while the service is called."""

from __future__ import annotations

import subprocess
from pathlib import Path

from devtools.hosts.calls import calling
from devtools.hosts.swarm import Swarm, play
from tests.install import downloads

PORT = 8080
_REPACK = """
dpkg-deb --raw-extract "$1"/docker.io_*.deb new &&
sed --in-place 's/^Version: .*/&.planted1/' new/DEBIAN/control && dpkg-deb -Znone --build new . && rm --recursive new
"""


def test_a_newer_engine_costs_no_request(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    """The same engine, in a package with a higher version. It is made here, as the hosts reach no mirror."""
    hosts = [1, 2, 3, 4]
    subprocess.run(["sh", "-c", _REPACK, "sh", downloads.require("debian")], cwd=tmp_path, check=True)

    def versions() -> list[bool]:
        return ["planted" in swarm.hosts.ssh(n, "dpkg-query --show docker.io") for n in hosts]

    assert not any(versions())
    words = ("--extra-vars", f"swarm_engine_packages_dir={tmp_path}")
    foretold = play(inventory, *words, "--check", playbook="playbooks/upgrade.yml")
    assert foretold.code == 0, foretold.said
    assert not any(versions())
    before = {n: swarm.hosts.ssh(n, "systemctl show --property MainPID --value docker") for n in hosts}
    with calling(swarm, hosts, PORT) as calls:
        done = play(inventory, *words, playbook="playbooks/upgrade.yml")
    assert done.code == 0, done.said
    assert all(versions())
    assert all(
        swarm.hosts.ssh(n, "systemctl show --property MainPID --value docker") != before[n] for n in hosts
    )
    assert not calls.lost, f"{calls.answered} were answered"
    again = play(inventory, *words, playbook="playbooks/upgrade.yml")
    assert (again.code, again.changed) == (0, set()), again.said
