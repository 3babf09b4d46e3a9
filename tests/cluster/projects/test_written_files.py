"""Deployments and rollbacks of a project whose service writes to its mounts, on a real engine."""

import json

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import build_shell, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-projects")]

READ = "cat /data/db.json /data/photo /acme.json; true"


class Shop:
    def __init__(self, lab, folder):
        self.lab, self.folder = lab, folder
        (folder / "data").mkdir(parents=True)
        lab[1].space.run("mount", "-t", "tmpfs", "none", str(folder))  # the node lacks the checkout

    def check_out(self, text):
        for name in ("data/db.json", "acme.json"):
            (self.folder / name).write_text(f"{text}\n")

    def run(self, *words, code=0):
        done = self.lab[1].run_ctl("stack", *words, "shop")
        print(done.stdout, done.stderr)
        assert done.returncode == code
        return done.stderr

    def deploy(self, *options, script="exec sleep 9999", data=(), code=0, backup=None):
        web = {
            "image": "images.test/web:1",
            "command": ["/bin/sh", "-c", script],
            "restart": "always",
            "stop_grace_period": "1s",
            "volumes": ["./data:/data", "./acme.json:/acme.json"],
            "deploy": {"restart_policy": {"delay": "1s"}},
        }
        project = {"x-swarm-defaults": "recommended", "x-swarm-data": data, "services": {"web": web}}
        project |= {"x-swarm-backup": backup} if backup else {}
        (file := self.folder / "compose.yaml").write_text(json.dumps(project))
        return self.run("deploy", "-c", str(file), "--resolve-image=never", "--strict", *options, code=code)

    @property
    def container(self):
        until(lambda: self.lab.spread("shop_web") == {1: 1}, "a container", 120)
        return self.lab.containers("shop_web")[1][0]

    def execute(self, script):
        return self.lab[1].docker("exec", self.container, "sh", "-c", script).split()


def test_live_files_return_with_a_rollback_and_stay_as_data(tmp_path):
    with swarm_lab(tmp_path, (1,)) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
        lab[1].docker("import", str(build_shell(tmp_path)), "images.test/web:1")
        shop = Shop(lab, tmp_path / "checkout")
        shop.check_out("test1")
        (shop.folder / "data/photo").write_text("photo\n")
        shop.deploy()
        shop.execute("echo live > /data/db.json; echo keys > /acme.json")

        shop.check_out("test2")
        (shop.folder / "data/photo").unlink()
        assert "pass --yes" in shop.deploy(code=2)
        warnings = shop.deploy("--yes")
        assert "cannot check" not in warnings
        assert all(f": {path}\n" in warnings for path in ("/data/db.json", "/data/photo", "/acme.json"))
        assert shop.execute(READ) == ["test2", "test2"]
        shop.run("rollback")
        assert shop.execute(READ) == ["live", "photo", "keys"]

        shop.deploy("--yes", "--rollback-on-failure", script="echo corrupt > /data/db.json; exit 1", code=3)
        assert shop.execute(READ) == ["live", "photo", "keys"]

        (shop.folder / "data/upload").write_bytes(bytes(6 << 20))
        shop.deploy(data=["./data", "./acme.json"])
        assert shop.execute(READ) == ["live", "photo", "keys"]
        container = shop.container
        shop.check_out("test3")
        shop.deploy(data=["./data", "./acme.json"])
        assert shop.container == container


def test_restored_files_outlast_the_changes_since_their_backup(tmp_path):
    with swarm_lab(tmp_path, (1,), volumes=True) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
        lab[1].docker("import", str(build_shell(tmp_path)), "images.test/web:1")
        lab[1].swarm("secret", "create", "password", "-", input="hunter2\n")
        (tmp_path / "repository").mkdir()
        target = {"repository": str(tmp_path / "repository"), "secret": "password", "schedule": "@yearly"}
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in target.items()}
        swarm = lab[1].get("/swarm")
        update = f"/swarm/update?version={swarm['Version']['Index']}"
        assert lab[1].call_api("POST", update, swarm["Spec"] | {"Labels": labels})[0] == 200
        shop = Shop(lab, tmp_path / "checkout")
        shop.check_out("test1")
        (shop.folder / "data/photo").write_text("photo\n")
        shop.deploy(backup="offsite")
        shop.execute("echo live > /data/db.json; echo keys > /acme.json")
        shop.run("backup")

        shop.check_out("test2")
        (shop.folder / "data/photo").unlink()
        shop.deploy("--yes", backup="offsite")
        assert shop.execute(READ) == ["test2", "test2"]
        shop.run("restore", "--force")
        assert shop.execute(READ) == ["live", "photo", "keys"]
