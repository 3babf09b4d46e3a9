"""A swarm that is gone comes back from its backup, with its services, by one playbook."""

from __future__ import annotations

import json
from pathlib import Path

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play


def test_a_swarm_is_restored(swarm: Swarm, inventory: Path, tmp_path: Path) -> None:
    files = f"cluster_backup={tmp_path}/backup cluster_backup_key={tmp_path}/key"
    before = swarm.get(1, "/services/echo")
    name = swarm.hosts.name(2)
    stated = json.loads(
        (inventory / "hosts.yml").read_text()
    )  # without this host's labels, so that others may set them
    del stated["all"]["children"]["swarm"]["children"]["managers"]["hosts"][name]["swarm_node_labels"]
    # Host 4 is not reset, and has to find the restored managers by itself.
    del stated["all"]["children"]["swarm"]["children"]["workers"]["hosts"][swarm.hosts.name(4)]
    inventory = tmp_path / "inventory.json"
    inventory.write_text(json.dumps(stated))
    swarm.docker(1, "node", "update", "--label-add", "by=hand", name)

    def run(playbook: str, words: str = "") -> None:
        done = play(inventory, "--extra-vars", words, playbook=f"playbooks/{playbook}.yml")
        assert done.code == 0, done.said

    run("backup", files)
    run("reset")
    begun = play(
        inventory, "--limit", swarm.hosts.name(1)
    )  # another swarm, which is not taken for the one of the backup
    assert begun.code == 0, begun.said
    refused = play(inventory, "--extra-vars", files, playbook="playbooks/restore.yml")
    assert "a different swarm than the backup" in " ".join(refused.said.split())
    run("reset")
    run("restore", files)
    assert swarm.nodes(1)[name]["Spec"]["Labels"]["by"] == "hand"
    assert swarm.get(1, "/services/echo")["ID"] == before["ID"]
    assert all(node["Status"]["State"] == "ready" for node in swarm.get(1, "/nodes"))
    wanted = before["Spec"]["Mode"]["Replicated"]["Replicas"]
    wait_for("all tasks", lambda: sum(map(len, swarm.running(1, "echo").values())) == wanted, timeout=90)
    again = play(inventory)
    assert (again.code, again.changed) == (0, set()), again.said
