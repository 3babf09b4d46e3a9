"""No client's change starts a replica without its data, unless a label confirms it."""

import json
import re
import shlex
from pathlib import Path

import pytest

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.data.map import data_map
from swarm_agent.stacks.api.service_images import image_paths
from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

LABEL = "swarm-agent.leave-data"
PG, BITNAMI = "/var/lib/postgresql/data", "/bitnami/postgresql"
POSTGRES = {"Cmd": ["postgres"], "Env": [f"PGDATA={PG}"], "Volumes": {PG: {}}}
IMAGES = {
    "postgres:17": Program(config=POSTGRES),
    "bitnami/postgresql:17": Program(config={"Cmd": ["/run.sh"], "Volumes": {BITNAMI: {}}}),
    "nested:1": Program(config={"Volumes": {f"{PG}/base": {}}}),
    "nested:2": Program(runs_s=1.0, exit_code=1, config={"Volumes": {f"{PG}/base": {}}}),
    "short:1": Program(runs_s=1.0, exit_code=1),
}
WORKERS = {"Placement": {"Constraints": ["node.role==worker"]}}


def mount(source):
    return {"Type": "bind" if source.startswith("/") else "volume", "Source": source, "Target": PG}


class Site:
    def __init__(self, project):
        self.project, self.cluster, self.sleep = project, project.cluster, project.sleep

    def do(self, step, seconds=12):
        result = self.project.swarm.sim.run(step)
        self.sleep(seconds)
        return result

    def create(self, image="postgres:17", source="old", replicas=1, **more):
        container = {"Mounts": [mount(source)]}
        self.do(
            self.cluster.create(
                "shop_db", replicas, image, Container=container, TaskTemplate=dict(WORKERS), **more
            )
        )
        self.write()

    def change(self, source=None, label=None, seconds=12, **container):
        def edit(spec):
            spec["TaskTemplate"]["ContainerSpec"].update(
                container, **({"Mounts": [mount(source)]} if source else {})
            )
            spec["Labels"] = {**(spec.get("Labels") or {}), **({LABEL: label} if label else {})}

        self.do(self.cluster.update("shop_db", edit), seconds)

    def roll_back(self):
        found = self.do(self.cluster.api("GET", "/services/shop_db"), 0)
        query = f"version={found['Version']['Index']}&rollback=previous"
        return self.do(self.cluster.api("POST", "/services/shop_db/update", found["Spec"], query))

    def apply(self, source="old", image="postgres:17", **more):
        mounts = [{"source": source, "target": PG}]
        options = {"name": "shop_db", "image": image, "mounts": mounts, "resolve_image": "never"}
        return self.project.apply("swarm_service", exclusive=True, **options, **more)

    def deploy(self, source, image="postgres:17", label=None, options=""):
        deploy = {"labels": {LABEL: label} if label else {}}
        if "--rollback-on-failure" in options:  # which a new image on data would otherwise prevent
            deploy["labels"]["swarm-agent.interruptible"] = "true"
        service = {"image": image, "volumes": [f"{source}:{PG}"], "deploy": deploy}
        self.project.write({"db": service}, volumes={"old": {}, "new": {}})
        return self.project.run(f"deploy --resolve-image never {options}")

    def list_running(self):
        hosts = self.cluster.hosts.values()
        return [(h, c) for h in hosts for c in h.engine.running() if c.name.startswith("shop_db.")]

    def locate(self):
        for host, container in self.list_running():
            assert [one["Target"] for one in container.mounts if one["Target"].startswith(PG)] == [PG]
            source = next(one["Source"] for one in container.mounts if one["Target"] == PG)
            yield host.files.folders, find_folder(host, source)

    def write(self):
        for folders, path in self.locate():
            folders[path] = "rows"

    def read(self):
        return [folders.get(path) for folders, path in self.locate()]

    def crash(self):
        for host, container in self.list_running():
            self.project.act(host.engine.fail, container)
        self.sleep(20)

    @property
    def hold(self):
        status = self.cluster.service("shop_db").update_status
        return status.message if status and status.cause.code == Cause.LEAVES_DATA else ""


