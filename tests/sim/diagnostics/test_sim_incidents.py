"""What a person reads, and what the advice does, when the host with the data of two stacks loses power."""

import contextlib
import html
import json
import re

import pytest

from swarm_agent.core.objects.examination import TASK_ERRORS, Trouble
from swarm_agent.core.objects.labels.http_routes import PROXY_LABEL
from swarm_agent.core.objects.labels.volume_options import PREFIX
from swarm_agent.data.node.standby_preparer import StandbyPreparer
from swarm_agent.https.node.part import NodeRoutes
from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project
from tests.lib.sim_site import describe

SHOP = ["shop_data", "shop_uploads"]
SOON = {f"{PREFIX}failover.grace-period": "15s"}
ROUTE = {"hosts": "shop.example.com", "port": "80", "certificate": "private"}
WITH_DATA = {"x-swarm-defaults": "recommended", "x-swarm-standbys": 1, "volumes": {"data": {}}}


def deploy(project, stack, labels=SOON, standbys=1):
    route = {f"swarm-agent.http.{key}": value for key, value in ROUTE.items() if stack == "shop"}
    services = {
        "db": describe("data:/d", deploy={"labels": labels}),
        "web": describe("uploads:/u", deploy={"labels": route}),
    }
    top = {"x-swarm-defaults": "recommended", "x-swarm-standbys": standbys}
    project.up(services, name=stack, volumes={"data": {}, "uploads": {}}, **top)


@contextlib.contextmanager
def open_site(folder, stacks=("shop",), **settings):
    """Yield a swarm of three managers whose leader has all data, and the leader's name."""
    with open_project(folder, managers=3) as project:
        for host in project.cluster.hosts:
            project.swarm.sim.run(project.cluster.set_node(host, Labels={PROXY_LABEL: "true"}))
        for stack in stacks:
            deploy(project, stack, **settings)
        project.sleep(10)
        owner = project.cluster.leader().name
        for stack in stacks:
            project.succeed(f"stack move {stack} {owner}")
        project.sleep(20)
        project.succeed("doctor mute PROXY_FAILING --for 1d")  # simulated hosts have no HAProxy
        yield project, owner


def cut_power(project, host, seconds):
    project.swarm.sim.run(project.cluster[host].power_cut())
    project.sleep(seconds)


def fail_over_and_return(project, owner):
    """The last row of each volume stays in the kept copy."""
    for name in SHOP:
        project.storage.storages[owner].read(name).append("last")
    cut_power(project, owner, 40)
    project.act(project.cluster[owner].start)
    project.sleep(20)


def read_screen(project, command):
    lines = project.show(command)
    print(*lines, "", sep="\n")
    assert max(map(len, lines)) <= 80
    return lines, " ".join(" ".join(lines).split())


def read_page(project, page=""):
    """Return the text that a page shows without a click, and the severities of its problems."""
    status, body = project.swarm.exchange("GET", f"/swarm-agent/dashboard/{page}", None)
    assert status == 200
    shown = re.sub(r"(?s)<details>.*?</details>", "", body.decode())
    text = " ".join(html.unescape(re.sub(r"<[^>]+>", " ", shown)).split())
    return text, re.findall(r'<span class="unseen">(\w+): ', shown)


def list_owners(project):
    return {one["Name"]: one["Owner"] for one in project.call("GET", "/swarm-agent/volumes") if one["Owner"]}


def find_command(text, verb):
    return re.search(rf"swarmctl (volume {verb} [\w -]+)", text)[1].strip()


