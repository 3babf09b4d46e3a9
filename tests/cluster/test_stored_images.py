"""Engines 20.10, 26 and 28 (with the containerd store) run uploaded images, without a registry."""

import http.client
import io
import json
import socket
import tarfile

import pytest

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.swarms import wait_until_ready
from tests.lib.sim_images import IMAGES, MadeImage, digest_of, make_layer

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-services")]

NAME = "swarm.internal/shop/web"
COMMAND = ("/task", "serve", "x", "7000")
MANAGERS, WORKER = (1, 2, 3), 4


def pack(name, data):
    packed, member = io.BytesIO(), tarfile.TarInfo(name)
    member.size = len(data)
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.addfile(member, io.BytesIO(data))
    return packed.getvalue()


def call(host, method, path, body):
    connection = http.client.HTTPConnection("swarm")
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(300)
        sock.connect(host.socket)
        connection.sock = sock
        connection.request(method, path, body if isinstance(body, bytes) else json.dumps(body))
        response = connection.getresponse()
        result = json.loads(response.read())
    assert response.status < 300, result
    return result


def push(host, name, image):
    blobs = [{"Digest": digest, "Size": len(data)} for digest, data in image.blobs.items()]
    for one in call(host, "POST", f"{IMAGES}/missing", {"Blobs": blobs})["Missing"]:
        call(host, "PUT", f"{IMAGES}/blobs/{one['Digest']}?size={one['Size']}", image.blobs[one["Digest"]])
    return call(host, "POST", IMAGES, {"Name": name, "Digest": image.digest})


def join(lab, number, role):
    token = lab[1].swarm("swarm", "join-token", "-q", role).strip()
    lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")


def make_image(lab, version, size=3_000_000):
    base = (lab[1].folder.parent / "image.tar").read_bytes()
    return MadeImage(base, pack(f"version-{version}", make_layer(version, size)), config={})


def create(lab, service, image, *options):
    common = ("--detach", "--restart-condition=none", "--stop-grace-period=0s")
    lab[1].swarm("service", "create", f"--name={service}", *common, *options, image, *COMMAND)


def wait_for_tasks(lab, service, count):
    """Without restarts, a failed pull shows as an error."""

    def list_settled():
        tasks = lab[1].get(f"/tasks?filters=%7B%22service%22:%7B%22{service}%22:true%7D%7D")
        assert not [task["Status"]["Err"] for task in tasks if task["Status"].get("Err")]
        return sum(task["Status"]["State"] == "running" for task in tasks) == count

    until(list_settled, f"{count} running tasks of {service}", 120)


def wait_for_holders(lab, image, count):
    def is_held():
        return [len(one["Holders"]) for one in lab[1].get(IMAGES) if one["Digest"] == image.digest] == [count]

    until(is_held, f"{count} holders", 120)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    def prepare(host):
        host.containerd_store = host.number in (2, WORKER) or None

    folder, engines = tmp_path_factory.mktemp("stored"), {2: "28", 3: "26", WORKER: "28"}
    with swarm_lab(folder, (*MANAGERS, WORKER), engines=engines, prepare=prepare) as found:
        for host in (found[2], found[WORKER]):
            assert "io.containerd.snapshotter" in host.docker("info")
        found[1].swarm("swarm", "init", "--advertise-addr", found[1].address, "--dispatcher-heartbeat=20s")
        for number in MANAGERS[1:]:
            join(found, number, "manager")
        wait_until_ready(found)
        yield found


@pytest.mark.parametrize("kind", ["manifest", "partial-index", "tag"])
def test_every_engine_runs_an_uploaded_image(lab, kind):
    image, name = make_image(lab, kind), f"{NAME}:{kind}"
    if kind == "partial-index":
        image.wrap_in_index(MadeImage(b"absent", architecture="arm64"))
    assert len(push(lab[3], name, image)["Holders"]) >= 2
    options = (
        ["--no-resolve-image"] if kind == "tag" else ["--label=swarm-agent.pre-start=/task resolve localhost"]
    )
    create(lab, kind, name, "--mode=global", *options)
    wait_for_tasks(lab, kind, len(lab.nodes(1)))
    deployed = lab[1].get(f"/services/{kind}")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    assert deployed == (name if kind == "tag" else f"{name}@{image.digest}")
    for number in MANAGERS:
        listed = json.dumps(lab[number].api("GET", "/images/json")[1])
        assert (name if kind == "tag" else f"{NAME}:{image.digest.replace(':', '-')}") in listed
        assert "127.0.0.1" not in listed
    lab[1].swarm("service", "rm", kind)


def test_docker_stack_deploy_pins_the_digest_and_an_unknown_name_is_refused(lab):
    image = make_image(lab, "stack")
    push(lab[2], NAME, image)
    stack = json.dumps({"version": "3.8", "services": {"web": {"image": NAME, "command": COMMAND}}})
    lab[1].swarm("stack", "deploy", "-c", "-", "shop", input=stack)
    wait_for_tasks(lab, "shop_web", 1)
    assert f"{NAME}:latest@{image.digest}" in lab[1].swarm("service", "inspect", "shop_web")
    lab[1].swarm("stack", "rm", "shop")
    spec = {"Name": "unknown", "TaskTemplate": {"ContainerSpec": {"Image": f"{NAME}:unknown"}}}
    status, error = lab[1].call_api("POST", "/services/create", spec)
    assert (status, "was not found in the swarm" in error["message"]) == (400, True)


def test_damaged_copies_are_passed_over_and_restored(lab):
    image = make_image(lab, "damaged")
    reference = push(lab[1], f"{NAME}:damaged", image)["Reference"]
    wait_for_holders(lab, image, 3)
    layer = list(image.blobs.values())[1]
    paths = [lab[n].folder / "state/images/sha256" / digest_of(layer).removeprefix("sha256:") for n in (1, 2)]
    for path in paths:
        path.write_bytes(layer[:-1] + b"x")
    create(lab, "damaged", reference, "--mode=global")
    wait_for_tasks(lab, "damaged", len(lab.nodes(1)))
    until(lambda: all(path.exists() and path.read_bytes() == layer for path in paths), "the repair", 60)
    lab[1].swarm("service", "rm", "damaged")


def test_new_worker_runs_the_image_while_the_manager_that_took_it_is_off(lab):
    reference = push(lab[3], f"{NAME}:late", make_image(lab, "late"))["Reference"]
    lab.cut(3)
    try:
        until(
            lambda: lab[1].call_api("POST", "/secrets/create", {"Name": "x", "Data": "eA=="})[0] < 500,
            "a leader",
            60,
        )
        join(lab, WORKER, "worker")
        create(lab, "late", reference, f"--constraint=node.id=={lab.node_id(WORKER)}")
        wait_for_tasks(lab, "late", 1)
    finally:
        lab.mend(3)
    wait_until_ready(lab)
