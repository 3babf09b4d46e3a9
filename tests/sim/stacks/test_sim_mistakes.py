"""An ordinary mistake gets the same code from a task, a list and a stack, and its remedy works in each."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.lib.fake_engine import Program
from tests.lib.mistakes.clients import PREFIX, Lists, Stack, Tasks
from tests.lib.sim_project import open_project

LEAVE_DATA = "swarm-agent.leave-data"
PG = "/var/lib/postgresql/data"
IMAGES = {
    "postgres:17": Program(config={"Cmd": ["postgres"], "Env": [f"PGDATA={PG}"], "Volumes": {PG: {}}}),
    "bitnami/postgresql:17": Program(config={"Cmd": ["/run.sh"], "Volumes": {"/bitnami/postgresql": {}}}),
    "wiki:1": Program(config={"Volumes": {"/data": {}}}),
}
CLIENTS = pytest.mark.parametrize("make_client", [Tasks, Lists, Stack])


def mount(source, target=PG):
    return {"mounts": [{"source": source, "target": target}]}


def labels(**given):
    names = (name.replace("__", ".").replace("_", "-") for name in given)
    return {
        "labels": {f"swarm-agent.{name}": value for name, value in zip(names, given.values(), strict=True)}
    }


def publish(port, **more):
    return {"publish": [{"published_port": port, "target_port": 80, **more}]}


def route(host):
    return labels(http__hosts=host, http__port="80")


def create(kind, **body):
    return lambda project: project.call("POST", f"/{kind}/create", body)


DB = {"image": "postgres:17", **mount("rows")}
WEB, WIKI = {"image": "web:1"}, {"image": "wiki:1"}
FILES = WEB | mount("files", "/files")


class Mistake(NamedTuple):
    """``before`` runs and has data, and the user then declares ``wrong``.

    The message must contain ``advice``, which ``right`` or ``repair`` follows. Without either, the message
    has an edit to paste. ``keeps_data``: the tasks then have the same data, and else they start empty.
    """

    code: str
    before: dict
    wrong: dict
    advice: str
    right: dict | None = None
    repair: Callable | None = None
    keeps_data: bool = True
    is_refused: bool = True


def leaves_data(before, wrong):
    return Mistake("leaves_data", {"db": before}, {"db": wrong}, "To confirm the change", keeps_data=False)


def warned(code, before, wrong, advice, right=None):
    return Mistake(code, {"db": before}, {"db": wrong}, advice, {"db": right or before}, is_refused=False)


MISTAKES = {
    "misspelt-volume": leaves_data(DB, DB | mount("rwos")),
    "deleted-mount": warned("volume_left", FILES, WEB, "mount a volume by its name"),
    "deleted-mount-of-a-database": leaves_data(DB, {"image": "postgres:17"}),
    "misspelt-target": leaves_data(DB, DB | mount("rows", "/var/lib/postgres")),
    "image-with-another-path": leaves_data(DB, DB | {"image": "bitnami/postgresql:17"}),
    "named-volume-over-the-images": leaves_data(WIKI, WIKI | mount("wiki", "/data")),
    "host-path-for-a-volume": leaves_data(FILES, WEB | mount("/srv/files", "/files")),
    "scaled-database": Mistake(
        "second_writer", {"db": DB}, {"db": DB | {"replicas": 2}}, "use one replica", {"db": DB}
    ),
    "copied-database": Mistake(
        "second_writer",
        {"db": DB},
        {"db": DB, "copy": DB},
        "give the service a volume of its own",
        {"db": DB, "copy": DB | mount("own")},
    ),
    "database-that-starts-first": warned(
        "second_writer", DB, DB | {"update_config": {"order": "start-first"}}, "stops the old task first"
    ),
    "taken-port": Mistake(
        "in_use",
        {"web": WEB | publish(8080)},
        {"web": WEB | publish(8080), "api": WEB | publish(8080)},
        "choose another port",
        {"web": WEB | publish(8080), "api": WEB | publish(8081)},
    ),
    "taken-route": Mistake(
        "in_use",
        {"web": WEB | route("shop.test")},
        {"web": WEB | route("shop.test"), "api": WEB | route("shop.test")},
        "choose another host or path",
        {"web": WEB | route("shop.test"), "api": WEB | route("api.test")},
    ),
    "port-without-its-address": Mistake(
        "opens_port",
        {"db": DB | publish(5432, host_ip="127.0.0.1")},
        {"db": DB | publish(5432)},
        "State the address again",
        {"db": DB | publish(5432, host_ip="127.0.0.1")},
    ),
    "missing-secret": Mistake(
        "missing",
        {"db": DB},
        {"db": DB | {"secrets": ["key"]}},
        "create it",
        repair=create("secrets", Name="key", Data="a2V5"),
    ),
    "missing-network": Mistake(
        "missing",
        {"db": DB},
        {"db": DB | {"networks": ["back"]}},
        "create it",
        repair=create("networks", Name="back", Driver="overlay"),
    ),
    "missing-backup-target": Mistake(
        "missing", {"db": DB}, {"db": DB | labels(volume__backup__target="offsite")}, "offsite", {"db": DB}
    ),
    "standby-without-a-host": warned("standbys", DB, DB | labels(volume__standbys="1"), "2 active hosts"),
    "circular-dependency": Mistake(
        "invalid",
        {"db": DB, "web": WEB | labels(depends_on="shop_db")},
        {"db": DB | labels(depends_on="shop_web"), "web": WEB | labels(depends_on="shop_db")},
        "would wait for each other",
        {"db": DB, "web": WEB | labels(depends_on="shop_db")},
    ),
    "misspelt-value": Mistake(
        "invalid",
        {"db": FILES},
        {"db": FILES | labels(volume_affinity="preferred")},
        "prefer",
        {"db": FILES | labels(volume_affinity="prefer")},
    ),
    "misspelt-label": warned(
        "no_effect",
        FILES,
        FILES | {"labels": {"swarm_agent.volume-affinity": "prefer"}},
        "swarm-agent.volume-affinity",
        FILES | labels(volume_affinity="prefer"),
    ),
    "constraint-without-a-node": warned(
        "no_node", WEB, WEB | {"placement": {"constraints": ["node.labels.disk==ssd"]}}, "no suitable node"
    ),
    "reservation-without-a-node": warned(
        "no_node", WEB, WEB | {"reservations": {"memory": "900G"}}, "no suitable node"
    ),
}
QUICK = ("named-volume-over-the-images", "taken-port")


def equip(host):
    host.engine.registry |= IMAGES
    host.paths.add("/srv/files")


@pytest.fixture
def project(tmp_path):
    with open_project(tmp_path, equip=equip) as opened:
        yield opened


def list_folders(project, names):
    """Return the folders that the running tasks of these services mount."""
    engine = project.cluster["m1"].engine
    own = (one for one in engine.running() if one.name.partition(".")[0].removeprefix(PREFIX) in names)
    sources = (mount["Source"] for one in own for mount in one.mounts if mount.get("Source"))
    return {Path(engine.volumes[one]["Mountpoint"] if one in engine.volumes else one) for one in sources}


def start(client, services):
    """Run the services, write to their volumes, and return those."""
    reply = client.declare(services)
    assert not reply.is_refused, reply.text
    client.project.sleep(8)
    folders = list_folders(client.project, services)
    client.project.cluster["m1"].files.folders.update(dict.fromkeys(folders, "rows"))
    return folders


def check_runs(client, reply):
    assert not reply.is_refused, reply.text
    client.project.sleep(20)
    running = sorted(name.partition(".")[0] for name in client.project.list_containers())
    assert running == sorted(PREFIX + name for name in client.services)
    states = {(one.get("UpdateStatus") or {}).get("State") for one in client.project.call("GET", "/services")}
    assert states <= {None, "completed"}


@CLIENTS
@pytest.mark.parametrize(
    "name", [pytest.param(n, marks=() if n in QUICK else pytest.mark.slow) for n in MISTAKES]
)
def test_mistake_has_one_code_and_a_remedy_that_works(project, make_client, name):
    mistake, client = MISTAKES[name], make_client(project)
    written = start(client, mistake.before)
    containers = project.list_containers()

    reply = client.declare(mistake.wrong)
    assert (reply.is_refused, mistake.code in reply.codes) == (mistake.is_refused, True), reply
    assert mistake.advice in reply.text
    project.sleep(5)
    assert project.list_containers() == containers or not mistake.is_refused

    if mistake.repair:
        mistake.repair(project)
    is_pasted = not (mistake.right or mistake.repair)
    reply = client.follow(reply.text) if is_pasted else client.declare(mistake.right or mistake.wrong)
    assert mistake.code not in reply.codes, reply
    check_runs(client, reply)
    mounted = list_folders(project, mistake.before)
    assert written <= mounted if mistake.keeps_data else mounted != written
    assert all(project.cluster["m1"].files.folders[one] == "rows" for one in written)


@pytest.mark.parametrize("make_client", [Lists, Stack])
def test_renamed_service_gets_its_data_with_the_printed_mount(project, make_client):
    client = make_client(project)
    written = start(client, {"wiki": WIKI})
    reply = client.declare({"docs": WIKI})
    assert (reply.is_refused, reply.codes) == (True, {"empty_start"}), reply
    check_runs(client, client.follow(reply.text))
    assert list_folders(project, ["docs"]) == written


@pytest.mark.slow
def test_rename_in_two_tasks_names_the_volume_that_it_leaves(project):
    """The leader cannot refuse it: the first task only adds a second wiki."""
    client = Tasks(project)
    start(client, {"wiki": WIKI})
    reply = client.declare({"docs": WIKI})
    assert (reply.is_refused, reply.codes) == (False, {"volume_left"}), reply
    name = re.search(r"volume (\S+) on m1 stays", reply.text)[1]
    project.sleep(20)
    host = project.cluster["m1"]
    assert host.files.folders[Path(host.engine.volumes[name]["Mountpoint"])] == "rows"


@pytest.mark.parametrize("syntax", ["", "task"])
def test_follower_gets_the_leaders_warning_in_its_clients_syntax(tmp_path, syntax):
    with open_project(tmp_path, managers=2, equip=equip) as project:
        start(Tasks(project), {"db": DB})
        project.sleep(5)
        service, cluster = project.call("GET", "/services/shop_db"), project.cluster
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] = "rwos"
        follower = next(host for host in cluster.hosts.values() if host is not cluster.leader())
        query = f"version={service['Version']['Index']}"
        update = follower.api("POST", "/services/shop_db/update", service["Spec"], query, syntax)
        response = project.swarm.sim.run(update)
    (warning,) = response["Warnings"]
    if syntax:
        remedy = {"Action": "set_label", "Service": "shop_db", "Name": LEAVE_DATA, "Value": "rows"}
        assert response["Notices"] == [{"Code": "leaves_data", "Text": warning, "Remedies": [remedy]}]
        assert warning.endswith(f'add `{LEAVE_DATA}: "rows"` to labels in the task')
    else:
        assert list(response) == ["Warnings"]
        assert warning.endswith(f"run `docker service update --label-add {LEAVE_DATA}=rows shop_db`")
