"""Each preview is compared with what its command then does to the engines' containers, refusals included."""

import contextlib
import re
from collections import Counter
from html import unescape
from importlib import resources
from typing import NamedTuple
from unittest import mock
from urllib.parse import urlencode

import msgspec
import pytest

from swarm_agent.cli.dashboard import DO, PAGES
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.diagnostics.api import what_if
from swarm_agent.diagnostics.api.dashboard.dashboard_actions import ACTIONS
from swarm_agent.diagnostics.findings.what_if import Paper, answer, model_of, present
from swarm_agent.wiring.admission import ADMISSION
from swarm_agent.wiring.control import CONTROL
from tests.lib.fake_engine import Program
from tests.lib.sim_project import open_project

long = pytest.mark.slow
PLANTED = "a planted policy refuses this"
WEB = {"image": "web:1", "deploy": {"replicas": 2}}
SERVICES = {
    "web": {**WEB, "depends_on": ["db"]},
    "db": {
        "image": "web:1",
        "volumes": ["/data"],
        "deploy": {"placement": {"constraints": ["node.role==manager"]}},
    },
    "agent": {"image": "web:1", "deploy": {"mode": "global"}},
}


class Page(NamedTuple):
    status: int
    text: str

    @property
    def form(self):
        return dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', self.text))

    @property
    def headline(self):
        return re.search(r"<h1[^>]*>([^<]*)", self.text)[1].strip()

    def list_steps(self):
        """Return each task's name, action, and hosts before and after."""
        rows = re.findall(r'<th scope="row">([^<]*)</th>' + 3 * r"\s*<td[^>]*>([^<]*)</td>", self.text)
        return [tuple("" if cell == "-" else cell for cell in row) for row in rows]


@contextlib.contextmanager
def open_shop(folder, **more):
    async def simulate_inline(backend, _request, questions):  # virtual time has no child processes
        store = backend.store
        paper = Paper(tuple(store.snapshot()), store.index, store.feature_level, backend.now(), 15, questions)
        model = model_of(paper, CONTROL)
        return msgspec.json.encode([answer(model, present(model.store), questions[0], paper.silence)])

    with (
        open_project(folder, workers=1, **more) as project,
        mock.patch.object(what_if, "outcomes", simulate_inline),
    ):
        project.up(SERVICES)
        yield project


@pytest.fixture
def shop(tmp_path):
    with open_shop(tmp_path) as project:
        yield project


def refuse_all_writes():
    policy = mock.Mock(**{"admit.side_effect": FailedPrecondition(PLANTED)})
    return mock.patch.dict(vars(ADMISSION), policies=(*ADMISSION.policies, policy))


def preview(shop, **action):
    status, body = shop.swarm.exchange("GET", f"{PAGES}/plan?{urlencode(action)}", None)
    return Page(status, unescape(body.decode()))


def confirm(shop, form):
    status, body = shop.swarm.exchange("POST", DO, urlencode(form).encode())
    return Page(status, unescape(body.decode()))


def observe(shop):
    """Return the task, host and container of each slot that runs. A global task's slot is its node."""
    found = {}
    for host in shop.cluster.hosts.values():
        for container in host.engine.running():
            service, slot, _ = container.name.split(".")
            found[service, slot] = (
                f"{service}.{slot}" if slot.isdigit() else service,
                host.name,
                container.name,
            )
    return found


def list_changes(before, after):
    nothing = ("", "", "")
    pairs = ((before.get(key, nothing), after.get(key, nothing)) for key in {*before, *after})
    return Counter((old[0] or new[0], old[1], new[1]) for old, new in pairs if old != new)


def set_availability(shop, node, availability):
    shop.swarm.sim.run(shop.cluster.set_node(node, Availability=availability))
    shop.sleep(30)


def release(shop):
    shop.up({**SERVICES, "web": {**SERVICES["web"], "image": "web:2"}})


