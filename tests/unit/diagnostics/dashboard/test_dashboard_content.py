"""What the overview and a service's page show: states, causes, settings, usage and logs."""

import asyncio
import re
from html import unescape

import pytest

from swarm_agent.cli.dashboard import PAGES
from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.labels.handover import DOCKER_NODE_ID
from swarm_agent.core.objects.samples import UsagePoint, UsageSample
from swarm_agent.core.objects.stored.records import Reason
from swarm_agent.data.backups.restore import lookups
from swarm_agent.diagnostics.dashboard.charts import build_chart
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create
from tests.unit.data.backups.api.test_volume_backups import build_service, deploy
from tests.unit.diagnostics.api.test_stats import RESOURCES, report
from tests.unit.diagnostics.dashboard.test_dashboard import door_to, enter, get, raw


def crash(backend, service, error, cause=""):
    """Each task fails for the third time, and its successor waits out the restart delay."""
    for task in [one for one in backend.store.tasks.all() if one.service_name == service and one.ready]:
        now = backend.now()
        status = replace(task.status, state=TaskState.FAILED, err=error, started_at=now, finished_at=now)
        backend.put(replace(task, status=replace(status, err_code=cause), failures=2))
    backend.settle()


async def read(home, page):
    status, _, html = await raw(home, f"{PAGES}/{page}")
    assert status == 200
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", html)).split())


def test_crash_loop_is_red_and_the_overview_has_its_cause(tmp_path):
    async def scenario(home):
        await create(home)
        crash(home.backend, "web", "task: non-zero exit (3)")
        _, _, html = await raw(home, f"{PAGES}/services/web")
        assert (
            re.findall(r'class="badge (good|bad)">([^<]+)', html)
            == [("bad", "crash loop")] * 4 + [("bad", "failed")] * 3
        )
        assert (
            "task: non-zero exit (3)" in (await read(home, "services/web")).partition("Earlier attempts")[2]
        )
        overview = await read(home, "")
        assert "task: non-zero exit (3) (on host1)" in overview
        assert "failed on host1: task: non-zero exit (3) +2 similar" in overview

    play(tmp_path, scenario)


def test_waiting_task_of_a_crash_loop_shows_the_previous_log(tmp_path):
    async def scenario(home):
        await create(home, {**SPEC, "Mode": {"Replicated": {"Replicas": 1}}})
        crash(home.backend, "web", "task: non-zero exit (3)")
        failed, waiting = sorted(home.backend.store.tasks.all(), key=lambda task: -task.status.state)
        home.backend.lines = [LogLine(failed, 1, b"2026-01-01T00:00:00Z", b"", b"no database\n")]
        page = await read(home, f"tasks/{waiting.id}")
        assert re.search("from the previous one.*no database", page)

    play(tmp_path, scenario)


def test_node_rows_have_no_migration_label_and_full_bars_are_red(tmp_path):
    async def scenario(home):
        await create(home, {**SPEC, "TaskTemplate": {**SPEC["TaskTemplate"], "Resources": RESOURCES}})
        report(home, web=UsageSample(cpu=49 * 10**7, memory=1 << 20))
        (node,) = home.backend.store.nodes.all()
        labels = {DOCKER_NODE_ID: "old-id", "zone": "a"}
        home.backend.put(replace(node, spec=replace(node.spec, labels=labels)))
        nodes = await read(home, "nodes")
        assert ("zone=a" in nodes, "old-id" in nodes) == (True, False)
        assert "old-id" in await read(home, "nodes?node=host1")
        _, _, html = await raw(home, f"{PAGES}/services")
        assert re.findall(r'class="(bar[^"]*)"', html) == ["bar bad", "bar"]

    play(tmp_path, scenario)


