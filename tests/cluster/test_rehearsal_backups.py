"""Production and a swarm that was restored from it write to one backup target, and then both are lost."""

import re
from pathlib import Path

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import IMAGE, swarm_lab
from tests.lib.ansible_modules import run_module

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

LABEL = "--label=swarm-agent.volume.backup."
SERVE = ("--stop-grace-period=0s", f"{IMAGE}:1", "/task", "serve", "db", "7000")


def locate_rows(host):
    return Path(host.docker("volume", "inspect", "--format={{.Mountpoint}}", "data").strip(), "rows")


def back_up(host, rows):
    """Return the ids of the new backups of the volume and of the state."""
    locate_rows(host).write_text(rows)
    outputs = host.ctl("volume", "backup", "data"), host.ctl("backup")
    return [re.search(r" as ([0-9a-f]{8})", output)[1] for output in outputs]


def destroy(host):
    host.swarm("swarm", "leave", "--force")
    until(lambda: not host.docker("ps", "-aq", "--filter=volume=data").strip(), "the task's removal", 60)
    host.docker("volume", "rm", "data")


def test_restores_follow_their_own_swarm(tmp_path_factory, tmp_path, capsys):
    fetched, password = tmp_path / "fetched", tmp_path / "password"
    password.write_text("for-state")
    fetch = ("fetch-backup", f"--repository={tmp_path}", f"--password-file={password}", str(fetched))

    def recover(host, *options):
        """Restore the state and the volume, and return the id of the volume's backup and its rows."""
        assert re.search(r"made on host \S", host.ctl(*fetch, *options))
        files = f"--key-file={fetched}/swarm.key", f"{fetched}/swarm.backup"
        host.ctl("restore", f"--advertise-addr={host.address}", *files)
        own = lab.node_id(host.number)
        until(lambda: host.get(f"/nodes/{own}")["Status"]["State"] == "ready", "the restored node", 60)
        for node in set(host.swarm("node", "ls", "-q").split()) - {own}:
            host.swarm("node", "rm", "--force", node)
        result = run_module(capsys, host.socket, "swarm_volume_restore", force=True)
        assert result.get("backups"), result
        lab.running(host.number, "db", 1)
        return result["backups"][0]["id"], locate_rows(host).read_text()

    with swarm_lab(tmp_path_factory.mktemp("rehearsal"), (1, 2), volumes=True) as lab:
        production, spare = lab[1], lab[2]
        production.swarm(
            "swarm", "init", "--advertise-addr", production.address, "--dispatcher-heartbeat=30s"
        )
        for name in ("volumes", "state"):
            production.swarm("secret", "create", name, "-", input=f"for-{name}")
        target = {
            "repository": str(tmp_path),
            "secret": "volumes",
            "state_secret": "state",
            "schedule": "@yearly",
        }
        run_module(capsys, production.socket, "swarm_settings", backup_targets={"t": target})
        options = f"{LABEL}target=t", f"{LABEL}consistency=stop", "--mount=source=data,target=/data"
        production.swarm("service", "create", "-d", "--no-resolve-image", "--name=db", *options, *SERVE)
        lab.running(1, "db", 1, 120)
        first, _ = back_up(production, "first")

        assert recover(spare) == (first, "first")
        back_up(spare, "rehearsal")
        volume, _ = back_up(production, "production")
        back_up(spare, "rehearsal")
        output = production.ctl("volume", "restore", "data")
        assert locate_rows(production).read_text() == "production"
        assert re.search(rf"restored backup {volume} of 20\S+Z from host \S", output)
        assert production.ctl("volume", "fetch", "data", "rows", "--output=-") == "production"
        findings = production.ctl("doctor", check=False)
        assert "another swarm has stored its state" in findings
        assert 'another swarm has stored volume "data"' in findings
        state = production.ctl(*fetch).split()[2]

        destroy(production)
        destroy(spare)
        refused = spare.run_ctl(*fetch)
        assert refused.returncode == 2
        assert re.search("at the same time: choose .* cluster_backup_id=ID", refused.stderr)
        assert recover(spare, f"--backup={state}") == (volume, "production")

        volume, _ = back_up(spare, "recovered")
        assert "BACKUP_SECOND_WRITER" not in spare.ctl("doctor", check=False)
        destroy(spare)
        assert recover(production) == (volume, "recovered")
