"""Changes wait for a migration or an upgrade of data, or are refused, unless they are forced."""

import json

import pytest

from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

RUNS_S = 20.0
IMAGES = {
    "slow:1": Program(runs_s=RUNS_S),
    "slow:2": Program(runs_s=2.0),
    "hung:1": Program(),
    "cloud:2": Program(healthy_after_s=RUNS_S),
}
DEPLOY = "deploy --resolve-image never"
DB = {"image": "web:1"}
FORMS = {
    "job": {"deploy": {"mode": "replicated-job"}},
    "global job": {"deploy": {"mode": "global-job"}},
    "awaited": {"restart": "no"},
}
WEB = {"image": "web:1", "depends_on": {"migrate": {"condition": "service_completed_successfully"}}}


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.fixture
def project(tmp_path):
    with open_project(tmp_path, equip=lambda host: host.engine.registry.update(IMAGES)) as opened:
        yield opened


def declare(image, form="job", db=DB):
    return {"db": db, "migrate": {"image": image, "depends_on": ["db"], **FORMS[form]}, "web": WEB}


def begin(project, form="job", image="slow:1"):
    """Deploy the stack, and return the running container of its migration."""
    project.write(declare(image, form))
    project.succeed(f"{DEPLOY} --detach")
    project.sleep(4)
    return find_container(project, "shop_migrate")


def find_container(project, prefix):
    running = (one for host in project.cluster.hosts.values() for one in host.engine.running())
    (found,) = (one.name for one in running if one.name.startswith(prefix))
    return found


def is_running(project, container):
    return container in project.list_containers()


def read_state(project, container):
    return project.call("GET", f"/tasks/{container.rpartition('.')[2]}")["Status"]["State"]


def refuse(project, method, target, body=None):
    status, content = project.swarm.exchange(method, target, body and json.dumps(body).encode())
    assert (status, json.loads(content).get("cause")) == (400, "work_in_progress")
    return json.loads(content)["message"]


def update(project, kind, name, change):
    """Change a spec as the docker CLI does."""
    found = project.call("GET", f"/{kind}/{name}")
    change(found["Spec"])
    return project.call("POST", f"/{kind}/{name}/update?version={found['Version']['Index']}", found["Spec"])


def drain(project):
    update(project, "nodes", "m1", lambda spec: spec.update(Availability="drain"))


def make_interruptible(spec):
    spec["Labels"]["swarm-agent.interruptible"] = "true"


@pytest.mark.slow
@pytest.mark.parametrize("form", ["job", slow("global job"), "awaited"])
def test_second_deployment_runs_its_migration_after_the_first(project, form):
    first = begin(project, form)
    project.write(declare("slow:2", form))
    project.succeed(f"{DEPLOY} --detach")
    project.sleep(5)
    assert project.list_containers("migrate") == [first]
    assert not project.list_containers("web")
    project.succeed(DEPLOY)
    assert read_state(project, first) == "complete"
    assert project.starts == ["shop_db", "shop_migrate", "shop_migrate", "shop_web"]


@pytest.mark.slow
@pytest.mark.parametrize("form", [slow("job"), "awaited"])
def test_forced_deployment_replaces_a_hung_migration(project, form):
    first = begin(project, form, "hung:1")
    project.write(declare("slow:2", form))
    assert project.run(f"{DEPLOY} --timeout 5").code == 4
    task = first.rpartition(".")[2][:12]
    assert task in project.succeed("stack plan --resolve-image never --force").err
    project.sleep(3)
    assert is_running(project, first)
    assert task in project.succeed(f"{DEPLOY} --force").err
    assert not is_running(project, first)
    assert project.list_containers("web")