def find_folder(host, source):
    return Path(source if source.startswith("/") else host.engine.volumes[source]["Mountpoint"])


def equip(host):
    host.engine.registry |= IMAGES


@pytest.fixture
def site(tmp_path):
    with open_project(tmp_path, 3, equip=equip) as project:
        yield Site(project)


@pytest.fixture
def unread_images(monkeypatch):
    """Only the node that pulls an image learns what it declares."""

    async def read(*_arguments, **_options):
        return {}

    monkeypatch.setattr(image_paths, "read_image_facts", read)


@pytest.mark.slow
def test_held_update_keeps_the_old_revision_until_it_is_reverted(site):
    site.create()
    site.change("typo")
    assert (f"{LABEL}=old" in site.hold, site.read()) == (True, ["rows"])
    assert site.project.list_findings() == ["UPDATE_HELD"]
    assert f"{LABEL}=old" in site.project.run("why shop_db").out
    site.crash()
    assert site.read() == ["rows"]
    ((host, _),) = site.list_running()
    site.do(host.power_cut(), 0)
    site.sleep(60)
    site.project.act(host.start)
    site.sleep(40)
    assert (bool(site.hold), site.read()) == (True, ["rows"])
    running = site.project.list_containers()
    site.change("old")
    assert (site.hold, site.project.list_containers(), site.project.list_findings()) == ("", running, [])


@pytest.mark.slow
@pytest.mark.usefixtures("unread_images")
@pytest.mark.parametrize(
    ("old", "new", "order", "labels"),
    [
        ("postgres:17", "bitnami/postgresql:17", "stop-first", {}),
        ("web:1", "nested:1", "start-first", {}),
        ("web:1", "nested:1", "stop-first", {"swarm-agent.volume.on-drain": "wait"}),
    ],
)
def test_image_that_only_its_node_knows_stops_no_task(site, old, new, order, labels):
    site.create(old, UpdateConfig={"Order": order, "FailureAction": "rollback"}, Labels=labels)
    running = site.project.list_containers()
    site.change(Image=new)
    assert (bool(site.hold), site.project.list_containers()) == (True, running)
    assert site.project.starts == ["shop_db"]
    site.crash()
    assert site.read() == ["rows"]
    running = site.project.list_containers()
    site.roll_back()
    assert (site.hold, site.project.list_containers()) == ("", running)
    site.crash()
    assert site.read() == ["rows"]


@pytest.mark.slow
@pytest.mark.usefixtures("unread_images")
@pytest.mark.parametrize("edit", [{"source": "typo"}, {"Image": "bitnami/postgresql:17"}])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_service_without_tasks_is_held_too(site, edit, is_stopped):
    site.create()
    if is_stopped:
        site.project.succeed("stop shop_db")
    else:
        site.do(site.cluster.scale("shop_db", 0))
    site.change(**edit)
    site.do(site.cluster.scale("shop_db", 1))
    ((_, container),) = site.list_running()
    assert (bool(site.hold), site.read(), container.body["Image"]) == (True, ["rows"], "postgres:17")


@pytest.mark.slow
def test_held_service_keeps_its_volume_for_every_decision(site):
    site.create(Labels={"swarm-agent.volume.on-drain": "move"})
    site.change("typo")
    assert [user.service.spec.name for user in data_map.list_writers(site.cluster.store, "old")] == [
        "shop_db"
    ]
    assert [one["Name"] for one in json.loads(site.project.succeed("volume ls --json").out)] == ["old"]
    ((host, _),) = site.list_running()
    site.do(site.cluster.set_node(host.name, Availability="drain"), 90)
    ((other, container),) = site.list_running()
    assert (other is host, container.mounts[0]["Source"], bool(site.hold)) == (False, "old", True)
    site.project.succeed("stop shop_db")
    assert site.project.run("volume rm old").code != 0