def test_power_cut_under_two_stacks_reads_as_one_story(tmp_path):
    with open_site(tmp_path, ("forge", "shop"), labels={}) as (project, owner):
        assert read_page(project)[1] == []
        cut_power(project, owner, 70)

        lines, text = read_screen(project, "doctor")
        assert len(lines) <= 25
        assert re.match(rf"critical {owner} has been down for \d+s \(heartbeat failure\) NODE_DOWN", text)
        assert "Down: forge: db, web shop: db, web (https://shop.example.com) Next:" in text
        promises = re.findall(r"fails over to (m\d) in \d+s, and loses up to (\d+)s of writes", text)
        assert promises
        assert "To do: nothing" in text
        page, severities = read_page(project)
        assert severities == ["critical"]
        assert "1 problem needs attention" in page
        assert page.count("fails over to") == len(promises)
        assert read_screen(project, "ps")[1].count("fails over") == 1

        why = read_screen(project, "why shop_db")[1]
        assert why.count("it fails over automatically") == why.count("swarmctl volume failover") == 1
        assert f'volume: volume "shop_data" is on node {owner}, which is down' in why

        # Scripts still get a finding for each volume, and three lines for each finding.
        found = json.loads(project.run("doctor --json").out)["Findings"]
        lost = sorted(one["Entry"] for one in found if one["Code"] == "VOLUME_UNAVAILABLE")
        assert lost == [f"volume {name}" for name in ("forge_data", "forge_uploads", *SHOP)]
        piped = project.run("doctor")
        assert (piped.code, len(piped.out.splitlines())) == (3, 3 * len(found) + 1)
        unfolded = project.show("doctor -v")
        assert sum(bool(re.match(r"  [A-Z_]+  \w+: ", line)) for line in unfolded) == len(found)

        project.sleep(100)
        lines, text = read_screen(project, "doctor")
        assert len(lines) <= 25
        assert "Down: no service" in text
        assert read_page(project)[1] == ["critical", "warning", "warning"]
        (failover,) = project.call("GET", "/swarm-agent/stacks/shop")["Failovers"]
        at, target, loss = failover["At"], list_owners(project)["shop_data"], failover["LossSeconds"]
        assert (failover["From"], failover["To"], failover["Volumes"]) == (owner, target, SHOP)
        assert any(host == target and 0 < loss <= int(most) for host, most in promises)
        screens = [read_screen(project, command)[1] for command in ("doctor", "ps", "stack history")]
        for screen in (*screens, read_page(project, "stacks?stack=shop")[0]):
            for fact in (f"shop failed over from {owner} to {target}", at, f"up to {loss:.0f}s of writes"):
                assert fact in screen
        for command in ("ps", "stack history"):
            piped = project.succeed(command)
            assert ("failed over" in piped.out, "failed over" in piped.err) == (False, True)


def choose_front(project, owner):
    """Return a host that survives, on which the services of ``describe_front`` run."""
    front = next(host for name, host in project.cluster.hosts.items() if name != owner)
    project.swarm.sim.run(project.cluster.set_node(front.name, Labels={PROXY_LABEL: "true", "front": "1"}))
    return front


def describe_front(host, **more):
    labels = {f"swarm-agent.http.{key}": value for key, value in (ROUTE | {"hosts": host}).items()}
    return describe(deploy={"labels": labels, "placement": {"constraints": ["node.labels.front==1"]}}, **more)


def fail_routes(project, host, *names):
    ids = (project.call("GET", f"/services/{name}")["ID"] for name in names)
    failing = host.process.daemon.member.parts.get(NodeRoutes).proxy.failing
    failing.troubles = tuple(Trouble(code="ROUTE_FAILING", entry=one, what=TASK_ERRORS) for one in ids)


def list_folded(project):
    """Return the codes and services of the findings under NODE_DOWN, and of those outside it."""
    report = json.loads(project.run("doctor --json").out)
    keys = {key for one in report["Incidents"] if one["Code"] == "NODE_DOWN" for key in one["Findings"]}
    found = [one for one in report["Findings"] if one["Code"].startswith(("ROUTE_", "SERVICE_"))]
    return [
        {(one["Code"], one["Service"]) for one in found if (one["Key"] in keys) == is_folded}
        for is_folded in (True, False)
    ]