@pytest.mark.slow
def test_commands_that_cannot_wait_are_refused_also_in_dry_runs(project):
    first = begin(project)
    for prefix in ("", "/swarm-agent/dry-run"):
        for path in ("/services/shop_migrate", "/services/shop_db", "/swarm-agent/stacks/shop"):
            message = refuse(project, "DELETE", prefix + path)
            assert first.rpartition(".")[2][:12] in message
    assert "force the change: first run docker service update" in message
    assert "--label-add swarm-agent.interruptible=true shop_migrate" in message
    project.write({"db": DB})
    for line in ("stop shop_migrate", "stop shop_db --dry-run", "stack rm shop", f"{DEPLOY} --prune"):
        assert project.run(line).code == 2, line
    assert project.run("stack plan --resolve-image never --prune").code == 2
    assert project.apply("swarm_stack", name="shop", state="absent")["failed"]
    project.sleep(2)
    assert is_running(project, first)
    project.succeed("stack plan --resolve-image never --prune --force")
    project.sleep(RUNS_S)
    project.succeed("stack rm shop")


@pytest.mark.slow
@pytest.mark.parametrize(
    "force",
    [
        lambda project: project.succeed("stop shop_migrate --force"),
        lambda project: project.succeed("stack rm shop --force"),
        lambda project: project.succeed("run --force shop_migrate"),
        lambda project: project.apply("swarm_stack", name="shop", state="absent", force=True),
        lambda project: project.apply("swarm_service", name="shop_migrate", state="absent", force=True),
        lambda project: project.apply("swarm_node", node="m1", availability="drain", force=True),
    ],
)
def test_force_ends_a_hung_migration(project, force):
    first = begin(project, image="hung:1")
    force(project)
    project.sleep(3)
    assert not is_running(project, first)


@pytest.mark.slow
def test_label_lets_dockers_clients_end_a_migration_without_starting_another(project):
    first = begin(project, image="hung:1")
    update(project, "services", "shop_migrate", make_interruptible)
    project.sleep(3)
    assert is_running(project, first)
    project.call("DELETE", "/services/shop_migrate")
    project.sleep(3)
    assert project.starts.count("shop_migrate") == 1
    assert not is_running(project, first)


@pytest.mark.slow
def test_label_ends_the_wait_of_an_accepted_update(project):
    first = begin(project, image="hung:1")
    response = update(
        project, "services", "shop_migrate", lambda spec: spec["TaskTemplate"].update(ForceUpdate=1)
    )
    assert any("so the change waits for it" in text for text in response["Warnings"])
    project.sleep(3)
    assert is_running(project, first)
    assert "--label-add" in project.succeed("why shop_migrate").out
    update(project, "services", "shop_migrate", make_interruptible)
    project.sleep(4)
    assert find_container(project, "shop_migrate") != first


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "change"),
    [
        ("job", drain),
        slow("global job", drain),
        slow("awaited", drain),
        slow("awaited", lambda project: project.succeed("scale shop_migrate=0 --detach")),
        slow("job", lambda project: project.succeed("restart shop_db --detach")),
        slow("job", lambda project: project.succeed("scale shop_db=0 --detach")),
    ],
)
def test_accepted_change_leaves_the_migration_and_its_database_running(project, form, change):
    first, db = begin(project, form), find_container(project, "shop_db")
    change(project)
    project.sleep(8)
    assert project.list_containers() == [db, first]
    if change is drain:
        assert first.rpartition(".")[2][:12] in project.succeed("why shop_db").out
    project.sleep(RUNS_S)
    assert project.starts.count("shop_migrate") == 1
    assert not is_running(project, first)
    assert is_running(project, db) == (form == "awaited" and change is not drain)


@pytest.mark.slow
def test_migration_begins_after_the_update_of_its_database(project):
    def release(db_image, image):
        services = declare(image, "awaited", {"image": db_image, "healthcheck": {"test": "probe"}})
        services["migrate"]["depends_on"] = {"db": {"condition": "service_healthy"}}
        project.up(services)

    release("web:1", "slow:2")
    project.starts.clear()
    release("web:2", "seed:1")
    assert project.starts == ["shop_db", "shop_migrate"]


@pytest.mark.slow
def test_automatic_rollback_keeps_the_database_until_its_migration_has_ended(project):
    project.up({"api": DB})
    project.write({"api": {"image": "crash:1"}, **declare("slow:1")})
    project.succeed(f"{DEPLOY} --rollback-on-failure --detach")
    project.sleep(RUNS_S - 2)
    assert len(project.list_containers("db") + project.list_containers("migrate")) == 2
    project.sleep(15)
    assert project.list_containers() == project.list_containers("api") != []