@pytest.mark.parametrize("is_read", [True, False])
def test_task_with_a_host_port_keeps_its_data(site, request, is_read):
    """The new task gets a node only once the old one has stopped."""
    if not is_read:
        request.getfixturevalue("unread_images")
    site.create(EndpointSpec={"Ports": [{"TargetPort": 5432, "PublishedPort": 5432, "PublishMode": "host"}]})
    site.change(Image="bitnami/postgresql:17", seconds=30)
    ((_, container),) = site.list_running()
    assert (bool(site.hold), site.read(), container.body["Image"]) == (True, ["rows"], "postgres:17")
    assert len(site.project.starts) == 1 or not is_read


@pytest.mark.slow
def test_rollback_of_a_confirmed_image_unmounts_its_volume(site):
    settings = {"FailureAction": "rollback", "Monitor": 10**10}
    site.create("web:1", UpdateConfig=settings, Labels={"swarm-agent.interruptible": "true"})
    site.change(Image="nested:2", label="old", seconds=40)
    assert (site.cluster.service("shop_db").update_status.state, site.read()) == (
        "rollback_completed",
        ["rows"],
    )


@pytest.mark.slow
def test_global_service_is_held(site):
    site.create("web:1", Mode={"Global": {}})
    site.change("typo")
    site.crash()
    assert ("on w1 and w2 and w3" in site.hold, site.read()) == (True, ["rows"] * 3)
    site.change(label="old", seconds=40)
    assert (site.hold, site.read()) == ("", [None] * 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "replicas"),
    [("old", "new", 1), ("old", "/srv/new db", 1), ("old{{.Task.Slot}}", "new{{.Task.Slot}}", 2)],
)
def test_following_the_message_takes_the_data_along(site, old, new, replicas):
    site.do(site.cluster.set_node("w1", Availability="pause"), 0)  # an empty replica would start there
    site.create(source=old, replicas=replicas)
    site.do(site.cluster.set_node("w1", Availability="active"), 0)
    site.change(new)
    message = site.hold
    assert "warning" not in site.project.succeed(re.search("`swarmctl (.*?)`", message)[1]).err
    for command, name in re.findall(r"`(docker run .*?)` on (\w+)", message):
        host, words = site.cluster[name], shlex.split(command)
        origin, target = (word.partition(":")[0] for word in (words[4], words[6]))
        if target.startswith("/"):
            host.paths.add(target)
        else:
            site.project.act(host.engine._make_volume, target)
        host.files.folders[find_folder(host, target)] = host.files.folders[find_folder(host, origin)]
    site.change(label=shlex.split(message.rpartition("label ")[2])[0].removeprefix(f"{LABEL}="), seconds=30)
    assert (site.hold, site.read()) == ("", ["rows"] * replicas)
    assert all(
        one["Source"][0] == new[0] for _, c in site.list_running() for one in c.mounts if one["Target"] == PG
    )


@pytest.mark.slow
def test_confirmation_covers_the_automatic_rollback_and_nothing_later(site):
    settings = {"FailureAction": "rollback", "Monitor": 10**10}
    site.create("web:1", UpdateConfig=settings, Labels={"swarm-agent.interruptible": "true"})
    site.change("typo")
    site.change("new", Image="short:1")
    site.change(label="old", seconds=40)
    status = site.cluster.service("shop_db").update_status
    assert (status.state, site.read()) == ("rollback_completed", ["rows"])
    site.change("typo")
    assert site.hold
    site.change("new", label="old", seconds=30)
    assert (site.hold, site.read()) == ("", [None])
    assert f"{LABEL}=new" in site.roll_back()["Warnings"][0]
    assert (site.cluster.service("shop_db").update_status.state, site.read()) == ("rollback_paused", [None])
    site.change(label="old,new", seconds=30)
    assert site.read() == ["rows"]
    site.change("typo")
    assert (bool(site.hold), site.read()) == (True, ["rows"])


@pytest.mark.slow
@pytest.mark.parametrize("edit", [{"source": "typo"}, {"image": "bitnami/postgresql:17"}])
def test_module_refuses_in_advance(site, edit):
    site.apply()
    site.write()
    before = site.cluster.service("shop_db").spec
    for check in (True, False):
        result = site.apply(**edit, check=check)
        assert (result.get("failed"), f'{LABEL}: "old"' in result["msg"]) == (True, True)
    assert site.cluster.service("shop_db").spec == before
    assert site.apply(**edit, labels={LABEL: "old"})["changed"]
    assert not site.apply(**edit, labels={LABEL: "old"})["changed"]