def release_slowly(shop):
    def change(spec):
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:2"
        spec["UpdateConfig"] = {"Parallelism": 1, "Delay": 40 * 10**9}

    shop.swarm.sim.run(shop.cluster.update("shop_web", change))
    shop.sleep(25)


def pause(shop):
    release_slowly(shop)
    shop.succeed("pause shop_web")


def unbalance(shop):
    set_availability(shop, "w1", "drain")
    shop.succeed("scale web=4")
    set_availability(shop, "w1", "active")


def start_job(shop, runs_s=30):
    for host in shop.cluster.hosts.values():
        host.engine.registry["job:1"] = Program(runs_s=runs_s)
    template = {"ContainerSpec": {"Image": "job:1"}}
    labels = {"swarm-agent.depends-on": "shop_db", "com.docker.stack.namespace": "shop"}
    job = {"Name": "job", "Labels": labels, "Mode": {"ReplicatedJob": {}}, "TaskTemplate": template}
    shop.call("POST", "/services/create", job)
    shop.sleep(5)


def give_up(shop):
    template = {"ContainerSpec": {"Image": "web:1"}, "RestartPolicy": {"Condition": "none"}}
    shop.swarm.sim.run(shop.cluster.create("once", 1, TaskTemplate=template))
    shop.sleep(5)
    for host in shop.cluster.hosts.values():
        for container in [one for one in host.engine.running() if one.name.startswith("once.")]:
            shop.act(host.engine.fail, container, 1)
    shop.sleep(10)


# By name: the action, what precedes it, and the kinds of steps that its preview must have.
CASES = {
    "restart": ({"do": "restart", "service": "shop_db"}, None, {"replace"}),
    "restart, global": ({"do": "restart", "service": "shop_agent"}, None, {"replace"}),
    "restart, stopped": ({"do": "restart", "service": "shop_web"}, lambda s: s.succeed("stop"), {"create"}),
    "restart, given up": ({"do": "restart", "service": "once"}, give_up, {"create"}),
    "restart, job": ({"do": "restart", "service": "job"}, lambda s: start_job(s, 70), {"replace"}),
    "scale up": ({"do": "scale", "service": "shop_web", "replicas": 5}, None, {"create", "keep"}),
    "scale down": ({"do": "scale", "service": "shop_web", "replicas": 1}, None, {"remove", "keep"}),
    "rollback": ({"do": "rollback", "service": "shop_web"}, release, {"replace"}),
    "pause": ({"do": "pause", "service": "shop_web"}, release_slowly, {"keep"}),
    "continue": ({"do": "continue", "service": "shop_web"}, pause, {"replace", "keep"}),
    "stack-rollback": ({"do": "stack-rollback", "stack": "shop", "to": 1}, release, {"replace"}),
    "drain": ({"do": "drain", "node": "m1"}, None, {"move", "remove", "stop"}),
    "activate": ({"do": "activate", "node": "m1"}, lambda s: set_availability(s, "m1", "drain"), {"create"}),
    "rebalance": ({"do": "rebalance"}, unbalance, {"move"}),
}
QUICK = ("restart", "rollback", "drain")


def test_every_action_has_a_case():
    templates = resources.files("swarm_agent.diagnostics.dashboard").joinpath("templates").iterdir()
    offered = {do for one in templates for do in re.findall(r'ui\.action\("([^"]+)"', one.read_text())}
    assert offered == set(ACTIONS) == {action["do"] for action, _, _ in CASES.values()}


@pytest.mark.parametrize("case", [one if one in QUICK else pytest.param(one, marks=long) for one in CASES])
def test_action_does_what_its_preview_shows(shop, case):
    action, prepare, kinds = CASES[case]
    if prepare:
        prepare(shop)
    before, volumes, page = observe(shop), shop.list_volumes(), preview(shop, **action)
    assert page.status == 200, page.headline
    with refuse_all_writes():
        refusals = preview(shop, **action), confirm(shop, page.form)
    assert [(one.status, PLANTED in one.headline) for one in refusals] == 2 * [(400, True)]
    shop.sleep(1)
    assert observe(shop) == before

    assert confirm(shop, page.form).status == 303
    shop.sleep(100)
    steps = page.list_steps()
    predicted = Counter((task, old, new) for task, kind, old, new in steps if kind not in ("keep", "wait"))
    assert predicted == list_changes(before, observe(shop))
    assert {kind for _, kind, _, _ in steps} == kinds
    assert shop.list_volumes() == volumes