@pytest.mark.slow
def test_failures_of_dependents_fold_under_the_outage_while_it_lasts(tmp_path):
    with open_site(tmp_path, stacks=()) as (project, owner):
        front = choose_front(project, owner)
        shop = {
            "db": describe("data:/d"),
            "web": describe_front("shop.test"),
            "old": describe_front("old.test"),
        }
        project.up(shop | {"api": describe_front("api.test", image="web:2")}, **WITH_DATA)
        project.up({"web": describe_front("blog.test")}, name="blog")
        project.sleep(10)
        project.succeed(f"volume move shop_data {owner}")
        fail_routes(project, front, "shop_old")
        project.sleep(70)

        cut_power(project, owner, 1)
        front.engine.images["web:2"] = front.engine.registry["web:2"] = Program(runs_s=0.5, exit_code=3)
        (api,) = (one for one in front.engine.running() if one.name.startswith("shop_api"))
        project.act(front.engine.fail, api)
        project.sleep(20)
        fail_routes(project, front, "shop_old", "shop_web", "blog_web")
        project.sleep(40)
        folded, alone = list_folded(project)
        assert alone == {("ROUTE_FAILING", "shop_old"), ("ROUTE_FAILING", "blog_web")}
        assert folded >= {("ROUTE_FAILING", "shop_web"), ("SERVICE_SHORT", "shop_api")}

        fail_routes(project, front, "shop_web")
        project.sleep(15)
        lines, text = read_screen(project, "doctor")
        assert len(lines) <= 25
        assert "Down: shop: api, db (https://shop.test, https://api.test) Next:" in text
        for visible in ("(ROUTE_FAILING)", "(SERVICE_SHORT)", "1 problem,"):
            assert visible in text
        assert read_page(project)[1] == ["critical"]

        project.sleep(100)
        assert list_folded(project)[1] >= {("ROUTE_FAILING", "shop_web"), ("SERVICE_SHORT", "shop_api")}


@pytest.mark.slow
def test_declared_dependents_wait_for_the_database_and_fold_across_stacks(tmp_path):
    with open_site(tmp_path, stacks=()) as (project, owner):
        front = choose_front(project, owner)
        db = describe("data:/d", healthcheck={"test": ["CMD", "true"]})
        api = describe(depends_on={"db": {"condition": "service_healthy"}})
        api["deploy"] = {"placement": {"constraints": ["node.labels.front!=1"]}}
        (third,) = set(project.cluster.hosts) - {owner, front.name}
        project.swarm.sim.run(project.cluster.set_node(third, Availability="pause"))
        project.up({"db": db, "api": api}, **WITH_DATA)
        project.swarm.sim.run(project.cluster.set_node(third, Availability="active"))
        web = describe_front("blog.test")
        web["deploy"]["labels"]["swarm-agent.depends-on"] = "shop_api"
        project.up({"web": web}, name="blog")
        project.succeed(f"volume move shop_data {owner}")
        project.sleep(60)

        cut_power(project, owner, 20)
        fail_routes(project, front, "blog_web")
        project.sleep(25)
        text = read_screen(project, "doctor")[1]
        assert "Down: blog: https://blog.test shop: api, db Next:" in text
        assert "shop_api waits for service shop_db to be healthy" in text
        assert "starting" not in text


@pytest.mark.slow
def test_advice_discards_the_kept_copy_of_the_whole_group(tmp_path):
    with open_site(tmp_path) as (project, owner):
        fail_over_and_return(project, owner)
        storage = project.storage.storages[owner]
        one = f"volume prune shop_data --node {owner} --force"
        assert project.run(one, answer="n\n").code == 2
        warning = project.succeed(f"{one} --dry-run").err
        assert "shop_uploads" in warning
        assert all("last" in storage.read(name) for name in SHOP)

        command = find_command("\n".join(project.show("doctor")), "prune")
        assert command == find_command(warning, "prune")
        found = json.loads(project.run("doctor --json").out)["Findings"]
        assert [find_command(one["Do"], "prune") for one in found] == [command, command]
        assert "warning" not in project.succeed(command).err
        assert not set(SHOP) & set(storage.host.engine.volumes)
        assert "failed over" not in read_screen(project, "doctor")[1] + read_screen(project, "ps")[1]