@pytest.mark.slow
def test_move_of_a_volume_waits_for_the_migration(tmp_path):
    with open_project(tmp_path, 1, equip=lambda host: host.engine.registry.update(IMAGES)) as project:
        project.write(declare("slow:1", db={**DB, "volumes": ["data:/data"]}), volumes={"data": {}})
        project.succeed(f"{DEPLOY} --detach")
        project.sleep(6)
        first, db = find_container(project, "shop_migrate"), find_container(project, "shop_db")
        (idle,) = (
            name for name, host in project.cluster.hosts.items() if "shop_data" not in host.engine.volumes
        )
        project.succeed(f"volume move shop_data {idle} --detach")
        project.sleep(10)
        assert project.list_containers() == [db, first]
        project.sleep(2 * RUNS_S)
        assert read_state(project, first) == "complete"
        assert any(one.name.startswith("shop_db") for one in project.cluster[idle].engine.running())


@pytest.mark.slow
def test_rotation_of_a_secret_waits_for_an_init_container(project):
    labels = {"swarm-agent.pre-start": "migrate", "swarm-agent.pre-start.image": "slow:1"}
    (project.folder / "key").write_text("1")
    project.write(
        {"web": {**DB, "secrets": ["key"], "deploy": {"labels": labels}}}, secrets={"key": {"file": "key"}}
    )
    project.succeed(f"{DEPLOY} --detach")
    project.sleep(4)
    step = find_container(project, "shop_web")
    project.call("POST", "/swarm-agent/secrets/shop_key/versions", {"Data": "Mg=="})
    refuse(project, "DELETE", "/services/shop_web")
    project.sleep(8)
    assert project.list_containers() == [step]
    project.sleep(3 * RUNS_S)
    assert not find_container(project, "shop_web").startswith(step.removesuffix(".pre-start"))
    project.call("DELETE", "/services/shop_web")


def test_upgrade_of_data_is_replaced_only_by_force(project):
    cloud, data = {**DB, "volumes": ["data:/data"], "healthcheck": {"test": "probe"}}, {"data": {}}
    project.up({"cloud": cloud}, volumes=data)
    project.write({"cloud": {**cloud, "image": "cloud:2"}}, volumes=data)
    project.succeed(f"{DEPLOY} --detach")
    project.sleep(6)
    upgrade = find_container(project, "shop_cloud")
    refuse(project, "POST", "/swarm-agent/stacks/shop/rollback", {"DryRun": True})
    service = project.call("GET", "/services/shop_cloud")
    target = f"/services/shop_cloud/update?rollback=previous&version={service['Version']['Index']}"
    refuse(project, "POST", target, service["Spec"])
    project.succeed("stack rollback shop --force")
    assert not is_running(project, upgrade)


@pytest.mark.slow
def test_jobs_that_reach_no_data_or_follow_a_schedule_behave_as_in_docker(project):
    template = {"ContainerSpec": {"Image": "hung:1"}}
    job = {"TaskTemplate": template, "Mode": {"ReplicatedJob": {}}}
    cron = {"swarm-agent.schedule": "0 6 * * *", "com.docker.stack.namespace": "shop"}
    project.call("POST", "/services/create", {**job, "Name": "shop_plain"})
    project.call("POST", "/services/create", {**job, "Name": "shop_cron", "Labels": cron})
    project.succeed("run shop_cron")
    project.sleep(3)
    assert len(project.list_containers()) == 2
    for name in ("shop_plain", "shop_cron"):
        project.call("DELETE", f"/services/{name}")
    project.sleep(3)
    assert not project.list_containers()


def test_abandoned_migration_does_not_start_after_the_one_that_it_waits_for(project):
    first = begin(project, "awaited")
    project.write(declare("slow:2", "awaited"))
    assert project.run(f"{DEPLOY} --timeout 2").code == 4
    assert project.call("POST", "/swarm-agent/services/shop_migrate/abandon")["Abandoned"]
    project.sleep(RUNS_S + 5)
    assert read_state(project, first) == "complete"
    assert project.starts == ["shop_db", "shop_migrate"]
