"""The swarm's state in its backup target, with a real daemon and restic."""

import os
import subprocess

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab
from tests.lib.ansible_modules import run_module

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]


def test_state_is_stored_rekeyed_and_repaired(tmp_path_factory, tmp_path, capsys):
    def run_restic(password, *argv):
        argv = ("restic", "--no-cache", "--no-lock", "-r", tmp_path / "_swarm", *argv)
        subprocess.run(argv, env=os.environ | {"RESTIC_PASSWORD": password}, check=True, capture_output=True)

    with swarm_lab(tmp_path_factory.mktemp("state"), (1,), volumes=True) as lab:
        host = lab[1]

        def declare(**settings):
            target = {"repository": str(tmp_path), "secret": "volumes", "schedule": "@yearly", **settings}
            assert run_module(capsys, host.socket, "swarm_settings", backup_targets={"t": target})["changed"]

        def get_status():
            return host.get("/swarm-agent/state-backup")

        host.swarm("swarm", "init", "--advertise-addr", host.address, "--dispatcher-heartbeat=30s")
        for name in ("volumes", "first", "second"):
            host.swarm("secret", "create", name, "-", input=f"hunter2-{name}\n")
        declare(state_secret="first")
        until(lambda: get_status()["LastBackup"], "the first backup", 90)
        declare(state_secret="second")
        before = set(tmp_path.glob("_swarm/data/*/*"))
        assert "stored the swarm's state as" in host.ctl("backup")
        run_restic("hunter2-second", "cat", "config")

        for pack in set(tmp_path.glob("_swarm/data/*/*")) - before:
            pack.chmod(0o600)
            with pack.open("r+b") as file:
                file.seek(40)
                file.write(b"oops")
        declare(state_secret="second", verify="1m")
        until(lambda: get_status()["Damage"], "the damage is found", 150)
        assert "STATE_BACKUP_DAMAGED" in host.ctl("doctor", check=False)
        until(lambda: get_status()["VerifiedAt"], "the repair is verified", 200)
        assert (get_status()["Damage"], get_status()["Error"]) == ("", "")
        assert "swarm state: backed up" in host.ctl("volume", "ls")
        run_restic("hunter2-second", "dump", "latest", "/dump")
        assert "hunter2" not in (host.folder / "agent.log").read_text()
