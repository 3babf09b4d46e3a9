"""Files in an image's VOLUME and in anonymous volumes, on real engines. Only the engines have the images."""

import json
import os
import signal

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import build_shell, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

SERVICE = "shop_web"
PATHS = ("/data", "/data/inner", "/own", "/app/node_modules")
KEPT = "/data/inner/mark\n/data/mark\n/own/mark"


@pytest.fixture
def lab(tmp_path):
    with swarm_lab(tmp_path, (1, 2)) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address, "--task-history-limit=1")
        token = lab[1].swarm("swarm", "join-token", "-q", "worker").strip()
        lab[2].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        shell = str(build_shell(tmp_path))
        for host in lab.hosts.values():
            for tag in "12":
                host.docker("import", "-c", "VOLUME /data /data/inner", shell, f"images.test/web:{tag}")
        yield lab


class Shop:
    """One replica runs on each host, so on two releases of the engine."""

    def __init__(self, lab, folder):
        self.lab, self.file = lab, folder / "compose.yaml"

    def run(self, verb, *options, defaults="recommended", tag=1, **changes):
        web = {
            "image": f"images.test/web:{tag}",
            "command": ["/bin/sleep", "9999"],
            "stop_grace_period": "1s",
            "volumes": ["/own", "/app/node_modules"],
            "deploy": {"replicas": 2, "restart_policy": {"delay": "1s"}, "update_config": {"monitor": "1s"}},
        }
        self.file.write_text(json.dumps({"x-swarm-defaults": defaults, "services": {"web": web | changes}}))
        return self.lab[1].run_ctl(
            "stack", verb, "-c", str(self.file), "--resolve-image=never", *options, "shop"
        )

    def deploy(self, **changes):
        done = self.run("deploy", **changes)
        assert done.returncode == 0, done.stdout + done.stderr

    def execute(self, script):
        """Return each host's output, once it has a container."""
        until(lambda: self.lab.spread(SERVICE) == {1: 1, 2: 1}, "a container on each host", 120)
        found = self.lab.containers(SERVICE).items()
        return [self.lab[n].docker("exec", ids[0], "sh", "-c", script).strip() for n, ids in found]

    def list_marks(self):
        return self.execute("busybox find /app /data /own -name mark | busybox sort")

    def crash(self):
        before = self.lab.inspected(SERVICE)
        for _, container in before:
            os.kill(container["State"]["Pid"], signal.SIGKILL)
        old = {container["Id"] for _, container in before}
        until(lambda: old.isdisjoint(one["Id"] for _, one in self.lab.inspected(SERVICE)), "the exits", 60)


def test_files_survive_a_switch_a_crash_updates_and_a_removal(lab, tmp_path):
    shop = Shop(lab, tmp_path)
    shop.deploy(defaults="docker")
    shop.execute(f"touch {' '.join(f'{path}/mark' for path in PATHS)}; busybox chown 70:70 /data")
    plan = shop.run("plan", defaults="docker", tag=2).stdout
    assert "would be updated" in plan
    assert "/data" not in plan

    before = lab.containers(SERVICE)
    assert shop.run("deploy", "--rollback-on-failure", command=["/missing"]).returncode
    lab.running(1, SERVICE, 2, 120)
    marks = shop.list_marks()
    untouched = [ids == before[number] for number, ids in lab.containers(SERVICE).items()]
    assert sorted(untouched) == [False, True]  # the update has ended at its first task
    assert marks == ["/app/node_modules/mark\n" * is_untouched + KEPT for is_untouched in untouched]
    shop.deploy()
    assert shop.execute("busybox stat -c %u /data; touch /app/node_modules/mark") == ["70", "70"]
    shop.crash()
    assert shop.list_marks() == [KEPT, KEPT]
    shop.deploy(tag=2)
    assert shop.list_marks() == [KEPT, KEPT]
    assert "nothing would change" in shop.run("plan", tag=2).stdout
    assert "/data/mark" in lab[1].ctl("run", SERVICE, "busybox", "find", "/data")

    lab[1].ctl("stack", "rm", "shop")
    for number in lab.hosts:
        lab.no_containers(number, 60)
        assert len(lab[number].docker("volume", "ls", "-q").split()) == 3  # no anonymous one is left
    shop.deploy(tag=2)
    assert shop.list_marks() == [KEPT, KEPT]


def test_stopped_agent_does_not_start_a_second_copy(lab, tmp_path):
    shop = Shop(lab, tmp_path)
    shop.deploy()
    shop.execute("touch /data/mark")
    node, before = lab.node_id(2), lab.containers(SERVICE)
    lab[2].kill_agent()
    until(lambda: lab.nodes(1)[node]["Status"]["State"] == "down", "the node to be down", 120)
    until(lambda: "which is down" in lab[1].ctl("why", SERVICE, check=False), "the task to wait", 60)
    assert lab.containers(SERVICE) == before
    lab[2].start_agent(timeout_s=90)
    lab.running(1, SERVICE, 2, 120)
    assert shop.list_marks() == ["/data/mark", "/data/mark"]
