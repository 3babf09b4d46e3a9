"""What the doctor reports about the contents of a full disk."""

import asyncio
import json
import os
import threading

from swarm_agent.core.objects.examination import Examination
from swarm_agent.diagnostics.findings.disk_consumers import add_consumers
from swarm_agent.diagnostics.findings.doctor import name
from swarm_agent.diagnostics.node import disk_usage
from swarm_agent.status.findings import finding
from tests.lib.update_helpers import make_cluster


def write(path, kib):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(os.urandom(kib << 10))


def add_container(top, id_, kib, service=""):
    folder = top / "docker/containers" / id_
    write(folder / f"{id_}-json.log", kib)
    labels = {"com.docker.swarm.service.name": service} if service else None
    config = {"Name": f"/{id_}", "Config": {"Labels": labels}, "State": {"Pid": 0}}
    (folder / "config.v2.json").write_text(json.dumps(config))


def measure(top, has_time=lambda: True):
    owners = disk_usage.list_owners(top / "state", top / "docker")
    inside = {path: owner for path, owner in owners if path.is_relative_to(top)}
    return disk_usage.measure_consumers(top, inside, has_time)


def test_largest_consumers_are_named_in_order(tmp_path):
    add_container(tmp_path, "a", 300, "web")
    add_container(tmp_path, "b", 300, "web")
    write(tmp_path / "docker/volumes/db/_data/rows", 500)
    write(tmp_path / "docker/overlay2/layer/diff/app", 400)
    write(tmp_path / "state/images/sha256/blob", 300)
    os.link(tmp_path / "state/images/sha256/blob", tmp_path / "state/images/link")
    add_container(tmp_path, "plain", 200)
    write(tmp_path / "sparse", 0)
    os.truncate(tmp_path / "sparse", 1 << 30)
    assert [(one.kind, one.name) for one in measure(tmp_path)] == [
        ("service logs", "web"),
        ("volume", "db"),
        ("engine", ""),
        ("image store", ""),
        ("container logs", "plain"),
    ]


def test_many_files_do_not_hide_a_large_log(tmp_path, monkeypatch):
    monkeypatch.setattr(disk_usage, "TURN", 5)
    for number in range(100):
        write(tmp_path / f"docker/overlay2/{number}", 4)
    add_container(tmp_path, "a", 300, "web")
    turns = iter(range(6, -1, -1))
    found = measure(tmp_path, lambda: next(turns))
    assert [(one.kind, one.partial) for one in found[:2]] == [("service logs", False), ("engine", True)]


def test_first_finding_gets_consumers_and_quoted_remedies(tmp_path):
    add_container(tmp_path, "a", 900, "web")
    add_container(tmp_path, "b", 50, "innocent")
    write(tmp_path / "home/me/old;\ndumps/2020/db.sql", 800)
    cluster = make_cluster()
    found = [
        finding(code, name(cluster.node("n1")), "", "full") for code in ("NODE_FULL", "ENGINE_DISK_FULL")
    ]
    first, second = add_consumers(cluster.store, found, {"n1": Examination(disk_consumers=measure(tmp_path))})
    assert first.what.startswith("full. Most space is taken by the logs of service web (9")
    assert first.do.startswith("docker service rm web ")
    assert f"du -xah '{tmp_path}/home/me/old;?dumps'" in first.do
    assert "innocent" not in first.do
    assert second == found[1]


def test_hanging_disk_delays_no_examination_and_takes_one_thread(tmp_path, monkeypatch):
    released, calls = threading.Event(), []
    monkeypatch.setattr(disk_usage, "TIMEOUT_S", 0.01)
    monkeypatch.setattr(disk_usage, "survey_disks", lambda folder: calls.append(folder) or released.wait(60))

    async def examine_twice():
        survey = disk_usage.DiskSurvey(tmp_path)
        results = [await survey.run(), await survey.run()]
        released.set()
        return results

    assert asyncio.run(examine_twice()) == [(), ()]
    assert calls == [tmp_path]