def test_list_of_services_refuses_in_advance(site):
    def apply(source, **options):
        mounts = [{"source": source, "target": PG}]
        entry = {"name": "shop_db", "image": "postgres:17", "mounts": mounts, "resolve_image": "never"}
        return site.project.apply("swarm_workloads", owner="inventory", services=[entry], **options)

    apply("old")
    site.write()
    for check in (True, False):
        assert f'{LABEL}: "old"' in apply("typo", check=check)["msg"]
    assert (site.hold, site.read(), apply("old")["changed"]) == ("", ["rows"], False)


@pytest.mark.slow
def test_requested_rollback_does_not_renew_the_confirmation(site):
    site.create("web:1")
    site.change(label="old", Env=["A=1"], seconds=30)
    site.roll_back()
    site.change("typo", label="old")
    assert (bool(site.hold), site.read()) == (True, ["rows"])


def test_requested_rollbacks_are_refused_in_advance(site):
    site.deploy("old", "web:1")
    site.deploy("new", "web:1", "shop_old")
    site.write()
    for line in ("rollback shop_db --to 1", "stack rollback shop --yes"):
        result = site.project.run(line)
        assert (result.code != 0, f"{LABEL}=shop_new" in result.err) == (True, True), result
    assert (
        f"{LABEL}=shop_new" in site.project.apply("swarm_service", name="shop_db", state="rolled_back")["msg"]
    )
    assert (site.hold, site.read()) == ("", ["rows"])
    site.change(label="shop_new")
    site.project.succeed("stack rollback shop --yes")
    assert site.read() == [None]


@pytest.mark.slow
@pytest.mark.usefixtures("unread_images")
def test_clients_fail_with_the_message_if_they_cannot_read_the_image(site):
    assert site.deploy("old").code == 0
    site.write()
    result = site.deploy("old", "bitnami/postgresql:17")
    assert (result.code != 0, f"{LABEL}=shop_old" in result.err) == (True, True), result
    assert site.deploy("old").code == 0
    options = {"name": "shop_db", "exclusive": False, "resolve_image": "never"}
    failure = site.project.apply("swarm_service", image="bitnami/postgresql:17", **options)
    assert f"{LABEL}=shop_old" in failure["msg"]
    assert not site.project.apply("swarm_service", image="postgres:17", **options).get("failed")
    assert (site.hold, site.read(), site.project.starts) == ("", ["rows"], ["shop_db"])


def test_stack_returns_to_its_data_after_a_confirmed_change_fails(site):
    site.deploy("old", "web:1")
    site.write()
    assert (
        f'{LABEL}: "shop_old"' in site.project.run("plan --resolve-image never").err + site.deploy("new").err
    )
    for _ in range(2):
        assert site.deploy("new", "short:1", "shop_old", "--rollback-on-failure").code != 0
        site.sleep(20)
        assert (site.hold, site.read()) == ("", ["rows"])
    assert site.cluster.service("shop_db").spec.labels.get(LABEL) is None
    assert site.project.starts.count("shop_db") >= 5


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [0, 1])
def test_rule_begins_with_the_upgrade(tmp_path, replicas):
    with open_project(tmp_path, 1, level=15, equip=equip) as project:
        site = Site(project)
        site.create()
        site.change("new", seconds=20)
        assert (site.hold, site.read(), site.cluster.service("shop_db").replica_data) == ("", [None], None)
        site.do(site.cluster.scale("shop_db", replicas))
        for host in site.cluster.hosts.values():
            host.feature_level = None
            site.do(host.stop(), 0)
            project.act(host.start)
            site.sleep(20)
        site.change(Image="bitnami/postgresql:17")
        assert (f"{LABEL}=new" in site.hold, len(project.starts)) == (True, 2)