@pytest.mark.slow
def test_command_that_splits_a_group_names_the_one_that_does_not(tmp_path):
    with open_site(tmp_path) as (project, owner):
        fail_over_and_return(project, owner)
        before = list_owners(project)
        one = f"volume restore shop_data --copy shop_data --node {owner}"
        advised = set()
        for line, answer in (
            (f"{one} --dry-run", None),
            (one, "n\n"),
            (f"volume use shop_data {owner}", "n\n"),
        ):
            output = project.run(line, answer)
            text = " ".join(output.err.split())
            assert "splits the group of shop_data, and leaves shop_uploads" in text
            assert (output.code, "split the group" in text) == ((2, True) if answer else (0, False))
            advised.add(find_command(output.err, "restore"))
        assert list_owners(project) == before

        (command,) = advised
        assert "splits" not in project.succeed(command).err
        assert list_owners(project) == dict.fromkeys(SHOP, owner)
        assert all("last" in project.storage.storages[owner].read(name) for name in SHOP)
        assert "Failovers" not in project.call("GET", "/swarm-agent/stacks/shop")  # the writes are back


@pytest.mark.slow
def test_restore_explains_why_it_replaces_a_second_volume(tmp_path):
    with open_site(tmp_path, stacks=()) as (project, owner):
        db = describe("data:/d", "uploads:/u", deploy={"labels": SOON})
        project.up({"db": db}, **WITH_DATA | {"volumes": {"data": {}, "uploads": {}}})
        project.sleep(10)
        project.succeed(f"stack move shop {owner}")
        project.sleep(20)
        fail_over_and_return(project, owner)
        line = f"volume restore shop_data --copy shop_data --node {owner} --dry-run"
        assert "a task uses shop_data together with shop_uploads" in project.succeed(line).err
        assert "a task uses" not in project.succeed(f"{line} --group").err


@pytest.mark.slow
def test_script_still_restores_one_volume_and_is_warned(tmp_path):
    with open_site(tmp_path) as (project, owner):
        fail_over_and_return(project, owner)
        one = f"volume restore shop_data --copy shop_data --node {owner}"
        assert "volume restore shop_data --group" in project.succeed(one).err
        owners = list_owners(project)
        assert owners["shop_data"] == owner != owners["shop_uploads"]


@pytest.mark.slow
def test_failover_stays_visible_after_a_move_back(tmp_path):
    with open_site(tmp_path) as (project, owner):
        fail_over_and_return(project, owner)
        before = project.call("GET", "/swarm-agent/stacks/shop")["Failovers"]
        assert "prune shop_data --group" in project.succeed(f"volume move shop_data {owner}").out
        assert project.call("GET", "/swarm-agent/stacks/shop")["Failovers"] == before


@pytest.mark.slow
def test_failover_without_a_loss_is_a_note(tmp_path):
    with open_site(tmp_path) as (project, owner):
        project.swarm.sim.run(project.cluster[owner].shut_down())
        project.sleep(30)
        project.act(project.cluster[owner].start)
        project.sleep(60)
        output = project.succeed("doctor")
        assert re.search(rf"shop failed over from {owner} to m\d at \S+, and lost no writes", output.err)
        project.succeed(find_command(output.err, "prune"))
        assert "failed over" not in project.succeed("doctor").err


@pytest.mark.slow
@pytest.mark.parametrize("has_standby", [True, False])
def test_data_that_waits_for_the_user_is_not_called_automatic(tmp_path, has_standby):
    labels = {f"{PREFIX}failover": "manual"} if has_standby else {}
    with open_site(tmp_path, labels=labels, standbys=int(has_standby)) as (project, owner):
        cut_power(project, owner, 70)
        lines = project.show("doctor")
        print(*lines, sep="\n")
        text = " ".join(" ".join(lines).split())
        assert f"To do: start {owner}" in text
        assert "nothing" not in text
        assert ("until you act" if has_standby else "wait for their data, and do not fail over") in text
        assert read_page(project)[1] == ["critical"]
        assert text.count("swarmctl volume failover") == has_standby
        if has_standby:
            project.succeed(find_command("\n".join(lines), "failover"))
            assert owner not in list_owners(project).values()


@pytest.mark.slow
def test_standby_without_an_image_is_named_as_the_reason_to_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(StandbyPreparer, "describe", lambda self: dict.fromkeys(self._list_pulled(), False))
    with open_site(tmp_path, labels={}) as (project, owner):
        cut_power(project, owner, 70)
        text = " ".join(" ".join(project.show("doctor")).split())
        assert re.search(r"automatic failover waits, because shop_\w+.1 cannot run on m\d", text)
        assert f"To do: start {owner}" in text
