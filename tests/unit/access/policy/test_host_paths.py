"""Which host paths and devices of a Compose file become labels, and for whom."""

import base64
import json

import pytest

from swarm_agent.core.objects.labels.host_paths import CREATE, DEVICES, REQUIRE, list_paths
from swarm_agent.core.objects.stored.path_records import HostPath, PathState, PathSurvey
from swarm_agent.data.placement.host_paths import find_current
from tests.unit.access.policy.test_writes import DEPLOY, Swarm, build_service, build_stack
from tests.unit.core.api.backend_double import play


async def read(swarm, **service):
    file = json.dumps({"services": {"web": {"image": "nginx:1", **service}}}).encode()
    body = {
        "Files": ["/c"],
        "Contents": {"/c": base64.b64encode(file).decode()},
        "Name": "shop",
        "Digests": False,
    }
    response = await swarm.post("admin", "/swarm-agent/compose", body)
    return response["Spec"]["Services"][0]["Labels"], "\n".join(response["Warnings"])


def test_only_short_absolute_mounts_are_created(tmp_path):
    async def story(home):
        short = [
            "/srv/a, 5%/:/a",
            "/dev/dri:/b",
            "/var/run/docker.sock:/c",
            "/srv/{{.Task.Slot}}:/d",
            "./e:/e",
        ]
        labels, _ = await read(
            Swarm(home), volumes=[*short, {"type": "bind", "source": "/f", "target": "/f"}]
        )
        assert (list_paths({CREATE: labels[CREATE]}), labels[REQUIRE]) == ({"/srv/a, 5%"}, "/dev/dri")

    play(tmp_path, story)


def test_devices_are_read_in_both_syntaxes(tmp_path):
    async def story(home):
        present = PathSurvey(present=tuple(home.backend.store.nodes.rows))
        home.backend.paths = {"/dev/a": present, "/dev/pci-0:1": present}
        devices = [
            "/dev/a:r",
            {"source": "/dev/pci-0:1", "target": "/b"},
            "nvidia.com/gpu=all",
            "/dev/a:/c:x",
        ]
        labels, warnings = await read(Swarm(home), devices=devices)
        assert labels[DEVICES] == "/dev/a:/dev/a:r, /dev/pci-0%3A1:/b:rwm"
        assert "'nvidia.com/gpu=all' is not an absolute path" in warnings
        assert "the permissions 'x' must consist of" in warnings

    play(tmp_path, story)


def test_no_labels_are_added(tmp_path):
    async def story(home):
        swarm = Swarm(home)
        await swarm.restrict()
        labels, warnings = await read(swarm, devices=["/dev/a"], volumes=["/srv/a:/a"])
        assert not list_paths(labels)
        assert "policy" in warnings

    play(tmp_path, story)


@pytest.mark.parametrize("label", [CREATE, REQUIRE, DEVICES])
def test_restricted_stack_cannot_set_the_labels(tmp_path, label):
    async def story(home):
        swarm, service = Swarm(home), build_service()
        await swarm.restrict()
        service["Labels"][label] = "/dev/a"
        assert label in await swarm.refuse("admin", DEPLOY, build_stack(service))

    play(tmp_path, story)


def test_later_policy_accepts_a_listed_path_but_prevents_its_creation(tmp_path):
    async def story(home):
        swarm = Swarm(home)
        service = build_service(
            replicas=0, Mounts=[{"Type": "bind", "Source": "/srv/a", "Target": "/a", "ReadOnly": True}]
        )
        service["Labels"][CREATE] = "/srv/a"
        await swarm.post("admin", DEPLOY, build_stack(service))
        home.backend.put(
            HostPath(id="/srv/a", absent=dict.fromkeys(swarm.store.nodes.rows, PathState(missing=1)))
        )
        (stored,) = swarm.store.services.all()
        assert find_current(swarm.store, stored).nodes
        await swarm.restrict(bind_mounts=["/srv/a"])
        assert not find_current(swarm.store, stored).nodes

    play(tmp_path, story)
