"""Project files and data folders inside a real container."""

import base64
import json

import pytest

from swarm_agent.cli.client import call
from swarm_agent.shared.client.project_files import read_mounts
from tests.cluster.swarm_lab import SHELL
from tests.cluster.test_contents import container, inside, lab  # noqa: F401

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-services")]

LAPTOP = "/laptop"  # the host sees the test's real paths, and would bind them


def deploy(socket, folder, service):
    file, text = f"{LAPTOP}{folder}/compose.yaml", json.dumps({"services": {"web": service}})
    contents = {file: base64.b64encode(text.encode()).decode()}
    body = {"Files": [file], "Contents": contents, "Name": "shop", "Digests": False}
    needed = call(socket, "POST", "/swarm-agent/compose?mounts=1", body)["NeededMounts"]
    found = read_mounts(json.loads(json.dumps(needed).replace(LAPTOP, "")))
    body["Mounts"] = {LAPTOP + path: one for path, one in found.items()}
    spec = call(socket, "POST", "/swarm-agent/compose?mounts=1", body)["Spec"]
    call(socket, "POST", "/swarm-agent/stacks/shop/deploy", {"Spec": spec})


def test_numeric_user_runs_files_and_writes_data(lab, tmp_path):  # noqa: F811
    (tmp_path / "run.sh").write_text("#!/bin/sh\necho shipped\n")
    (tmp_path / "run.sh").chmod(0o700)
    (tmp_path / "blank").touch()
    mounts = [
        ".:/app:ro",
        "/app/modules",
        "./data:/app/data",
        "./run.sh:/app/bin/run:ro",
        "./blank:/blank:ro",
    ]
    service = {"image": SHELL, "command": "sleep 10000", "user": "1000:100", "stop_grace_period": "0s"}
    socket = str(lab[1].socket)
    deploy(socket, tmp_path, {**service, "volumes": mounts})
    task = container(lab, "shop_web")
    script = "/app/run.sh >/app/data/a; /app/bin/run >>/app/data/a; busybox cat /blank /app/data/a"
    assert inside(lab, task, "sh", "-ec", script).split() == ["shipped"] * 2
    assert inside(lab, task, "busybox", "stat", "-c", "%u:%g", "/app/data").strip() == "1000:100"
    assert "Read-only" in inside(lab, task, "sh", "-c", "busybox touch /app/new 2>&1 || true")
