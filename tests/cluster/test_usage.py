"""Resource usage of real containers under a known load, compared with ``docker stats``."""

import json
import re

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SHELL, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-api")]

MIB = 1 << 20
EXHAUST = "busybox dd if=/dev/zero of=/dev/null bs=200M count=1"
SERVICES = {
    "busy": ("--limit-cpu=0.05", "while :; do :; done"),
    "large": ("--limit-memory=100M", "busybox dd if=/dev/zero of=/dev/shm/x bs=1M count=48; sleep 9999"),
    "chatty": ("--publish=8080:80", "busybox ping -q -s 958 {address}"),  # frames of 1000 bytes
    "child": ("--limit-memory=16M", f"{EXHAUST}; sleep 9999"),
    "main": ("--limit-memory=16M", f"sleep 2; exec {EXHAUST}"),
}


def test_usage_matches_docker_stats(tmp_path):
    with swarm_lab(tmp_path, (1,)) as lab:
        host = lab[1]
        host.swarm("swarm", "init", "--advertise-addr", host.address)
        for name, (option, script) in SERVICES.items():
            options = ("--name", name, option, "--restart-condition=none", "--stop-grace-period=1s")
            host.swarm(
                "service", "create", "-d", *options, SHELL, "sh", "-c", script.format(address=host.address)
            )

        def read():
            return {row["Name"]: row for row in host.get("/swarm-agent/stats")["Services"]}

        until(lambda: read()["busy"]["ThrottledPercent"] >= 50, "heavy throttling", 120)
        lines = host.docker("stats", "--no-stream", "--format", "{{json .}}").splitlines()
        docker = {row["Name"].partition(".")[0]: row for row in map(json.loads, lines)}
        ours = read()
        print(*lines, host.ctl("stats"), host.ctl("stats", "--nodes"), sep="\n")
        assert ours["busy"]["Cpu"] == pytest.approx(0.05, abs=0.01)
        assert ours["busy"]["Cpu"] == pytest.approx(float(docker["busy"]["CPUPerc"][:-1]) / 100, abs=0.02)
        memory = ours["large"]["Memory"] / MIB
        assert memory == pytest.approx(48, abs=3)
        assert memory == pytest.approx(float(docker["large"]["MemUsage"].partition("MiB")[0]), abs=0.5)
        assert ours["chatty"]["NetworkTx"] == pytest.approx(1000, rel=0.2)
        findings = {(one["Code"], one["Service"]) for one in host.get("/swarm-agent/doctor")["Findings"]}
        assert findings >= {("CPU_THROTTLED", "busy"), ("OOM_KILLED", "child"), ("OOM_KILLED", "main")}
        assert "ran out of memory (limit 16 MiB)" in host.ctl("why", "child")
        metrics = host.space.run("curl", "-s", "http://127.0.0.1:9323/metrics")
        assert re.search(r'swarm_task_oom_kills_total\{service="child".* 1\.0', metrics)
        assert "swarm_node_disk_free_bytes" in metrics