def test_refusals_are_those_of_the_command(shop):
    def check(command, **action):
        version = next(shop.cluster.store.services.by("name", action["service"])).version
        page, result = preview(shop, **action), confirm(shop, {**action, "version": version})
        assert (page.status, result.status) == (400, 400)
        assert page.headline in result.headline
        assert not command or page.headline in " ".join(shop.run(command).err.split())

    check("", do="rollback", service="shop_web")
    check("pause shop_web", do="pause", service="shop_web")
    check("scale agent=3 --dry-run", do="scale", service="shop_agent", replicas=3)
    release_slowly(shop)
    check("restart web --dry-run", do="restart", service="shop_web")


@long
@pytest.mark.parametrize(
    "action",
    [
        {"do": "restart", "service": "shop_db"},
        {"do": "scale", "service": "shop_db", "replicas": 0},
        {"do": "drain", "node": "m1"},
    ],
)
def test_action_that_waits_for_a_job_shows_its_end_result(shop, action):
    start_job(shop)
    before, page = observe(shop), preview(shop, **action)
    assert "so the change waits for it" in page.text
    assert confirm(shop, page.form).status == 303
    shop.sleep(100)
    before = {key: one for key, one in before.items() if key[0] != "job"}  # it has completed
    assert Counter((task, old, new) for task, _, old, new in page.list_steps()) == list_changes(
        before, observe(shop)
    )


def test_rollback_shows_what_it_returns_to(shop):
    release(shop)
    for change in ("web:2 -> web:1", "web:1 -> web:2"):
        page = preview(shop, do="rollback", service="shop_web")
        assert f"image: {change}" in page.text.replace('"', "")
        confirm(shop, page.form)
        shop.sleep(60)


@long
@pytest.mark.parametrize(
    "line",
    [
        "restart web",
        "stop web",
        "scale web=3",
        "stack rollback shop",
        "volume move shop_data w1",
        "stack move shop w1",
        "node remove w1",
    ],
)
def test_dry_run_has_the_refusals_of_its_command(tmp_path, line):
    with open_project(tmp_path, workers=1) as project:
        set_availability(project, "w1", "pause")
        for image in ("web:1", "web:2"):
            project.up({"web": {"image": image, "volumes": ["data:/data"]}}, volumes={"data": {}})
        set_availability(project, "w1", "active")
        project.succeed(f"{line} --dry-run")
        with refuse_all_writes():
            results = [project.run(one) for one in (f"{line} --dry-run", line)]
    assert [(one.code, PLANTED in one.err) for one in results] == 2 * [(2, True)]


@long
@pytest.mark.parametrize(
    ("module", "options"),
    [
        ("swarm_service", {"name": "shop_web", "state": "restarted"}),
        ("swarm_service", {"name": "shop_web", "state": "rolled_back"}),
        ("swarm_service", {"name": "shop_web", "state": "rolled_back", "revision": 1}),
        ("swarm_service", {"name": "shop_web", "state": "absent"}),
        ("swarm_stack", {"name": "shop", "state": "rolled_back", "deployment": 1}),
        ("swarm_stack", {"name": "shop", "state": "absent"}),
        ("swarm_node", {"node": "w1", "availability": "drain"}),
    ],
)
def test_check_mode_has_the_refusals_of_its_module(shop, module, options):
    release(shop)
    assert shop.apply(module, check=True, **options)["changed"]
    with refuse_all_writes():
        results = [shop.apply(module, check=check, **options) for check in (True, False)]
    assert [(one.get("failed"), PLANTED in one.get("msg", "")) for one in results] == 2 * [(True, True)]