def test_read_only_dashboard_offers_previews_only(tmp_path):
    async def scenario(home):
        await create(home)
        with door_to(home) as door:
            cookie = await asyncio.to_thread(enter, door)
            for door.only_reads in (False, True):
                for page, mark in (
                    ("services/web", "Preview: restart"),
                    ("nodes", "Preview: rebalance"),
                    ("nodes?node=host1", "Preview: drain"),
                    ("plan?do=restart&service=web", " disabled>"),
                ):
                    status, html, _ = await asyncio.to_thread(get, door, f"{PAGES}/{page}", Cookie=cookie)
                    assert (status, mark in html) == (200, door.only_reads)

    play(tmp_path, scenario)


def test_service_page_has_settings_usage_and_logs_but_no_secrets(tmp_path):
    async def scenario(home):
        await home.ask("POST", "/networks/create", {"Name": "backend", "Driver": "overlay"})
        mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
        template = {
            "ContainerSpec": {
                "Image": "web:1",
                "Env": ["KEY=hunter2"],
                "Args": ["hunter2"],
                "Mounts": mounts,
            },
            "Networks": [{"Target": "backend"}],
            "Placement": {"Constraints": ["node.role==manager"]},
            "Resources": RESOURCES,
        }
        await create(home, {**SPEC, "TaskTemplate": template})
        report(home, web=UsageSample(memory=10 << 20))
        task = next(iter(home.backend.store.tasks.all()))
        home.backend.lines = [
            LogLine(task, 1, b"2026-01-01T00:00:00Z", b"", text) for text in (b"<z>", b"<a>")
        ]
        page = await read(home, "services/web")
        for text in (
            "Networks backend",
            "data → /data",
            "node.role==manager",
            "0.5 CPU, 64 MiB",
            "30 MiB",
            "KEY",
        ):
            assert text in page
        assert page.index("<z>") < page.index("<a>")
        assert "hunter2" not in page

    play(tmp_path, scenario)


def test_moved_volume_is_shown_on_the_task_and_its_service(tmp_path):
    async def scenario(home):
        await create(home)
        task = next(iter(home.backend.store.tasks.all()))
        home.backend.put(replace(task, reasons=(Reason(code="volume-moved", nodes=1, text="an empty copy"),)))
        for page in ("", "services", "services/web", f"tasks/{task.id}", "nodes?node=host1"):
            assert "an empty copy" in await read(home, page), page

    play(tmp_path, scenario)


def test_pages_work_without_usage(tmp_path):
    async def fail(query):
        raise Unavailable("the leader is too old")

    async def scenario(home):
        await create(home)
        home.backend.query_usage = fail
        for page in ("", "nodes", "services?sort=cpu", "services/web"):
            assert "the leader is too old" in await read(home, page)

    play(tmp_path, scenario)


def test_chart_leaves_gaps_for_missing_samples():
    chart = build_chart([UsagePoint(600, 1, 0), UsagePoint(540, 1, 0)], "cpu", 0.5, 2)
    assert (chart.line, chart.minutes) == ("M0.0,50.0L10.0,50.0h0M100.0,75.0h0", 10)


@pytest.mark.parametrize(
    ("labels", "checked", "state"),
    [(False, False, "no backup"), (True, True, "never backed up"), (True, False, "degraded")],
)
def test_volume_without_a_backup_is_not_called_healthy(tmp_path, labels, checked, state):
    """The node has no restic, so the check for earlier backups fails unless the test supplies its result."""

    async def scenario(home):
        spec = build_service(schedule="0 0 1 1 *")
        await deploy(home, spec if labels else {**spec, "Labels": {}})
        backend = home.backend
        backend.settle()
        if checked:
            backend.put(lookups.set_state(backend.store.volumes.get("shop_data"), "none"))
        (node,) = backend.store.nodes.all()
        backend.put(replace(node, description=replace(node.description, volumes=("shop_data",))))
        backend.settle()
        page = await read(home, "volumes")
        is_waiting = state == "degraded"  # so no task has used the volume
        assert f"shop_data {state} {'-' if is_waiting else 'shop_db'} host1" in page
        assert ("may have backups, but its repository cannot be read" in page) == is_waiting

    play(tmp_path, scenario)
