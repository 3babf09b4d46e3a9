"""Groups, methods, blockers, the inventory and the secret reader's output."""

import hashlib
import io
from unittest import mock

import pytest

from swarm_agent.takeover import blockers, groups, report, specs
from swarm_agent.takeover.client import SwarmApiError, TakeoverError
from swarm_agent.takeover.secret_reader import parse_output
from swarm_agent.takeover.snapshot import SERVICE_ID, probe_images, read_docker_swarm
from tests.unit.takeover.fake_swarms import World, frame, make_spec, mount


def read(*services):
    old = World().old
    for name in ("a", "b", "host"):
        old.add("networks", name, {"Name": name, "Driver": name if name == "host" else "overlay"})
    for spec in services:
        old.deploy(spec)
    return read_docker_swarm(old)


def list_codes(old, **facts):
    return [blocker.code for blocker in blockers.find_blockers(old, "x", blockers.TakeoverFacts(**facts))]


def test_networks_link_groups_except_the_hosts():
    networks = {"p_1": "a", "q_1": "b", "q_2": "ab", "r_1": ["host"], "r_2": ["host"]}
    old = read(*(make_spec(name, 1, names) for name, names in networks.items()))
    assert groups.find_groups(old) == {"p": ["p_1", "q_1", "q_2"], "r_1": ["r_1"], "r_2": ["r_2"]}
    assert list(groups.select_groups(old, ["r", "q_2"])) == ["r_1", "r_2", "p"]


@pytest.mark.parametrize(
    ("spec", "options", "method"),
    [
        (make_spec("x"), {}, "overlap"),
        (make_spec("x"), {"stop_first": ["x"]}, "stop-first"),
        (make_spec("x", 1), {}, "stop-first"),
        (make_spec("x", 1), {"overlap": ["x"]}, "overlap"),
        (make_spec("x", "Global"), {}, "overlap"),
        (make_spec("x", "Global", constraints=["node.id==old1"]), {}, "stop-first"),
        (make_spec("x", networks=["host"]), {}, "stop-first"),
        (make_spec("x", Mounts=mount("/srv", Type="bind")), {}, "stop-first"),
        (make_spec("x", Mounts=mount("v", ReadOnly=True)), {}, "overlap"),
        (make_spec("x", Mounts=mount("", Type="tmpfs")), {}, "overlap"),
        (make_spec("x", "GlobalJob"), {}, "job"),
    ],
)
def test_method(spec, options, method):
    assert groups.choose_method(read(spec), "x", groups.TakeoverOptions(**options))[0] == method


@pytest.mark.parametrize(
    ("spec", "codes"),
    [
        (make_spec("x", Mounts=mount("")), ["anonymous-volume"]),
        (make_spec("x", 3, Mounts=mount("v{{.Task.Slot}}")), []),
        (make_spec("x", 4, Mounts=mount("v{{.Task.Slot}}")), ["slot-placement"]),
        (make_spec("x", Isolation="hyperv"), ["unsupported"]),
        (make_spec("x", constraints=["node.id==gone"]), ["not-running"]),
    ],
)
def test_blockers_of_a_spec(spec, codes):
    assert list_codes(read(spec)) == codes


def test_volume_of_the_image_is_anonymous_unless_it_is_mounted():
    containers = [{"Labels": {SERVICE_ID: "x"}, "Mounts": [{"Type": "volume", "Destination": "/data"}]}]
    assert list_codes(read(make_spec("x")), containers=containers) == ["anonymous-volume"]
    assert list_codes(read(make_spec("x", Mounts=mount("v"))), containers=containers) == []


@pytest.mark.parametrize(
    ("image", "login", "blocked"),
    [
        ("me/app", "docker.io", False),
        ("r.test:5/a/b:1", "r.test:5/a", False),
        ("r.test/ab", "r.test/a", True),
    ],
)
def test_private_image_needs_a_matching_login(image, login, blocked):
    old = read(make_spec("x", Image=image))
    assert list_codes(old, images={image: "private"}, logins=[login]) == ["registry-credentials"] * blocked


def test_restore_keeps_the_users_own_placement():
    spec = make_spec("x", 3, constraints=["node.id==n1"])
    spec["TaskTemplate"]["Placement"]["MaxReplicas"] = 3
    assert specs.restore(specs.pin(specs.park(spec, "run"), ["n1"], ["n1", "n2"], replicas=1)) == spec


def test_inventory_avoids_names_ports_and_subnets_in_use():
    old = read(make_spec("x", ports=[{"PublishedPort": 2387}]))
    old.networks["a"]["IPAM"] = {"Config": [{"Subnet": "10.255.0.0/16"}]}
    old.nodes["old2"]["Description"]["Hostname"] = "host1"
    old.nodes["old3"]["Spec"] = {"Role": "worker", "Availability": "drain", "Labels": {"db": "true"}}
    swarm = report.build_inventory(old)["all"]["children"]["swarm"]
    assert list(swarm["children"]["managers"]["hosts"]) == ["host1-old1", "host1-old2"]
    worker = swarm["children"]["workers"]["hosts"]["host3"]
    # site.yml would drain the node again, and replace its labels, in every run.
    assert worker == {"ansible_host": "192.0.2.3", "swarm_advertise_addr": "192.0.2.3"}
    assert swarm["vars"]["swarm_agent_join_port"] == 2388
    assert swarm["vars"]["swarm_node_network"] == "10.224.0.0/12"


def test_secret_is_read_across_frames_and_verified():
    line = f"AA==\nsecret {hashlib.sha256(b'x').hexdigest()}  id eA==\n".encode()
    assert parse_output(io.BytesIO(frame(line[:20]) + frame(line[20:])), 1) == {"id": b"x"}
    with pytest.raises(TakeoverError, match="does not match its digest"):
        parse_output(io.BytesIO(frame(line.replace(b"eA", b"eQ"))), 1)
    with pytest.raises(TakeoverError, match="ended early"):
        parse_output(io.BytesIO(frame(line[:-3])), 1)


def test_failed_image_lookup_shows_the_reason():
    spec = make_spec("x", Image="images.test/app")
    api = mock.Mock(**{"send.side_effect": SwarmApiError(429, "toomanyrequests: slow down")})
    (notice,) = blockers.list_notices(spec, blockers.TakeoverFacts(images=probe_images(api, read(spec))))
    assert "toomanyrequests: slow down" in notice
